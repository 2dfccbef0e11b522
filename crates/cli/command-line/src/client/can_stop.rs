//! `althing members can-stop`: whether every keyspace keeps serving without one member.

use std::time::{Duration, Instant};

use admin::doctor::{Obstacle, StopScope, StopVerdict, judge_stop};
use clap::Args;
use client::Client;
use client::members::{find_among, known_members};
use report::escape::controls;
use serde_json::json;

use crate::failure::{self, Failure, Outcome};
use crate::output;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// `althing members can-stop`.
#[derive(Clone, Debug, Args)]
pub struct CanStopArgs {
    /// The member's name or id [default: the member at the only endpoint]
    pub member: Option<String>,
    /// Wait up to this long for the member to be safe to stop, such as 5m
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::parse)]
    pub wait: Option<Duration>,
    /// Do not check that it could start again and reach its peers, for a member that is not to come back
    #[arg(long)]
    pub quorum_only: bool,
}

/// Succeeds only if the member can stop.
///
/// # Errors
/// There is no such member, or no endpoint answers.
pub async fn run(client: &Client, args: &CanStopArgs) -> Outcome {
    if client.keyspace().is_some() {
        return Err(Failure::new("can-stop checks every keyspace").next("leave out --keyspace"));
    }
    let wanted = match &args.member {
        Some(member) => member.clone(),
        None if client.each().len() == 1 => format!("{:x}", client.status().await?.member),
        None => return Err(Failure::new("there are several endpoints").next("althing members can-stop NAME")),
    };
    let (started, member) = (Instant::now(), find_among(known_members(client).await?, &wanted)?);
    let name = if member.name.is_empty() { wanted } else { member.name };
    let scope = if args.quorum_only { StopScope::Quorum } else { StopScope::QuorumAndReturn };
    let mut shown = None;
    loop {
        let answer = judge_stop(client, member.id, scope).await;
        let waits_for = match &answer {
            Ok(verdict) => verdict.obstacles.first().map(|obstacle| obstacle.keyspace.clone()),
            Err(_) => Some("an answer".to_owned()),
        };
        let Some(waits_for) = waits_for.filter(|_| args.wait.is_some_and(|wait| started.elapsed() < wait))
        else {
            return print(client, &name, &answer?);
        };
        if shown.as_ref() != Some(&waits_for) {
            eprintln!("waiting for {}", controls(&waits_for));
        }
        shown = Some(waits_for);
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

fn print(client: &Client, name: &str, StopVerdict { obstacles, warnings }: &StopVerdict) -> Outcome {
    warnings.iter().for_each(output::warning);
    if client.json {
        let listed: Vec<_> =
            obstacles.iter().map(|it| json!({ "keyspace": it.keyspace, "reason": it.reason })).collect();
        output::json(&json!({ "member": name, "can_stop": obstacles.is_empty(), "obstacles": listed }))?;
    } else if obstacles.is_empty() {
        output::line(format_args!("{} can stop: every keyspace keeps its quorum", controls(name)))?;
    } else {
        output::line(format_args!("{} cannot stop. Without it:", controls(name)))?;
        for Obstacle { keyspace, reason } in obstacles {
            output::line(controls(format_args!("  {keyspace}: {reason}")))?;
        }
    }
    failure::verdict(obstacles.is_empty())
}
