//! The promises that one replica can check by itself.

use types::Slot;

use super::Pbft;
use crate::Certificate;
use crate::log::Instance;

impl Pbft {
    pub(crate) fn check(&self) -> Result<(), String> {
        let progress = [self.durable, self.applied, self.executed];
        if !progress.is_sorted() {
            return Err(format!("P4: durable, applied and executed are {progress:?}"));
        }
        let quorum = self.config.quorum();
        // Below both nothing is said, accepted or handed out any more.
        let settled = self.low_water_mark().min(self.applied);
        self.log.above(settled).try_for_each(|(slot, instance)| self.check_instance(slot, instance, quorum))
    }

    fn check_instance(&self, slot: Slot, instance: &Instance, quorum: usize) -> Result<(), String> {
        let (id, view) = (self.config.common.id, self.meta.view);
        let record = &instance.record;
        if record.accepted.is_some_and(|it| it.view > view) {
            return Err(format!(
                "P1: {slot:?} was accepted in {:?}, and the view is {view}",
                record.accepted
            ));
        }
        let is_valid = |it: &Certificate| it.view == view && it.votes.len() >= quorum;
        let is_proven = record.prepared.as_ref().is_some_and(is_valid);
        if instance.has_commit_from(id, view) && !is_proven {
            return Err(format!("P2: committed to {slot:?} in view {view} without a proof"));
        }
        if slot <= self.executed && slot > self.applied && record.committed.is_none() {
            return Err(format!("P4: {slot:?} was handed out undecided"));
        }
        Ok(())
    }
}
