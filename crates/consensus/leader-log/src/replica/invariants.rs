//! The promises that one replica can check of itself; numbers as in the crate's documentation.

use consensus::Role;

use super::Replica;
use crate::Integrity;

impl Replica {
    /// Checks what every protocol promises, given what this replica does when it does not lead.
    ///
    /// # Errors
    /// The promise that does not hold, with the numbers that show it. Only our own bug can cause this.
    pub fn check(&self, campaign: Role) -> Result<(), String> {
        self.log.check().map_err(|error| format!("R8: {error}"))?;
        self.check_order()?;
        self.check_leadership()?;
        self.check_campaign(campaign)?;
        self.check_progress()
    }

    /// checkpoint ≤ applied ≤ emitted ≤ commit ≤ last, and durable ≤ last.
    fn check_order(&self) -> Result<(), String> {
        let order = [self.checkpoint, self.applied, self.emitted, self.commit, self.log.last()];
        if !order.is_sorted() {
            return Err(format!("R5: checkpoint, applied, emitted, commit, last are {order:?}"));
        }
        if self.log.base() > self.checkpoint.max(self.applied) {
            return Err(format!("R5: compacted to {:?} above applied {:?}", self.log.base(), self.applied));
        }
        if self.log.cache_first() > self.emitted.next() {
            let first = self.log.cache_first();
            return Err(format!("R5: {:?} is not in memory, only {first:?} on", self.emitted.next()));
        }
        let durable = self.writes.durable_slot();
        if durable > self.log.last() {
            return Err(format!("R3: durable {durable:?} above last {:?}", self.log.last()));
        }
        let verified = self.following.verified;
        if !self.leads() && !(self.commit..=self.log.last()).contains(&verified) {
            let (commit, last) = (self.commit, self.log.last());
            return Err(format!("R7: verified {verified:?} not in {commit:?}..={last:?}"));
        }
        Ok(())
    }

    fn check_leadership(&self) -> Result<(), String> {
        if self.log.last_epoch() > self.epoch {
            return Err(format!("R3: log reaches {:?}, current is {:?}", self.log.last_epoch(), self.epoch));
        }
        if self.leads() && self.integrity != Integrity::Intact {
            return Err(format!("R9: leads although {:?}", self.integrity));
        }
        if self.leads() != (self.leader == Some(self.config.id)) {
            return Err(format!("R1: leads is {} but the leader is {:?}", self.leads(), self.leader));
        }
        Ok(())
    }

    /// Whoever looks for a leader may learn meanwhile that another disk has taken its place; that is not asked here.
    fn check_campaign(&self, campaign: Role) -> Result<(), String> {
        if campaign != Role::Follower && (self.integrity != Integrity::Intact || self.leader.is_some()) {
            return Err(format!("R9: {campaign:?} although {:?} leads, {:?}", self.leader, self.integrity));
        }
        Ok(())
    }

    fn check_progress(&self) -> Result<(), String> {
        let Some(leading) = &self.leading else { return Ok(()) };
        for (peer, progress) in &leading.progress {
            let checked = progress.check(self.log.last(), &self.config);
            checked.map_err(|error| format!("R7: towards {peer:?}: {error}"))?;
        }
        let inherited = leading.commit_inherited.max(self.checkpoint);
        let is_own = self.log.epoch_at(self.commit) == Some(self.epoch);
        if self.commit > inherited && self.commit < leading.start && !is_own {
            let start = leading.start;
            return Err(format!(
                "R4: committed {:?} by counting, own epoch begins at {start:?}",
                self.commit
            ));
        }
        Ok(())
    }
}
