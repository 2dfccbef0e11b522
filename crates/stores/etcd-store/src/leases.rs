//! Lease keep-alives and times to live: questions that only the leader can answer, and without a log entry.
//!
//! ```text
//!   any node ──question──▶ leader's core: still leader? (one read round) ──▶ lessor ──answer──▶
//! ```
//!
//! The read round makes the answer linearizable: a grant that was acknowledged before is known, and a leader
//! that was replaced without knowing it answers nothing. A renewal counts before that round, and waits for a slow entry
//! only if a revoke of its lease is committed.

use std::time::Duration;

use bytes::Bytes;
use etcd_machine::{Command, LeaseId, Lessor};
use types::{Time, Wire};

/// What is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseQuestion {
    /// Give the lease its full time again.
    Renew(LeaseId),
    /// How long does it still have?
    Remaining(LeaseId),
}

/// What is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseAnswer {
    /// This node does not lead, or cannot be sure that it does: ask again, perhaps elsewhere.
    NotLeader,
    /// There is no such lease, or it has run out.
    Unknown,
    /// Seconds granted, and milliseconds left.
    Lease { ttl_seconds: i64, remaining_ms: u64 },
    /// The lease has a checkpoint: clear it through the log, and ask again.
    Checkpointed,
}

impl LeaseQuestion {
    /// Answers from the lessor of the node that leads.
    pub(crate) fn answer(self, lessor: &mut Lessor, now: Time) -> LeaseAnswer {
        if !lessor.is_leading() {
            return LeaseAnswer::NotLeader;
        }
        let found = match self {
            LeaseQuestion::Renew(id) if lessor.has_checkpoint(id) => {
                return lessor.renew(id, now).map_or(LeaseAnswer::Unknown, |_| LeaseAnswer::Checkpointed);
            }
            LeaseQuestion::Renew(id) => lessor.renew(id, now).map(|_| id),
            LeaseQuestion::Remaining(id) => Some(id),
        };
        let lease = found.and_then(|id| Some((lessor.granted_seconds(id)?, lessor.remaining(id, now)?)));
        lease.map_or(LeaseAnswer::Unknown, |(ttl_seconds, remaining)| LeaseAnswer::Lease {
            ttl_seconds,
            remaining_ms: u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX),
        })
    }
}

types::wire_enum!(LeaseQuestion as "lease question" {
    0 => Renew(id),
    1 => Remaining(id),
});

types::wire_enum!(LeaseAnswer as "lease answer" {
    0 => NotLeader,
    1 => Unknown,
    2 => Lease { ttl_seconds, remaining_ms },
    3 => Checkpointed,
});

/// A lease's times, as its leader knows them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTimes {
    /// The time to live that was granted, in seconds.
    pub granted_seconds: i64,
    /// How long it still has; zero once it has run out and waits to be revoked.
    pub remaining: Duration,
}

impl LeaseAnswer {
    /// Reads an answer as far as a front-end is concerned: `Err` if another node must be asked.
    pub(crate) fn times(bytes: Bytes) -> Result<Option<LeaseTimes>, AskElsewhere> {
        match LeaseAnswer::from_bytes(bytes) {
            Ok(LeaseAnswer::Lease { ttl_seconds, remaining_ms }) => Ok(Some(LeaseTimes {
                granted_seconds: ttl_seconds,
                remaining: Duration::from_millis(remaining_ms),
            })),
            Ok(LeaseAnswer::Unknown) => Ok(None),
            // A peer of another version may answer what we cannot read; it is as good as no answer.
            Ok(LeaseAnswer::NotLeader | LeaseAnswer::Checkpointed) | Err(_) => Err(AskElsewhere),
        }
    }
}

/// Whether an answer confirms a renewal.
pub(crate) fn is_renewed(question: &Bytes, answer: &Bytes) -> bool {
    matches!(
        (LeaseQuestion::from_bytes(question.clone()), LeaseAnswer::from_bytes(answer.clone())),
        (Ok(LeaseQuestion::Renew(_)), Ok(LeaseAnswer::Lease { .. }))
    )
}

/// The renewals of the leases that a command may end.
pub(crate) fn renewals_undone_by(command: &Command) -> Vec<Bytes> {
    let ids = match command {
        Command::LeaseRevoke { id } => std::slice::from_ref(id),
        Command::LeaseExpire { ids } => ids,
        _ => &[],
    };
    ids.iter().map(|id| LeaseQuestion::Renew(*id).to_bytes()).collect()
}

/// The node that was asked does not lead.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AskElsewhere;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_and_answers_survive_the_trip() {
        for question in [LeaseQuestion::Renew(7), LeaseQuestion::Remaining(-1)] {
            assert_eq!(LeaseQuestion::from_bytes(question.to_bytes()), Ok(question));
        }
        let lease = LeaseAnswer::Lease { ttl_seconds: 5, remaining_ms: 1 };
        for answer in [LeaseAnswer::NotLeader, LeaseAnswer::Unknown, LeaseAnswer::Checkpointed, lease] {
            assert_eq!(LeaseAnswer::from_bytes(answer.to_bytes()), Ok(answer));
        }
    }

    #[test]
    fn a_revoke_and_an_expiry_undo_the_renewals_of_their_own_leases() {
        let renew = |id| LeaseQuestion::Renew(id).to_bytes();
        assert_eq!(renewals_undone_by(&Command::LeaseRevoke { id: 7 }), [renew(7)]);
        assert_eq!(renewals_undone_by(&Command::LeaseExpire { ids: vec![1, 2] }), [renew(1), renew(2)]);
        assert!(renewals_undone_by(&Command::LeaseGrant { id: 7, ttl_seconds: 1 }).is_empty());
    }

    #[test]
    fn only_a_leading_lessor_answers() {
        let mut lessor = Lessor::new();
        assert_eq!(LeaseQuestion::Renew(1).answer(&mut lessor, Time(0)), LeaseAnswer::NotLeader);
        lessor.promote(Time(0), [(1, 10)]);
        let full = LeaseAnswer::Lease { ttl_seconds: 10, remaining_ms: 10_000 };
        let second = Time(1_000_000_000);
        assert_eq!(LeaseQuestion::Renew(1).answer(&mut lessor, second), full);
        assert_eq!(LeaseQuestion::Renew(2).answer(&mut lessor, second), LeaseAnswer::Unknown);
    }
}
