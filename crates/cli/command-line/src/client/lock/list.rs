//! `althing locks`: who holds and who waits; `althing locks break`.

use api_types::DEFAULT_KEYSPACE;
use api_types::work::WorkListing;
use clap::{Args, Subcommand};
use lock_service::api::{Break, Broken, Listing, Member, State};
use serde_json::json;

use super::api::{explain, path, post};
use crate::client::show::confirm;
use crate::failure::{Failure, Outcome};
use crate::output::{self, faint, readable};
use crate::table::Table;
use crate::work;
use client::Client;
use client::api::unless_not_found;

/// `althing locks`.
#[derive(Clone, Debug, Args)]
pub struct LocksArgs {
    #[command(flatten)]
    filter: Filter,
    #[command(subcommand)]
    command: Option<LocksCommand>,
}

#[derive(Clone, Debug, Args)]
struct Filter {
    /// Show only this lock
    name: Option<String>,
    /// Show every lock whose name starts with NAME
    #[arg(long, requires = "name")]
    prefix: bool,
}

#[derive(Clone, Debug, Subcommand)]
enum LocksCommand {
    /// List the holders and waiters of locks
    List(Filter),
    /// Show one lock's holders and waiters
    Show {
        /// The lock's name
        // `althing locks NAME` keeps working for a lock called "show".
        #[arg(default_value = "show", hide_default_value = true)]
        name: String,
    },
    /// Take a lock from its holders; their guarded writes fail from then on
    Break {
        /// The lock's name
        name: String,
        /// Remove only the holder or waiter with this fence
        #[arg(long)]
        fence: Option<i64>,
    },
}

/// Lists locks, or breaks one.
///
/// # Errors
/// The cluster's refusal, no answer, or nothing to break.
pub async fn run(client: &Client, args: &LocksArgs) -> Outcome {
    match &args.command {
        Some(LocksCommand::Break { name, fence }) => {
            break_lock(client, Break { name: name.clone(), fence: *fence }).await
        }
        Some(LocksCommand::List(filter)) => list(client, filter).await,
        Some(LocksCommand::Show { name }) => {
            list(client, &Filter { name: Some(name.clone()), prefix: false }).await
        }
        None => list(client, &args.filter).await,
    }
}

async fn list(client: &Client, args: &Filter) -> Outcome {
    let parameter = if args.prefix || args.name.is_none() { "prefix" } else { "name" };
    let name: String =
        form_urlencoded::byte_serialize(args.name.as_deref().unwrap_or_default().as_bytes()).collect();
    let listing: Listing =
        client.api_get(&format!("{}&{parameter}={name}", path(client, ""))).await.map_err(explain)?;
    if client.json {
        return output::json(&json!(listing));
    }
    if !listing.locks.is_empty() {
        let mut table = Table::new(&["lock", "kind", "state", "fence", "lease", "owner", "age"]);
        for lock in &listing.locks {
            lock.holders
                .iter()
                .chain(&lock.waiters)
                .for_each(|member| table.add_row(row(&lock.name, member)));
        }
        output::line(table)?;
    }
    if listing.more {
        output::line(faint("… more locks: narrow the list with NAME --prefix"))?;
    }
    let others = held_elsewhere(client, args).await;
    if !others.work.is_empty() {
        let gap = if listing.locks.is_empty() { "" } else { "\n" };
        output::line(format_args!("{gap}{}", work::table(&others.work)))?;
    } else if listing.locks.is_empty() && others.unread.is_empty() {
        match &args.name {
            Some(name) => eprintln!("no locks are held that match {name:?}"),
            None => eprintln!("no locks are held"),
        }
    }
    work::warn_of_gaps(&others);
    Ok(())
}

/// Consul's locks, ZooKeeper's and those of other keyspaces, unless the command names a keyspace.
async fn held_elsewhere(client: &Client, args: &Filter) -> WorkListing {
    let mut listing = WorkListing::default();
    if client.keyspace().is_some() {
        return listing;
    }
    // A keyspace's own port has no such route.
    match unless_not_found(
        work::read(client, &[("kind", Some("lock")), ("prefix", args.name.as_deref())]).await,
    ) {
        Ok(found) => listing = found.unwrap_or_default(),
        Err(failure) => {
            listing.lacks("the other locks".to_owned(), Failure::from(failure).what().to_string())
        }
    }
    listing.work.retain(|work| {
        work.keyspace.as_deref() != Some(DEFAULT_KEYSPACE)
            && args.name.as_ref().is_none_or(|name| args.prefix || *name == work.id)
    });
    listing
}

fn row(name: &str, member: &Member) -> [String; 7] {
    let kind = member
        .permits
        .map_or_else(|| member.kind.name().to_owned(), |permits| format!("semaphore of {permits}"));
    let state = match member.state {
        State::Held if member.key != format!("{name}/{:x}", member.lease.0) => {
            format!("blocked by the key {}", member.key)
        }
        State::Held if member.count > 1 => format!("held {} times", member.count),
        State::Held => "held".to_owned(),
        State::Waiting => format!("waiting, place {}", member.place),
        State::Expired if member.min_hold_seconds.is_some() => "kept for its least holding time".to_owned(),
        State::Expired => "expired, in lock-delay".to_owned(),
    };
    let owner = readable(member.owner().unwrap_or_default().as_bytes());
    let now_ms = timing::unix_now().as_millis() as u64;
    let age = work::age(member.since_ms.map(|since_ms| now_ms.saturating_sub(since_ms)));
    [readable(name.as_bytes()), kind, state, member.fence.to_string(), member.lease.to_string(), owner, age]
}

async fn break_lock(client: &Client, request: Break) -> Outcome {
    let broken: Broken = post(client, "/break", &request).await.map_err(explain)?;
    let fences: Vec<String> = broken.removed.iter().map(|member| member.fence.to_string()).collect();
    if fences.is_empty() {
        return Err(Failure::new(format_args!("found nobody to remove from {:?}", request.name))
            .next("althing locks"));
    }
    confirm(
        client,
        json!(broken),
        format_args!("broke {}: removed fence {}", request.name, fences.join(", ")),
    )
}
