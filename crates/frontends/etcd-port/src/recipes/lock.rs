//! The Lock service.

use std::sync::Arc;

use bytes::Bytes;
use etcd_proto::v3lockpb as pb;
use tonic::Status;

use super::{enter, take_turn};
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
    let (candidate, turn) = take_turn(line, &call).await?;
    let now = turn.ok_or(errors::SESSION_EXPIRED)?;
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
