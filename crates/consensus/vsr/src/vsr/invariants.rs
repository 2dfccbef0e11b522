//! The invariants that VSR adds to those of [`leader_log::Replica`].

use leader_log::Invariants;
use types::{BrokenInvariant, ensure_invariant};

use super::Vsr;

impl Invariants for Vsr {
    /// Only a view's primary leads it. `log_view` never exceeds the view, and equals it at the primary.
    fn check(&self) -> Result<(), BrokenInvariant> {
        let (view, log_view, leader) = (self.epoch, self.log_view, self.leader);
        ensure_invariant!(
            leader.is_none_or(|leader| leader == view.proposer),
            ElectionSafety,
            "{leader:?} leads {view:?}"
        );
        ensure_invariant!(
            log_view == view || (log_view < view && !self.leads()),
            HistoryWithinEpoch,
            "log view {log_view:?}, view {view:?}, leads: {}",
            self.leads()
        );
        Ok(())
    }
}
