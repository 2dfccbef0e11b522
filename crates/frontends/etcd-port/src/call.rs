//! The metadata of one RPC: its caller, deadline and reply mode.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use etcd_machine::Caller;
use etcd_proto::ReplyMode;
use tonic::Status;

use crate::errors;

/// What a call's headers and size say, apart from its message.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    /// When the client stops waiting.
    pub(crate) deadline: Option<Instant>,
    /// Bytes of the request message.
    pub(crate) message_bytes: usize,
    /// Whether the reply must be comparable between replicas.
    pub(crate) reply_mode: ReplyMode,
    /// Who makes the call.
    pub(crate) caller: Caller,
    /// Why the caller could not be identified, for streams that report that inside the stream.
    pub(crate) auth_error: Option<Status>,
    /// The client's address.
    pub(crate) peer: Option<SocketAddr>,
}

impl Call {
    /// A call that the server makes on its own.
    pub(crate) fn internal() -> Call {
        Call {
            deadline: None,
            message_bytes: 0,
            reply_mode: ReplyMode::Local,
            caller: Caller::Server,
            auth_error: None,
            peer: None,
        }
    }

    /// The time allowed: `usual`, or until the client's own deadline.
    pub(crate) fn timeout(&self, usual: Duration) -> Duration {
        match self.deadline {
            None => usual,
            Some(deadline) => usual.min(deadline.saturating_duration_since(Instant::now())),
        }
    }

    /// Returns when the client stops waiting.
    pub(crate) async fn expired(&self) {
        match self.deadline {
            Some(deadline) => tokio::time::sleep_until(deadline.into()).await,
            None => std::future::pending().await,
        }
    }

    /// The error for a call that ran out of time: the client's own deadline, or ours.
    pub(crate) fn timed_out(&self, ours: errors::Refusal) -> Status {
        match self.deadline {
            Some(deadline) if deadline <= Instant::now() => errors::DEADLINE_EXCEEDED.into(),
            _ => ours.into(),
        }
    }
}
