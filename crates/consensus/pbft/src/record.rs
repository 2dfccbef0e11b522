//! What is durable: the meta record, and one record per slot.

use consensus::Membership;
use types::{Reader, Slot, Wire, WireError};

use crate::{Certificate, Digest, Named, Stable};

/// Which view a replica is in, and how much of its memory it still has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Meta {
    /// It takes part in nothing before this view.
    pub view: u64,
    /// The view has begun here; else it has only been asked for.
    pub active: bool,
    /// The latest stable checkpoint that it knows.
    pub stable: Option<Stable>,
    /// Whether it remembers all that it signed.
    pub integrity: Integrity,
    /// The number of this disk, drawn at random when it was new; never 0 once it is written.
    pub incarnation: u64,
}

/// Whether a replica remembers all that it signed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Integrity {
    /// It does.
    #[default]
    Intact,
    /// Records of slots up to this one are lost. It is silent until a stable checkpoint covers them all.
    LostUpTo(Slot),
    /// It may have signed anything: it is silent for ever.
    Lost,
}

/// What a replica knows of one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Record {
    /// The view of the latest proposal that it accepted, and the digest. It accepts no other in that view.
    pub accepted: Option<Vote>,
    /// The latest proof that a quorum accepted something.
    pub prepared: Option<Certificate>,
    /// The proof of what is ordered here, once there is one.
    pub committed: Option<Certificate>,
    /// The batches that were accepted here; once that is known, only the one that is ordered.
    pub batches: Vec<Named>,
    /// Who takes part: only in the first slot, so that a log says by itself what that one holds.
    pub membership: Option<Membership>,
}

/// One digest in one view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Vote {
    /// The view.
    pub view: u64,
    /// Of the batch.
    pub digest: Digest,
}

wire! {
    Meta { view, active, stable, integrity, incarnation }
    Record { accepted, prepared, committed, batches, membership }
    Vote { view, digest }
}

impl Wire for Integrity {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Integrity::Intact => out.push(0),
            Integrity::LostUpTo(slot) => {
                out.push(1);
                slot.encode(out);
            }
            Integrity::Lost => out.push(2),
        }
    }
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        match u8::decode(input)? {
            0 => Ok(Integrity::Intact),
            1 => Ok(Integrity::LostUpTo(Slot::decode(input)?)),
            2 => Ok(Integrity::Lost),
            tag => Err(WireError::Tag { what: "integrity", tag }),
        }
    }
}
