//! What Multi-Paxos promises beyond [`replica`]; numbers as in the crate's documentation.

use consensus::Role;
use leader_log::Core;

use super::MultiPaxos;
use crate::record::is_blank;

impl MultiPaxos {
    pub(crate) fn check(&self) -> Result<(), String> {
        let role = self.campaign();
        if (role == Role::Candidate || self.leads()) && self.epoch.proposer != self.config.id {
            return Err(format!("R1: {role:?}, leads {}, in somebody else's {:?}", self.leads(), self.epoch));
        }
        self.check_window()
    }

    fn check_window(&self) -> Result<(), String> {
        let last = self.log.last();
        let own = self.log.epoch_at(self.commit.next()).is_none_or(|epoch| epoch == self.epoch);
        if !own {
            return Err(format!("X3: the log goes on to {last:?} above {:?} in an old ballot", self.commit));
        }
        if self.leads() && !self.window.is_empty() {
            return Err(format!("X1: a leader did not propose {:?} again", self.window.keys()));
        }
        for (slot, accepted) in &self.window {
            let ballot = accepted.record.epoch;
            if *slot <= last || ballot > self.epoch || is_blank(&accepted.record) {
                return Err(format!("X3: {slot:?} in {ballot:?} beside a log up to {last:?}"));
            }
        }
        Ok(())
    }
}
