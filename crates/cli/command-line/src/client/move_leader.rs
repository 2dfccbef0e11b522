//! `althing move-leader`: another member leads, without an election time-out.

use api_types::keyspace::{CHANGE_TIMEOUT, PATH};
use api_types::load::{LeaderMoved, LeaderRequest};
use clap::Args;
use client::api::ApiFailure;
use http::Method;
use serde_json::json;

use crate::failure::{Failure, Outcome};
use crate::output;
use client::Client;
use client::members;
use client::proto::pb;

/// `althing move-leader`.
#[derive(Clone, Debug, Args)]
pub struct MoveLeaderArgs {
    /// The name or id of the new leader
    member: String,
    /// The shard, if the --keyspace has several
    #[arg(long, value_name = "N")]
    shard: Option<usize>,
}

/// Asks the leader, which alone can do it, to make way.
///
/// # Errors
/// The leader's refusal, or no leader to ask.
pub async fn run(client: &Client, args: &MoveLeaderArgs) -> Outcome {
    let (from, to) = match in_any_model(client, args).await? {
        Some(LeaderMoved { from, to }) => (from.id, to.id),
        None if args.shard.is_some_and(|shard| shard > 0) => {
            return Err(Failure::new("this keyspace has one shard")
                .next("name a keyspace with --keyspace, or leave out --shard"));
        }
        None => {
            let target_id = members::find(client, &args.member).await?.id;
            let (from, leader) = leader(client).await?;
            leader.write(&pb::MoveLeaderRequest { target_id }).await?;
            (format!("{from:x}"), format!("{target_id:x}"))
        }
    };
    match client.json {
        true => output::json(&json!({ "from": from, "to": to })),
        false => output::line(format_args!("leadership moved from {from} to {to}")),
    }
}

/// `None` if only etcd's API can do it: for `default`, and for a member that placement would not choose.
async fn in_any_model(client: &Client, args: &MoveLeaderArgs) -> Result<Option<LeaderMoved>, Failure> {
    let Some(keyspace) = client.keyspace().filter(|name| *name != keyspaces::DEFAULT) else {
        return Ok(None);
    };
    let cluster = client.in_keyspace(keyspaces::DEFAULT).with_timeout(CHANGE_TIMEOUT);
    let request = LeaderRequest {
        member: format!("{:x}", members::find(&cluster, &args.member).await?.id),
        shard: args.shard,
    };
    match cluster.api_send(Method::POST, &format!("{PATH}/{keyspace}/leader"), &request).await {
        Err(ApiFailure::Refused { code, .. }) if code == "etcd_only" => Ok(None),
        answer => Ok(Some(answer.map_err(client::placement::failure)?)),
    }
}

/// A client of the leader: the endpoint that leads, else where the leader says that its clients reach it.
async fn leader(client: &Client) -> Result<(u64, Client), Failure> {
    let mut known = 0;
    for (_, alone) in client.each() {
        match alone.status().await {
            Ok(status) if status.leader != 0 && status.leader == status.member => {
                return Ok((status.member, alone));
            }
            Ok(status) if status.leader != 0 => known = status.leader,
            Ok(_) | Err(_) => {}
        }
    }
    let members = members::members(client).await?;
    let leader = members.into_iter().find(|member| member.id == known);
    match leader.and_then(|leader| leader.client_urls.into_iter().next()) {
        None => Err(Failure::new("no endpoint has a leader").next("althing status")),
        Some(url) => Ok((known, client.at(&url)?)),
    }
}
