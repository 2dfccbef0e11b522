//! `althing keyspace plan`: the moves that are due, or that a drain would cause.

use clap::Args;

use crate::failure::Outcome;
use crate::output;
use crate::table::Table;
use client::{Client, members};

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
    if placement.moves.is_empty() {
        return output::line("nothing to move");
    }
    let mut table = Table::new(&["step", "moves", "from", "to"]);
    for (number, step) in (1..).zip(&placement.moves) {
        let [from, to] = step.ends();
        table.add_row([&number.to_string(), &step.subject(), from, to]);
    }
    output::line(table)
}
