//! What Raft promises beyond [`replica`]; numbers as in the crate's documentation.

use consensus::Role;
use leader_log::Core;

use crate::Raft;

impl Raft {
    pub(crate) fn check(&self) -> Result<(), String> {
        let role = self.campaign();
        let has_own_vote = role == Role::Candidate || self.leads();
        if has_own_vote && self.vote != Some(self.config.id) {
            return Err(format!("R1: {role:?} in term {} voted for {:?}", self.term(), self.vote));
        }
        let Some(leading) = &self.leading else { return Ok(()) };
        if self.log.epoch_at(leading.start).is_some_and(|epoch| epoch != self.epoch) {
            return Err(format!("R2: {:?} is not of term {}", leading.start, self.term()));
        }
        Ok(())
    }
}
