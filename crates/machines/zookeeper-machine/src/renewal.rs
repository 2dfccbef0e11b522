//! How members tell the leader which sessions they have heard from. It needs no log entry.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use types::{Reader, Time, Wire, WireError};

use crate::protocol::SessionId;

/// How often a member should send a [`Renewal`].
pub const RENEWAL_INTERVAL: Duration = Duration::from_millis(200);

/// What the leader adds to every timeout. It covers the time until a renewal is sent and arrives.
pub const EXPIRY_GRACE: Duration = Duration::from_secs(1);

/// Names a connection among those of all members, past and present. Choose it at random.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionId(pub u64);

/// A session, and the connection that is thought to own it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claim {
    /// The session.
    pub session: SessionId,
    /// The connection.
    pub connection: ConnectionId,
}

/// The sessions that a member has heard from since its last renewal.
#[derive(Clone, Debug)]
pub struct Renewal {
    pub(crate) claims: Vec<Claim>,
    /// For each of them whose move to this member has not been applied, the claim of the session's old owner. Either renews the session.
    pub(crate) old_claims: BTreeMap<Claim, Claim>,
    /// No later than the leader gets it.
    pub(crate) taken: Time,
}

impl Renewal {
    /// For [`LeaderTimers::answer`](state_machine::LeaderTimers::answer). The answer lists the claims that were refused.
    pub fn question(&self) -> Bytes {
        Vec::from_iter(self.claims.iter().chain(self.old_claims.values()).copied()).to_bytes()
    }
}

impl Wire for ConnectionId {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<ConnectionId, WireError> {
        u64::decode(input).map(ConnectionId)
    }
}

types::wire_fields! {
    Claim { session, connection }
}
