//! Serves clients while the cluster is a mirror, as a ZooKeeper server in read-only mode does.
//!
//! Only a client that accepts a read-only server gets a session. That session is in no log, and is never renewed. Any other client is
//! disconnected, and tries the next server.

use state_machine::Header;
use state_machine::mirror::Mode;

use super::link::CloseReason;
use super::registry::Clients;
use crate::command::Connect;
use crate::data::State;
use crate::protocol::{ConnectResponse, SessionId};

/// What this member's connections may do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Access {
    #[default]
    ReadWrite,
    ReadOnly,
    /// The nodes are a part of a copy.
    Nothing,
    /// The nodes were dropped, and a checkpoint is being loaded.
    Loading,
}

impl Clients {
    /// A change closes all connections, so that their clients choose a server again.
    pub(crate) fn set_access(&mut self, header: &Header) {
        let access = match header.mirror.as_ref().map(|mirror| mirror.mode) {
            None | Some(Mode::Writable) => Access::ReadWrite,
            Some(Mode::Frozen | Mode::Following) => Access::ReadOnly,
            Some(Mode::Copying(_)) => Access::Nothing,
        };
        if std::mem::replace(&mut self.access, access) != access {
            self.abort_all(CloseReason::Mirror);
        }
    }

    /// Answers a handshake without the log. A client keeps the id of its session at the primary, so that it can go back there.
    pub(crate) fn greet_read_only(&mut self, state: &State, connect: &Connect, accepts_read_only: bool) {
        let &Connect { connection, session, password, timeout_ms, last_zxid } = connect;
        if self.access == Access::Loading {
            return self.abort(connection, CloseReason::StateReplaced);
        }
        if !accepts_read_only || self.access == Access::Nothing {
            return self.abort(connection, CloseReason::Mirror);
        }
        if last_zxid > state.zxid {
            return self.abort(connection, CloseReason::ClientAhead);
        }
        if state
            .sessions
            .get(&session)
            .is_some_and(|known| !crate::machine::is_same(&known.password, &password))
        {
            return self.greet(connection, ConnectResponse::default());
        }
        // The ids that a primary gives out are positive.
        let session = if session == 0 { connection.0.cast_signed() | SessionId::MIN } else { session };
        self.greet(connection, ConnectResponse { timeout_ms: timeout_ms.cast_signed(), session, password });
    }
}
