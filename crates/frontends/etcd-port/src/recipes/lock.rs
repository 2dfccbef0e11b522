//! The Lock service.

use std::sync::Arc;

use bytes::Bytes;
use etcd_proto::v3lockpb as pb;
use tonic::Status;

use super::{enter, single, wait_turn};
use crate::call::Call;
use crate::context::ServerContext;
use crate::errors;

/// Answers when the caller holds the lock.
pub(crate) async fn lock(
    context: &Arc<ServerContext>,
    call: Call,
    request: pb::LockRequest,
) -> Result<pb::LockResponse, Status> {
    let line = enter(context, &call, &request.name, request.lease, Bytes::new()).await?;
    let waited = wait_turn(context, &call, &line.candidate).await?;
    if waited {
        // While it waited its lease may have run out, and its key gone.
        context.barrier(&call).await?;
    }
    let (now, found) =
        context.reader_by(&call.caller).range(&single(&line.candidate.key)).map_err(errors::of_read)?;
    let candidate = line.stay();
    if found.kvs.first().is_none_or(|pair| pair.create_revision != candidate.revision) {
        return Err(errors::SESSION_EXPIRED.into());
    }
    // Who was before it may have gone only after it entered: it holds from now on, not from then.
    Ok(pb::LockResponse { header: Some(context.header(now)), key: candidate.key })
}

/// Deletes the key that `lock` returned.
pub(crate) async fn unlock(
    context: &ServerContext,
    call: Call,
    request: pb::UnlockRequest,
) -> Result<pb::UnlockResponse, Status> {
    let command = etcd_machine::Command::DeleteRange(etcd_machine::DeleteRangeRequest {
        key: request.key,
        ..Default::default()
    });
    let (_, revision) = context.propose(&call, command).await?;
    Ok(pb::UnlockResponse { header: Some(context.header(revision)) })
}
