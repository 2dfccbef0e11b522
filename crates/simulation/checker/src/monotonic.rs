//! The monotonic-read checker: a member never answers from an older state than it did before, even after a restart.
//!
//! The other checkers allow a serializable read to be stale, and do not know which member answered it.

use std::collections::BTreeMap;

use types::NodeId;

use crate::{Point, Verdict, Violation};

/// The newest state that each member has answered from. Use slots or revisions throughout, not both.
#[derive(Clone, Debug, Default)]
pub struct MonotonicReads {
    newest: BTreeMap<NodeId, Point>,
}

impl MonotonicReads {
    /// Judges that `member` answered from the state at `at`. The request must have been sent after the answers that were
    /// reported before for this member had arrived.
    pub fn report(&mut self, member: NodeId, at: Point) -> Verdict {
        let newest = self.newest.entry(member).or_insert(at);
        if at >= *newest {
            *newest = at;
            return Verdict::Holds;
        }
        Verdict::Violated(Violation {
            rule: "member goes back in time",
            expected: format!("member {} to answer from {newest} or later, as it did before", member.0),
            found: at.to_string(),
            ops: Vec::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_may_be_behind_others_but_not_behind_itself() {
        let mut reads = MonotonicReads::default();
        let mut holds = |member, revision| reads.report(NodeId(member), Point::Revision(revision)).holds();
        assert!(holds(1, 5) && holds(1, 5) && holds(1, 9));
        assert!(holds(2, 3));
        assert!(!holds(1, 7));
        assert!(!holds(1, 8), "a violation does not lower the mark");
    }
}
