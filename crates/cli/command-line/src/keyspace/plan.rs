//! `althing keyspace plan`: the moves that are due, or that a drain would cause, and the loads that they follow from.

use api_types::placement::{Placement, ShardLoad, WaitingRepair};
use clap::Args;
use report::output::size;
use types::ColdSort;

use crate::failure::Outcome;
use crate::output;
use crate::table::Table;
use client::{Client, members};

/// Of more shards than this, only the busiest are listed.
const LOADS_MAX: usize = 64;

/// `althing keyspace plan`.
#[derive(Debug, Args)]
pub struct PlanArgs {
    /// Plan as if this member (a name or id) were drained; nothing is changed
    #[arg(long, value_name = "MEMBER")]
    drain: Option<String>,
}

/// Prints the steps in their order.
///
/// # Errors
/// The cluster does not answer, or would refuse the drain.
pub async fn run(client: &Client, args: &PlanArgs) -> Outcome {
    let drained = match &args.drain {
        Some(member) => Some(members::find(client, member).await?.id),
        None => None,
    };
    let placement = client.placement(drained).await?;
    if client.json {
        return output::json(&serde_json::json!(placement));
    }
    let sections = [moves(&placement), waiting(&placement), loads(&placement)];
    output::line(sections.into_iter().flatten().collect::<Vec<_>>().join("\n\n"))
}

/// `None` if there are only repairs that wait.
fn moves(placement: &Placement) -> Option<String> {
    if placement.moves.is_empty() {
        let is_paused = placement.automation.as_ref().is_some_and(|automation| automation.state == "paused");
        let text = if is_paused { "nothing to move; automation is paused" } else { "nothing to move" };
        return placement.waiting.is_empty().then(|| text.to_owned());
    }
    let mut table = Table::new(&["step", "moves", "from", "to", "reason"]);
    for (number, step) in (1..).zip(&placement.moves) {
        let [from, to] = step.ends();
        table.add_row([&number.to_string(), &step.subject(), from, to, &step.reason]);
    }
    Some(table.to_string())
}

fn waiting(placement: &Placement) -> Option<String> {
    let mut table = Table::new(&["repair of", "reason", "waits for"]);
    for WaitingRepair { keyspace, shard, reason, lack } in &placement.waiting {
        table.add_row([
            format!("{keyspace}/{shard}"),
            reason.clone(),
            format!("a member with enough {lack}"),
        ]);
    }
    (!placement.waiting.is_empty()).then(|| table.to_string())
}

/// `None` if the cluster measures none.
fn loads(placement: &Placement) -> Option<String> {
    let mut shards = Table::new(&["shard", "size", "requests/s"]);
    let mut listed: Vec<_> = placement.loads.iter().collect();
    let mut note = String::new();
    if listed.len() > LOADS_MAX {
        listed.cold_sort_by_key(|load| std::cmp::Reverse((load.requests_per_second, load.size_bytes)));
        note = format!("\nthese are the {LOADS_MAX} busiest of {} shards; --json lists all", listed.len());
        listed.truncate(LOADS_MAX);
    }
    for ShardLoad { keyspace, shard, size_bytes, requests_per_second } in listed {
        shards.add_row([format!("{keyspace}/{shard}"), size(*size_bytes), requests_per_second.to_string()]);
    }
    let mut members = Table::new(&["member", "placed size", "requests/s as leader"]);
    for load in &placement.members {
        members.add_row([
            load.member.label().to_owned(),
            size(load.size_bytes),
            load.requests_per_second.to_string(),
        ]);
    }
    (!placement.loads.is_empty()).then(|| format!("{shards}{note}\n\n{members}"))
}
