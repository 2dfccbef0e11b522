//! Disk identity and bootstrap: keeps a member that lost its disk from counting as if it still had it.
//!
//! An *incarnation* is a random number that identifies a disk. A configuration *pins* a voter's disk by recording that number. A reply's
//! *stamp* holds the sender's incarnation and a random id of its process run. `planted!` injects a known bug, only in tests.
//!
//! ```text
//!   new disk    draws a random incarnation, which its votes and acknowledgements carry
//!   bootstrap   the leader hears from every initial member ──▶ appends a configuration that pins their disks ──all hold it──▶ done
//!   later       a learner's disk is pinned when it is promoted
//! ```
//!
//! A member with a new disk has forgotten its votes and entries. So a voter counts only with the disk that the configuration pins for
//! it (`VoterDiskPinned`).
//!
//! An initial member with an empty disk cannot tell whether the group is new or the disk was wiped. With majority quorums, it could
//! bootstrap the group a second time together with a member that missed the first. So until a replica knows that a committed
//! configuration pins all disks, its quorum for votes, commits and reads is *all voters*. Such a quorum includes every surviving disk of
//! any earlier quorum. Once the replica knows of that configuration, it records this durably in `founded`, and a majority is enough.
//!
//! # Source
//! Vanlightly's `raft-tlaplus` models a server that loses its disk and rejoins under its old id, and TiKV #9579 is an instance. VSR
//! and TigerBeetle also forbid a reformatted replica to answer as its former self. Pinning at bootstrap is our own.

use consensus::{Entry, EntryKind, Membership, Out, Standing};
use types::{NodeId, Now, Slot, Time, Wire, planted};

use super::Replica;
use super::progress::Progress;
use crate::{Core, Stamp};

impl Replica {
    /// Whether the configuration in force pins another disk than `incarnation` for `node`. Always false during bootstrap, when pins
    /// can still change.
    #[inline]
    pub fn is_other_disk(&self, node: NodeId, incarnation: u64) -> bool {
        let accepts_any_disk = !self.founded;
        planted!(CountsWipedDisk in self.config => let accepts_any_disk = true);
        !accepts_any_disk && self.membership().disk(node).is_some_and(|pinned| pinned != incarnation)
    }

    /// Whether the configuration pins another disk than this replica's for its id.
    #[inline]
    pub(crate) fn has_other_disk(&self) -> bool {
        self.is_other_disk(self.config.id, self.stamp.incarnation)
    }

    /// Whether a peer's replies count in quorums: it has not lost its durable term and vote, and no other disk is pinned for it.
    #[inline]
    pub fn counts(&self, peer: NodeId, progress: &Progress) -> bool {
        let is_other = progress.stamp.is_some_and(|stamp| self.is_other_disk(peer, stamp.incarnation));
        progress.remembers && !is_other
    }

    /// Whether bootstrap is complete, and this replica has recorded that durably.
    pub fn is_bootstrapped(&self) -> bool {
        // `gate_meta` is `NONE` once no write of the state besides the log, which includes `founded`, is pending.
        self.founded && self.writes.gate_meta() == consensus::WriteSeq::NONE
    }

    /// Ends bootstrap once a committed configuration pins the disks of all voters.
    #[inline]
    pub(crate) fn try_finish_bootstrap(&mut self) {
        if !self.founded && self.configurations.is_pinned() {
            self.founded = true;
            self.writes.save_meta_in_epoch();
        }
    }

    /// During bootstrap, appends a configuration that pins all disks once every voter has replied. Appends another if a disk is
    /// replaced before that is committed.
    #[inline]
    pub(crate) fn advance_bootstrap(&mut self, now: Now) {
        if self.founded {
            return;
        }
        let next = self.with_known_disks();
        if next.is_pinned() && next != **self.configurations.current() {
            self.append_membership(now, &next);
        }
    }

    /// The entry with the initial configuration, which the first leader of a group appends. `None` if the log already has a
    /// configuration.
    #[inline]
    pub fn opening(&self) -> Option<Entry> {
        let payload = || self.with_known_disks().to_bytes();
        let needs_initial_entry = self.configurations.slot() == Slot::ZERO;
        needs_initial_entry.then(|| Entry { kind: EntryKind::Membership, payload: payload() })
    }

    /// The configuration in force, changed to pin the disks of this leader and of every voter that has replied to it.
    pub(crate) fn with_known_disks(&self) -> Membership {
        let mut next = Membership::clone(self.configurations.current());
        let Some(leading) = &self.leading else { return next };
        for (node, member) in &mut next.members {
            let stamp = match leading.progress.get(node) {
                _ if *node == self.config.id => Some(self.stamp),
                progress => progress.and_then(|progress| progress.stamp),
            };
            if member.standing == Standing::Voter
                && let Some(stamp) = stamp
            {
                member.incarnation = stamp.incarnation;
            }
        }
        next
    }

    /// Records a reply from `peer`. `sent` is the send time of the heartbeat that it answers, or `Time(0)` for any other reply.
    ///
    /// If the stamp shows that the peer has restarted, its earlier acknowledgements are discarded. Returns false if the reply must be
    /// ignored, because it may come from an earlier run of the peer, or because this replica does not lead that peer.
    pub fn note_stamp(
        &mut self,
        now: Now,
        peer: NodeId,
        by: Stamp,
        sent: Time,
        out: &mut Out<impl Core>,
    ) -> bool {
        let Some(progress) = self.progress(peer) else { return false };
        progress.contact = now.mono;
        match progress.stamp {
            Some(stamp) if stamp == by => true,
            // Stamps are random, so only the heartbeats' send times show which of two runs is the later one. `stamped` is the send time
            // of the heartbeat whose reply brought the known stamp.
            Some(_) if sent <= progress.stamped => false,
            Some(_) => {
                // The peer has restarted. It has also lost any part of a snapshot that it was being sent. That transfer is closed
                // first, because the reset forgets it.
                self.close_transfer(peer, out);
                if let Some(progress) = self.progress(peer) {
                    progress.reset(by, sent);
                }
                true
            }
            None => {
                (progress.stamp, progress.stamped) = (Some(by), sent);
                true
            }
        }
    }
}
