//! Keeps the commit notices that [wait for the next entry](crate::commit_notices), and drops those that this entry makes redundant.
//!
//! An entry tells its receivers of the commit too. To the core a dropped notice is a lost message, which the next heartbeat makes up for.

use consensus::{Action, Lane};
use types::{NodeId, Now};

use super::CoreThread;
use crate::driven::Driven;

impl<P: Driven> CoreThread<P> {
    /// Whether `actions` send nothing but commit notices, and those should wait for the next entry.
    pub(super) fn holds_notices(&mut self, now: Now, actions: &[Action<P>]) -> bool {
        let (mut has_notice, mut has_other, mut has_entry) = (false, false, false);
        for action in actions {
            match action {
                Action::Send { message, .. } if P::is_commit_notice(message) => has_notice = true,
                Action::Send { lane, .. } => {
                    (has_other, has_entry) = (true, has_entry || *lane == Lane::Bulk)
                }
                _ => {}
            }
        }
        if has_other {
            self.commit_notices.release(now.mono, has_entry);
        }
        !has_other && self.commit_notices.holds(now.mono, has_notice)
    }

    /// In a batch without outputs, sends the notices that have waited long enough.
    pub(super) fn review_notices(&mut self, now: Now) {
        let are_held = self.commit_notices.holds(now.mono, false);
        if !are_held && !self.held_notices.is_empty() {
            self.release_notices(&[]);
        }
    }

    /// Sends the notices that have waited, unless `actions` bring all of their receivers later news.
    pub(super) fn release_notices(&mut self, actions: &[Action<P>]) {
        let hears_more = |node: &NodeId| {
            actions
                .iter()
                .any(|action| matches!(action, Action::Send { to, lane: Lane::Bulk, .. } if to.nodes().contains(node)))
        };
        let mut held = std::mem::take(&mut self.held_notices);
        for notice in held.drain(..) {
            if !matches!(&notice, Action::Send { to, .. } if to.nodes().iter().all(hears_more)) {
                self.action(notice);
            }
        }
        self.held_notices = held; // reuses the allocation
    }
}
