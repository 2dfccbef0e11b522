//! `althing get KEY`: one key prints its bare value, so that scripts can use it; a range prints a table.

use clap::{Args, ValueEnum};

use super::range::RangeArgs;
use super::show;
use crate::eventual::Target;
use crate::eventual::keys::{self, Shown};
use crate::failure::{Failure, Outcome};
use crate::output;
use client::Client;
use client::proto::pb;

/// `althing get`.
#[derive(Clone, Debug, Args)]
pub struct GetArgs {
    /// Which keys.
    #[command(flatten)]
    range: RangeArgs,
    /// Return at most this many keys
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    limit: i64,
    /// Read at this revision
    #[arg(long, value_name = "REVISION", default_value_t = 0, hide_default_value = true)]
    rev: i64,
    /// Print keys without their values
    #[arg(long)]
    keys_only: bool,
    /// Print only the number of keys
    #[arg(long, conflicts_with = "keys_only")]
    count_only: bool,
    /// Sort the keys by this field
    #[arg(long, value_enum, value_name = "BY", ignore_case = true)]
    sort: Option<SortBy>,
    /// Sort in descending order
    #[arg(long)]
    descending: bool,
    /// Read from the member's local state: faster, but possibly stale
    #[arg(long)]
    serializable: bool,
    /// Print only the values of a range, one per line
    #[arg(long, conflicts_with_all = ["keys_only", "count_only"])]
    print_value_only: bool,
    /// etcdctl's spelling of --descending
    #[arg(long, hide = true, ignore_case = true, value_parser = ["ASCEND", "DESCEND"], conflicts_with = "descending")]
    order: Option<String>,
    /// etcdctl's spelling of --serializable
    #[arg(long, hide = true, value_parser = ["l", "s"], conflicts_with = "serializable")]
    consistency: Option<String>,
}

impl GetArgs {
    fn is_descending(&self) -> bool {
        self.descending || self.order.as_ref().is_some_and(|order| order.eq_ignore_ascii_case("DESCEND"))
    }

    fn is_serializable(&self) -> bool {
        self.serializable || self.consistency.as_deref() == Some("s")
    }
}

/// The field that a result is sorted by.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum SortBy {
    /// The key.
    Key,
    /// The number of writes since the key was created.
    Version,
    /// The revision that created the key.
    Create,
    /// The revision that last modified the key.
    Modify,
    /// The value.
    Value,
}

/// Reads a range.
///
/// # Errors
/// The cluster's refusal, no answer, or a single key that does not exist.
pub async fn run(client: &Client, args: &GetArgs) -> Outcome {
    if let Some(target) = Target::find(client).await? {
        return run_eventual(&target, args).await;
    }
    let request = request(args);
    let response = client.read(&request).await?;
    if client.json {
        return output::json(&show::range(&response));
    }
    if args.count_only {
        return output::line(response.count);
    }
    if !args.range.is_single() {
        return print_range(args, &response);
    }
    match response.kvs.first() {
        Some(kv) if args.keys_only => output::line(output::readable(&kv.key)),
        Some(kv) => {
            output::bytes(&kv.value)?;
            output::line("")
        }
        None => Err(Failure::new(format_args!("there is no key {:?}", args.range.key))
            .next("althing get --prefix PREFIX lists the keys that start with PREFIX")),
    }
}

async fn run_eventual(target: &Target, args: &GetArgs) -> Outcome {
    let RangeArgs { key, end, prefix, from_key } = &args.range;
    target.refuse_flags(&[
        ("END", end.is_some()),
        ("--from-key", *from_key),
        ("--print-value-only", args.print_value_only),
        ("--rev", args.rev != 0),
        ("--sort", args.sort.is_some()),
        ("--descending", args.is_descending()),
    ])?;
    let shown = match (args.count_only, args.keys_only) {
        (true, _) => Shown::Count,
        (false, true) => Shown::Keys,
        (false, false) => Shown::Everything,
    };
    match prefix {
        true => {
            keys::list(target, key, args.is_serializable(), shown, args.limit.try_into().unwrap_or(0)).await
        }
        false => keys::get(target, key, args.is_serializable(), shown).await,
    }
}

fn print_range(args: &GetArgs, response: &pb::RangeResponse) -> Outcome {
    if response.kvs.is_empty() {
        eprintln!("no keys");
        return Ok(());
    }
    if args.print_value_only {
        return response.kvs.iter().try_for_each(|kv| output::bytes(&[&kv.value[..], b"\n"].concat()));
    }
    output::line(show::pairs(&response.kvs, args.keys_only))?;
    match show::remainder(response) {
        Some(remainder) => output::line(remainder),
        None => Ok(()),
    }
}

fn request(args: &GetArgs) -> pb::RangeRequest {
    let (key, range_end) = args.range.bounds();
    let target = match args.sort.unwrap_or(SortBy::Key) {
        SortBy::Key => pb::range_request::SortTarget::Key,
        SortBy::Version => pb::range_request::SortTarget::Version,
        SortBy::Create => pb::range_request::SortTarget::Create,
        SortBy::Modify => pb::range_request::SortTarget::Mod,
        SortBy::Value => pb::range_request::SortTarget::Value,
    };
    let order = match (args.is_descending(), args.sort) {
        (true, _) => pb::range_request::SortOrder::Descend,
        (false, Some(_)) => pb::range_request::SortOrder::Ascend,
        (false, None) => pb::range_request::SortOrder::None,
    };
    pb::RangeRequest {
        key,
        range_end,
        limit: args.limit,
        revision: args.rev,
        sort_order: order.into(),
        sort_target: target.into(),
        serializable: args.is_serializable(),
        keys_only: args.keys_only,
        count_only: args.count_only,
        ..Default::default()
    }
}
