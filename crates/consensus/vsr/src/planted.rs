//! Known bugs that a test can plant in a replica, to prove that a checker notices them. Only compiled in a development build.
//!
//! The string before each bug is its category in the *bug bank*, the catalogue of these bugs in `reliability/bug-bank.md`. "Early release"
//! means that a replica acts on a write before it is durable. The `bug_` methods are the longer wrong branches of the handlers'
//! `planted!` statements.
//!
//! A view's *initial log* is the log with which its primary starts it. `log_view` is the paper's "last normal view": the latest view whose
//! whole initial log a replica has adopted.

use consensus::Config;
use types::{Epoch, Slot};

use crate::{History, Vsr};

types::bank! {
    /// A replica truncates its uncommitted entries before a state transfer, as the paper says, and then joins a view change
    /// (Vanlightly's `VSR.tla`: three view changes lose a committed operation).
    "leader change" TruncatesBeforeFetching,
    /// A replica forgets its `log_view` when it restarts (the paper's diskless recovery: Michael et al., DISC'17).
    "restart" ForgetsLogView,
    /// A primary leads before its `log_view` is durable (TigerBeetle #2253).
    "leader change" LeadsEarly,
    /// A backup acknowledges a view's initial log without updating its `log_view` (TigerBeetle #2253).
    "leader change" AcksWithStaleLogView,
    /// A backup that adopts a shorter log keeps its own entries beyond it, and later appears more up to date than replicas that
    /// continued that log (found by simulator seed 37272).
    "leader change" KeepsStaleSuffix,
    /// The new primary starts the view with its own log, whatever the DoViewChange messages report.
    "leader change" StartsViewWithOwnLog,
    /// The longest log wins a view change, whatever its `log_view`.
    "leader change" ComparesLength,
    /// Any log with the latest `log_view` wins a view change, however short it is.
    "leader change" ComparesView,
    /// A damaged replica counts in the quorum of a view change, however much it lost ("Protocol-Aware Recovery", FAST'18).
    "corruption" CountsDamaged,
    /// A backup that granted the primary a lease joins a view change before it expires, while lease reads go on.
    "reads" JoinsViewDuringLease,
    /// DoViewChange is sent before the view is durable.
    "early release" JoinsEarly,
}

pub(crate) fn is_planted(config: &Config, bug: Planted) -> bool {
    config.planted == Some(bug.id())
}

impl Vsr {
    /// Truncates all uncommitted entries before a state transfer.
    pub(crate) fn bug_truncate_before_state_transfer(&mut self) {
        if self.log.last() > self.commit {
            let first = self.commit.next();
            self.truncate_from(first);
        }
    }
}

impl History {
    pub(crate) fn bug_rank_by_length(&self) -> (Epoch, Slot) {
        (Epoch::default(), self.rank().1)
    }

    pub(crate) fn bug_rank_by_view(&self) -> (Epoch, Slot) {
        (self.rank().0, Slot::ZERO)
    }
}
