//! Tells the access log who logged in, who was refused, what users read, and what administrators changed.

use std::net::SocketAddr;

use etcd_machine::{Caller, KeyValue, ResponseOp};
use serving::access_log::Client;
use tonic::{Code, Status};

use crate::call::Call;
use crate::context::ServerContext;
use crate::errors;
use crate::method::Method;

/// `None` for the server's own calls.
pub(super) fn client(peer: Option<SocketAddr>, caller: &Caller) -> Option<Client<'_>> {
    let user = match caller {
        Caller::User { name, .. } => Some(&**name),
        Caller::Nobody | Caller::Server => None,
    };
    Some(Client { address: peer?.ip(), user })
}

/// Records `status` if it is a denial.
pub(crate) fn note_denial(
    context: &ServerContext,
    method: Method,
    peer: Option<SocketAddr>,
    caller: &Caller,
    status: &Status,
) {
    note_refusal(context, method.describe().1, peer, caller, status);
}

/// The same for any operation.
pub(super) fn note_refusal(
    context: &ServerContext,
    operation: &str,
    peer: Option<SocketAddr>,
    caller: &Caller,
    status: &Status,
) {
    let Some(client) = client(peer, caller) else { return };
    if status.code() == Code::PermissionDenied || status.message() == errors::USER_EMPTY.1 {
        context.accounts.access_log().denied(client, "etcd", operation);
    } else if [errors::INVALID_AUTH_TOKEN.1, errors::AUTH_OLD_REVISION.1].contains(&status.message()) {
        context.accounts.access_log().token_refused(client, "etcd", operation);
    }
}

/// Records that a call read `count` keys, from `first_key` on.
pub(crate) fn note_keys(context: &ServerContext, call: &Call, first_key: &[u8], count: u64) {
    if let Some(client) = client(call.peer, &call.caller) {
        context.accounts.access_log().read(client, first_key, count);
    }
}

/// Records the pairs that a call read.
pub(crate) fn note_read(context: &ServerContext, call: &Call, pairs: &[KeyValue]) {
    if let Some(first) = pairs.first() {
        note_keys(context, call, &first.key, pairs.len() as u64);
    }
}

/// Records the pairs that a transaction read.
pub(crate) fn note_txn_reads(context: &ServerContext, call: &Call, responses: &[ResponseOp]) {
    for response in responses {
        match response {
            ResponseOp::Range(_, range) => note_read(context, call, &range.kvs),
            ResponseOp::Txn(nested) => note_txn_reads(context, call, &nested.responses),
            ResponseOp::Put(..) | ResponseOp::DeleteRange(..) => {}
        }
    }
}

/// An administrative call. Its audit line is written when it is dropped, because it may take effect although its client has left.
pub(crate) struct Administration<'c> {
    context: &'c ServerContext,
    peer: Option<SocketAddr>,
    caller: Caller,
    request: String,
    outcome: String,
}

impl<'c> Administration<'c> {
    pub(crate) fn begin(context: &'c ServerContext, call: &Call, request: String) -> Administration<'c> {
        let outcome = "the client left before the answer".to_owned();
        Administration { context, peer: call.peer, caller: call.caller.clone(), request, outcome }
    }

    pub(crate) fn end<T>(mut self, result: Result<T, Status>) -> Result<T, Status> {
        result.as_ref().map_or_else(Status::message, |_| "done").clone_into(&mut self.outcome);
        result
    }
}

impl Drop for Administration<'_> {
    fn drop(&mut self) {
        let Administration { context, peer, caller, request, outcome } = self;
        let place = context.other.as_ref().map(|other| format!(" in {}", other.group.keyspace));
        if let Some(client) = client(*peer, caller) {
            let what = format!("etcd: {request}{}: {outcome}", place.unwrap_or_default());
            context.accounts.access_log().administered(client, what);
        }
    }
}
