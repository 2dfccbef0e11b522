//! How far a restore raises revisions and zxids, so that clients never see them go back.
//!
//! Not here: the rule by which every fork does that (`keyspaces::fork::bump`).

/// 2026-01-01. A smaller record is the `--bump-revision` of another command, and no time.
const RECORDED_MS_MIN: i64 = 1_767_225_600_000;

/// How a keyspace is raised.
#[derive(Clone, Copy)]
pub struct Bump {
    /// What is added at least.
    pub by: i64,
    /// The least result. It is 0 if the operator has given a number.
    pub floor: i64,
}

/// How the keyspaces of one restore are raised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bumps {
    /// By the operator's number.
    Given(i64),
    /// As at every fork.
    ByClock {
        /// The moment that is restored.
        moment_ms: i64,
        /// The wall clock when the restore began.
        now_ms: i64,
    },
}

impl Bump {
    /// By exactly this much.
    pub fn given(by: i64) -> Bump {
        Bump { by, floor: 0 }
    }

    /// The revision at which a keyspace goes on that was saved at `revision`.
    pub fn raise(self, revision: i64) -> i64 {
        revision.saturating_add(self.by).max(self.floor)
    }
}

impl Bumps {
    /// What a restore records, to go on with the same bumps when it is [`resumed`](Bumps::resumed).
    pub(super) fn record(self) -> i64 {
        match self {
            Bumps::Given(by) => by,
            Bumps::ByClock { now_ms, .. } => now_ms,
        }
    }

    pub(super) fn resumed(self, record: i64) -> Bumps {
        match self {
            Bumps::ByClock { moment_ms, .. } if record > RECORDED_MS_MIN => {
                Bumps::ByClock { moment_ms, now_ms: record }
            }
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resumed_restore_keeps_its_bumps() {
        let [first, second] = [1, 2].map(|it| Bumps::ByClock { moment_ms: 7, now_ms: RECORDED_MS_MIN + it });
        assert_eq!(second.resumed(first.record()), first);
        assert_eq!([second.resumed(9), Bumps::Given(5).resumed(9)], [second, Bumps::Given(5)]);
    }
}
