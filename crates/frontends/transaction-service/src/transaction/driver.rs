//! Runs the commit protocol's pure core against the record writer and the participants.

use std::sync::Arc;
use std::time::Duration;

use atomic_commit::{self as protocol, Config, Coordinator, Outcome, Output, Reply, Request, Vote};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use service_kit::outbox::Message;
use sim_hooks::{knob, planted, reached};
use tokio::time::Instant;
use transaction_contract::operation::Target;
use transaction_contract::participant::{Branch, BranchError, Ending, ErrorKind};
use transaction_contract::row::now_ms;
use transaction_sql::has_marker;
use types::{Time, assert_invariant};

use super::calls::{self, Response};
use super::work::Branches;
use crate::live::Live;
use crate::record::{BranchState, Record, State};
use crate::term::Term;

const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(2);

/// How long after the decision the client's answer waits for the branches, so that the client can read its writes.
const ANSWER_DELAY_MAX: Duration = Duration::from_secs(5);

knob! {
    /// A transaction that needs no record before its decision gets one if its votes take this long, so that it shows after a failover.
    const SLOW_VOTES: Duration = Duration::from_millis(100), simulated: Duration::from_millis(1)..=Duration::from_millis(20);
}

pub struct Driver {
    term: Arc<Term>,
    pub(super) live: Arc<Live>,
    core: Coordinator,
    started: Instant,
    vote_deadline: Instant,
    slots: Vec<Slot>,
    in_flight: FuturesUnordered<BoxFuture<'static, Event>>,
    /// The state in the last write that was queued.
    written_state: State,
    /// Whether the branches were in a durable record before the first phase.
    has_recorded_branches: bool,
    saves_in_flight: usize,
    answer: Answer,
    /// The core's last record, held back while there is damage that an operator has not seen.
    held_end: Option<protocol::Record>,
}

struct Slot {
    branch: Option<Box<dyn Branch>>,
    /// A branch gets one call at a time.
    running: Option<Request>,
    /// Waits for the running call, or for other branches (ReadsEndLast).
    queued: Option<Request>,
}

#[derive(Clone, Copy)]
enum Answer {
    Undecided,
    DueBy(Instant),
    Given,
}

pub enum Event {
    /// With the core's record, if the core asked for the write.
    Saved(Option<protocol::Record>),
    Ended(protocol::Record),
    Responded(usize, Response),
    SlowVotes,
    Timeout,
}

impl Driver {
    /// Starts the first phase, once the branches are in a durable record if any needs that. The record of a keyspace branch leaves
    /// together with the prepares.
    pub async fn commit(term: Arc<Term>, live: Arc<Live>, branches: Branches, deadline: Instant) -> Driver {
        let started = Instant::now();
        let needs_record = branches.iter().flatten().any(|branch| branch.needs_record());
        let mut durable = {
            let mut record = live.record();
            (record.state, record.prepared_at_ms) = (State::Preparing, Some(now_ms()));
            record.note("preparing");
            let has_keyspace = record.branches.iter().any(|it| matches!(it.target, Target::Keyspace(_)));
            (needs_record || has_keyspace)
                .then(|| save_traced(&term, &live, &record, Vec::new(), "record branches"))
        };
        if let Some(durable) = durable.take_if(|_| needs_record)
            && tokio::time::timeout_at(deadline, durable).await.is_err()
        {
            let reason =
                BranchError::new(ErrorKind::Timeout, "timed out while writing to the keyspace system");
            return Driver::abort(term, live, branches, reason);
        }
        let config = config(&live.record(), deadline.saturating_duration_since(started));
        let mut driver = Driver::new(term, live, branches, Coordinator::start(config, Time(0)));
        if let Some(durable) = durable {
            reached!("a record leaves together with the prepares");
            driver.saves_in_flight += 1;
            driver.in_flight.push(durable.map(|()| Event::Saved(None)).boxed());
        } else if !needs_record {
            driver.in_flight.push(tokio::time::sleep(SLOW_VOTES.get()).map(|()| Event::SlowVotes).boxed());
        }
        Driver { started, vote_deadline: deadline, has_recorded_branches: needs_record, ..driver }
    }

    /// Rolls back branches that have not been asked to prepare.
    pub fn abort(term: Arc<Term>, live: Arc<Live>, branches: Branches, reason: BranchError) -> Driver {
        live.record().reason = Some(reason);
        let core =
            Coordinator::recover(config(&live.record(), Duration::ZERO), protocol::Record::Begun, Time(0));
        Driver::new(term, live, branches, core)
    }

    /// Goes on from a record that no earlier leader can change any more.
    pub fn recover(term: Arc<Term>, live: Arc<Live>) -> Driver {
        let mut record = live.record();
        planted!(EarlyRecordCommits => if record.state == State::Preparing {
            record.state = State::Committed;
        });
        if record.state == State::Preparing {
            assert_invariant!(
                record.attempt.origin == term.origin() && !record.is_one_phase,
                OwnHistory,
                "{} is presumed to have aborted, although a lost history or a database may have decided it",
                record.id
            );
            record.reason =
                Some(BranchError::new(ErrorKind::Unavailable, "the leader changed before the decision"));
        }
        let core = Coordinator::recover(config(&record, Duration::ZERO), record.state.into(), Time(0));
        let branches = record.branches.iter().map(|_| None).collect();
        drop(record);
        Driver::new(term, live, branches, core)
    }

    /// Counts the commit's duration from an earlier time.
    pub fn started_at(self, started: Instant) -> Driver {
        Driver { started, ..self }
    }

    /// Carries out what the core wants. Returns false once the transaction has ended.
    pub fn flush(&mut self) -> bool {
        while let Some(output) = self.core.poll_output() {
            match output {
                Output::Persist(end @ protocol::Record::Ended(_)) => self.hold_end(end),
                Output::Persist(record) => self.persist(record),
                Output::Send { to, request } => self.send(to, request),
                Output::Decided(_) => self.answer = Answer::DueBy(Instant::now() + ANSWER_DELAY_MAX),
                Output::Heuristic { branch, .. } => self.report_damage(branch),
                Output::Finished(_) => {
                    self.live.set_answerable();
                    let id = self.live.record().id.clone();
                    self.term.remove(&id);
                    return false;
                }
            }
        }
        self.answer_if_ready();
        self.end_if_ready();
        true
    }

    /// Cancel-safe.
    pub async fn next_event(&mut self) -> Event {
        let core_due = self.core.next_timeout().map(|time| self.started + time.since(Time(0)));
        let answer_due = match self.answer {
            Answer::DueBy(due) if self.is_durable() => Some(due),
            _ => None,
        };
        let due = core_due.into_iter().chain(answer_due).min();
        tokio::select! {
            biased;
            Some(event) = self.in_flight.next() => event,
            () = tokio::time::sleep_until(due.unwrap_or(self.started)), if due.is_some() => Event::Timeout,
            else => std::future::pending().await,
        }
    }

    pub fn handle(&mut self, event: Event) {
        match event {
            Event::Saved(record) => {
                self.saves_in_flight -= 1;
                if let Some(record) = record {
                    self.on_persisted(record);
                }
            }
            Event::Ended(record) => self.core.handle_persisted(self.now(), record),
            Event::Responded(index, response) => self.on_response(index, response),
            Event::SlowVotes if self.written_state == State::Preparing => self.save(),
            Event::SlowVotes => {}
            Event::Timeout => self.core.handle_timeout(self.now()),
        }
    }
}

/// What orders need.
impl Driver {
    pub(super) fn decision(&self) -> Option<Outcome> {
        self.core.outcome()
    }

    /// Whether every change of the record so far is durable.
    pub(super) fn is_durable(&self) -> bool {
        self.saves_in_flight == 0
    }

    /// Returns false if it is too late.
    pub(super) fn try_abort(&mut self, reason: BranchError) -> bool {
        let is_aborted = self.core.abort(self.now());
        if is_aborted {
            self.live.record().reason = Some(reason);
        }
        is_aborted
    }

    /// Repeats the decision now, without waiting for the back-off.
    pub(super) fn retry(&mut self, decision: Outcome) {
        for index in self.core.awaited().collect::<Vec<_>>() {
            self.send(index, Request::Finish(decision));
        }
    }

    /// Writes a change that the core has not asked for.
    pub(super) fn save(&mut self) {
        self.write(None);
    }
}

impl Driver {
    fn new(term: Arc<Term>, live: Arc<Live>, branches: Branches, core: Coordinator) -> Driver {
        let written_state = live.record().state;
        let started = Instant::now();
        Driver {
            term,
            live,
            core,
            started,
            vote_deadline: started,
            slots: branches.into_iter().map(|branch| Slot { branch, running: None, queued: None }).collect(),
            in_flight: FuturesUnordered::new(),
            written_state,
            has_recorded_branches: false,
            saves_in_flight: 0,
            answer: Answer::Undecided,
            held_end: None,
        }
    }

    fn now(&self) -> Time {
        Time(0) + self.started.elapsed()
    }

    fn persist(&mut self, state: protocol::Record) {
        self.written_state = state.into();
        let mut record = self.live.record();
        let event = match self.written_state {
            State::Aborted => {
                record.discard_effects();
                let late = || BranchError::new(ErrorKind::Timeout, "timed out while waiting for the votes");
                format!("decided to abort: {}", record.reason.get_or_insert_with(late))
            }
            State::Committed => "decided to commit".to_owned(),
            _ => "pre-committing".to_owned(),
        };
        record.note(event);
        drop(record);
        self.write(Some(state));
    }

    fn write(&mut self, for_core: Option<protocol::Record>) {
        let mut record = self.live.record();
        let visible_state = std::mem::replace(&mut record.state, self.written_state);
        let stored = &mut *record;
        planted!(DecisionOmitsMessages => let stored = &mut Record { messages: Vec::new(), ..stored.clone() });
        // PublishedOnce and CommitOrder. A record that an earlier version has decided keeps its messages until its next write.
        let publishes = self.written_state == State::Committed;
        planted!(OutboxOrdersByEnd => let publishes = false);
        let messages = if publishes { std::mem::take(&mut stored.messages) } else { Vec::new() };
        let name = if for_core.is_some() { "record decision" } else { "record change" };
        let durable = save_traced(&self.term, &self.live, stored, messages, name);
        record.state = visible_state;
        self.saves_in_flight += 1;
        self.in_flight.push(durable.map(move |()| Event::Saved(for_core)).boxed());
    }

    fn on_persisted(&mut self, record: protocol::Record) {
        let state = State::from(record);
        self.live.record().state = state;
        if let Some(decision) = state.outcome() {
            self.term.metrics.count(decision);
        }
        self.core.handle_persisted(self.now(), record);
    }

    fn hold_end(&mut self, end: protocol::Record) {
        self.held_end = Some(end);
        if self.live.record().needs_operator() {
            self.save();
        }
    }

    fn end_if_ready(&mut self) {
        let mut record = self.live.record();
        let is_ready = self.is_durable() && !record.needs_operator();
        if let Some(end) = self.held_end.take_if(|_| is_ready) {
            self.in_flight.push(self.term.end(&mut record).map(move |()| Event::Ended(end)).boxed());
        }
    }

    fn answer_if_ready(&mut self) {
        let Answer::DueBy(due) = self.answer else { return };
        let record = self.live.record();
        // A client rolls its own branches back only after this answer, so they get one try.
        let has_ended = record.state.outcome().is_some()
            && record.pending().all(|branch| branch.may_be_with_client() && branch.error.is_some());
        if self.is_durable() && (has_ended || due <= Instant::now()) {
            assert_invariant!(
                record.state.outcome().is_some() && record.state.outcome() == self.core.outcome(),
                DurableAnswer,
                "{} is answered with {:?} while its durable state is {:?}",
                record.id,
                self.core.outcome(),
                record.state
            );
            if record.state == State::Committed && record.attempt.epoch == self.term.epoch() {
                self.term.metrics.commit_duration.record(self.started.elapsed());
            }
            self.answer = Answer::Given;
            self.live.set_answerable();
        }
    }

    fn send(&mut self, index: usize, request: Request) {
        let now = self.now();
        let (record, slot) = (self.live.record(), &mut self.slots[index]);
        if let Request::Finish(decision) = request
            && !record.branches[index].state.is_pending()
        {
            return self.core.handle_reply(now, index, Reply::Done(decision));
        }
        if record.branches[index].state == BranchState::Unused {
            return self.core.handle_reply(now, index, Reply::Vote(Vote::ReadOnly));
        }
        if request == Request::Finish(Outcome::Commit) && record.must_wait(index) {
            reached!("a branch with reads waits for a database to commit");
            slot.queued = Some(request);
            return;
        }
        if let Some(running) = slot.running {
            slot.queued = Some(request).filter(|request| *request != running);
            return;
        }
        let is_recorded = match request {
            Request::Prepare | Request::CanCommit => {
                self.has_recorded_branches || slot.branch.as_ref().is_none_or(|branch| !branch.needs_record())
            }
            Request::Finish(Outcome::Commit) => record.state == State::Committed,
            Request::PreCommit | Request::Finish(Outcome::Abort) => true,
        };
        assert_invariant!(
            is_recorded,
            RecordFirst,
            "branch {index} of {} gets {request:?} before its record is durable",
            record.id
        );
        let term = self.term.clone();
        let target = record.branches[index].target.clone();
        let span = self.live.span(&record, format_args!("{} {target}", verb(request, record.is_overridden)));
        let call = match request {
            Request::Prepare | Request::CanCommit => calls::prepare(
                slot.branch.take().expect("a commit starts with all branches"),
                self.vote_deadline,
            )
            .boxed(),
            Request::PreCommit => calls::pre_commit(term, target, record.in_doubt(index)).boxed(),
            Request::Finish(decision) => {
                let outcome = if record.is_overridden { opposite(decision) } else { decision };
                match slot.branch.take() {
                    Some(branch) => calls::finish(branch, outcome).boxed(),
                    // After a restore, the branch may have voted and committed in the lost history.
                    None if outcome == Outcome::Abort
                        && record.branches[index].may_be_with_client()
                        && record.attempt.origin == term.origin() =>
                    {
                        calls::roll_back_enlisted(term, target, record.in_doubt(index)).boxed()
                    }
                    None => calls::finish_in_doubt(term, target, record.in_doubt(index), outcome).boxed(),
                }
            }
        };
        (slot.running, slot.queued) = (Some(request), None);
        self.in_flight
            .push(calls::traced(span, call).map(move |response| Event::Responded(index, response)).boxed());
    }

    fn on_response(&mut self, index: usize, response: Response) {
        self.slots[index].running = None;
        let reply = match response {
            Response::Vote(branch, vote) => {
                if let Some(branch) = &branch {
                    self.live.record().branches[index].receipt = branch.receipt();
                }
                self.slots[index].branch = branch;
                Some(Reply::Vote(self.on_vote(index, vote)))
            }
            Response::PreCommitted(ended) => self.on_pre_committed(index, ended),
            Response::Ended(ending) => Some(Reply::Done(self.on_ending(index, ending))),
            Response::Failed(error) => {
                reached!("a participant fails to finish its branch");
                self.live.record().note_failure(index, error);
                None
            }
        };
        if let Some(reply) = reply {
            self.core.handle_reply(self.now(), index, reply);
        }
        for index in 0..self.slots.len() {
            let slot = &mut self.slots[index];
            if slot.running.is_none()
                && let Some(request) = slot.queued.take()
            {
                self.send(index, request);
            }
        }
    }

    fn on_vote(&mut self, index: usize, vote: Result<(), BranchError>) -> Vote {
        let mut record = self.live.record();
        let target = record.branches[index].target.clone();
        match vote {
            Ok(()) => {
                // An operator may have abandoned the branch while it prepared. The scan then rolls it back.
                if record.branches[index].state.is_pending() {
                    record.branches[index].state = BranchState::Prepared;
                }
                record.note(format!("{target} prepared"));
                Vote::Yes
            }
            Err(error) => {
                record.note(format!("{target} did not prepare"));
                // Whatever else has failed, the client must not take an id that has committed for aborted.
                if error.id_taken || record.reason.is_none() {
                    record.reason = Some(error.at(target));
                }
                Vote::No
            }
        }
    }

    fn on_pre_committed(&mut self, index: usize, ended: Option<Outcome>) -> Option<Reply> {
        let mut record = self.live.record();
        let target = record.branches[index].target.clone();
        let Some(outcome) = ended else {
            record.note(format!("{target} pre-committed"));
            return Some(Reply::PreCommitted);
        };
        record.note(format!("{target} refused to pre-commit"));
        // Once the decision is on its way, the answer to it tells how the branch has ended.
        (self.written_state == State::PreCommitted).then(|| {
            record.reason = Some(BranchError::new(ErrorKind::Rejected, "refused to pre-commit").at(target));
            Reply::Done(outcome)
        })
    }

    /// Returns the outcome that the core is told. Whatever may differ from the decision counts as its opposite.
    fn on_ending(&mut self, index: usize, ending: Ending) -> Outcome {
        let decision = self.core.outcome().expect("only a decision ends a branch");
        let mut record = self.live.record();
        assert_invariant!(
            decision == Outcome::Abort || !record.must_wait(index),
            ReadsEndLast,
            "branch {index} of {} has released its reads before every resource has committed",
            record.id
        );
        let is_taken_over = record.attempt.epoch != self.term.epoch();
        let is_marked = has_marker(&record.in_doubt(index));
        let branch = &mut record.branches[index];
        let (outcome, how) = match ending {
            Ending::Committed => (Outcome::Commit, "committed"),
            Ending::RolledBack => (Outcome::Abort, "rolled back"),
            Ending::Mixed => (opposite(decision), "rolled back, but kept writes to non-transactional tables"),
            Ending::Unknown if branch.state == BranchState::Active => (
                decision,
                "does not show the branch, which never voted yes, and cannot tell whether it has ended",
            ),
            Ending::Unknown => (opposite(decision), "no longer has the branch, and cannot tell how it ended"),
        };
        // It may have been finished on another server, which its receipt's position, taken after the prepare, says nothing about.
        if branch.is_enlisted && !is_marked && (branch.error.is_some() || is_taken_over) {
            branch.receipt = None;
        }
        (branch.state, branch.error) = (ending.into(), None);
        let event = format!("{} {how}", branch.target);
        record.note(event);
        outcome
    }

    fn report_damage(&mut self, index: usize) {
        let mut record = self.live.record();
        let target = record.branches[index].target.clone();
        tracing::error!(transaction = %record.id, "heuristic damage: {target} did not follow the decision");
        (record.branches[index].is_damaged, record.is_forgotten) = (true, false);
        record.note(format!("heuristic damage: {target} did not follow the decision"));
        drop(record);
        self.save();
    }
}

/// Queues the record and messages for the outbox at once, with a span that lasts until they are durable.
pub(super) fn save_traced(
    term: &Term,
    live: &Live,
    record: &Record,
    messages: Vec<Message>,
    name: &str,
) -> impl Future<Output = ()> + Send + use<> {
    let span = live.span(record, name);
    term.writer.save(record, messages).map(move |()| drop(span))
}

/// Names a request in a span.
fn verb(request: Request, is_overridden: bool) -> &'static str {
    match request {
        Request::Prepare | Request::CanCommit => "prepare",
        Request::PreCommit => "pre-commit",
        Request::Finish(decision) if (decision == Outcome::Commit) != is_overridden => "commit",
        Request::Finish(_) => "roll back",
    }
}

fn config(record: &Record, vote_timeout: Duration) -> Config {
    let (protocol, branches) = (record.protocol.into(), record.branches.len());
    Config { protocol, branches, vote_timeout, retry_min: RETRY_MIN, retry_max: RETRY_MAX }
}

fn opposite(outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::Commit => Outcome::Abort,
        Outcome::Abort => Outcome::Commit,
    }
}
