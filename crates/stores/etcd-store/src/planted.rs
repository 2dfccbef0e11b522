//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A large range is deleted by two entries, so it is half there at one revision
    DeleteInPieces,
    /// New branches are prepared although a write waits for their keys, so it starves
    ReadersPassWaitingWriter,
    /// A least holding time and a lock delay start again with each new leader
    FixedLeaseRestarts,
}

/// Deletes the first keys of a large range by an entry of their own.
#[cfg(development)]
pub(crate) async fn delete_first_piece(
    store: &crate::Handle,
    proposal: &etcd_machine::Proposal,
    timeout: std::time::Duration,
) -> Result<(), node::ProposeError> {
    use etcd_machine::{Command, DeleteRangeRequest, RangeRequest};

    const KEYS: usize = 16;
    let Command::DeleteRange(delete) = &proposal.command else { return Ok(()) };
    let keys = RangeRequest {
        key: delete.key.clone(),
        range_end: delete.range_end.clone(),
        keys_only: true,
        ..RangeRequest::default()
    };
    let found = store.reader().range(&keys).ok();
    let Some(range_end) = found.and_then(|(_, range)| Some(range.kvs.get(KEYS)?.key.clone())) else {
        return Ok(());
    };
    let piece =
        Command::DeleteRange(DeleteRangeRequest { range_end, ..delete.clone() }).by(proposal.caller.clone());
    store.machine.propose(&piece, timeout).await.map(drop)
}
