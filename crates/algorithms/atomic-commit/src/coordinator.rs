//! The coordinator of one transaction, for both protocols.
//!
//! The driver's part of the contract:
//!
//! - It stores one [`Record`] for each transaction, and writes [`Record::Begun`] before [`Coordinator::start`].
//! - It carries out [`Output::Persist`]s in order. If a write is refused or its result is unknown, it drops the coordinator.
//! - It calls [`Coordinator::recover`] only when no earlier coordinator of the transaction can write any more, and with the
//!   record as it stands after that fence.
//! - It ends any branch that it finds prepared with [`Coordinator::outcome`], or with [`presumed_outcome`] if no coordinator
//!   runs. An abort can overtake the first phase, so a branch may be prepared after it has acknowledged the abort.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use types::{Time, planted};

use crate::planted::Bugs;
use crate::{Branch, Outcome, Protocol, Reply, Request, Vote};

/// The shape and the time-outs of one transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// The commit protocol.
    pub protocol: Protocol,
    /// How many participants there are.
    pub branches: usize,
    /// How long to wait for all votes before aborting.
    pub vote_timeout: Duration,
    /// How long to wait before an unanswered request is first repeated. The wait doubles each time.
    pub retry_min: Duration,
    /// The longest wait between repetitions.
    pub retry_max: Duration,
}

/// What is durable about a transaction. Each record replaces the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Record {
    /// Branches may be prepared. Recovery aborts.
    Begun,
    /// 3PC only: all voted yes, and branches may be pre-committed. Recovery goes on towards a commit.
    PreCommitted,
    /// The decision. `Decided(Commit)` is the commit point of 2PC.
    Decided(Outcome),
    /// Every branch has acknowledged the decision.
    Ended(Outcome),
}

/// What to do with a prepared branch that no running coordinator owns, given its transaction's record after the fence.
///
/// No record, or no decision, means abort. `None` means that only [`Coordinator::recover`] can find out.
pub fn presumed_outcome(record: Option<Record>) -> Option<Outcome> {
    match record {
        None | Some(Record::Begun) => Some(Outcome::Abort),
        Some(Record::PreCommitted) => None,
        Some(Record::Decided(outcome) | Record::Ended(outcome)) => Some(outcome),
    }
}

/// What a coordinator wants done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// Make the record durable, then call [`Coordinator::handle_persisted`].
    Persist(Record),
    /// Send a request, and pass its answer to [`Coordinator::handle_reply`]. It may be lost, repeated or reordered.
    Send {
        /// The participant.
        to: Branch,
        /// The request.
        request: Request,
    },
    /// The outcome is final and the client may be told. Emitted once.
    Decided(Outcome),
    /// Heuristic damage: a branch ended against the decision.
    Heuristic {
        /// The participant.
        branch: Branch,
        /// What it did.
        outcome: Outcome,
    },
    /// [`Record::Ended`] is durable, and the coordinator may be dropped.
    Finished(Outcome),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Voting,
    /// Nothing may happen until this record is durable.
    Persisting(Record),
    /// `overdue`: the first wait has passed, so a majority of acknowledgements is enough.
    PreCommitting {
        overdue: bool,
    },
    Finishing(Outcome),
    Finished(Outcome),
}

/// Drives one transaction to its end.
#[derive(Clone, Debug)]
pub struct Coordinator {
    config: Config,
    phase: Phase,
    /// The branches that have not answered in this phase.
    awaited: BTreeSet<Branch>,
    /// The branches that need no decision, because they only read.
    read_only: BTreeSet<Branch>,
    deadline: Option<Time>,
    retry_wait: Duration,
    outputs: VecDeque<Output>,
    bugs: Bugs,
}

impl Coordinator {
    /// Starts the first phase of a transaction whose [`Record::Begun`] is durable.
    pub fn start(config: Config, now: Time) -> Coordinator {
        let mut coordinator = Coordinator::new(config);
        coordinator.send_to_awaited(match config.protocol {
            Protocol::TwoPhase => Request::Prepare,
            Protocol::ThreePhase => Request::CanCommit,
        });
        coordinator.deadline = Some(now + config.vote_timeout);
        coordinator.advance();
        coordinator
    }

    /// Takes over a transaction from its durable record.
    pub fn recover(config: Config, record: Record, now: Time) -> Coordinator {
        let mut coordinator = Coordinator::new(config);
        match record {
            Record::Begun => coordinator.decide_abort(now),
            Record::PreCommitted => coordinator.pre_commit(now),
            Record::Decided(outcome) => coordinator.announce(now, outcome),
            Record::Ended(outcome) => {
                coordinator.outputs.push_back(Output::Decided(outcome));
                coordinator.finish(outcome);
            }
        }
        coordinator
    }

    /// Plants a bug.
    #[cfg(development)]
    pub fn plant(&mut self, bug: crate::Planted) {
        self.bugs.planted = Some(bug);
    }

    /// Takes a participant's answer. Late and repeated answers are ignored.
    pub fn handle_reply(&mut self, now: Time, from: Branch, reply: Reply) {
        if !self.awaited.contains(&from) {
            return;
        }
        match (self.phase, reply) {
            (Phase::Voting, Reply::Vote(vote)) => self.on_vote(now, from, vote),
            (Phase::Voting, Reply::Done(Outcome::Abort)) => self.decide_abort(now),
            (Phase::PreCommitting { .. }, Reply::PreCommitted) => self.acknowledge(from),
            // The participants have terminated the transaction without us.
            (Phase::PreCommitting { .. }, Reply::Done(outcome)) => self.persist(Record::Decided(outcome)),
            (Phase::Finishing(decision), Reply::Done(outcome)) => {
                if outcome != decision {
                    self.outputs.push_back(Output::Heuristic { branch: from, outcome });
                }
                self.acknowledge(from);
            }
            _ => {}
        }
    }

    /// Reports that the record of an [`Output::Persist`] is durable.
    pub fn handle_persisted(&mut self, now: Time, record: Record) {
        if self.phase != Phase::Persisting(record) {
            return;
        }
        match record {
            Record::Begun => {}
            Record::PreCommitted => self.pre_commit(now),
            Record::Decided(outcome) => self.announce(now, outcome),
            Record::Ended(outcome) => self.finish(outcome),
        }
    }

    /// Call when [`Coordinator::next_timeout`] has passed. An early call does nothing.
    pub fn handle_timeout(&mut self, now: Time) {
        if self.deadline.is_none_or(|deadline| now < deadline) {
            return;
        }
        match self.phase {
            Phase::Voting => {
                planted!(MissingVoteIsYes in self.bugs =>
                    return self.persist(Record::Decided(Outcome::Commit)));
                self.decide_abort(now);
            }
            Phase::PreCommitting { .. } => {
                self.phase = Phase::PreCommitting { overdue: true };
                self.repeat(now, Request::PreCommit);
                self.advance();
            }
            Phase::Finishing(outcome) => self.repeat(now, Request::Finish(outcome)),
            Phase::Persisting(_) | Phase::Finished(_) => {}
        }
    }

    /// Aborts at the client's or an operator's request, if votes are still being collected. Returns whether it did.
    pub fn abort(&mut self, now: Time) -> bool {
        let undecided = self.phase == Phase::Voting;
        if undecided {
            self.decide_abort(now);
        }
        undecided
    }

    /// The next thing to do. Drain this after every input.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When [`Coordinator::handle_timeout`] is due.
    pub fn next_timeout(&self) -> Option<Time> {
        self.deadline
    }

    /// The outcome, once it is final.
    pub fn outcome(&self) -> Option<Outcome> {
        match self.phase {
            Phase::Finishing(outcome)
            | Phase::Persisting(Record::Ended(outcome))
            | Phase::Finished(outcome) => Some(outcome),
            Phase::Voting | Phase::Persisting(_) | Phase::PreCommitting { .. } => None,
        }
    }

    /// The branches whose answer the current phase still waits for.
    pub fn awaited(&self) -> impl Iterator<Item = Branch> {
        self.awaited.iter().copied()
    }
}

impl Coordinator {
    fn new(config: Config) -> Coordinator {
        Coordinator {
            config,
            phase: Phase::Voting,
            awaited: (0..config.branches).collect(),
            read_only: BTreeSet::new(),
            deadline: None,
            retry_wait: config.retry_min,
            outputs: VecDeque::new(),
            bugs: Bugs::default(),
        }
    }

    fn on_vote(&mut self, now: Time, from: Branch, vote: Vote) {
        if vote == Vote::No {
            return self.decide_abort(now);
        }
        if vote == Vote::ReadOnly && self.config.protocol == Protocol::TwoPhase {
            self.read_only.insert(from);
        }
        self.acknowledge(from);
    }

    fn acknowledge(&mut self, from: Branch) {
        self.awaited.remove(&from);
        self.advance();
    }

    /// Leaves the current phase if enough branches have answered.
    fn advance(&mut self) {
        let all = self.awaited.is_empty();
        let majority = self.awaited.len() * 2 < self.config.branches;
        match self.phase {
            Phase::Voting if all => self.persist(match self.config.protocol {
                Protocol::TwoPhase => Record::Decided(Outcome::Commit),
                Protocol::ThreePhase => Record::PreCommitted,
            }),
            Phase::PreCommitting { overdue } if all || (overdue && majority) => {
                self.persist(Record::Decided(Outcome::Commit));
            }
            Phase::Finishing(outcome) if all => self.persist(Record::Ended(outcome)),
            _ => {}
        }
    }

    /// Presumed abort: nothing waits for this record, because recovery reaches the same outcome without it.
    fn decide_abort(&mut self, now: Time) {
        self.outputs.push_back(Output::Persist(Record::Decided(Outcome::Abort)));
        self.announce(now, Outcome::Abort);
    }

    fn pre_commit(&mut self, now: Time) {
        self.enter(now, Phase::PreCommitting { overdue: false }, Request::PreCommit);
    }

    /// A branch that voted no is told, too: its vote may stand for a lost connection, behind which it is prepared.
    fn announce(&mut self, now: Time, outcome: Outcome) {
        self.outputs.push_back(Output::Decided(outcome));
        self.enter(now, Phase::Finishing(outcome), Request::Finish(outcome));
    }

    fn finish(&mut self, outcome: Outcome) {
        self.phase = Phase::Finished(outcome);
        self.awaited.clear();
        self.outputs.push_back(Output::Finished(outcome));
    }

    fn enter(&mut self, now: Time, phase: Phase, request: Request) {
        self.phase = phase;
        self.awaited = (0..self.config.branches).filter(|branch| !self.read_only.contains(branch)).collect();
        self.retry_wait = self.config.retry_min;
        self.repeat(now, request);
        self.advance();
    }

    fn persist(&mut self, record: Record) {
        self.phase = Phase::Persisting(record);
        self.deadline = None;
        self.outputs.push_back(Output::Persist(record));
        planted!(CommitBeforeDurable in self.bugs => if record == Record::Decided(Outcome::Commit) {
            self.outputs.push_back(Output::Decided(Outcome::Commit));
        });
    }

    fn repeat(&mut self, now: Time, request: Request) {
        self.send_to_awaited(request);
        self.deadline = Some(now + self.retry_wait);
        self.retry_wait = self.retry_wait.saturating_mul(2).min(self.config.retry_max);
    }

    fn send_to_awaited(&mut self, request: Request) {
        self.outputs.extend(self.awaited.iter().map(|&to| Output::Send { to, request }));
    }
}
