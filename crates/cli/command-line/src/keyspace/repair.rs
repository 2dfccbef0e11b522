//! `althing keyspace repair`.

use std::time::Duration;

use api_types::backup::repair::{PATH, RepairReport, RepairRequest, ShardReport};
use clap::Args;
use client::Client;
use http::Method;
use types::ColdSort;

use super::command::parse_name;
use crate::failure::{Failure, Outcome};
use crate::output;

/// Each survivor loads its state again.
const TIMEOUT: Duration = Duration::from_secs(3600);

/// `althing keyspace repair`.
#[derive(Debug, Args)]
pub struct RepairArgs {
    /// The keyspace
    #[arg(value_parser = parse_name)]
    name: String,
    /// Only this shard [default: every shard without a quorum]
    #[arg(long, value_name = "N")]
    shard: Option<usize>,
    /// Perform the repair: writes that no surviving replica has are lost
    #[arg(long)]
    i_accept_data_loss: bool,
}

pub(super) async fn run(
    client: &Client,
    RepairArgs { name, shard, i_accept_data_loss }: &RepairArgs,
) -> Outcome {
    let request = RepairRequest { shard: *shard, accept_data_loss: *i_accept_data_loss };
    let report: RepairReport =
        client.with_timeout(TIMEOUT).api_send(Method::POST, &format!("{PATH}{name}"), &request).await?;
    if client.json {
        output::json(&serde_json::json!(report))?;
    } else if report.shards.is_empty() {
        output::line("nothing to repair: the quorum is there")?;
    } else {
        output::line(report.shards.iter().map(describe).collect::<Vec<_>>().join("\n"))?;
    }
    if report.shards.iter().all(|shard| shard.repaired_from.is_some()) {
        return Ok(());
    }
    let only = shard.map(|shard| format!(" --shard {shard}")).unwrap_or_default();
    Err(match i_accept_data_loss {
        true => Failure::new("not every shard was repaired")
            .next("try again; if a shard has no survivor, save the keyspace, delete it, and restore a backup"),
        false => Failure::new("nothing was changed").next(format_args!(
            "if the lost replicas cannot come back, take a backup, and run: althing keyspace repair {name}{only} --i-accept-data-loss"
        )),
    })
}

fn describe(ShardReport { shard, survivors, lost, repaired_from, error }: &ShardReport) -> String {
    let list = |names: &[String]| {
        let mut names = names.to_vec();
        names.cold_sort();
        if names.is_empty() { "none".to_owned() } else { names.join(", ") }
    };
    let state = match (repaired_from, error) {
        (Some(member), _) => format!("repaired from {member}"),
        (None, Some(error)) => format!("not repaired: {error}"),
        (None, None) => "no quorum".to_owned(),
    };
    report::escape::controls(format!(
        "shard {shard}: {state}; survivors: {}; lost: {}",
        list(survivors),
        list(lost)
    ))
}
