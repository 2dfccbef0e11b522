//! A member's judgement of its own disk.

use std::collections::BTreeMap;
use std::fmt;

use types::NodeId;

use crate::history::{Claim, History, Position, Start};

/// Compares what a disk held when this process started with what peers know of the member.
#[derive(Debug, Default)]
pub struct OwnDisk {
    history: History,
    /// How many peers must agree (`EnoughWitnesses`).
    witnesses: usize,
    /// Where each intact log ended when it was opened, by group.
    log_ends: BTreeMap<u64, Position>,
    claims: BTreeMap<NodeId, Claim>,
}

/// What an old disk lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OldDisk {
    /// These starts, ascending.
    Starts(Vec<Start>),
    /// Committed entries after this end of a log.
    Entries(Position),
}

impl OwnDisk {
    /// `witnesses` is 1 if peers are trusted, and otherwise one more than the number that may be faulty.
    pub fn new(history: History, witnesses: usize) -> OwnDisk {
        OwnDisk { history, witnesses, ..OwnDisk::default() }
    }

    /// Takes a peer's claim, in place of its last one.
    #[must_use]
    pub fn hear(&mut self, peer: NodeId, claim: Claim) -> Option<OldDisk> {
        let mut lacking = claim.history.starts.clone();
        self.claims.insert(peer, claim);
        lacking.retain(|start| {
            self.history.lacks(*start) && self.is_witnessed(&|claim| claim.history.starts.contains(start))
        });
        if !lacking.is_empty() {
            return Some(OldDisk::Starts(lacking));
        }
        self.log_ends.values().find_map(|end| self.judge_log(*end))
    }

    /// Takes the end of a log that has just been opened. A log that may have lost entries for a known reason must be left out.
    #[must_use]
    pub fn opened(&mut self, end: Position) -> Option<OldDisk> {
        self.log_ends.insert(end.group, end);
        self.judge_log(end)
    }

    fn judge_log(&self, end: Position) -> Option<OldDisk> {
        self.is_witnessed(&|claim| claim.exceeds(end)).then_some(OldDisk::Entries(end))
    }

    fn is_witnessed(&self, says: &dyn Fn(&Claim) -> bool) -> bool {
        self.claims.values().filter(|claim| says(claim)).count() >= self.witnesses.max(1)
    }
}

impl fmt::Display for OldDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OldDisk::Starts(starts) => {
                write!(f, "it lacks start {} of this member", starts.last().map_or(0, |start| start.number))
            }
            OldDisk::Entries(end) => {
                write!(
                    f,
                    "a log ends at index {}, and this member has acknowledged later entries",
                    end.slot.0
                )
            }
        }
    }
}
