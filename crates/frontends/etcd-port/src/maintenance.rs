//! The Maintenance service (`etcd-api.md` §4.7): status, alarms, hashes, defragmentation and leadership transfer.

use std::time::{Duration, Instant};

use consensus::Standing;
use etcd_machine::{Alarm, AlarmKind};
use etcd_proto::etcdserverpb as pb;
use node::MemberInfo;
use tonic::Status;
use types::NodeId;

use crate::call::Call;
use crate::config::{ETCD_API_VERSION, ETCD_CLUSTER_VERSION};
use crate::context::ServerContext;
use crate::errors::{self, NO_LEADER};
use pb::alarm_request::AlarmAction;
use pb::downgrade_request::DowngradeAction;

pub(crate) async fn status(
    context: &ServerContext,
    _call: Call,
    _request: pb::StatusRequest,
) -> Result<pb::StatusResponse, Status> {
    let status = context.handle.status();
    let replication = &status.replication;
    let mut errors = Vec::new();
    if replication.leader.is_none() {
        errors.push(NO_LEADER.1.to_owned());
    }
    let fault = context.handle.state_fault();
    errors.extend(fault.iter().map(ToString::to_string));
    // The alarms may be among what is damaged.
    let alarms = context
        .alarms(&etcd_machine::Caller::Server)
        .or_else(|error| fault.map(|_| Vec::new()).ok_or(error))?;
    errors
        .extend(alarms.iter().map(|alarm| format!("memberID:{} alarm:{} ", alarm.member, name(alarm.kind))));
    let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    Ok(pb::StatusResponse {
        header: Some(context.header_now()),
        version: ETCD_API_VERSION.to_owned(),
        db_size: signed(status.allocated_bytes()),
        leader: replication.leader.map_or(0, |leader| leader.0),
        raft_index: replication.committed.0,
        raft_term: context.term(replication.epoch.number),
        raft_applied_index: replication.applied.0,
        errors,
        db_size_in_use: signed(status.size_bytes),
        is_learner: context.handle.is_learner(),
        storage_version: ETCD_CLUSTER_VERSION.to_owned(),
        db_size_quota: signed(context.quota.bytes()),
        downgrade_info: None,
        consensus: context.handle.protocol().to_string(),
    })
}

/// Raises alarms and takes them back, for all members. What the quota says is this member's own: it is listed, and comes and goes
/// by itself.
pub(crate) async fn alarm(
    context: &ServerContext,
    call: Call,
    request: pb::AlarmRequest,
) -> Result<pb::AlarmResponse, Status> {
    let kind = match request.alarm() {
        pb::AlarmType::None => None,
        pb::AlarmType::Nospace => Some(AlarmKind::NoSpace),
        pb::AlarmType::Corrupt => Some(AlarmKind::Corrupt),
    };
    let is_raised = request.action() == AlarmAction::Activate;
    let alarms = match (request.action(), kind) {
        (AlarmAction::Get, kind) => {
            context.barrier(&call).await?;
            let mut alarms = context.alarms(&call.caller)?;
            alarms.retain(|alarm| kind.is_none_or(|kind| alarm.kind == kind));
            alarms
        }
        (_, None) => Vec::new(),
        (_, Some(kind)) => {
            let alarm = Alarm { kind, member: request.member_id };
            match context.propose(&call, etcd_machine::Command::Alarm { alarm, is_raised }).await?.0 {
                etcd_machine::Response::Alarm { was_raised } if is_raised || was_raised => vec![alarm],
                _ => Vec::new(),
            }
        }
    };
    let alarms = alarms.into_iter().map(alarm_message).collect();
    Ok(pb::AlarmResponse { header: Some(context.header_now()), alarms })
}

/// As etcd prints it.
pub(crate) fn name(kind: AlarmKind) -> &'static str {
    match kind {
        AlarmKind::NoSpace => "NOSPACE",
        AlarmKind::Corrupt => "CORRUPT",
    }
}

fn alarm_message(Alarm { kind, member }: Alarm) -> pb::AlarmMember {
    let alarm = match kind {
        AlarmKind::NoSpace => pb::AlarmType::Nospace,
        AlarmKind::Corrupt => pb::AlarmType::Corrupt,
    };
    pb::AlarmMember { member_id: member, alarm: alarm.into() }
}

/// Only the leader can be asked, as in etcd. The answer is empty, and comes when the other one leads.
pub(crate) async fn move_leader(
    context: &ServerContext,
    call: Call,
    request: pb::MoveLeaderRequest,
) -> Result<pb::MoveLeaderResponse, Status> {
    use consensus::Refusal;
    use node::AdminError;
    if context.handle.leader() != Some(context.handle.id()) {
        return Err(errors::NOT_LEADER.into());
    }
    let target = NodeId(request.target_id);
    let votes = |member: &MemberInfo| member.id == target && member.standing == Standing::Voter;
    if !context.handle.members().iter().any(votes) {
        return Err(errors::BAD_LEADER_TRANSFEREE.into());
    }
    match context.handle.transfer_leadership(Some(target), context.timeout(&call)).await {
        Ok(()) => Ok(pb::MoveLeaderResponse { header: None }),
        Err(AdminError::Unknown) => Err(call.timed_out(errors::TRANSFER_TIMED_OUT)),
        // The leader itself answers: it means that the target cannot be reached.
        Err(AdminError::Refused(Refusal::NoLeader)) => Err(errors::TRANSFER_TIMED_OUT.into()),
        Err(other) => Err(errors::of_admin_error(other)),
    }
}

/// There is no version to go back to that could read what this one writes. So no target is right, and nothing is under way; which of
/// etcd's refusals it is follows from the request, as there.
pub(crate) async fn downgrade(
    context: &ServerContext,
    call: Call,
    request: pb::DowngradeRequest,
) -> Result<pb::DowngradeResponse, Status> {
    context.barrier(&call).await?;
    Err(match request.action() {
        DowngradeAction::Cancel => errors::NO_DOWNGRADE,
        _ if is_version(&request.version) => errors::BAD_DOWNGRADE_TARGET,
        _ => errors::NO_VERSION,
    }
    .into())
}

/// `3.4`, `3.4.0` or `3.4.0-rc.1`.
fn is_version(text: &str) -> bool {
    let numbers: Vec<&str> = text.split(['-', '+']).next().unwrap_or_default().split('.').collect();
    (2..=3).contains(&numbers.len()) && numbers.iter().all(|number| number.parse::<u32>().is_ok())
}

/// How long a client without a deadline waits for a defragmentation.
const DEFRAGMENT_WAIT: Duration = Duration::from_secs(3);

/// Answers when the files have been rewritten, or after half of the client's time while that goes on: the quota does not depend on it,
/// so a runbook need not fail here. etcd's answer is an empty message, too.
pub(crate) async fn defragment(
    context: &ServerContext,
    call: Call,
    _request: pb::DefragmentRequest,
) -> Result<pb::DefragmentResponse, Status> {
    let left = |deadline: Instant| deadline.saturating_duration_since(Instant::now());
    let wait = call.deadline.map_or(DEFRAGMENT_WAIT, |deadline| left(deadline) / 2);
    tokio::select! {
        outcome = context.quota.defragment() => outcome?,
        () = tokio::time::sleep(wait) => {}
        () = context.stopped() => return Err(errors::STOPPED.into()),
    }
    Ok(pb::DefragmentResponse { header: None })
}

/// Of the whole store, as of now.
pub(crate) async fn hash(
    context: &ServerContext,
    call: Call,
    _request: pb::HashRequest,
) -> Result<pb::HashResponse, Status> {
    let started = Instant::now();
    let found = hash_at(context, &call, 0).await?;
    context.metrics.hashes[0].record(started.elapsed());
    Ok(pb::HashResponse { header: Some(context.header(found.revision)), hash: found.hash })
}

/// What can be read up to a revision: the same at every member that holds the same.
pub(crate) async fn hash_kv(
    context: &ServerContext,
    call: Call,
    request: pb::HashKvRequest,
) -> Result<pb::HashKvResponse, Status> {
    let started = Instant::now();
    let found = hash_at(context, &call, request.revision).await?;
    context.metrics.hashes[1].record(started.elapsed());
    Ok(pb::HashKvResponse {
        header: Some(context.header_now()),
        hash: found.hash,
        compact_revision: found.compacted,
        hash_revision: found.revision,
    })
}

async fn hash_at(
    context: &ServerContext,
    call: &Call,
    revision: etcd_machine::Revision,
) -> Result<etcd_machine::KvHash, Status> {
    let reader = context.reader_by(&call.caller);
    let hashed = serving::spawn_blocking(move || reader.hash(revision)).await;
    hashed.map_err(|_| errors::STOPPED)?.map_err(errors::of_read)
}
