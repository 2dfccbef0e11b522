//! `althing elect NAME VALUE` campaigns and holds office until it is stopped; `althing elect NAME` prints who leads.

use std::time::Duration;

use clap::Args;
use process_kit::shutdown_requested;
use serde_json::json;

use super::lock::hedging::{HedgedClient, Schedule};
use super::lock::queue::{Candidate, await_change, first_of, notice_break};
use super::show;
use crate::failure::{Failure, Outcome};
use crate::output::{self, readable};
use client::Client;

/// An observer reads the leader this often, even if its watch reports nothing.
const READ_INTERVAL: Duration = Duration::from_secs(2);

/// `althing elect`.
#[derive(Clone, Debug, Args)]
pub struct ElectArgs {
    /// The election's name
    name: String,
    /// The value to publish while leading, such as an address [default: only observe the election]
    value: Option<String>,
    /// Leadership lease TTL
    #[arg(long, value_name = "DURATION", default_value_t = 10, value_parser = crate::duration::seconds(1..=i64::MAX))]
    ttl: i64,
    /// Accepted as in etcdctl; without a value, the command observes anyway
    #[arg(short = 'l', long = "listen", hide = true, conflicts_with = "value")]
    _listen: bool,
}

/// Campaigns, or watches.
///
/// # Errors
/// The cluster's refusal, no answer, or a lease that was lost in office.
pub async fn run(client: &Client, args: &ElectArgs) -> Outcome {
    let client = HedgedClient::connect(client).await?;
    let Some(value) = &args.value else { return observe(&client, &args.name).await };
    let mut candidate = Candidate::new(&client, &args.name);
    let outcome = campaign(&client, args, value, &mut candidate).await;
    if let Err(failure) = candidate.leave().await {
        eprintln!("warning: cannot resign, so leadership ends when the lease expires: {failure}");
    }
    outcome
}

async fn campaign(
    client: &HedgedClient,
    args: &ElectArgs,
    value: &str,
    candidate: &mut Candidate<'_>,
) -> Outcome {
    let mut stop = shutdown_requested(false);
    let held = tokio::select! {
        held = candidate.acquire(value, args.ttl) => held?,
        why = &mut stop => return Err(Failure::new(format_args!("{why} while campaigning in {}", args.name))),
    };
    let fields = json!({ "election": args.name, "elected": true, "revision": held.revision });
    show::confirm(
        &client.current(),
        fields,
        format_args!("elected in {}, fencing token {}; Ctrl-C resigns", args.name, held.revision),
    )?;
    tokio::select! {
        biased;
        () = held.renewal.lost() => Err(lost(args)),
        _ = &mut stop => Ok(()),
        never = notice_break(client, &held) => match never {},
    }
}

async fn observe(client: &HedgedClient, name: &str) -> Outcome {
    let request = first_of(name);
    let mut shown_revision = None;
    loop {
        let found = client.ask(Schedule::UNTIL_ANSWERED, async |it| it.try_read(&request).await).await?.value;
        if let Some(kv) = found.kvs.first()
            && shown_revision.replace(kv.mod_revision) != Some(kv.mod_revision)
        {
            match client.current().json {
                true => output::json(&show::pair(kv))?,
                false => output::line(format_args!(
                    "{} leads (since revision {})",
                    readable(&kv.value),
                    kv.create_revision
                ))?,
            };
        }
        await_change(client, &request, show::revision(found.header.as_ref()), READ_INTERVAL).await;
    }
}

fn lost(args: &ElectArgs) -> Failure {
    Failure::new(format_args!("the lease was lost: another candidate may lead {} now", args.name))
        .next("use a longer --ttl, or run althing status to see why the renewal failed")
}
