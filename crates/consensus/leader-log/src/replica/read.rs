//! Linearizable reads without a log write (ReadIndex).
//!
//! A *round* is a numbered heartbeat exchange by which the leader confirms that it still leads. A *flush* ends each batch of inputs. The
//! entries that a leader inherited from earlier leaders lie at or below its log index `start`. `buggify!` (rare but legal behaviour) and
//! `planted!` (a known bug) act only in tests and simulations.
//!
//! ```text
//!   reads ──▶ waiting ──flush──▶ round r: at = commit ──Heartbeat{r}──▶ a quorum confirms r ──▶ ReadReady{at}
//!                 ▲                 │ one round at a time; later reads wait for the next
//!   follower: ReadAsk ──▶ leader ───┘ ──ReadAnswer{at}──▶
//! ```
//!
//! The read index `at` covers everything that was committed when the read was requested (`ReadIndexCoversCommit`), for three reasons:
//!
//! - The leader has committed all that it inherited, so its commit index is at least that of every earlier leader.
//! - `at` is taken when the round starts, which is after every read in the round was requested.
//! - A quorum confirms that very round, so no later leader had been elected when it started. Round numbers are never reused, so a
//!   delayed reply cannot confirm a later round.
//!
//! # Source
//! Ongaro's Raft dissertation §6.4.

use std::collections::VecDeque;

use consensus::{Dest, Event, Lane, Out, ReadLevel, Refusal, Token, WriteSeq};
use types::{NodeId, Now, Slot, assert_invariant, buggify, planted};

use super::Replica;
use super::progress::Progress;
use crate::{Common, Core};

/// The leader's read rounds.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Rounds {
    /// Reads since the last flush that need no round if the leader holds a lease: a quorum's promise to elect no other leader for a
    /// while.
    leased: Vec<Reader>,
    /// Reads for the next round.
    waiting: Vec<Reader>,
    current: Option<Round>,
    /// The number of the latest round; 0 before the first.
    pub latest: u64,
}

/// A round that waits for a quorum, with its read index.
#[derive(Clone, Debug, Hash)]
struct Round {
    at: Slot,
    readers: Vec<Reader>,
}

/// A local read, or a follower's request with its number.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Reader {
    Local(Token),
    Peer(NodeId, u64),
}

/// A follower's requests for a read index.
#[derive(Clone, Debug, Hash)]
pub(crate) struct ReadRequests {
    /// The number of the next request. It starts at random, so that a reply to a request from before a restart cannot match.
    next: u64,
    /// Reads for the next request.
    waiting: Vec<Token>,
    /// The requests in flight, oldest first: each one's number, and the tokens of the local reads that it serves.
    asked: VecDeque<(u64, Vec<Token>)>,
}

/// The most requests that a follower keeps in flight. Replies may be lost, so it drops the oldest request to make room.
const REQUESTS_MAX: usize = 1024;

impl Rounds {
    /// Whether no read is waiting.
    pub fn is_idle(&self) -> bool {
        self.current.is_none() && self.waiting.is_empty() && self.leased.is_empty()
    }

    fn take_readers(&mut self) -> impl Iterator<Item = Reader> {
        let current = self.current.take().map(|round| round.readers).unwrap_or_default();
        let leased = std::mem::take(&mut self.leased);
        current.into_iter().chain(std::mem::take(&mut self.waiting)).chain(leased)
    }
}

impl ReadRequests {
    /// Returns an unused request number.
    pub fn number(&mut self) -> u64 {
        let number = self.next;
        self.next = self.next.wrapping_add(1);
        number
    }

    pub fn new(first: u64) -> ReadRequests {
        ReadRequests { next: first, waiting: Vec::new(), asked: VecDeque::new() }
    }

    /// Drops all reads after a change of leader. Their callers retry.
    pub fn forget(&mut self) {
        self.waiting.clear();
        self.asked.clear();
    }
}

impl Replica {
    /// Handles a local read. Answers it at once if its level allows a stale result, and otherwise queues it for the next flush.
    pub(crate) fn on_read(&mut self, token: Token, level: ReadLevel, out: &mut Out<impl Core>) {
        let leader = self.leader;
        match (level, &mut self.leading) {
            (ReadLevel::Local, _) => {
                self.emit(Event::ReadReady { token, at: self.applied }, WriteSeq::NONE, out);
            }
            (ReadLevel::Lease, _) if self.config.lease_drift_ppm.is_none() => {
                self.refuse(token, Refusal::Unsupported, out);
            }
            (ReadLevel::Lease, Some(leading)) => leading.rounds.leased.push(Reader::Local(token)),
            (ReadLevel::ReadIndex, Some(leading)) => {
                leading.rounds.waiting.push(Reader::Local(token));
            }
            _ if leader.is_some() => self.following.read_requests.waiting.push(token),
            _ => self.refuse(token, Refusal::NoLeader, out),
        }
    }

    /// Queues a follower's request for a read index. Only a leader answers.
    pub(crate) fn on_read_ask(&mut self, from: NodeId, ask: u64) {
        if let Some(leading) = self.leading.as_deref_mut() {
            let Rounds { leased, waiting, .. } = &mut leading.rounds;
            let readers = if self.config.lease_serves_followers { leased } else { waiting };
            readers.push(Reader::Peer(from, ask));
        }
    }

    /// At the end of a batch, a leader answers what it can and starts the next round. A follower asks the leader.
    pub(crate) fn start_read_round(&mut self, now: Now, out: &mut Out<impl Core>) {
        self.answer_leased(now, out);
        // A membership change may have removed the last voter that the current round was waiting for.
        self.answer_reads(out);
        let at = self.commit;
        planted!(ReadsAtApplied in self.config => let at = self.applied);
        let Some(leading) = &mut self.leading else { return self.ask_leader(out) };
        // Until it has committed `start`, a new leader's commit index may be behind its predecessor's.
        let is_commit_current = self.commit >= leading.start;
        planted!(ReadsBeforeOwnCommit in self.config => let is_commit_current = true);
        let waits = !is_commit_current || buggify!(self.config.buggify, "replica.read.round_later");
        let rounds = &mut leading.rounds;
        if rounds.waiting.is_empty() || rounds.current.is_some() || waits {
            return;
        }
        // Clients may have seen the results of any inherited entry, and of any that this state machine was handed.
        let (start, emitted) = (leading.start, self.emitted);
        assert_invariant!(
            at >= start.max(emitted),
            ReadIndexCoversCommit,
            "read index {at:?}, start {start:?}, emitted {emitted:?}"
        );
        let mut readers = std::mem::take(&mut rounds.waiting);
        if buggify!(self.config.buggify, "replica.read.round_of_one") {
            rounds.waiting = readers.split_off(1);
        }
        rounds.latest += 1;
        rounds.current = Some(Round { at, readers });
        leading.heartbeat_due = true;
        planted!(ReusesReadRounds in self.config => self.bug_reuses_read_rounds());
        self.answer_reads(out); // a sole voter needs no confirmation
    }

    /// Answers the reads that a lease may serve, if the leader holds one. Otherwise they join the next round.
    fn answer_leased(&mut self, now: Now, out: &mut Out<impl Core>) {
        let Some(leading) = self.leading.as_deref_mut() else { return };
        let leased = std::mem::take(&mut leading.rounds.leased);
        if leased.is_empty() {
            return;
        }
        let is_trusted = !buggify!(self.config.buggify, "replica.read.lease_not_trusted");
        let (holds_lease, at) = (is_trusted && self.lease_until(now).is_some(), self.commit);
        for reader in leased {
            planted!(AnswersFollowersWithoutLease in self.config =>
                let holds_lease = holds_lease || matches!(reader, Reader::Peer(..)));
            if holds_lease {
                self.answer_reader(reader, at, out);
            } else if let Some(leading) = self.leading.as_deref_mut() {
                leading.rounds.waiting.push(reader);
            }
        }
    }

    /// Sends the leader one request for all reads of this batch.
    fn ask_leader(&mut self, out: &mut Out<impl Core>) {
        let Some(leader) = self.leader else { return };
        let read_requests = &mut self.following.read_requests;
        if read_requests.waiting.is_empty() {
            return;
        }
        let ask = read_requests.number();
        if read_requests.asked.len() >= REQUESTS_MAX {
            read_requests.asked.pop_front();
        }
        let mut tokens = std::mem::take(&mut read_requests.waiting);
        if buggify!(self.config.buggify, "replica.read.asks_for_one") {
            read_requests.waiting = tokens.split_off(1);
        }
        read_requests.asked.push_back((ask, tokens));
        self.send_now(Dest::Node(leader), Common::ReadAsk { ask }, Lane::Control, out);
        if buggify!(self.config.buggify, "replica.read.asks_twice") {
            self.send_now(Dest::Node(leader), Common::ReadAsk { ask }, Lane::Control, out);
        }
    }

    /// Ends the current round and answers its reads, if a quorum has confirmed it.
    pub(crate) fn answer_reads(&mut self, out: &mut Out<impl Core>) {
        let Some(leading) = &self.leading else { return };
        if leading.rounds.current.is_none() {
            return;
        }
        let latest = leading.rounds.latest;
        // `counts` is false for a peer that has lost its disk, or its term and vote. Such a peer may have voted for a later leader.
        let has_confirmed = |node, it: &Progress| self.counts(node, it) && it.round == latest;
        let confirmed = |node| {
            let progress = leading.progress.get(&node);
            node == self.config.id || progress.is_some_and(|progress| has_confirmed(node, progress))
        };
        let is_confirmed = self.is_quorum(confirmed);
        planted!(ReadsWithoutRound in self.config => let is_confirmed = true);
        if !is_confirmed {
            return;
        }
        assert_invariant!(
            self.recount_quorum(confirmed),
            ReadIndexCoversCommit,
            "answering round {latest}; the peers have confirmed {:?}",
            Vec::from_iter(leading.progress.iter().map(|(peer, progress)| (peer, progress.round)))
        );
        let Some(leading) = self.leading.as_deref_mut() else { return };
        let Some(round) = leading.rounds.current.take() else { return };
        for reader in round.readers {
            self.answer_reader(reader, round.at, out);
        }
    }

    /// Gives a local read or a follower the read index `at`.
    fn answer_reader(&self, reader: Reader, at: Slot, out: &mut Out<impl Core>) {
        self.assert_leads();
        match reader {
            Reader::Local(token) => self.emit(Event::ReadReady { token, at }, WriteSeq::NONE, out),
            Reader::Peer(..) if buggify!(self.config.buggify, "replica.read.answer_unsaid") => {}
            Reader::Peer(peer, ask) => {
                self.send_now(Dest::Node(peer), Common::ReadAnswer { ask, at }, Lane::Control, out);
            }
        }
    }

    /// Handles the leader's read index. It also serves all earlier requests, because the leader chose the index after they were made.
    pub(crate) fn on_read_answer(&mut self, from: NodeId, ask: u64, at: Slot, out: &mut Out<impl Core>) {
        if self.leader != Some(from) {
            return;
        }
        let asked = &self.following.read_requests.asked;
        let Some(position) = asked.iter().position(|(number, _)| *number == ask) else { return };
        let answered: Vec<_> = self.following.read_requests.asked.drain(..=position).collect();
        for token in answered.into_iter().flat_map(|(_, tokens)| tokens) {
            self.emit(Event::ReadReady { token, at }, WriteSeq::NONE, out);
        }
        self.confirm_leader(from, out);
    }

    /// Refuses a deposed leader's local reads, so that they are retried at once. Followers retry theirs when they time out or learn of
    /// the new leader.
    pub(crate) fn refuse_reads(&mut self, out: &mut Out<impl Core>) {
        let Some(leading) = &mut self.leading else { return };
        let readers: Vec<Reader> = leading.rounds.take_readers().collect();
        for reader in readers {
            if let Reader::Local(token) = reader {
                self.refuse(token, Refusal::NoLeader, out);
            }
        }
    }
}
