//! The leader's side of replication: sending entries and heartbeats, and handling the replies.
//!
//! A *slot* is a log index, and an *epoch* is a term, ballot or view. A *flush* ends each batch of inputs. A peer's *window* limits the
//! appends in flight to it. To *probe* is to send one append at a time until the logs match. The *driver* is the I/O layer that runs the
//! replica. A *checkpoint* is a durable snapshot of the state machine. `buggify!` (rare but legal behaviour) and `planted!` (a known bug)
//! act only in tests and simulations.
//!
//! ```text
//!   flush ──▶ Append to each peer whose window is open; peers with the same `next` share one message
//!         └─▶ Commit, if there is a new commit index but no entry to carry it
//!   Appended ──▶ advance `matched`, try to commit
//!   Rejected ──▶ probe further back
//!   HeartbeatAck, but no progress ──▶ empty Append, to detect a lost one
//! ```
//!
//! Appends do not wait for the leader's own disk. Its own copy counts towards the quorum once it is durable.
//!
//! A *stamp* identifies a replica's disk (its *incarnation*) and the current run of its process. Replies carry one, so that the leader
//! can discard what a peer acknowledged before a restart.

use consensus::{Action, Change, Config, Entry, Lane, NodeMap, Out, REPEAT_BYTES_MAX};
use types::{Epoch, NodeId, Now, Slot, Time, assert_invariant, buggify, planted};

use super::handover::Handover;
use super::progress::{Flow, Progress};
use super::read::Rounds;
use super::reconfigure::Requester;
use super::{Replica, dest};
use crate::{Common, Core, Integrity, Record, Stamp};

/// The fields of a [`Common::HeartbeatAck`] that concern replication, reads and leases.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeartbeatAck {
    /// The ReadIndex round that the peer confirms.
    pub round: u64,
    /// How far the peer knows that its log matches the leader's.
    pub verified: Slot,
    /// When the heartbeat was sent, by the leader's clock.
    pub sent: Time,
    /// When the peer replied, by its own clock.
    pub clock: Time,
}

/// A leader's state in its epoch.
#[derive(Clone, Debug, Hash)]
pub struct Leading {
    /// The peers that get the log: all other members, and removed ones until their removal is committed.
    pub progress: NodeMap<Progress>,
    /// The slot that a quorum must hold before the leader commits anything by counting copies. All entries from earlier epochs are at
    /// or below it. In Raft it is the leader's first own entry; in the other protocols, the last inherited one.
    pub start: Slot,
    /// The commit index at the time of the election.
    pub commit_inherited: Slot,
    /// The heartbeat rounds that confirm leadership for ReadIndex reads.
    pub(crate) rounds: Rounds,
    /// When the next heartbeat is due.
    pub heartbeat_at: Time,
    /// Whether the next flush sends a heartbeat.
    pub heartbeat_due: bool,
    /// When to check next that a quorum still replies.
    pub check_at: Time,
    /// When the group last had work. A group that stays idle for long enough stops its heartbeats (quiescence).
    pub active: Time,
    /// The earliest time to transfer leadership to a voter with a higher priority.
    pub yield_at: Time,
    /// How many checkpoint transfers it has started.
    pub transfers_begun: u64,
    /// A membership change that was accepted but not appended yet, and its requester.
    pub(crate) queued_change: Option<(Requester, Vec<Change>)>,
    /// The requester of the membership change in progress.
    pub(crate) reconfiguring: Option<Requester>,
    /// The leadership transfer in progress.
    pub(crate) handover: Option<Handover>,
    /// Whether it has sent `TimeoutNow`. That message can cause an election at any later time, so the leader has no lease any more.
    pub has_sent_timeout_now: bool,
    /// Heartbeats that were sent up to this time give no lease, because the clock may have stood still since.
    pub(crate) lease_forfeited_at: Time,
}

impl Leading {
    /// The state of a newly elected leader.
    pub(crate) fn new(config: &Config, commit: Slot, start: Slot, now: Time) -> Leading {
        Leading {
            progress: NodeMap::default(),
            start,
            commit_inherited: commit,
            rounds: Rounds::default(),
            heartbeat_at: now + config.heartbeat_interval,
            heartbeat_due: false,
            check_at: now + config.election_timeout,
            active: now,
            yield_at: now + config.election_timeout,
            transfers_begun: 0,
            queued_change: None,
            reconfiguring: None,
            handover: None,
            has_sent_timeout_now: false,
            lease_forfeited_at: Time(0),
        }
    }

    /// When the leader's next timer is due. A leader without peers needs none.
    #[inline]
    pub fn deadline(&self) -> Option<Time> {
        let until = self.handover.as_ref().map(|handover| handover.until);
        (!self.progress.is_empty())
            .then(|| self.heartbeat_at.min(self.check_at).min(until.unwrap_or(Time(u64::MAX))))
    }
}

impl Replica {
    /// Becomes the leader of the current epoch. See [`Leading::start`] for `start`.
    pub fn lead(&mut self, now: Now, start: Slot) {
        let Replica { epoch, leader, integrity, commit, .. } = *self;
        assert_invariant!(leader.is_none(), ElectionSafety, "elected in {epoch:?}, which {leader:?} leads");
        assert_invariant!(
            integrity == Integrity::Intact,
            DamagedReplicaAbstains,
            "elected in {epoch:?} with {integrity:?}"
        );
        assert_invariant!(
            !self.is_installing(),
            LeaderAppendOnly,
            "elected in {epoch:?} while installing a checkpoint"
        );
        assert_invariant!(
            start >= commit,
            CommittedNeverTruncated,
            "{epoch:?} starts at {start:?}, commit {commit:?}"
        );
        self.leading = Some(Box::new(Leading::new(&self.config, commit, start, now.mono)));
        self.leader = Some(self.config.id);
        self.election_rounds.count = 0;
        self.follow_membership(now);
    }

    /// Returns whether a quorum has replied within an election timeout. If not, the leader must step down: it cannot commit, and its
    /// heartbeats would keep the others from electing a leader that can (`CheckQuorum`).
    pub(crate) fn check_quorum(&mut self, now: Now) -> bool {
        let (me, timeout) = (self.config.id, self.config.election_timeout);
        let steps_down = buggify!(self.config.buggify, "replica.leader.steps_down");
        let Some(leading) = &self.leading else { return false };
        if steps_down {
            return false;
        }
        if now.mono < leading.check_at {
            return true;
        }
        // A peer does not count if it has lost its disk, or its epoch and vote.
        let contact = |node: NodeId| match leading.progress.get(&node) {
            _ if node == me => now.mono,
            Some(progress) if self.counts(node, progress) => progress.contact,
            _ => Time(0),
        };
        let quorum_contact = self.quorum_value(contact).unwrap_or(now.mono);
        planted!(SkipsCheckQuorum in self.config => let quorum_contact = now.mono);
        let check_at = quorum_contact + timeout;
        let is_heard = now.mono < check_at;
        if let Some(leading) = self.leading.as_deref_mut()
            && is_heard
        {
            leading.check_at = check_at;
        }
        is_heard
    }

    /// The leader's record of `peer`. `None` if this replica does not lead or does not know the peer, so handlers ignore such replies.
    #[inline]
    pub(crate) fn progress(&mut self, peer: NodeId) -> Option<&mut Progress> {
        self.leading.as_deref_mut()?.progress.get_mut(&peer)
    }

    /// Once per heartbeat interval: schedules a heartbeat, retries stalled checkpoint transfers, and considers a leadership transfer.
    pub(crate) fn on_leader_timer(&mut self, now: Now, out: &mut Out<impl Core>) {
        self.assert_leads();
        let interval = self.config.heartbeat_interval;
        // At most half an interval early. Otherwise each reply could trigger the next heartbeat, without end.
        let early = buggify!(self.config.buggify, "replica.heartbeat.early");
        let early_by = if early { interval / 2 } else { std::time::Duration::ZERO };
        let Some(leading) = self.leading.as_deref_mut() else { return };
        if now.mono + early_by >= leading.heartbeat_at {
            leading.heartbeat_due = true;
            leading.heartbeat_at = now.mono + interval;
            self.retry_transfers(now, out);
            self.time_acknowledgements(now);
            self.hand_over_if_disk_stalled(now);
            self.yield_to_higher_priority(now);
        }
    }

    /// Appends an entry in this leader's epoch.
    pub fn append_own(&mut self, entry: Entry) {
        self.assert_leads();
        self.append_record(Record { epoch: self.epoch, entry });
    }

    /// During bootstrap, sends an empty append before any entries to each peer that has not replied yet. The replies identify the peers'
    /// disks. The configuration that records those disks, and so completes bootstrap, is then committed together with the first entries,
    /// so a group that serves clients can already survive the loss of a member.
    pub fn ask_before_sending(&mut self) {
        let next = self.log.last().next();
        let Some(leading) = self.leading.as_deref_mut() else { return };
        let unheard = leading.progress.values_mut().filter(|progress| progress.stamp.is_none());
        unheard.for_each(|progress| progress.probe(next));
    }

    /// Sends entries until every peer is up to date or its window is full. Entries that are no longer cached are read from the disk
    /// first. A peer that needs compacted entries gets a checkpoint instead.
    pub(crate) fn send_appends(&mut self, now: Now, out: &mut Out<impl Core>) {
        while let Some((next, peers)) = self.next_append() {
            let prev = next.prev();
            let forces_transfer = next <= self.log.last() && self.checkpoint > Slot::ZERO;
            let forces_transfer =
                forces_transfer && buggify!(self.config.buggify, "replica.transfer.not_needed");
            // The log has no epoch for `prev` if that slot is compacted.
            let Some(prev_epoch) = self.log.epoch_at(prev).filter(|_| !forces_transfer) else {
                self.begin_transfers(now, &peers, out);
                continue;
            };
            let last = self.log.last();
            let entries = match next > last {
                true => Some(Vec::new()),
                false if buggify!(self.config.buggify, "replica.append.one_entry") => {
                    self.log.read(next, last, 1)
                }
                false => self.log.read(next, last, self.config.append_bytes_max),
            };
            match entries {
                Some(entries) => self.send_append(prev, prev_epoch, entries, peers, out),
                None => self.read_back(next, &peers, out),
            }
        }
    }

    /// The lowest `next` among the peers that can take an append now, and all such peers with that `next`.
    fn next_append(&self) -> Option<(Slot, Vec<NodeId>)> {
        let Some(leading) = &self.leading else { return None };
        if buggify!(self.config.buggify, "replica.append.later") {
            return None;
        }
        let narrow = buggify!(self.config.buggify, "replica.append.window_of_one");
        let last = self.log.last();
        let may_send = |it: &Progress| it.may_send(last, &self.config) && (!narrow || it.inflight() == 0);
        let ready = || leading.progress.iter().filter(|(_, progress)| may_send(progress));
        let next = ready().map(|(_, progress)| progress.next).min()?;
        let count = if buggify!(self.config.buggify, "replica.append.not_shared") {
            1
        } else {
            leading.progress.len()
        };
        let same_next = ready().filter(|(_, progress)| progress.next == next).map(|(peer, _)| *peer);
        Some((next, same_next.take(count).collect()))
    }

    /// Sends one append to `peers`, and charges it to their windows.
    ///
    /// A probe is repeated after every heartbeat, and may be rejected. So a peer that is being probed gets a large append without its
    /// entries.
    fn send_append(
        &mut self,
        prev: Slot,
        prev_epoch: Epoch,
        entries: Vec<Record>,
        mut peers: Vec<NodeId>,
        out: &mut Out<impl Core>,
    ) {
        self.assert_leads();
        let (end, last) = (prev.plus(entries.len() as u64), self.log.last());
        assert_invariant!(end <= last, ProgressWithinLog, "sending up to {end:?}, last {last:?}");
        let bytes: u64 = entries.iter().map(Record::cost_bytes).sum();
        let is_large = bytes > REPEAT_BYTES_MAX;
        planted!(ProbesWithEntries in self.config => let is_large = false);
        if is_large {
            let is_probed = |peer: &mut NodeId| self.progress(*peer).is_some_and(|it| !it.is_replicating());
            let probed = peers.extract_if(.., is_probed).collect();
            self.send_append(prev, prev_epoch, Vec::new(), probed, out);
        }
        let commit = self.commit;
        for peer in &peers {
            if let Some(progress) = self.progress(*peer) {
                progress.sent(end, bytes, commit);
            }
        }
        let (epoch, incarnation, start) = (self.epoch, self.stamp.incarnation, self.start());
        let message = Common::Append { epoch, incarnation, prev, prev_epoch, start, commit, entries };
        if let Some(to) = dest(peers) {
            if buggify!(self.config.buggify, "replica.append.twice") {
                self.send_now(to.clone(), message.clone(), Lane::Bulk, out);
            }
            self.send_now(to, message, Lane::Bulk, out);
        }
    }

    /// This leader's [`Leading::start`].
    #[inline]
    pub(crate) fn start(&self) -> Slot {
        self.leading.as_ref().map_or(Slot::ZERO, |leading| leading.start)
    }

    /// Asks the driver for evicted records. `peers` get no appends until they arrive.
    fn read_back(&mut self, first: Slot, peers: &[NodeId], out: &mut Out<impl Core>) {
        for peer in peers {
            if let Some(progress) = self.progress(*peer) {
                progress.reading = true;
            }
        }
        let last = self.log.cache_first().prev();
        out.actions.push(Action::ReadLog { first, last, bytes_max: self.config.append_bytes_max });
    }

    /// Sends records that were read from the disk to the peers that still wait for them.
    pub(crate) fn on_log_read(&mut self, first: Slot, records: Vec<Record>, out: &mut Out<impl Core>) {
        let Some(leading) = &mut self.leading else { return };
        let mut peers = Vec::new();
        for (peer, progress) in &mut leading.progress {
            if progress.reading && progress.next == first {
                progress.reading = false;
                peers.push(*peer);
            }
        }
        let prev = first.prev();
        let Some(prev_epoch) = self.log.epoch_at(prev) else { return };
        // The read may have raced with a truncation, and returned records that have since been replaced.
        let slots = (0..).map(|offset| first.plus(offset));
        let is_ours = slots.zip(&records).all(|(slot, record)| self.log.epoch_at(slot) == Some(record.epoch));
        if is_ours && !records.is_empty() {
            self.send_append(prev, prev_epoch, records, peers, out);
        }
    }

    /// Tells peers of a new commit index that no append of this flush carried.
    pub(crate) fn send_commits(&mut self, out: &mut Out<impl Core>) {
        if buggify!(self.config.buggify, "replica.commit.not_said") {
            return;
        }
        let (epoch, commit) = (self.epoch, self.commit);
        let Some(leading) = &mut self.leading else { return };
        let mut peers = Vec::new();
        for (peer, progress) in &mut leading.progress {
            // A peer can use the commit index only as far as it has been sent entries.
            let usable = commit.min(progress.next.prev());
            if matches!(progress.flow, Flow::Replicate) && usable > progress.commit_sent {
                progress.commit_sent = usable;
                peers.push(*peer);
            }
        }
        if let Some(to) = dest(peers) {
            self.send_now(to, Common::Commit { epoch, commit }, Lane::Bulk, out);
        }
    }

    /// Sends a heartbeat to all peers if one is due. If the group is idle, it is the last one before quiescence.
    pub(crate) fn send_heartbeats(&mut self, now: Now, out: &mut Out<impl Core>) {
        let (epoch, incarnation, commit) = (self.epoch, self.stamp.incarnation, self.commit);
        let Some(leading) = &mut self.leading else { return };
        let is_due = std::mem::take(&mut leading.heartbeat_due);
        if !is_due || buggify!(self.config.buggify, "replica.heartbeat.left_out") {
            return;
        }
        let round = leading.rounds.latest;
        if let Some(to) = dest(leading.progress.keys().copied().collect()) {
            let rest = self.may_quiesce(now);
            let message = Common::Heartbeat { epoch, incarnation, commit, round, sent: now.mono, rest };
            self.send_now(to, message, Lane::Control, out);
            self.quiescent = rest;
        }
    }

    /// Handles an acknowledgement: advances the peer's progress and tries to commit. Ignores one from an earlier run of the peer, or
    /// beyond the end of the log.
    pub(crate) fn on_appended(
        &mut self,
        now: Now,
        from: NodeId,
        by: Stamp,
        matched: Slot,
        out: &mut Out<impl Core>,
    ) {
        if !self.note_stamp(now, from, by, Time(0), out) || matched > self.log.last() {
            return;
        }
        let base = self.log.base();
        let Some(progress) = self.progress(from) else { return };
        let advanced = progress.acknowledged(matched);
        match progress.flow {
            // The logs match, so pipelining can start. An acknowledgement below `progress.matched` is a delayed one, and proves nothing.
            Flow::Probe { .. } if advanced || matched == progress.matched => progress.replicate(),
            // The peer has installed the checkpoint, or no longer needs it. A delayed append can also advance a peer that still does.
            Flow::Checkpoint(_) if advanced && matched >= base => self.finish_transfer(from, out),
            _ => {}
        }
        if advanced {
            self.try_commit();
        }
    }

    /// Handles a rejected append: probes again from the highest slot at which the logs can still match.
    pub(crate) fn on_rejected(&mut self, from: NodeId, prev: Slot, hint: Slot, hint_epoch: Epoch) {
        let (candidate, _) = self.log.highest_at_most(hint, hint_epoch);
        let Some(progress) = self.progress(from) else { return };
        // A delayed rejection must not undo the progress made since.
        let is_stale = match progress.flow {
            Flow::Probe { .. } => prev != progress.next.prev(),
            Flow::Replicate => prev <= progress.matched,
            Flow::Checkpoint(_) => true,
        };
        if is_stale {
            return;
        }
        // `candidate` never lies in the compacted part of this log, but the hint may. Probing from the hint then finds that the entries
        // are gone, and sends the peer a checkpoint. The limit `prev` makes each probe go further back than the rejected one.
        progress.probe(candidate.min(hint).next().min(prev));
    }

    /// Handles the reply to a heartbeat. It confirms a read round, may extend the lease, and may reveal a lost append.
    pub(crate) fn on_heartbeat_ack(
        &mut self,
        now: Now,
        from: NodeId,
        ack: HeartbeatAck,
        out: &mut Out<impl Core>,
    ) {
        let Some(progress) = self.progress(from) else { return };
        progress.round = progress.round.max(ack.round);
        self.note_clock(now, from, ack.sent, ack.clock);
        self.detect_lost_appends(from, ack.verified, out);
        self.answer_reads(out);
    }

    /// Called when a peer replies to a heartbeat. Sends it an empty append if its appends have stalled, or if a restart has made it
    /// forget how far its log matches the leader's.
    pub(crate) fn detect_lost_appends(&mut self, from: NodeId, verified: Slot, out: &mut Out<impl Core>) {
        let Some(progress) = self.progress(from) else { return };
        let has_restarted = verified < progress.matched;
        let is_sent_entries = !matches!(progress.flow, Flow::Checkpoint(_));
        let seems_lost = progress.heartbeat_answered() || (has_restarted && is_sent_entries);
        if seems_lost
            || (is_sent_entries && buggify!(self.config.buggify, "replica.append.asks_whether_lost"))
        {
            self.send_empty_append(from, out);
        }
        if buggify!(self.config.buggify, "replica.append.probes_again") {
            self.suspect_loss(from);
        }
    }

    /// Sends an empty append after those in flight. If one of them was lost, the peer rejects it, and the leader sends them again.
    fn send_empty_append(&mut self, peer: NodeId, out: &mut Out<impl Core>) {
        let Some(progress) = self.progress(peer) else { return };
        let (matched, prev) = (progress.matched, progress.next.prev());
        let Some(prev_epoch) = self.log.epoch_at(prev) else {
            // The entries in flight have been compacted since. Start again after the last acknowledged one.
            return self.probe(peer, matched.next());
        };
        let (epoch, incarnation, commit) = (self.epoch, self.stamp.incarnation, self.commit);
        let (start, entries) = (self.start(), Vec::new());
        let message = Common::Append { epoch, incarnation, prev, prev_epoch, start, commit, entries };
        let to = consensus::Dest::Node(peer);
        self.send_now(to, message, Lane::Bulk, out);
    }

    /// Handles a broken connection. A follower that lost its leader shortens its election timer; a leader suspects that its appends
    /// were lost.
    pub(crate) fn on_unreachable(&mut self, now: Now, peer: NodeId) {
        if self.leader == Some(peer) {
            self.on_leader_unreachable(now);
        }
        self.suspect_loss(peer);
    }

    fn suspect_loss(&mut self, peer: NodeId) {
        if let Some(progress) = self.progress(peer) {
            progress.suspect_loss();
        }
    }

    fn probe(&mut self, peer: NodeId, next: Slot) {
        if let Some(progress) = self.progress(peer) {
            progress.probe(next);
        }
    }
}
