//! Retransmission: each replica periodically broadcasts its *status* (its view, stable checkpoint and last executed slot, or sequence
//! number), and peers answer with whatever it lacks.
//!
//! ```text
//!   Status ══▶ each peer: NewView or ViewChange; Stable; Committed or State; its own votes and proposals
//!   a digest without its batch ─▶ Fetch ─▶ Fetched
//! ```
//!
//! Consensus messages are not acknowledged, so this exchange is what replaces a lost one. A replica sends its status every heartbeat
//! interval while it has work pending or lags, and every election timeout otherwise.
//!
//! `══▶` is a broadcast. A *stable checkpoint* is a slot that a quorum has executed, and is also called the low water mark. A *commit
//! certificate* is a quorum's signed COMMITs. Both votes and certificates name a batch of requests only by its digest.

use std::collections::{BTreeMap, BTreeSet};

use consensus::REPEAT_BYTES_MAX;
use types::{NodeId, Now, Slot, Time, assert_invariant};

use super::Pbft;
use super::stall::Stall;
use crate::message::{Body, Status};
use crate::{Certificate, Digest, Named, Request, Statement};

/// The status timer, what peers have reported, and the limits on answering them.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Peers {
    /// When the next status is due. `None` in a group of one.
    pub status_at: Option<Time>,
    /// When each peer's status was last answered.
    answered_at: BTreeMap<NodeId, Time>,
    /// Bytes of batches sent to each peer in answer to fetches, since this replica's last status.
    sent_bytes: BTreeMap<NodeId, u64>,
    /// Slots whose batch was asked for since the last status.
    fetching: BTreeSet<Slot>,
    /// Counts statuses, so that a repeated fetch goes to another peer.
    round: u64,
    /// A slot beyond ours that a peer claims to have executed. It only makes statuses more frequent, so a false claim is harmless.
    ahead: Option<Slot>,
    /// The view of each peer that reports being *active*: in normal operation, not in a view change.
    active: BTreeMap<NodeId, u64>,
    /// What this replica had executed at its last status.
    pub executed_at_last_status: Option<Slot>,
    /// The size of the latest batch that this replica has fetched.
    fetched_bytes: u64,
    /// Paces the repeats of this replica's overdue requests.
    requests: Stall,
    /// Paces the repeats of proposals to each peer.
    proposals: BTreeMap<NodeId, Stall>,
    /// The answers to each peer's fetches that may still be on their way.
    fetched: BTreeMap<NodeId, Fetched>,
}

/// The batches that a peer was sent, and has not executed.
#[derive(Clone, Debug, Default, Hash)]
struct Fetched {
    sizes: BTreeMap<(Slot, Digest), u64>,
    /// The sum of `sizes`.
    bytes: u64,
    stall: Stall,
}

impl Fetched {
    fn forget_upto(&mut self, slot: Slot) {
        while let Some(first) = self.sizes.first_entry().filter(|first| first.key().0 <= slot) {
            self.bytes -= first.remove();
        }
    }

    /// Notes a batch, and returns whether to send it.
    fn admit(&mut self, batch: (Slot, Digest), bytes: u64) -> bool {
        let is_new = self.sizes.insert(batch, bytes).is_none();
        if is_new {
            self.bytes += bytes;
        }
        is_new || self.bytes <= REPEAT_BYTES_MAX
    }
}

/// How many slots one answer to a status covers.
const RETRANSMIT_SLOTS_MAX: usize = 256;
/// The most batches that one call of `fetch_missing` asks for.
const FETCHES_MAX: usize = 64;
/// Large batches are fetched only this many slots ahead of execution. Later ones would delay the oldest, or a snapshot.
const LARGE_FETCH_SLOTS: u64 = 8;

impl Peers {
    pub fn new(now: Time) -> Peers {
        Peers { status_at: Some(now), ..Peers::default() }
    }
}

// ---- Asking for what is missing

impl Pbft {
    /// Broadcasts this replica's status when it is due, and does the other periodic work: expires requests, resends its own overdue
    /// ones, and retries fetches.
    pub(crate) fn send_status(&mut self, now: Now) {
        if self.peers.status_at.is_some_and(|at| now.mono < at) {
            return;
        }
        self.leave_superseded_view(now);
        self.pool.prune(self.executed);
        let (id, pool) = (self.config.common.id, &self.pool);
        // Forget the reads and commands whose request has expired from the pool of pending requests. Their callers retry.
        self.reads.retain(|number, _| pool.is_waiting(id, *number));
        self.pending_commands.retain(|_, number| pool.is_waiting(id, *number));
        let overdue = pool.relayed_of(id, self.config.common.append_bytes_max);
        let bytes = overdue.iter().map(Request::cost_bytes).sum();
        if overdue.first().is_some_and(|oldest| {
            self.peers.requests.poll_repeat(&self.config.common, now.mono, oldest.number, bytes)
        }) {
            self.send_others(Body::Requests(overdue));
        }
        // Execution may have advanced far enough to accept more of the proposals that this view's NEW-VIEW carried over.
        self.accept_inherited();
        self.retry_chunk(now);
        self.peers.fetching.clear();
        self.peers.sent_bytes.clear();
        self.peers.round += 1;
        self.peers.executed_at_last_status = Some(self.executed);
        self.send_others(Body::Status(Status {
            view: self.meta.view,
            active: self.meta.active,
            stable: self.low_water_mark(),
            executed: self.executed,
        }));
        let is_behind = self.peers.ahead.take().is_some_and(|slot| slot > self.executed);
        let is_busy =
            is_behind || !self.meta.active || self.views.is_waiting() || self.state_transfer.is_some();
        let config = &self.config.common;
        let pause = if is_busy { config.heartbeat_interval } else { config.election_timeout };
        self.peers.status_at = (!self.config.others().is_empty()).then(|| now.mono + pause);
    }

    /// Asks for the batches of which only the digest is known, from a NEW-VIEW or a commit certificate. Each retry asks another peer.
    pub(crate) fn fetch_missing(&mut self) {
        let missing =
            self.log.above(self.executed).filter_map(|(slot, instance)| Some((slot, instance.missing()?)));
        let is_new = |(slot, _): &(Slot, Digest)| !self.peers.fetching.contains(slot);
        let is_near = |(slot, _): &(Slot, Digest)| {
            self.peers.fetched_bytes <= REPEAT_BYTES_MAX || slot.above(self.executed) <= LARGE_FETCH_SLOTS
        };
        let missing: Vec<(Slot, Digest)> =
            missing.take_while(is_near).filter(is_new).take(FETCHES_MAX).collect();
        let others = self.config.others();
        for (slot, digest) in missing {
            self.peers.fetching.insert(slot);
            let turn = (slot.0.wrapping_add(self.peers.round)).checked_rem(others.len() as u64).unwrap_or(0);
            if let Some(peer) = usize::try_from(turn).ok().and_then(|turn| others.get(turn)) {
                self.send(*peer, Body::Fetch { slot, digest });
            }
        }
    }

    /// Stores a fetched batch, if it is the one that the slot lacks. The replica may then be able to send its PREPARE.
    pub(crate) fn on_fetched(&mut self, slot: Slot, named: Named) {
        let Some(instance) = self.log.at(slot).filter(|instance| instance.missing() == Some(named.digest))
        else {
            return;
        };
        self.peers.fetched_bytes = named.batch.cost_bytes();
        instance.store_batch(named);
        self.writes.mark_dirty(slot);
        self.advance(slot);
    }

    /// Marks slots as committed from verified commit certificates, without having seen the votes.
    pub(crate) fn on_committed(&mut self, proofs: Vec<Certificate>) {
        for proof in proofs.into_iter().filter(|proof| proof.slot > self.executed) {
            let slot = proof.slot;
            if self.is_within_lookahead(slot)
                && let Some(instance) = self.log.at(slot).filter(|instance| instance.decided().is_none())
            {
                instance.decide(proof);
                self.writes.mark_dirty(slot);
            }
        }
    }
}

// ---- Answering peers

impl Pbft {
    /// The highest view such that `f + 1` peers report being active in it or in a later one. Byzantine peers alone cannot raise it.
    pub(crate) fn view_of_others(&self) -> Option<u64> {
        let mut views: Vec<u64> = self.peers.active.values().copied().collect();
        views.sort_unstable_by(|a, b| b.cmp(a));
        // In descending order, index `f` holds the view that `f + 1` peers have reached.
        views.get(self.config.faulty_max()).copied()
    }

    /// Answers a peer's status with what it lacks. Answers are rate-limited for each peer, because a small status can cause a large answer.
    pub(crate) fn on_status(&mut self, now: Now, from: NodeId, status: Status) {
        match status.active {
            true => self.peers.active.insert(from, status.view),
            false => self.peers.active.remove(&from),
        };
        let pause = self.config.common.heartbeat_interval / 2;
        if self.peers.answered_at.get(&from).is_some_and(|at| now.mono < *at + pause) {
            return;
        }
        self.peers.answered_at.insert(from, now.mono);
        if status.executed > self.executed {
            self.peers.ahead = Some(status.executed);
            let soon = now.mono + self.config.common.heartbeat_interval;
            self.peers.status_at = self.peers.status_at.map(|at| at.min(soon));
        }
        if let Some(fetched) = self.peers.fetched.get_mut(&from) {
            fetched.forget_upto(status.executed);
            if fetched.stall.poll_repeat(&self.config.common, now.mono, status.executed.0, fetched.bytes) {
                fetched.forget_upto(Slot(u64::MAX));
            }
        }
        self.retransmit_view(from, status);
        self.retransmit_commits(from, status);
        if status.view == self.meta.view && self.meta.active && self.may_sign() {
            self.retransmit_votes(now, from, status.executed);
        }
    }

    /// Sends the NEW-VIEW to a peer that has not entered this view, or this replica's VIEW-CHANGE if it holds no NEW-VIEW.
    fn retransmit_view(&mut self, to: NodeId, status: Status) {
        let lacks_view = status.view < self.meta.view || (status.view == self.meta.view && !status.active);
        if !lacks_view {
            return;
        }
        let body = match &self.views.new_view {
            Some(new_view) => Some(Body::NewView(Box::new(new_view.clone()))),
            None => {
                let change = self.views.change_of(self.config.common.id);
                change.map(|change| Body::ViewChange(Box::new(change.clone())))
            }
        };
        body.into_iter().for_each(|body| self.send(to, body));
    }

    /// Sends the stable checkpoint and commit certificates that a peer lacks. If those slots are compacted, offers a snapshot.
    fn retransmit_commits(&mut self, to: NodeId, status: Status) {
        if let Some(stable) = self.meta.stable.clone().filter(|stable| stable.slot > status.stable) {
            self.send(to, Body::Stable(stable));
        }
        if status.executed >= self.executed {
            return;
        }
        let first = status.executed.next();
        if first < self.log.first {
            match self.certified_snapshot() {
                Some((manifest, votes)) => self.send(to, Body::State { manifest, votes }),
                None => self.snapshot_on_demand(),
            }
            return;
        }
        let proofs =
            self.log.above(status.executed).map_while(|(_, instance)| instance.record.committed.clone());
        let proofs: Vec<Certificate> = proofs.take(RETRANSMIT_SLOTS_MAX).collect();
        if !proofs.is_empty() {
            self.send(to, Body::Committed(proofs));
        }
    }

    /// Resends this replica's votes for the slots that a peer has not executed, and its latest checkpoint reports. The primary also
    /// resends its proposals.
    fn retransmit_votes(&mut self, now: Now, to: NodeId, executed: Slot) {
        let (id, view) = (self.config.common.id, self.meta.view);
        self.assert_may_sign();
        assert_invariant!(
            self.meta.active,
            VotesInCurrentView,
            "resending votes during the change to view {view}"
        );
        let (mut votes, mut proposals) = (Vec::new(), Vec::new());
        let mut bytes = 0;
        for (slot, instance) in self.log.above(executed.max(self.low_water_mark())).take(RETRANSMIT_SLOTS_MAX)
        {
            let Some(vote) = instance.record.accepted.filter(|it| it.view == view) else { continue };
            let prepare = Statement::Prepare { view, slot, digest: vote.digest };
            // A committed slot needs no PRE-PREPARE: the peer gets its commit certificate, and fetches the batch.
            let is_open = |it: &&Named| {
                it.digest == vote.digest && it.batch.view == view && instance.decided().is_none()
            };
            let proposal = instance.record.batches.iter().find(is_open);
            if self.is_primary() && bytes < self.config.common.append_bytes_max {
                proposals
                    .extend(proposal.map(|it| (slot, it.clone(), prepare.sign(&self.config.common.keys))));
                bytes += proposal.map_or(0, |it| it.batch.cost_bytes());
            }
            if instance.has_prepare_from(id, view) {
                votes.push(prepare);
            }
            if instance.has_commit_from(id, view) {
                votes.push(Statement::Commit { view, slot, digest: vote.digest });
            }
        }
        let mut votes: Vec<_> = votes.into_iter().map(|it| (it, it.sign(&self.config.common.keys))).collect();
        votes.extend(
            self.execution_reports.get(&id).map(|it| (Statement::Executed { slot: it.slot }, it.signature)),
        );
        votes.extend(self.snapshots.latest_of(id));
        let stall = self.peers.proposals.entry(to).or_default();
        if !stall.poll_repeat(&self.config.common, now.mono, executed.0, bytes) {
            proposals.clear();
        }
        for (slot, proposal, signature) in proposals {
            self.send(to, Body::PrePrepare { view, slot, proposal, signature });
        }
        if !votes.is_empty() {
            self.send(to, Body::Votes(votes));
        }
    }

    /// Sends a batch to a peer that asks for it, within that peer's quota for this status period.
    pub(crate) fn on_fetch(&mut self, from: NodeId, slot: Slot, digest: Digest) {
        let instance = self.log.get(slot);
        let named = instance
            .and_then(|instance| instance.record.batches.iter().find(|it| it.digest == digest))
            .cloned();
        let sent = self.peers.sent_bytes.entry(from).or_default();
        let fetched = self.peers.fetched.entry(from).or_default();
        fetched.forget_upto(self.log.first.prev());
        if let Some(named) = named.filter(|_| *sent < self.config.common.inflight_bytes_max)
            && fetched.admit((slot, digest), named.batch.cost_bytes())
        {
            *sent += named.batch.cost_bytes();
            self.send(from, Body::Fetched { slot, named });
        }
    }
}
