//! `althing elect NAME VALUE` campaigns and holds office until it is stopped; `althing elect NAME` prints who leads.

use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use process_kit::shutdown_requested;
use serde_json::json;
use tonic::{Code, Status};

use super::show;
use crate::failure::{Failure, Outcome};
use crate::output::{self, readable};
use client::Client;
use client::proto::v3electionpb::{CampaignRequest, ElectionClient, LeaderRequest};
use client::refused;
use client::session::Session;

/// Between attempts after an endpoint failed.
const RETRY_DELAY: Duration = Duration::from_millis(500);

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
    let name = Bytes::copy_from_slice(args.name.as_bytes());
    let Some(value) = &args.value else { return observe(client, name).await };
    let session = Session::open(client, args.ttl).await?;
    let value = Bytes::copy_from_slice(value.as_bytes());
    let outcome =
        campaign(client, args, CampaignRequest { name, lease: session.lease, value }, &session).await;
    // Resigning is revoking the lease: the candidate's key hangs on it.
    if let Err(failure) = session.close().await {
        eprintln!("warning: cannot resign, so leadership ends when the lease expires: {failure}");
    }
    outcome
}

async fn campaign(client: &Client, args: &ElectArgs, request: CampaignRequest, session: &Session) -> Outcome {
    let mut stop = shutdown_requested(false);
    let elected = tokio::select! {
        elected = win(client, &request) => elected?,
        () = session.lost() => return Err(lost(args)),
        why = &mut stop => return Err(Failure::new(format_args!("{why} while campaigning in {}", args.name))),
    };
    let fields = json!({ "election": args.name, "elected": true, "revision": elected });
    show::confirm(
        client,
        fields,
        format_args!("elected in {}, fencing number {elected}; Ctrl-C resigns", args.name),
    )?;
    tokio::select! {
        _ = &mut stop => Ok(ExitCode::SUCCESS),
        () = session.lost() => Err(lost(args)),
    }
}

async fn win(client: &Client, request: &CampaignRequest) -> Result<i64, Failure> {
    loop {
        let channel = client.await_live_channel().await;
        match ElectionClient::new(channel).campaign(request.clone()).await {
            Ok(answer) => return Ok(answer.into_inner().leader.map_or(0, |leader| leader.rev)),
            // Standing again with the same lease is the same candidacy.
            Err(status) if is_outage(&status) => tokio::time::sleep(RETRY_DELAY).await,
            Err(status) => return Err(refused(&status)),
        }
    }
}

async fn observe(client: &Client, name: Bytes) -> Outcome {
    let mut channel = client.live_channel().await?;
    loop {
        let mut election = ElectionClient::new(channel);
        let status = match election.observe(LeaderRequest { name: name.clone() }).await {
            Ok(answers) => print_leaders(client, answers.into_inner()).await?,
            Err(status) => status,
        };
        if !is_outage(&status) {
            return Err(refused(&status));
        }
        tokio::time::sleep(RETRY_DELAY).await;
        channel = client.await_live_channel().await;
    }
}

/// Prints leaders until the stream ends, and says why it ended.
async fn print_leaders(
    client: &Client,
    mut answers: etcd_proto::Streaming<client::proto::v3electionpb::LeaderResponse>,
) -> Result<Status, Failure> {
    loop {
        let answer = match answers.message().await {
            Ok(Some(answer)) => answer,
            Ok(None) => return Ok(Status::unavailable("the server ended the stream")),
            Err(status) => return Ok(status),
        };
        let Some(kv) = answer.kv else { continue };
        match client.json {
            true => output::json(&show::pair(&kv))?,
            false => output::line(format_args!(
                "{} leads (since revision {})",
                readable(&kv.value),
                kv.create_revision
            ))?,
        };
    }
}

fn is_outage(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded)
}

fn lost(args: &ElectArgs) -> Failure {
    Failure::new(format_args!("the lease was lost: another candidate may lead {} now", args.name))
        .next("use a longer --ttl, or run althing status to see why the renewal failed")
}
