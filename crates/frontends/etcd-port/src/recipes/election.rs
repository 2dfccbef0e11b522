//! The Election service.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use etcd_proto::v3electionpb as pb;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{created_at, delete, enter, first, leader, single, take_turn, txn};
use crate::call::Call;
use crate::context::ServerContext;
use crate::convert;
use crate::errors;
use crate::watch::{Change, KeyWaiter};

/// Answers when the caller leads.
pub(crate) async fn campaign(
    context: &Arc<ServerContext>,
    call: Call,
    request: pb::CampaignRequest,
) -> Result<pb::CampaignResponse, Status> {
    let value = request.value;
    let line = enter(context, &call, &request.name, request.lease, value.clone()).await?;
    let candidate = &line.candidate;
    if candidate.found_value.as_ref().is_some_and(|found| *found != value) {
        put_if(context, &call, &candidate.key, candidate.revision, candidate.lease, value).await?;
    }
    let (candidate, turn) = take_turn(line, &call).await?;
    turn.ok_or(errors::ELECTION_NOT_LEADER)?;
    let key = pb::LeaderKey {
        name: request.name,
        key: candidate.key,
        rev: candidate.revision,
        lease: candidate.lease,
    };
    Ok(pb::CampaignResponse { header: Some(context.header(candidate.entered_at)), leader: Some(key) })
}

/// Changes the leader's value.
pub(crate) async fn proclaim(
    context: &ServerContext,
    call: Call,
    request: pb::ProclaimRequest,
) -> Result<pb::ProclaimResponse, Status> {
    let leader = request.leader.ok_or(errors::LEADER_REQUIRED)?;
    let revision = put_if(context, &call, &leader.key, leader.rev, leader.lease, request.value).await?;
    Ok(pb::ProclaimResponse { header: Some(context.header(revision)) })
}

/// Gives leadership up; of one who does not lead any more, does nothing.
pub(crate) async fn resign(
    context: &ServerContext,
    call: Call,
    request: pb::ResignRequest,
) -> Result<pb::ResignResponse, Status> {
    let leader = request.leader.ok_or(errors::LEADER_REQUIRED)?;
    let request = etcd_machine::TxnRequest {
        compare: vec![created_at(&leader.key, leader.rev)],
        success: vec![delete(&leader.key)],
        failure: vec![],
    };
    let (_, revision) = txn(context, &call, request).await?;
    Ok(pb::ResignResponse { header: Some(context.header(revision)) })
}

/// Who leads now.
pub(crate) async fn leader_of(
    context: &ServerContext,
    call: Call,
    request: pb::LeaderRequest,
) -> Result<pb::LeaderResponse, Status> {
    context.barrier(&call).await?;
    let found = leader(context, &call, &prefix(&request))?.ok_or(errors::ELECTION_NO_LEADER)?;
    Ok(pb::LeaderResponse { header: Some(context.header_now()), kv: Some(convert::key_value(found)) })
}

/// Tells the current leader's value, and each that follows.
pub(crate) async fn observe(
    context: &Arc<ServerContext>,
    call: Call,
    request: pb::LeaderRequest,
) -> Result<ReceiverStream<Result<pb::LeaderResponse, Status>>, Status> {
    context.barrier(&call).await?;
    let (sender, output) = mpsc::channel(1);
    serving::spawn(send_leaders(context.clone(), call, prefix(&request), sender));
    Ok(ReceiverStream::new(output))
}

type LeaderSender = mpsc::Sender<Result<pb::LeaderResponse, Status>>;

async fn send_leaders(context: Arc<ServerContext>, call: Call, prefix: Bytes, sender: LeaderSender) {
    let mut told = None;
    // Silence says that the last leader still leads, so it ends at a member that is cut off.
    let mut interrupted = pin!(context.interrupted(context.freshness(true)));
    loop {
        tokio::select! {
            next = next_leader(&context, &call, &prefix, &mut told) => {
                let ended = next.is_err();
                if sender.send(next).await.is_err() || ended {
                    return;
                }
            }
            status = &mut interrupted => {
                // If the client is gone there is nobody to tell.
                sender.send(Err(status)).await.ok();
                return;
            }
            () = sender.closed() => return,
        }
    }
}

/// Waits for a leader, or a value of it, that has not been `told`.
async fn next_leader(
    context: &Arc<ServerContext>,
    call: &Call,
    prefix: &Bytes,
    told: &mut Option<etcd_machine::Revision>,
) -> Result<pb::LeaderResponse, Status> {
    loop {
        let mut entered = KeyWaiter::new(context, prefix.clone(), Change::PutBelow);
        let Some(pair) = leader(context, call, prefix)? else {
            entered.changed().await;
            continue;
        };
        if told.replace(pair.mod_revision) != Some(pair.mod_revision) {
            let header = Some(context.header_now());
            return Ok(pb::LeaderResponse { header, kv: Some(convert::key_value(pair)) });
        }
        let mut changed = KeyWaiter::new(context, pair.key.clone(), Change::Any);
        // It may have changed before the notice stood.
        if first(context, call, &single(&pair.key))?.is_some_and(|now| now.mod_revision == pair.mod_revision)
        {
            changed.changed().await;
        }
    }
}

async fn put_if(
    context: &ServerContext,
    call: &Call,
    key: &Bytes,
    created: etcd_machine::Revision,
    lease: i64,
    value: Bytes,
) -> Result<etcd_machine::Revision, Status> {
    let put = etcd_machine::PutRequest { key: key.clone(), value, lease, ..Default::default() };
    let request = etcd_machine::TxnRequest {
        compare: vec![created_at(key, created)],
        success: vec![etcd_machine::RequestOp::Put(put)],
        failure: vec![],
    };
    let (response, revision) = txn(context, call, request).await?;
    if response.succeeded { Ok(revision) } else { Err(errors::ELECTION_NOT_LEADER.into()) }
}

fn prefix(request: &pb::LeaderRequest) -> Bytes {
    Bytes::from([&request.name[..], b"/"].concat())
}
