//! Retransmission: each replica periodically broadcasts its *status* (its view, stable checkpoint and last executed slot, or sequence
//! number), and peers answer with whatever it lacks.
//!
//! ```text
//!   Status ══▶ each peer: NewView or ViewChange; Stable; Committed or State; its own votes and proposals
//! ```
//!
//! Consensus messages are not acknowledged, so this exchange is what replaces a lost one. A replica sends its status every heartbeat
//! interval while it has work pending or lags, and every election timeout otherwise.
//!
//! `══▶` is a broadcast. A *stable checkpoint* is a slot that a quorum has executed, and is also called the low water mark. A *commit
//! certificate* is a quorum's signed COMMITs. Both votes and certificates name a batch of requests only by its digest.

use std::collections::BTreeMap;

use types::{NodeId, Now, Slot, Time, Wire, assert_invariant};

use super::Pbft;
use super::stall::Stall;
use crate::message::{Body, Status};
use crate::{Certificate, Named, Request, Statement};

/// The status timer, what peers have reported, and the limits on answering them.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Peers {
    /// When the next status is due. `None` in a group of one.
    pub status_at: Option<Time>,
    /// When each peer's status was last answered.
    answered_at: BTreeMap<NodeId, Time>,
    /// A slot beyond ours that a peer claims to have executed. It only makes statuses more frequent, so a false claim is harmless.
    ahead: Option<Slot>,
    /// The view of each peer that reports being *active*: in normal operation, not in a view change.
    active: BTreeMap<NodeId, u64>,
    /// What this replica had executed at its last status.
    pub executed_at_last_status: Option<Slot>,
    /// Paces the repeats of this replica's overdue requests.
    requests: Stall,
    repeats: BTreeMap<NodeId, Repeats>,
}

/// Paces the large answers to one peer's statuses.
#[derive(Clone, Debug, Default, Hash)]
struct Repeats {
    proposals: Stall,
    /// The view and slot of its latest PREPARE, while this replica was the primary.
    prepared: (u64, Slot),
    view_change: Stall,
    new_view: Stall,
    manifest: Stall,
    /// For the certificates and votes of the slots that this replica has executed, and the peer has not.
    backlog: Stall,
    /// The last slot whose commit certificate was sent.
    certified: Slot,
}

/// How many slots one answer to a status covers.
const RETRANSMIT_SLOTS_MAX: usize = 256;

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
        self.release_silent_holds(now);
        self.retry_chunk(now);
        self.retry_fetches(now);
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

    /// Marks slots as committed from verified commit certificates, without having seen the votes.
    ///
    /// A whole answer is kept even beyond the lookahead. With a small window, a busy group would otherwise outrun this replica.
    pub(crate) fn on_committed(&mut self, proofs: Vec<Certificate>) {
        for proof in proofs.into_iter().filter(|proof| proof.slot > self.executed) {
            let slot = proof.slot;
            if slot.above(self.executed) <= RETRANSMIT_SLOTS_MAX as u64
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
        self.renew_hold(now, from, status.executed);
        self.expire_answers(now, from, status.executed);
        let repeats_backlog = self.poll_backlog(now, from, status.executed);
        self.retransmit_view(now, from, status);
        self.retransmit_commits(now, from, status);
        if status.view == self.meta.view && self.meta.active && self.may_sign() {
            self.retransmit_votes(now, from, if repeats_backlog { status.executed } else { self.executed });
        }
    }

    /// Whether to repeat the certificates and votes of a peer's backlog. While it fetches a large one, they would crowd out the batches.
    fn poll_backlog(&mut self, now: Now, peer: NodeId, executed: Slot) -> bool {
        let backlog = self.log.above(executed).take_while(|(slot, _)| *slot <= self.executed);
        let batches = backlog.take(RETRANSMIT_SLOTS_MAX).flat_map(|(_, instance)| &instance.record.batches);
        let bytes = batches.map(|named| named.batch.cost_bytes()).sum();
        let repeats = self.peers.repeats.entry(peer).or_default();
        let is_due = repeats.backlog.poll_repeat(&self.config.common, now.mono, executed.0, bytes);
        repeats.certified = if is_due { executed } else { repeats.certified.max(executed) };
        is_due
    }

    /// Sends the NEW-VIEW to a peer that has not entered this view, or this replica's VIEW-CHANGE if it holds no NEW-VIEW.
    fn retransmit_view(&mut self, now: Now, to: NodeId, status: Status) {
        let lacks_view = status.view < self.meta.view || (status.view == self.meta.view && !status.active);
        if !lacks_view {
            return;
        }
        let repeats = self.peers.repeats.entry(to).or_default();
        let (body, stall) = match (&self.views.new_view, self.views.change_of(self.config.common.id)) {
            (Some(new_view), _) => (Body::NewView(Box::new(new_view.clone())), &mut repeats.new_view),
            (None, Some(change)) => (Body::ViewChange(Box::new(change.clone())), &mut repeats.view_change),
            (None, None) => return,
        };
        if stall.poll_send(&self.config.common, now.mono, self.meta.view, body.to_bytes().len() as u64) {
            self.send(to, body);
        }
    }

    /// Sends the stable checkpoint and commit certificates that a peer lacks. If those slots are compacted, offers a snapshot.
    fn retransmit_commits(&mut self, now: Now, to: NodeId, status: Status) {
        if let Some(stable) = self.meta.stable.clone().filter(|stable| stable.slot > status.stable) {
            self.send(to, Body::Stable(stable));
        }
        if status.executed >= self.executed {
            return;
        }
        let first = status.executed.next();
        if first < self.log.first {
            return self.offer_snapshot(now, to);
        }
        let certified = &mut self.peers.repeats.entry(to).or_default().certified;
        let proofs = self.log.above(status.executed).map_while(|(_, it)| it.record.committed.as_ref());
        let proofs: Vec<Certificate> =
            proofs.take(RETRANSMIT_SLOTS_MAX).filter(|proof| proof.slot > *certified).cloned().collect();
        *certified = proofs.last().map_or(*certified, |proof| proof.slot);
        if !proofs.is_empty() {
            self.send(to, Body::Committed(proofs));
        }
    }

    /// Resends, once, the open proposals that a backup has left out before its PREPARE for `slot`. They travel in order, so these are lost.
    /// Large ones would otherwise wait for a stall, by when the view has changed.
    pub(crate) fn resend_overtaken(&mut self, to: NodeId, view: u64, slot: Slot) {
        if !self.fetches.are_large() || !self.is_primary() || view != self.meta.view {
            return;
        }
        let latest = &mut self.peers.repeats.entry(to).or_default().prepared;
        let before = *latest;
        *latest = before.max((view, slot));
        let earlier = self.log.above(self.executed).take_while(|(at, _)| *at < slot);
        let lost = earlier.filter(|(at, it)| (view, *at) > before && !it.has_prepare_from(to, view));
        let lost: Vec<Body> =
            lost.filter_map(|(at, it)| Some(self.pre_prepare(at, it.open_proposal(view)?))).collect();
        lost.into_iter().for_each(|body| self.send(to, body));
    }

    fn pre_prepare(&self, slot: Slot, proposal: &Named) -> Body {
        let view = self.meta.view;
        let signature =
            Statement::Prepare { view, slot, digest: proposal.digest }.sign(&self.config.common.keys);
        Body::PrePrepare { view, slot, proposal: proposal.clone(), signature }
    }

    fn offer_snapshot(&mut self, now: Now, to: NodeId) {
        let Some((manifest, votes)) = self.snapshot_for(to) else { return self.snapshot_on_demand() };
        self.holds.insert(now.mono, to, manifest.meta.at);
        let bytes = size_of_val(manifest.chunks.as_slice()) as u64;
        let stall = &mut self.peers.repeats.entry(to).or_default().manifest;
        if stall.poll_send(&self.config.common, now.mono, manifest.meta.at.0, bytes) {
            self.send(to, Body::State { manifest, votes });
        }
    }

    /// Resends this replica's votes for the slots above `executed`, and its latest checkpoint reports. The primary also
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
            let proposal = instance.open_proposal(view);
            if self.is_primary() && bytes < self.config.common.append_bytes_max {
                proposals.extend(proposal.map(|it| self.pre_prepare(slot, it)));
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
        let stall = &mut self.peers.repeats.entry(to).or_default().proposals;
        if !stall.poll_repeat(&self.config.common, now.mono, executed.0, bytes) {
            proposals.clear();
        }
        proposals.into_iter().for_each(|body| self.send(to, body));
        if !votes.is_empty() {
            self.send(to, Body::Votes(votes));
        }
    }
}
