//! Detects divergence: replicas compare digests of their states at the same slot.
//!
//! ```text
//!   the machine: slot is a multiple of `audit_entries` ──view──▶ audit thread: digests all of it, at the scrub's pace
//!                                    peers: "what have you found?" ──▶ the same at the same slot? ──▶ alarm, or end
//! ```
//!
//! Reading the whole state also finds damage in the engine's files before a client does.
//!
//! - A replica whose state differs from a majority's stops: it must neither answer clients nor serve as a source for repairs.
//! - Without a majority for one digest, the members raise the machine's alarm (etcd's `CORRUPT`). No key is read or written until an
//!   operator has decided (`docs/decisions/0011-diverged-member-exits.md`).
//! - A diverged member notifies the others before it stops, and they count the mismatch. It may have been the last to compute its
//!   digest, and its own metrics vanish with it.
//!
//! An audit is skipped if the previous one is still running. The view of a state in memory pins what writes replace, so under writes the
//! digest runs at full speed. The [`AuditSchedule`] keeps the average at the scrub's pace.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use disk::{StateEngine, hurried};
use sim_hooks::reached;
use tokio::sync::oneshot::error::TryRecvError as NoAnswer;
use transport::{PeerRpc, Peers, question_frame};
use types::{NodeId, Slot, WallTime};

use crate::digests::decode_digests;
use crate::errors::NodeError;
use crate::inputs::{StatePort, WriteReply};
use crate::shared::Shared;
use crate::views::{Checkpoint, is_lost};

/// Requests a peer's [`Digests`](crate::digests::Digests). No question to a machine's timers begins with this byte.
pub(crate) const QUESTION: &[u8] = &[0xd1];

/// The same request, from a member that is about to stop because its state has diverged.
pub(crate) const DIVERGED_QUESTION: &[u8] = &[0xd3];

/// How long a peer may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval between comparisons while a slot is undecided.
const COMPARE_EVERY: Duration = Duration::from_secs(2);
/// How often one slot is compared at most. A peer that has no digest for it by then has skipped that audit.
const COMPARISONS: u32 = 150;
/// How long an alarm may take to be raised; if it is not, the next audit raises it.
const ALARM_TIMEOUT: Duration = Duration::from_secs(60);

sim_hooks::knob! {
    /// Bytes that are digested between two pauses.
    const PIECE_BYTES: u64 = 256 << 10, simulated: 1 << 10..=16 << 10;
}

/// Tables that merges have replaced stay on disk until the digest is done, so its speed doubles for every so many of them.
const TABLES_PER_DOUBLING: usize = 256;

/// The digest stops pausing once its view pins one part in this many of the state.
const HURRY_SHARE: u64 = 64;

/// A state that takes less time at the scrub's pace is audited at every multiple.
const PERIOD_MS_MIN: u64 = 1_000;

/// Chooses the slots to audit from what the log says, so that all replicas choose the same.
pub(crate) struct AuditSchedule {
    every: u64,
    bytes_per_second: u64,
    /// The group's time at the last multiple of `every` that this run has applied.
    last: Option<WallTime>,
}

impl AuditSchedule {
    pub(crate) fn new(every: u64, bytes_per_second: u64) -> AuditSchedule {
        AuditSchedule { every, bytes_per_second, last: None }
    }

    pub(crate) fn is_candidate(&self, slot: Slot) -> bool {
        slot.0.is_multiple_of(self.every)
    }

    /// Whether a candidate is the first of its period, which is about the time of a digest of `memory_bytes` at the scrub's pace.
    /// Periods are powers of two, so a diverged replica of another size still shares audits with the others.
    pub(crate) fn choose(&mut self, time: WallTime, memory_bytes: u64) -> bool {
        let period_ms = (memory_bytes.saturating_mul(1_000) / self.bytes_per_second).next_power_of_two();
        let period_of = |time: WallTime| time.0.unsigned_abs() / period_ms;
        let is_first = self.last.replace(time).is_none_or(|last| period_of(last) != period_of(time));
        is_first || period_ms < PERIOD_MS_MIN
    }
}

/// The audit thread.
pub(crate) struct Auditor {
    pub(crate) bytes_per_second: u64,
    pub(crate) shared: Arc<Shared>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) peer_rpc: Arc<PeerRpc>,
    /// The command that raises this member's alarm, if the machine has one.
    pub(crate) alarm: Option<Bytes>,
    pub(crate) core: Arc<dyn StatePort>,
    /// The state's directory, for error messages.
    pub(crate) path: String,
}

/// The result of comparing the members' digests at one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// All members have the same digest.
    Equal,
    /// No digest differs so far, but some member has not answered for this slot.
    Open,
    /// A majority agrees with this replica, and another member differs.
    OtherDiverged,
    /// The digests differ, and the missing answers may still form a majority.
    Differs,
    /// All members have answered, and no digest has a majority.
    Split,
    /// A majority agrees on another digest than this replica's.
    Diverged,
}

impl Auditor {
    /// Audits `first`, and the states that arrive meanwhile, until nothing is left to compare.
    pub(crate) fn run(&self, first: Checkpoint, inbox: &Receiver<Checkpoint>) {
        let begin = |state| {
            let newest = inbox.try_iter().last().unwrap_or(state);
            self.digest(&newest, inbox).map(|(slot, digest)| (slot, digest, COMPARISONS))
        };
        let mut open = begin(first);
        while let Some(undecided) = open.and_then(|(slot, digest, left)| self.compare(slot, digest, left)) {
            open = match inbox.recv_timeout(COMPARE_EVERY) {
                Ok(state) => begin(state),
                Err(RecvTimeoutError::Timeout) => Some(undecided),
                Err(RecvTimeoutError::Disconnected) => None,
            };
        }
    }

    /// Digests a state at the scrub's pace. Returns `None` if the node is stopping, or the state cannot be read.
    fn digest(&self, state: &Checkpoint, inbox: &Receiver<Checkpoint>) -> Option<(Slot, u128)> {
        let (mut piece, mut is_running) = (0, true);
        let digest = state.digest(|bytes| {
            piece += bytes;
            if piece >= PIECE_BYTES.get() {
                is_running = self.throttle(state, std::mem::take(&mut piece), inbox);
            }
            is_running
        });
        let (slot, _) = state.at();
        match digest {
            Ok(Some(digest)) => {
                self.shared.digests.add(slot, digest);
                self.shared.metrics.state_audits.add(1);
                Some((slot, digest))
            }
            Ok(None) => None,
            Err(error) if is_lost(&error) => None, // a peer's state replaces this one
            Err(_) if self.shared.store.damage().is_some() => None, // `rebuild` takes over
            Err(error) => {
                let (path, reason) = (self.path.clone(), error.to_string());
                self.shared.fail(NodeError::State { path, reason });
                None
            }
        }
    }

    /// Sleeps for as long as reading `bytes` should take, unless `state` pins much memory. It drops the states that have arrived
    /// meanwhile. Returns `false` if the node is stopping.
    fn throttle(&self, state: &Checkpoint, bytes: u64, inbox: &Receiver<Checkpoint>) -> bool {
        let replaced = self.shared.store.engine().map_or(0, StateEngine::replaced_tables);
        let until = Instant::now() + pause(bytes, self.bytes_per_second, replaced);
        while !matches!(inbox.try_recv(), Err(TryRecvError::Disconnected)) {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() || state.pins_over(HURRY_SHARE) {
                reached!("an audit hurries, because its view pins memory", if !left.is_zero());
                return !self.shared.has_failed();
            }
            std::thread::sleep(left.min(Duration::from_millis(20)));
        }
        false
    }

    /// Compares digests with all peers once. Returns the slot, the digest and the attempts left if the slot is still undecided.
    fn compare(&self, slot: Slot, digest: u128, left: u32) -> Option<(Slot, u128, u32)> {
        let members: Vec<NodeId> = self.shared.status().membership.members.keys().copied().collect();
        let peers = || members.iter().copied().filter(|member| *member != self.shared.id);
        let answers = Vec::from_iter(peers().map(|peer| self.ask(peer, QUESTION)));
        let (slot, digest) = outvoted(self.shared.digests.all(), &answers).unwrap_or((slot, digest));
        let others = digests_at(slot, &answers);
        let again = left.checked_sub(1).filter(|left| *left > 0).map(|left| (slot, digest, left));
        match judge(digest, &others) {
            Verdict::Equal => None,
            Verdict::Open => again,
            Verdict::OtherDiverged => {
                self.shared.metrics.state_mismatches.add(1);
                tracing::error!(%slot, "another member's state differs from the majority's; it will stop when it notices");
                again
            }
            Verdict::Differs if again.is_some() => {
                self.shared.metrics.state_mismatches.add(1);
                tracing::error!(%slot, "the states of the members differ, and no majority says yet whose is right");
                again
            }
            Verdict::Differs | Verdict::Split => {
                self.shared.metrics.state_mismatches.add(1);
                let Some(alarm) = self.alarm.clone() else {
                    tracing::error!(%slot, path = self.path, "the states of the members differ, and no majority says whose is right");
                    return None;
                };
                tracing::error!(
                    %slot,
                    "the states of the members differ, and no majority says whose is right: nothing is served until \
                     an operator has removed the diverged members and disarmed the alarm"
                );
                self.core.propose(alarm, ALARM_TIMEOUT, WriteReply::Alarm);
                None
            }
            Verdict::Diverged => {
                self.shared.metrics.state_mismatches.add(1);
                for (peer, _) in peers().zip(others).filter(|(_, answer)| answer.is_some()) {
                    self.ask(peer, DIVERGED_QUESTION);
                }
                self.shared.fail(NodeError::Diverged { path: self.path.clone(), slot });
                None
            }
        }
    }

    fn ask(&self, peer: NodeId, question: &'static [u8]) -> BTreeMap<Slot, u128> {
        let (id, mut answer) = self.peer_rpc.open();
        self.peers.send_control(peer, question_frame(id, &Bytes::from_static(question)));
        let until = Instant::now() + ANSWER_TIMEOUT;
        let answered = loop {
            match answer.try_recv() {
                Ok(answer) => break decode_digests(answer),
                Err(NoAnswer::Empty) if Instant::now() < until => {
                    std::thread::sleep(Duration::from_millis(5));
                }
                Err(_) => break BTreeMap::new(),
            }
        };
        self.peer_rpc.close(id);
        answered
    }
}

/// How long reading `bytes` should take while the digest keeps `replaced` tables on disk.
fn pause(bytes: u64, bytes_per_second: u64, replaced: usize) -> Duration {
    let steady = Duration::from_micros(bytes.saturating_mul(1_000_000) / bytes_per_second);
    hurried(steady, replaced, TABLES_PER_DOUBLING)
}

/// One of this replica's digests that a majority contradicts. Slower peers may have finished it long after this replica went on.
fn outvoted(own: Vec<(Slot, u128)>, answers: &[BTreeMap<Slot, u128>]) -> Option<(Slot, u128)> {
    own.into_iter().rfind(|(slot, digest)| judge(*digest, &digests_at(*slot, answers)) == Verdict::Diverged)
}

fn digests_at(slot: Slot, answers: &[BTreeMap<Slot, u128>]) -> Vec<Option<u128>> {
    answers.iter().map(|answer| answer.get(&slot).copied()).collect()
}

/// Compares this replica's digest with those of the other members at the same slot; `None` stands for no answer.
fn judge(own: u128, others: &[Option<u128>]) -> Verdict {
    let members = others.len() + 1;
    let mut votes: BTreeMap<u128, usize> = BTreeMap::from([(own, 1)]);
    for digest in others.iter().flatten() {
        *votes.entry(*digest).or_default() += 1;
    }
    let majority = votes.iter().find(|(_, count)| **count * 2 > members).map(|(digest, _)| *digest);
    let have_all_answered = others.iter().all(Option::is_some);
    match (majority, votes.len()) {
        (Some(digest), _) if digest != own => Verdict::Diverged,
        (_, 1) if have_all_answered => Verdict::Equal,
        (_, 1) => Verdict::Open,
        (Some(_), _) => Verdict::OtherDiverged,
        (None, _) if have_all_answered => Verdict::Split,
        (None, _) => Verdict::Differs,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_of_all_members_tells_who_diverged() {
        assert_eq!(judge(1, &[Some(1), Some(1)]), Verdict::Equal);
        assert_eq!(judge(1, &[Some(1), None]), Verdict::Open);
        assert_eq!(judge(1, &[Some(2), Some(2)]), Verdict::Diverged);
        assert_eq!(judge(2, &[Some(2), Some(1)]), Verdict::OtherDiverged);
        assert_eq!(judge(1, &[Some(2), None]), Verdict::Differs, "one against one");
        assert_eq!(judge(1, &[Some(2)]), Verdict::Split);
        assert_eq!(judge(1, &[Some(2), Some(3)]), Verdict::Split);
        assert_eq!(judge(1, &[]), Verdict::Equal);
        assert_eq!(
            judge(1, &[Some(2), Some(2), None, None]),
            Verdict::Differs,
            "two of five are no majority"
        );
    }

    #[test]
    fn slower_peers_outvote_a_digest_after_this_replica_has_gone_on() {
        let peers = [0, 1].map(|_| BTreeMap::from([(Slot(10), 7)]));
        assert_eq!(outvoted(vec![(Slot(10), 1), (Slot(20), 2)], &peers), Some((Slot(10), 1)));
        assert_eq!(outvoted(vec![(Slot(10), 7), (Slot(20), 2)], &peers), None);
    }

    #[test]
    fn large_replicas_rest_between_audits_and_share_some_whatever_their_sizes_and_starts() {
        let chosen = |first: i64, mib: u64| {
            let mut schedule = AuditSchedule::new(1, 4 << 20);
            Vec::from_iter((first..60).filter(|tens| schedule.choose(WallTime(tens * 10_000), mib << 20)))
        };
        assert_eq!(chosen(0, 1_000), [0, 27, 53]);
        assert_eq!(chosen(5, 400), [5, 14, 27, 40, 53]);
        assert_eq!(chosen(0, 0).len(), 60);
    }

    #[test]
    fn a_digest_hurries_as_the_disk_has_more_to_keep() {
        let pauses = [0, 255, 256, 1300, 100_000].map(|replaced| pause(256 << 10, 4 << 20, replaced));
        let full = Duration::from_micros(62_500);
        assert_eq!(pauses, [full, full, full / 2, full / 32, full / 65536]);
    }
}
