//! The log entry by which replicas agree on the ids and offsets of a replication stream.

/// A place in the log. It changes no replicated state, and needs `Feature::RedisFollowers`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    /// Random, so that later marks can refer to it.
    pub nonce: u64,
    /// Names the run of the replica that proposed it.
    pub proposer: u64,
    /// The release of that replica. Another one may express the same effects in other bytes.
    pub release: String,
    /// When it was proposed, in Unix milliseconds.
    pub proposed_ms: i64,
    /// Where a stream stood at an earlier mark.
    pub anchor: Option<Anchor>,
    /// Whether the followers are asked for their offsets, in place of a `PING`.
    pub wants_acknowledgement: bool,
}

/// Says that a stream had an offset at a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Anchor {
    /// The stream's id.
    pub stream: u64,
    /// The mark's.
    pub nonce: u64,
    /// The stream's length before the mark.
    pub offset: u64,
}

types::wire_fields! {
    Mark { nonce, proposer, release, proposed_ms, anchor, wants_acknowledgement }
    Anchor { stream, nonce, offset }
}

impl Mark {
    /// What it adds to the stream.
    pub(crate) fn command(&self) -> &'static [&'static [u8]] {
        if self.wants_acknowledgement { &[b"REPLCONF", b"GETACK", b"*"] } else { &[b"PING"] }
    }
}
