//! One branch of one transaction.
//!
//! ```text
//!   no record ──votes yes──▶ Prepared ──▶ Done(Commit) or Done(Abort)
//!       └──votes no, or is queried before it has voted──▶ Done(Abort)
//! ```
//!
//! The driver carries out [`ParticipantOutput`]s in order, and holds each message until every write before it is durable.

use std::collections::VecDeque;
use std::time::Duration;

use types::{Time, planted};

use crate::planted::Bugs;
use crate::termination::{Attempt, PeerMessage, Proposal, Round};
use crate::{Branch, Outcome, Reply, Request, Vote};

/// What a prepared participant does, besides asking the coordinator, when no decision arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Termination {
    /// 2PC: nothing. It is blocked until a coordinator answers.
    Wait,
    /// 3PC: it decides together with a majority of the participants.
    Quorum,
    /// Classic 3PC: it takes silent participants for crashed, and commits if it or one that answers is pre-committed.
    /// **Unsafe** under a partition or a long delay; it exists to show that.
    Timeout,
}

/// A participant's place in its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParticipantConfig {
    /// Which participant this is.
    pub branch: Branch,
    /// How many there are.
    pub branches: usize,
    /// What it votes when it is asked.
    pub vote: Vote,
    /// What it does when no decision arrives.
    pub termination: Termination,
    /// How long it waits for a decision. Later branches wait a little longer, so that attempts rarely collide.
    pub timeout: Duration,
}

/// What is durable about a branch. Each record replaces the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BranchRecord {
    /// It voted yes and holds its locks.
    Prepared {
        /// Earlier attempts are refused.
        promised: Attempt,
        /// Whether it is pre-committed or pre-aborted, and by which attempt.
        accepted: Option<Proposal>,
    },
    /// It has ended.
    Done(Outcome),
}

/// What a participant wants done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParticipantOutput {
    /// Make the record durable.
    Persist(BranchRecord),
    /// Answer the coordinator.
    Reply(Reply),
    /// Ask the coordinator for the outcome. The answer is the running [`Coordinator`](crate::Coordinator)'s, once it has
    /// one, and otherwise the [`presumed_outcome`](crate::presumed_outcome).
    Inquire,
    /// Send a message to another participant.
    Send {
        /// The participant.
        to: Branch,
        /// The message.
        message: PeerMessage,
    },
}

/// Takes part in one transaction.
#[derive(Clone, Debug)]
pub struct Participant {
    config: ParticipantConfig,
    record: Option<BranchRecord>,
    /// It may have missed a decision while it was down, so the time-out rule does not let it decide.
    restarted: bool,
    round: Option<Round>,
    deadline: Option<Time>,
    outputs: VecDeque<ParticipantOutput>,
    bugs: Bugs,
}

impl Participant {
    /// A participant with the record that its disk holds, if any.
    pub fn new(config: ParticipantConfig, record: Option<BranchRecord>, now: Time) -> Participant {
        let mut participant = Participant {
            config,
            record,
            restarted: record.is_some(),
            round: None,
            deadline: None,
            outputs: VecDeque::new(),
            bugs: Bugs::default(),
        };
        participant.restart_timer(now);
        participant
    }

    /// Plants a bug.
    #[cfg(development)]
    pub fn plant(&mut self, bug: crate::Planted) {
        self.bugs.planted = Some(bug);
    }

    /// Takes a request of the coordinator.
    pub fn handle_request(&mut self, now: Time, request: Request) {
        match (self.record, request) {
            (Some(BranchRecord::Done(outcome)), _) => self.reply(Reply::Done(outcome)),
            (None, Request::Prepare | Request::CanCommit) => self.vote(now, request),
            (None, Request::PreCommit) => {}
            // Nothing to end: the branch only read, or an abort has overtaken the first phase.
            (None, Request::Finish(outcome)) => self.reply(Reply::Done(outcome)),
            (Some(_), Request::Prepare | Request::CanCommit) => self.reply(Reply::Vote(Vote::Yes)),
            (Some(_), Request::PreCommit) => {
                if self.accept(now, Proposal { attempt: Attempt::COORDINATOR, outcome: Outcome::Commit }) {
                    self.reply(Reply::PreCommitted);
                }
            }
            (Some(_), Request::Finish(outcome)) => {
                self.persist(now, BranchRecord::Done(outcome));
                self.reply(Reply::Done(outcome));
            }
        }
    }

    /// Takes a message of another participant.
    pub fn handle_message(&mut self, now: Time, from: Branch, message: PeerMessage) {
        match self.record {
            None => {
                // It has not voted, so it can still rule out a commit.
                self.persist(now, BranchRecord::Done(Outcome::Abort));
                self.send(from, PeerMessage::Decided(Outcome::Abort));
            }
            Some(BranchRecord::Done(outcome)) => {
                if matches!(message, PeerMessage::Query(_) | PeerMessage::Propose(_)) {
                    self.send(from, PeerMessage::Decided(outcome));
                }
            }
            Some(BranchRecord::Prepared { .. }) => self.on_message_while_prepared(now, from, message),
        }
    }

    /// Call when [`Participant::next_timeout`] has passed. An early call does nothing.
    pub fn handle_timeout(&mut self, now: Time) {
        if self.deadline.is_none_or(|deadline| now < deadline) {
            return;
        }
        planted!(PreparedAbortsAlone in self.bugs =>
            return self.persist(now, BranchRecord::Done(Outcome::Abort)));
        self.outputs.push_back(ParticipantOutput::Inquire);
        planted!(NeverInquires in self.bugs => self.outputs.pop_back());
        match (self.config.termination, &self.round) {
            (Termination::Wait, _) => self.restart_timer(now),
            (Termination::Timeout, Some(round)) if !self.restarted => self.decide(now, round.choice()),
            (Termination::Timeout | Termination::Quorum, _) => self.start_attempt(now),
        }
    }

    /// The next thing to do. Drain this after every input.
    pub fn poll_output(&mut self) -> Option<ParticipantOutput> {
        self.outputs.pop_front()
    }

    /// When [`Participant::handle_timeout`] is due.
    pub fn next_timeout(&self) -> Option<Time> {
        self.deadline
    }
}

impl Participant {
    fn vote(&mut self, now: Time, request: Request) {
        let vote = match self.config.vote {
            Vote::ReadOnly if request == Request::CanCommit => Vote::Yes,
            vote => vote,
        };
        match vote {
            Vote::Yes => {
                self.persist(now, BranchRecord::Prepared { promised: Attempt::COORDINATOR, accepted: None })
            }
            Vote::No => self.persist(now, BranchRecord::Done(Outcome::Abort)),
            Vote::ReadOnly => {}
        }
        self.reply(Reply::Vote(vote));
    }

    fn on_message_while_prepared(&mut self, now: Time, from: Branch, message: PeerMessage) {
        let Some(BranchRecord::Prepared { promised, accepted }) = self.record else { return };
        match (message, &mut self.round) {
            (PeerMessage::Query(attempt), _) if attempt >= promised => {
                self.persist(now, BranchRecord::Prepared { promised: attempt, accepted });
                self.send(from, PeerMessage::State { attempt, accepted });
            }
            (PeerMessage::Propose(proposal), _) => {
                if self.accept(now, proposal) {
                    self.send(from, PeerMessage::Accepted(proposal.attempt));
                }
            }
            (PeerMessage::State { attempt, accepted }, Some(round)) => {
                round.add_state(from, attempt, accepted);
                self.advance(now);
            }
            (PeerMessage::Accepted(attempt), Some(round)) => {
                round.add_acceptance(from, attempt);
                self.advance(now);
            }
            (PeerMessage::Decided(outcome), _) => self.persist(now, BranchRecord::Done(outcome)),
            (PeerMessage::Query(_) | PeerMessage::State { .. } | PeerMessage::Accepted(_), _) => {}
        }
    }

    /// The promise to itself is durable before the queries leave, so no attempt is used twice across a restart.
    fn start_attempt(&mut self, now: Time) {
        let Some(BranchRecord::Prepared { promised, accepted }) = self.record else { return };
        let attempt = Attempt { round: promised.round + 1, branch: self.config.branch };
        self.persist(now, BranchRecord::Prepared { promised: attempt, accepted });
        self.round = Some(Round::new(attempt, accepted));
        self.broadcast(PeerMessage::Query(attempt));
        self.advance(now);
    }

    /// Takes the next step of its own attempt, if a majority has answered.
    fn advance(&mut self, now: Time) {
        let quorum = self.config.branches / 2 + 1;
        planted!(MinorityTerminates in self.bugs => let quorum = quorum - 1);
        let Some(round) = &mut self.round else { return };
        if self.config.termination != Termination::Quorum || round.answers() < quorum {
            return;
        }
        if let Some(outcome) = round.proposed {
            return self.decide(now, outcome);
        }
        let proposal = round.propose();
        if self.accept(now, proposal) {
            self.broadcast(PeerMessage::Propose(proposal));
            self.advance(now);
        } else {
            self.round = None;
        }
    }

    /// Pre-commits or pre-aborts, unless a later attempt has its promise. Returns whether it did.
    fn accept(&mut self, now: Time, proposal: Proposal) -> bool {
        let Some(BranchRecord::Prepared { promised, .. }) = self.record else { return false };
        let keeps_promises = self.config.termination == Termination::Quorum;
        planted!(IgnoresPromise in self.bugs => let keeps_promises = false);
        let is_current = proposal.attempt >= promised || !keeps_promises;
        if is_current {
            self.persist(
                now,
                BranchRecord::Prepared { promised: proposal.attempt, accepted: Some(proposal) },
            );
        }
        is_current
    }

    fn decide(&mut self, now: Time, outcome: Outcome) {
        self.persist(now, BranchRecord::Done(outcome));
        self.broadcast(PeerMessage::Decided(outcome));
    }

    /// A repeated request writes nothing, and does not put off the time-out.
    fn persist(&mut self, now: Time, record: BranchRecord) {
        if self.record.replace(record) != Some(record) {
            self.outputs.push_back(ParticipantOutput::Persist(record));
            self.restart_timer(now);
        }
    }

    fn restart_timer(&mut self, now: Time) {
        let ParticipantConfig { timeout, branch, branches, .. } = self.config;
        let stagger = timeout * branch as u32 / branches.max(1) as u32;
        let is_prepared = matches!(self.record, Some(BranchRecord::Prepared { .. }));
        self.deadline = is_prepared.then(|| now + timeout + stagger);
    }

    fn reply(&mut self, reply: Reply) {
        self.outputs.push_back(ParticipantOutput::Reply(reply));
    }

    fn send(&mut self, to: Branch, message: PeerMessage) {
        self.outputs.push_back(ParticipantOutput::Send { to, message });
    }

    fn broadcast(&mut self, message: PeerMessage) {
        let ParticipantConfig { branch, branches, .. } = self.config;
        (0..branches).filter(|peer| *peer != branch).for_each(|peer| self.send(peer, message));
    }
}
