//! `althing put KEY VALUE`

use bytes::Bytes;
use clap::Args;
use report::input::{self, InputError};
use serde_json::json;

use super::lock::guard::{self, Guard};
use super::show;
use crate::eventual::{Target, keys};
use crate::failure::{Failure, Outcome};
use crate::output;
use client::Client;
use client::proto::pb;

/// The highest `--max-request-bytes` that a member accepts.
pub const INPUT_BYTES_MAX: u64 = 64 << 20;

/// `althing put`.
#[derive(Clone, Debug, Args)]
pub struct PutArgs {
    /// The key
    #[arg(allow_hyphen_values = true)]
    key: String,
    /// The value [default: standard input, byte for byte, up to 64 MiB]
    #[arg(allow_hyphen_values = true)]
    value: Option<String>,
    /// Attach the key to this lease
    #[arg(long, value_name = "ID", value_parser = show::parse_lease_id)]
    lease: Option<i64>,
    /// Keep the key's lease; the key must exist
    #[arg(long, conflicts_with = "lease")]
    ignore_lease: bool,
    /// Keep the key's value; the key must exist
    #[arg(long, conflicts_with = "value")]
    ignore_value: bool,
    /// Print the previous value
    #[arg(long)]
    prev: bool,
    /// Write only while this lock is held with this fence, such as jobs:$ALTHING_LOCK_REVISION; may be repeated
    #[arg(long, value_name = "NAME:FENCE")]
    guard: Vec<Guard>,
    /// In an eventual keyspace, replace the values that were read with this context [default: add a sibling]
    #[arg(long)]
    context: Option<String>,
}

/// Writes a key.
///
/// # Errors
/// The cluster's refusal, or no answer.
pub async fn run(client: &Client, args: &PutArgs) -> Outcome {
    let value = match &args.value {
        Some(value) => Bytes::copy_from_slice(value.as_bytes()),
        None if args.ignore_value => Bytes::new(),
        None => standard_input()?,
    };
    if let Some(target) = Target::for_write(client, args.context.is_some()).await? {
        let flags = [
            ("--lease", args.lease.is_some()),
            ("--ignore-lease", args.ignore_lease),
            ("--ignore-value", args.ignore_value),
            ("--prev", args.prev),
            ("--guard", !args.guard.is_empty()),
        ];
        target.refuse_flags(&flags)?;
        return keys::put(&target, &args.key, value, args.context.as_deref()).await;
    }
    let request = pb::PutRequest {
        key: Bytes::copy_from_slice(args.key.as_bytes()),
        value,
        lease: args.lease.unwrap_or_default(),
        prev_kv: args.prev,
        ignore_lease: args.ignore_lease,
        ignore_value: args.ignore_value,
    };
    let response = match &args.guard[..] {
        [] => client.write(&request).await?,
        guards => guard::put(client, guards, request).await?,
    };
    let revision = show::revision(response.header.as_ref());
    if client.json {
        let prev = response.prev_kv.as_ref().map(show::pair);
        return output::json(&json!({ "revision": revision, "prev_kv": prev }));
    }
    match (args.prev, response.prev_kv) {
        (true, Some(prev)) => {
            output::line(format_args!("ok, revision {revision}; was {}", output::readable(&prev.value)))
        }
        (true, None) => output::line(format_args!("ok, revision {revision}; no previous value")),
        (false, _) => output::line(format_args!("ok, revision {revision}")),
    }
}

/// All of standard input.
///
/// # Errors
/// It cannot be read, or is larger than any request.
pub fn standard_input() -> Result<Bytes, Failure> {
    input::read_bytes(std::io::stdin(), INPUT_BYTES_MAX).map(Bytes::from).map_err(unreadable_input)
}

/// What to say about standard input that cannot be used.
pub fn unreadable_input(error: InputError) -> Failure {
    Failure::new(format_args!("cannot read standard input: {error}"))
}
