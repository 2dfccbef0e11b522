//! Tells intrusion detection who logged in, who was refused, and what users read.

use std::net::SocketAddr;

use http::{Request, StatusCode};
use kv::{Caller, KeyValue, ResponseOp};
use serving::Peer;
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

/// Records `status` if it is a denial. An expired token is none: clients renew theirs only once it has been refused.
pub(crate) fn note_denial(
    context: &ServerContext,
    method: Method,
    peer: Option<SocketAddr>,
    caller: &Caller,
    status: &Status,
) {
    let is_denial = status.code() == Code::PermissionDenied || status.message() == errors::USER_EMPTY.1;
    if is_denial && let Some(client) = client(peer, caller) {
        context.accounts.access_log().denied(client, "etcd", method.describe().1);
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

/// What is kept of a request to another HTTP API, in case that denies it.
pub(crate) struct HttpAttempt {
    peer: Option<SocketAddr>,
    uri: http::Uri,
    has_credentials: bool,
}

impl HttpAttempt {
    pub(crate) fn of<B>(request: &Request<B>) -> HttpAttempt {
        let has_header = |name: &&str| request.headers().contains_key(*name);
        HttpAttempt {
            peer: request.extensions().get::<Peer>().map(|peer| peer.address),
            uri: request.uri().clone(),
            has_credentials: ["token", "authorization", "x-consul-token"].iter().any(has_header),
        }
    }

    /// A 401 with credentials is a failed login, which is recorded where the password is checked, or an expired token.
    pub(crate) fn answered(self, context: &ServerContext, status: StatusCode) {
        let is_denial =
            status == StatusCode::FORBIDDEN || (status == StatusCode::UNAUTHORIZED && !self.has_credentials);
        if is_denial && let Some(client) = client(self.peer, &Caller::Nobody) {
            context.accounts.access_log().denied(client, "http", self.uri.path());
        }
    }
}
