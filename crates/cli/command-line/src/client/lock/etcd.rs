//! The plain lock, which works on any etcd.

use lock_service::Claim;
use process_kit::shutdown_requested;
use tokio::process::Command;

use super::args::LockArgs;
use super::hedging::HedgedClient;
use super::holder::{self, lost};
use super::owner;
use super::queue::{Candidate, is_broken, notice_break};
use crate::failure::{Failure, Outcome};
use client::Client;

pub async fn run(client: &Client, args: &LockArgs, job: Option<Command>) -> Outcome {
    let client = HedgedClient::connect(client).await?;
    let mut candidate = Candidate::new(&client, &args.name);
    let outcome = hold(&client, args, job, &mut candidate).await;
    if let Err(failure) = candidate.leave().await {
        eprintln!("warning: the lock is released only when its lease expires: {failure}");
    }
    outcome
}

async fn hold(
    client: &HedgedClient,
    args: &LockArgs,
    job: Option<Command>,
    candidate: &mut Candidate<'_>,
) -> Outcome {
    let mut stop = shutdown_requested(false);
    let claim = Claim::labelled(owner::label(), timing::unix_now().as_millis() as u64).encode();
    let claim = String::from_utf8_lossy(&claim);
    let held = tokio::select! {
        held = candidate.acquire(&claim, args.ttl) => held?,
        never = owner::explain_wait(client.current(), &args.name) => match never {},
        why = &mut stop => return Err(Failure::new(format_args!("{why} while waiting for {}", args.name))),
    };
    tokio::select! {
        outcome = holder::hold(client, &held, job, stop) => outcome?,
        never = notice_break(client, &held) => match never {},
    };
    // It may have been broken since the last look.
    if is_broken(client, &held).await { Err(lost(&args.name)) } else { Ok(()) }
}
