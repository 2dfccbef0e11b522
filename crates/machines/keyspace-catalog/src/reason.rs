//! Why a replica, a vote or a leadership moves.

use std::fmt;

use types::{Reader, Wire, WireError};

/// Why something moves. The stored tag of each is its position. Those after `Count` need `Feature::ReplicaRepair`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// Its member is being removed.
    Removal,
    /// Its member has been down for too long.
    Dead,
    /// There are fewer than were asked for.
    TooFew,
    /// There are more than were asked for.
    TooMany,
    /// Its member is being drained.
    Drain,
    /// The zones are used better afterwards.
    Zones,
    /// Its member's disk is full.
    Disk,
    /// Its member serves too many requests.
    Requests,
    /// Its member holds too many bytes.
    Bytes,
    /// Its member has more of them than another.
    Count,
    /// Its member's memory is full.
    Memory,
    /// It has not worked for too long, although its member is up.
    Broken,
    /// An operator has asked for it.
    Operator,
}

impl Reason {
    const ALL: [Reason; 13] = [
        Reason::Removal,
        Reason::Dead,
        Reason::TooFew,
        Reason::TooMany,
        Reason::Drain,
        Reason::Zones,
        Reason::Disk,
        Reason::Requests,
        Reason::Bytes,
        Reason::Count,
        Reason::Memory,
        Reason::Broken,
        Reason::Operator,
    ];

    /// Whether the move restores redundancy or empties a member, and so comes before all balancing.
    pub(crate) fn is_repair(self) -> bool {
        self <= Reason::Drain || self == Reason::Broken
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Reason::Removal => "the member is being removed",
            Reason::Dead => "the member is dead",
            Reason::TooFew => "there are too few",
            Reason::TooMany => "there are too many",
            Reason::Drain => "the member is being drained",
            Reason::Zones => "spread over the zones",
            Reason::Disk => "the member's disk is full",
            Reason::Requests => "balance requests",
            Reason::Bytes => "balance bytes",
            Reason::Count => "balance their number",
            Reason::Memory => "the member's memory is full",
            Reason::Broken => "the replica does not work",
            Reason::Operator => "an operator asked for it",
        })
    }
}

impl Wire for Reason {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(*self as u8);
    }

    fn decode(input: &mut Reader) -> Result<Reason, WireError> {
        let tag = u8::decode(input)?;
        Reason::ALL.get(usize::from(tag)).copied().ok_or(WireError::Tag { what: "reason of a move", tag })
    }
}
