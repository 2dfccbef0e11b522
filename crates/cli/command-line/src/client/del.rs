//! `althing del KEY`

use clap::Args;
use serde_json::json;

use super::range::RangeArgs;
use super::show;
use crate::eventual::{Target, keys};
use crate::failure::Outcome;
use crate::output;
use client::Client;
use client::proto::pb;

/// `althing del`.
#[derive(Clone, Debug, Args)]
pub struct DelArgs {
    /// Which keys.
    #[command(flatten)]
    range: RangeArgs,
    /// Print the deleted keys and values
    #[arg(long)]
    prev: bool,
    /// In an eventual keyspace, delete only the values that were read with this context
    #[arg(long)]
    context: Option<String>,
}

/// Deletes a range.
///
/// # Errors
/// The cluster's refusal, or no answer.
pub async fn run(client: &Client, args: &DelArgs) -> Outcome {
    if let Some(target) = Target::for_write(client, args.context.is_some()).await? {
        target.refuse_flags(&[("a range of keys", !args.range.is_single()), ("--prev", args.prev)])?;
        return keys::delete(&target, &args.range.key, args.context.as_deref()).await;
    }
    let (key, range_end) = args.range.bounds();
    let request = pb::DeleteRangeRequest { key, range_end, prev_kv: args.prev };
    let response = client.write(&request).await?;
    let revision = show::revision(response.header.as_ref());
    if client.json {
        let prev: Vec<_> = response.prev_kvs.iter().map(show::pair).collect();
        return output::json(&json!({ "revision": revision, "deleted": response.deleted, "prev_kvs": prev }));
    }
    let keys = if response.deleted == 1 { "key" } else { "keys" };
    output::line(format_args!("deleted {} {keys}, revision {revision}", response.deleted))?;
    if response.prev_kvs.is_empty() {
        return Ok(());
    }
    output::line(show::pairs(&response.prev_kvs, false))
}
