//! Holds requests back while a member that has just started catches up ([`Waiting`]).
//!
//! Its state may be older than what it served before, permissions included, so nothing is answered from it. A request waits for
//! the member, and is refused without effect if that takes too long. Health checks and metrics are answered at once.

use consensus::Waiting;
use tonic::Status;

use crate::context::ServerContext;
use crate::errors;
use crate::method::Method;

/// Waits until the member may answer `method`.
///
/// # Errors
/// `Unavailable`, with what the member waits for.
pub(crate) async fn hold_request(context: &ServerContext, method: Method) -> Result<(), Status> {
    use Method::*;
    if matches!(method, HealthCheck | HealthWatch | Reflect | ReflectAlpha) {
        return Ok(());
    }
    // Operators' tools ask these two to find out what is wrong.
    let is_diagnosis = matches!(method, Status | MemberList);
    let limit = if is_diagnosis { context.config.election_timeout } else { context.config.request_timeout() };
    let _counted = matches!(method, Put | DeleteRange | Txn).then(|| HeldWrite(context));
    tokio::select! {
        _ = tokio::time::timeout(limit, context.handle.wait_ready()) => {}
        () = context.stopped() => {}
    }
    match context.handle.waiting() {
        None => Ok(()),
        // Client libraries know this text, and that it means "no effect".
        Some(Waiting::Leader) if !is_diagnosis => Err(errors::NO_LEADER.into()),
        Some(waiting) => {
            let fault = context.handle.state_fault().map(|fault| format!(" ({fault})")).unwrap_or_default();
            Err(tonic::Status::unavailable(format!("etcdserver: {}{fault}", reason(context, waiting))))
        }
    }
}

/// Counts a write as failed if it is refused, or its client gives up, before the member serves.
struct HeldWrite<'a>(&'a ServerContext);

impl Drop for HeldWrite<'_> {
    fn drop(&mut self) {
        let handle = &self.0.handle;
        handle.metrics().proposals_failed.add(u64::from(handle.waiting().is_some()));
    }
}

/// Why the member does not serve, for people.
pub(crate) fn reason(context: &ServerContext, waiting: Waiting) -> String {
    if waiting == Waiting::Leader && is_cluster_new(context) {
        // Our commands choose their advice by this text. A new cluster has no quorum to repair.
        return "member is catching up: the cluster is new, and waits for all of its initial members"
            .to_owned();
    }
    format!("member is catching up: {waiting}")
}

/// Whether this is an initial member that has not seen the bootstrap, which records every voter's disk.
fn is_cluster_new(context: &ServerContext) -> bool {
    let handle = &context.handle;
    // PBFT records no disks, and a damaged replica may have lost the record.
    if context.keyspace() != service_kit::DEFAULT || !handle.trusts_peers() || handle.is_recovering() {
        return false;
    }
    let membership = handle.replication().membership;
    membership.votes(handle.replica_id()) && !membership.is_pinned()
}
