//! What a replica stores on disk: the meta record, and one record per slot (sequence number).
//!
//! A *prepared certificate* is a quorum's signed PREPAREs for one batch of requests, and a *commit certificate* is a quorum's signed
//! COMMITs. A *stable checkpoint* is proof that a quorum has executed up to a slot.

use consensus::Membership;
use types::Slot;

use crate::{Certificate, Digest, Named, Stable};

/// The durable state that belongs to no slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Meta {
    /// The current view. The replica no longer votes in earlier ones.
    pub view: u64,
    /// True in normal operation. False from sending VIEW-CHANGE for `view` until accepting a NEW-VIEW.
    pub active: bool,
    /// The latest stable checkpoint that the replica knows.
    pub stable: Option<Stable>,
    /// Whether the replica has lost records of what it signed.
    pub integrity: Integrity,
    /// This disk's identity, drawn at random when it was new. A stored one is never 0.
    pub incarnation: u64,
}

/// Whether a replica has lost records of what it signed. One that has must not vote, because it could contradict itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Integrity {
    /// Nothing is lost.
    #[default]
    Intact,
    /// Records up to this slot may be lost. The replica abstains until it has applied them and a stable checkpoint covers them.
    LostUpTo(Slot),
    /// The meta record is lost, so the replica does not know which views it has left. It abstains for ever.
    Lost,
}

/// The durable state of one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Record {
    /// The view and digest of the latest PRE-PREPARE that the replica accepted. It accepts no other for this slot in that view.
    pub accepted: Option<Vote>,
    /// The prepared certificate with the highest view. A VIEW-CHANGE reports it.
    pub prepared: Option<Certificate>,
    /// The commit certificate, once there is one.
    pub committed: Option<Certificate>,
    /// The batches that were accepted or fetched for this slot, each with its digest. Once there is a commit certificate, only its batch
    /// is kept.
    pub batches: Vec<Named>,
    /// The membership. Only the first slot has it, so that this slot's entry can be rebuilt from the log alone.
    pub membership: Option<Membership>,
}

/// What a PREPARE or COMMIT for a slot votes for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Vote {
    /// The view.
    pub view: u64,
    /// The batch's digest.
    pub digest: Digest,
}

types::wire_fields! {
    Meta { view, active, stable, integrity, incarnation }
    Record { accepted, prepared, committed, batches, membership }
    Vote { view, digest }
}

types::wire_enum!(Integrity as "integrity" {
    0 => Intact,
    1 => LostUpTo(slot),
    2 => Lost,
});
