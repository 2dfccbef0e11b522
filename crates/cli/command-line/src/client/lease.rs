//! `althing lease grant|keep-alive|show|list|revoke`

use std::time::Duration;

use clap::Subcommand;
use serde_json::json;

use super::show::{lease_id, parse_lease_id};
use crate::failure::{Failure, Outcome};
use crate::output::{self, json_bytes, readable};
use crate::table::Table;
use client::Client;
use client::proto::pb;
use client::session::keep_alive;

/// `althing lease`.
#[derive(Clone, Debug, Subcommand)]
pub enum LeaseCommand {
    /// Create a lease; its keys are deleted when it expires
    Grant {
        /// Time to live, such as 60 or 5m
        #[arg(value_parser = crate::duration::seconds(1..=i64::MAX))]
        ttl: i64,
    },
    /// Keep a lease alive until this command is stopped
    KeepAlive {
        /// The lease id
        #[arg(value_parser = parse_lease_id)]
        id: i64,
        /// Renew once and exit
        #[arg(long)]
        once: bool,
    },
    /// Show a lease's remaining time and its keys
    Show {
        /// The lease id
        #[arg(value_parser = parse_lease_id)]
        id: i64,
        /// Accepted as in etcdctl; the keys are always shown
        #[arg(long = "keys", hide = true)]
        _keys: bool,
    },
    /// List all leases
    List,
    /// Delete a lease and its keys
    Revoke {
        /// The lease id
        #[arg(value_parser = parse_lease_id)]
        id: i64,
    },
}

/// Does what is asked of a lease.
///
/// # Errors
/// The cluster's refusal, no answer, or a lease that is gone.
pub async fn run(client: &Client, command: &LeaseCommand) -> Outcome {
    match *command {
        LeaseCommand::Grant { ttl } => grant(client, ttl).await,
        LeaseCommand::KeepAlive { id, once } => keep(client, id, once).await,
        LeaseCommand::Show { id, .. } => show(client, id).await,
        LeaseCommand::List => list(client).await,
        LeaseCommand::Revoke { id } => revoke(client, id).await,
    }
}

async fn grant(client: &Client, ttl: i64) -> Outcome {
    let request = pb::LeaseGrantRequest { ttl, id: 0 };
    let granted = client.write(&request).await?;
    let id = lease_id(granted.id);
    match client.json {
        true => output::json(&json!({ "id": id, "ttl_seconds": granted.ttl })),
        false => output::line(format_args!("lease {id} for {} s", granted.ttl)),
    }
}

async fn keep(client: &Client, id: i64, once: bool) -> Outcome {
    loop {
        let ttl_seconds = keep_alive(client, id).await?;
        if ttl_seconds == 0 {
            return Err(gone(id));
        }
        match client.json {
            true => output::json(&json!({ "id": lease_id(id), "ttl_seconds": ttl_seconds }))?,
            false => output::line(format_args!("lease {} renewed for {ttl_seconds} s", lease_id(id)))?,
        };
        if once {
            return Ok(());
        }
        let pause = Duration::from_secs(u64::try_from(ttl_seconds).unwrap_or_default()) / 3;
        tokio::time::sleep(pause).await;
    }
}

async fn show(client: &Client, id: i64) -> Outcome {
    let request = pb::LeaseTimeToLiveRequest { id, keys: true };
    let found = client.read(&request).await?;
    if found.ttl < 0 {
        return Err(gone(id));
    }
    if client.json {
        let keys: Vec<_> = found.keys.iter().map(|key| json_bytes(key)).collect();
        return output::json(&json!({
            "id": lease_id(id), "ttl_seconds": found.ttl, "granted_ttl_seconds": found.granted_ttl, "keys": keys,
        }));
    }
    output::line(format_args!("lease {}: {} s of {} s left", lease_id(id), found.ttl, found.granted_ttl))?;
    for key in &found.keys {
        output::line(format_args!("  {}", readable(key)))?;
    }
    Ok(())
}

async fn list(client: &Client) -> Outcome {
    let found = client.read(&pb::LeaseLeasesRequest {}).await?;
    let ids = found.leases.iter().map(|lease| lease_id(lease.id));
    if client.json {
        return output::json(&json!({ "leases": ids.collect::<Vec<_>>() }));
    }
    let mut rows = Table::new(&["lease"]);
    ids.for_each(|id| {
        rows.add_row([id]);
    });
    output::line(rows)
}

async fn revoke(client: &Client, id: i64) -> Outcome {
    let request = pb::LeaseRevokeRequest { id };
    client.write(&request).await?;
    match client.json {
        true => output::json(&json!({ "id": lease_id(id), "revoked": true })),
        false => output::line(format_args!("lease {} revoked", lease_id(id))),
    }
}

fn gone(id: i64) -> Failure {
    Failure::new(format_args!("lease {} does not exist or has expired", lease_id(id)))
        .next("althing lease list, or althing lease grant SECONDS")
}
