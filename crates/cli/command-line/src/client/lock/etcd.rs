//! The plain lock, through etcd's Lock service, so that it works on any etcd.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use process_kit::shutdown_requested;
use tokio::process::Command;
use tonic::{Code, Status};

use super::args::LockArgs;
use super::holder::{self, Held, lost};
use crate::failure::{Failure, Outcome};
use client::Client;
use client::proto::pb;
use client::proto::v3lockpb::{LockClient, LockRequest};
use client::refused;
use client::session::Session;

/// Between attempts to queue up again after an endpoint failed.
const RETRY_DELAY: Duration = Duration::from_millis(500);

pub async fn run(client: &Client, args: &LockArgs, job: Option<Command>) -> Outcome {
    let session = Session::open(client, args.ttl).await?;
    let outcome = hold(client, args, job, &session).await;
    // The lock is free as soon as the lease is revoked; if nobody answers it is when the lease expires.
    if let Err(failure) = session.close().await {
        eprintln!("warning: the lock is released only when its lease expires: {failure}");
    }
    outcome
}

async fn hold(client: &Client, args: &LockArgs, job: Option<Command>, session: &Session) -> Outcome {
    let mut stop = shutdown_requested(false);
    let held = tokio::select! {
        held = acquire(client, args, session) => held?,
        () = session.lost() => return Err(lost(&args.name)),
        why = &mut stop => return Err(Failure::new(format_args!("{why} while waiting for {}", args.name))),
    };
    let code = tokio::select! {
        outcome = holder::hold(client, &held, job, stop) => outcome?,
        never = notice_break(client, &held) => match never {},
    };
    // It may have been broken since the last look.
    if code == std::process::ExitCode::SUCCESS && is_broken(client, &held).await {
        Err(lost(&args.name))
    } else {
        Ok(code)
    }
}

/// A break deletes the lock's key and leaves its lease alive. This checks the key as often as the lease is renewed, and
/// treats the lease as lost once the key is gone.
async fn notice_break(client: &Client, held: &Held<'_>) -> Infallible {
    loop {
        tokio::time::sleep(held.renewal.interval()).await;
        if is_broken(client, held).await {
            held.renewal.give_up();
            return std::future::pending().await;
        }
    }
}

/// Without an answer the lease's own deadline decides.
async fn is_broken(client: &Client, held: &Held<'_>) -> bool {
    fence_of(client, &held.key).await.is_ok_and(|fence| fence != Some(held.revision))
}

async fn acquire<'a>(client: &Client, args: &'a LockArgs, session: &'a Session) -> Result<Held<'a>, Failure> {
    let Session { lease, ref renewal, .. } = *session;
    let request = LockRequest { name: Bytes::copy_from_slice(args.name.as_bytes()), lease };
    let key = loop {
        let channel = client.await_live_channel().await;
        match LockClient::new(channel).lock(request.clone()).await {
            Ok(answer) => break answer.into_inner().key,
            // Queueing up again with the same lease finds the same place in the queue.
            Err(status) if may_queue_again(&status) => tokio::time::sleep(RETRY_DELAY).await,
            Err(status) => return Err(refused(&status)),
        }
    };
    let key = String::from_utf8_lossy(&key).into_owned();
    let revision = fence_of(client, &key).await?.ok_or_else(|| lost(&args.name))?;
    Ok(Held { name: &args.name, key, revision, lease, renewal })
}

/// The revision at which the key was created, if it exists.
async fn fence_of(client: &Client, key: &str) -> Result<Option<i64>, Failure> {
    let request = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
    let found = client.read(&request).await?;
    Ok(found.kvs.first().map(|kv| kv.create_revision))
}

fn may_queue_again(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded)
}
