//! Which calls a member still answers once it has been cut off for too long to trust its users.

use etcd_machine::{Caller, ROOT};
use tonic::Status;

use crate::auth::{AccessLevel, access_level};
use crate::context::ServerContext;
use crate::errors;
use crate::method::Method;

/// Refuses a call with the error after which etcd's clients try another member.
pub(crate) fn check(context: &ServerContext, method: Method, caller: &Caller) -> Result<(), Status> {
    if context.accounts.check_contact().is_ok() || is_exempt(method, caller) {
        return Ok(());
    }
    Err(errors::NO_LEADER.into())
}

/// Returns when [`check`] would refuse an open stream.
pub(crate) async fn lapsed(context: &ServerContext, method: Method, caller: &Caller) -> Status {
    if is_exempt(method, caller) {
        return std::future::pending().await;
    }
    context.accounts.lapsed().await;
    errors::NO_LEADER.into()
}

/// Anybody may still examine the cluster, and the user `root` may still save and repair it.
fn is_exempt(method: Method, caller: &Caller) -> bool {
    let is_trusted = match caller {
        // The port has `auth=none`.
        Caller::Server => true,
        Caller::User { name, .. } => &**name == ROOT,
        Caller::Nobody => false,
    };
    is_trusted
        || access_level(method) == AccessLevel::Public
        || matches!(method, Method::Status | Method::MemberList | Method::Alarm)
}
