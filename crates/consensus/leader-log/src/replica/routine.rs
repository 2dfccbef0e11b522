//! Recognises the inputs of steady replication that leave a flush nothing to do.
//!
//! A *flush* ends each batch of inputs. An entry brings each replica a sync, and the leader an acknowledgement from each peer. Only one of
//! all these commits it. The *driver*, the I/O layer that runs the replica, may leave out the flush after the others.
//!
//! A mistake here cannot affect safety, because a driver chooses its batches freely. It would delay an output until the next heartbeat.

use consensus::{Role, Standing};
use types::NodeId;

use super::Replica;
use super::progress::Flow;
use crate::{Common, Core, Integrity, Leading};

impl Replica {
    /// Whether the completion of a write would only be noted. `campaign` is the protocol's [`Core::campaign`].
    pub fn is_sync_routine<C: Core>(&self, campaign: Role) -> bool {
        let Some(leading) = &self.leading else {
            // Its acknowledgement is with the driver already, and so are the committed entries. Both wait for the write there.
            return self.is_steady() && self.leader.is_some() && campaign == Role::Follower;
        };
        // The leader's own copy commits nothing before a peer has one. In Multi-Paxos a peer may hold slots above `matched`.
        C::IS_LOG_ORDERED
            && self.is_steady()
            && leading.progress.values().all(|progress| progress.matched <= self.commit)
            && self.membership().voters().nth(1).is_some()
    }

    /// Whether `message` acknowledges only committed entries, and its sender has been sent the whole log.
    pub fn is_late_acknowledgement(&self, from: NodeId, message: &Common) -> bool {
        let (Common::Appended { epoch, by, matched }, Some(leading)) = (message, &self.leading) else {
            return false;
        };
        let is_supplied = leading.progress.get(&from).is_some_and(|progress| {
            matches!(progress.flow, Flow::Replicate)
                && progress.stamp == Some(*by)
                && progress.next > self.log.last()
        });
        *matched <= self.commit
            && *epoch == self.epoch
            && is_supplied
            && self.is_steady()
            && self.membership().standing(from) == Some(Standing::Voter)
    }

    /// Whether no bootstrap, repair, or change of leader or membership is under way, and a heartbeat will follow.
    fn is_steady(&self) -> bool {
        let is_changing = |leading: &Leading| {
            leading.handover.is_some() || leading.queued_change.is_some() || leading.reconfiguring.is_some()
        };
        self.founded
            && !self.leading.as_deref().is_some_and(is_changing)
            && !self.membership().is_joint()
            && self.integrity == Integrity::Intact
            && self.emitted == self.commit
            && self.configurations.slot() <= self.commit
            && !self.quiescent
    }
}
