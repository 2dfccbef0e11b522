//! `althing compact`, `defrag` and `alarm`: the steps that bring a full store back.

use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::show::confirm;
use crate::failure::{self, Failure, Outcome};
use crate::output::{self, size};
use crate::table::Table;
use client::Client;
use client::members;
use client::proto::pb;
use client::proto::pb::alarm_request::AlarmAction;

/// How long rewriting a large store may take.
const REWRITE_TIMEOUT: Duration = Duration::from_secs(3600);

/// `althing compact`.
#[derive(Clone, Debug, Args)]
pub struct CompactArgs {
    /// The oldest revision to keep; `althing status` shows the current one
    #[arg(value_parser = clap::value_parser!(i64).range(1..))]
    revision: i64,
    /// Wait until the old revisions have been removed from the store
    #[arg(long)]
    physical: bool,
}

/// `althing defrag`.
#[derive(Clone, Debug, Args)]
pub struct DefragArgs {
    /// Every member of the cluster, one after the other [default: those in --endpoints]
    #[arg(long)]
    cluster: bool,
}

/// `althing alarm`.
#[derive(Clone, Debug, Subcommand)]
pub enum AlarmCommand {
    /// List the active alarms
    List,
    /// Clear all alarms; one whose cause remains is raised again
    Disarm,
}

/// Discards the history before a revision.
///
/// # Errors
/// The cluster's refusal, or no answer.
pub async fn compact(client: &Client, &CompactArgs { revision, physical }: &CompactArgs) -> Outcome {
    let request = pb::CompactionRequest { revision, physical };
    let client = if physical { client.with_timeout(REWRITE_TIMEOUT) } else { client.clone() };
    client.write(&request).await?;
    confirm(&client, json!({ "compacted_revision": revision }), format_args!("compacted revision {revision}"))
}

/// Defragments each member in turn. Succeeds only if all of them do.
///
/// # Errors
/// The members cannot be listed.
pub async fn defrag(client: &Client, args: &DefragArgs) -> Outcome {
    let mut targets = client.each();
    if args.cluster {
        targets.clear();
        for member in members::known_members(client).await? {
            match member.client_urls.first() {
                Some(url) => targets.push((url.clone(), client.at(url)?)),
                None => {
                    output::warning(format_args!("member {:x} has not started and is skipped", member.id))
                }
            }
        }
    }
    let mut are_all_done = true;
    for (endpoint, member) in targets {
        match defrag_member(&member).await {
            Ok((before, after)) => {
                let fields =
                    json!({ "endpoint": endpoint, "size_bytes_before": before, "size_bytes": after });
                confirm(
                    client,
                    fields,
                    format_args!("defragmented {endpoint}: {} to {}", size(before), size(after)),
                )?;
            }
            Err(failure) => {
                if client.json {
                    output::json(&json!({ "endpoint": endpoint, "error": failure.what() }))?;
                }
                output::warning(format_args!("{endpoint} was not defragmented"));
                failure.report();
                are_all_done = false;
            }
        }
    }
    failure::verdict(are_all_done)
}

/// Returns the store's size before and after.
async fn defrag_member(member: &Client) -> Result<(u64, u64), Failure> {
    let before = member.status().await?.allocated_bytes;
    member.with_timeout(REWRITE_TIMEOUT).read(&pb::DefragmentRequest {}).await?;
    Ok((before, member.status().await?.allocated_bytes))
}

/// Lists alarms, or clears and lists them.
///
/// # Errors
/// The cluster's refusal, or no answer.
pub async fn alarm(client: &Client, command: &AlarmCommand) -> Outcome {
    let list = pb::AlarmRequest { action: AlarmAction::Get.into(), ..Default::default() };
    let alarms = client.read(&list).await?.alarms;
    let (field, state) = match command {
        AlarmCommand::List => ("alarms", "active"),
        AlarmCommand::Disarm => {
            for &pb::AlarmMember { member_id, alarm } in &alarms {
                let request = pb::AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm };
                client.write(&request).await?;
            }
            ("disarmed", "disarmed")
        }
    };
    let named = alarms.iter().map(|alarm| (format!("{:x}", alarm.member_id), alarm.alarm().as_str_name()));
    if client.json || alarms.is_empty() {
        let alarms: Value =
            named.map(|(member, alarm)| json!({ "member": member, "alarm": alarm })).collect();
        return confirm(client, json!({ field: alarms }), "no alarms");
    }
    let mut rows = Table::new(&["member", "alarm", "state"]);
    named.for_each(|(member, alarm)| rows.add_row([&member, alarm, state]));
    output::line(rows)
}
