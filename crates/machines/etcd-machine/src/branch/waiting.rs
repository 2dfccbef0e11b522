//! The commands that prepared branches have refused, and that their proposers are about to repeat.
//!
//! Every replica sees each refusal, so any member can hold back a new branch that would keep such a command waiting. The list is in memory
//! only, and no command's result depends on it.

use std::collections::BTreeMap;

use bytes::Bytes;
use types::WallTime;

use crate::{Command, KeyRange, Need, RequestOp, TxnRequest, needs_of};

/// How long after its last refusal a command is taken to have given up. It is above the default time-out of a request.
const WAIT_MS_MAX: i64 = 8000;
const CLAIMS_MAX: usize = 1024;

/// Keys that a refused command needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Claim {
    key: Bytes,
    range_end: Bytes,
    pub access: Access,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Access {
    Read,
    Write,
    Delete,
}

/// What keeps a new branch from being proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ahead {
    /// A refused command whose keys are free now. Its proposer repeats it at once, unless it has given up.
    Unblocked,
    /// A refused command that still waits for prepared branches.
    Blocked,
}

/// Each claim, with the time of its last refusal.
#[derive(Clone, Debug, Default)]
pub(crate) struct Waiting {
    claims: BTreeMap<Claim, WallTime>,
    last_refusal: WallTime,
}

impl Claim {
    /// The keys are copied: a slice would keep the whole log entry in memory.
    pub(crate) fn new(key: &[u8], range_end: &[u8], access: Access) -> Claim {
        Claim { key: Bytes::copy_from_slice(key), range_end: Bytes::copy_from_slice(range_end), access }
    }

    pub(crate) fn of_command(command: &Command) -> Vec<Claim> {
        let claim = |need: Need<'_>| match need {
            Need::Read(key, range_end) => Some(Claim::new(key, range_end, Access::Read)),
            Need::Write(key, range_end) => Some(Claim::new(key, range_end, Access::Write)),
            _ => None,
        };
        let mut claims: Vec<Claim> = needs_of(command).into_iter().filter_map(claim).collect();
        match command {
            Command::DeleteRange(delete) => {
                claims.push(Claim::new(&delete.key, &delete.range_end, Access::Delete))
            }
            Command::Txn(txn) => claims.extend(deletes(txn)),
            _ => {}
        }
        claims
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        KeyRange::new(&self.key, &self.range_end).contains(key)
    }

    /// Whether a branch that holds `key` would refuse it.
    pub(crate) fn conflicts(&self, key: &[u8], branch_writes: bool) -> bool {
        (branch_writes || self.access != Access::Read) && self.contains(key)
    }

    pub(crate) fn need(&self) -> Need<'_> {
        match self.access {
            Access::Read => Need::Read(&self.key, &self.range_end),
            Access::Write | Access::Delete => Need::Write(&self.key, &self.range_end),
        }
    }
}

impl Waiting {
    pub(crate) fn is_empty(&self) -> bool {
        self.claims.is_empty()
    }

    pub(crate) fn has(&self, claim: &Claim) -> bool {
        self.claims.contains_key(claim)
    }

    pub(crate) fn have_all_given_up(&self, now: WallTime) -> bool {
        !self.is_empty() && has_given_up(self.last_refusal, now)
    }

    pub(crate) fn current(&self, now: WallTime) -> impl Iterator<Item = &Claim> {
        self.claims.iter().filter(move |(_, refused)| !has_given_up(**refused, now)).map(|(claim, _)| claim)
    }

    pub(crate) fn add(&mut self, claims: Vec<Claim>, now: WallTime) {
        self.claims.retain(|_, refused| !has_given_up(*refused, now));
        self.last_refusal = now;
        for claim in claims {
            if self.claims.len() < CLAIMS_MAX || self.has(&claim) {
                self.claims.insert(claim, now);
            }
        }
    }

    pub(crate) fn remove(&mut self, claims: &[Claim]) {
        for claim in claims {
            self.claims.remove(claim);
        }
    }
}

fn has_given_up(refused: WallTime, now: WallTime) -> bool {
    now.0.saturating_sub(refused.0) > WAIT_MS_MAX
}

fn deletes(txn: &TxnRequest) -> impl Iterator<Item = Claim> {
    txn.success.iter().filter_map(|operation| match operation {
        RequestOp::DeleteRange(delete) => Some(Claim::new(&delete.key, &delete.range_end, Access::Delete)),
        _ => None,
    })
}
