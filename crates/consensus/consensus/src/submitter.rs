//! The client side of replication: numbers, batches and retries a node's writes and reads until their outcome is known.
//!
//! ```text
//!   submit, read ──▶ waiting ──poll──▶ attempt ──▶ applied here / read point known ──▶ answered
//!                       ▲                 │
//!                       └─ refused, new leader, lost (`loss`)
//! ```
//!
//! Each node runs one submitter for all of its clients, in the server and in the simulators. That program, the *driver*, knows a request
//! by its *ticket*. An *attempt* is one try at passing the request through the *core*, the replica's consensus logic, and is identified
//! by a [`Token`]. A *read point* is the log position that must be applied before a read is served. Each `buggify!` marks rare but legal
//! behaviour that the simulator can switch on, and each `planted!` a known bug that only a test can.
//!
//! Commands are numbered from 1 within a *session* (Ongaro's Raft dissertation §6.3). Command 0 has no body, and opens the session in the
//! state machine. An attempt is *open* unless the core has refused it, because it may then still execute.
//!
//! Invariants:
//!
//! - `AtMostOnce`: every attempt of a command carries the same session and number, and no other command does. The state machine uses
//!   them to execute the command at most once.
//! - `RefusedNeverExecutes`: a command ends as [`Outcome::Refused`] only if none of its attempts can still execute.
//! - `FreshReadPoint`: a read point is requested after the read was submitted, under a token that was never used before.
//! - `AckedBelowOutstanding`: a proposal never lets the state machine forget a command that is still being sent.
//! - `AttemptsCounted`: a command is never refused more often than it was attempted.
//!
//! The submitter does not see replies. The driver gets them from its own state machine, and calls [`Submitter::executed`].

mod api;
mod loss;
#[cfg(development)]
pub(crate) mod planted;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use types::{Command, Epoch, SessionId, Time, assert_invariant, buggify, planted};

pub use api::{Outcome, SubmitRequest, SubmitterConfig};
#[cfg(development)]
pub use planted::Planted;

use self::loss::{Attempt, LossDetector};
use crate::admin::AdminRequests;
use crate::{Event, ReadLevel, Refusal, Request, Token};

/// A client session with its outstanding commands, reads and administrative requests.
#[derive(Debug)]
pub struct Submitter {
    config: SubmitterConfig,
    session: SessionId,
    /// Whether the local state machine has executed command 0 of `session`.
    session_opened: bool,
    number_next: u64,
    ticket_next: u64,
    token_next: u64,
    /// The outstanding commands, by their number in the session.
    writes: BTreeMap<u64, Write>,
    /// The outstanding reads, by ticket.
    reads: BTreeMap<u64, Read>,
    /// The numbers of the writes that the next poll sends, in order.
    writes_due: Vec<u64>,
    loss: LossDetector,
    /// Read tickets to be sent by the next poll.
    reads_due: Vec<u64>,
    /// The command numbers in each `Propose` of the latest poll. Older ones are not needed, because a refusal arrives before the next
    /// poll.
    proposed: Vec<(Token, Vec<u64>)>,
    /// The tickets of the reads that wait for the answer to each token.
    read_rounds: BTreeMap<Token, Vec<u64>>,
    /// The outstanding membership changes and leadership transfers.
    admin_requests: AdminRequests,
    /// When to check for timeouts next. It is set while any request is outstanding.
    check_at: Option<Time>,
}

#[derive(Debug)]
struct Write {
    ticket: u64,
    body: Bytes,
    deadline: Time,
    /// The latest attempt; `None` if it was refused, or none was made.
    sent: Option<Attempt>,
    /// How many attempts were not refused. Each of them may still execute.
    attempts_open: u32,
    /// Why the latest refused attempt was refused.
    refusal: Refusal,
}

#[derive(Debug)]
struct Read {
    level: ReadLevel,
    deadline: Time,
    /// When the latest attempt was made; `None` if it was refused, or none was made.
    asked_at: Option<Time>,
    /// Why the latest refused attempt was refused.
    refusal: Refusal,
}

/// How often outstanding requests are checked for timeouts.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

impl Submitter {
    /// Starts a session. `session` must never have been used by any node: draw it at random.
    pub fn new(session: SessionId, config: SubmitterConfig) -> Submitter {
        Submitter {
            config,
            session,
            session_opened: false,
            number_next: 1,
            ticket_next: 1,
            token_next: 1,
            writes: BTreeMap::new(),
            reads: BTreeMap::new(),
            writes_due: Vec::new(),
            loss: LossDetector::default(),
            reads_due: Vec::new(),
            proposed: Vec::new(),
            read_rounds: BTreeMap::new(),
            admin_requests: AdminRequests::default(),
            check_at: None,
        }
    }

    /// Takes a request and returns its ticket. The next [`poll`](Submitter::poll) sends it.
    pub fn submit(&mut self, now: Time, request: SubmitRequest, deadline: Time) -> u64 {
        let ticket = self.ticket_next;
        self.ticket_next += 1;
        match request {
            SubmitRequest::Write(body) => {
                let refusal = Refusal::NoLeader;
                self.enqueue_write(Write { ticket, body, deadline, sent: None, attempts_open: 0, refusal });
            }
            SubmitRequest::Read(level) => {
                self.reads
                    .insert(ticket, Read { level, deadline, asked_at: None, refusal: Refusal::NoLeader });
                self.reads_due.push(ticket);
            }
            SubmitRequest::Admin(admin) => self.admin_requests.submit(ticket, admin, deadline),
        }
        self.check_at.get_or_insert(now + CHECK_INTERVAL);
        ticket
    }

    /// Returns the requests to pass to the core now. Call it once per batch of inputs, before the core's `flush`, and hand every [`Event`]
    /// of that batch to [`event`](Submitter::event) before the next poll.
    pub fn poll(&mut self, now: Time) -> Vec<Request> {
        let mut requests = Vec::new();
        self.proposed.clear();
        self.poll_writes(now, &mut requests);
        self.poll_probe(now, &mut requests);
        self.poll_reads(now, &mut requests);
        if buggify!(self.config.buggify, "submitter.errand.later") || !self.admin_requests.has_due() {
            return requests;
        }
        let token_next = &mut self.token_next;
        requests.extend(self.admin_requests.poll(|| next_token(token_next)));
        requests
    }

    /// Handles an event of the core, and appends the outcomes of the requests that it completes.
    pub fn event(&mut self, event: &Event, outcomes: &mut Vec<Outcome>) {
        self.admin_requests.event(event, outcomes);
        match event {
            Event::ReadReady { token, at } => {
                for ticket in self.read_rounds.remove(token).unwrap_or_default() {
                    if self.reads.remove(&ticket).is_some() {
                        outcomes.push(Outcome::ReadAt { ticket, at: *at });
                    }
                }
            }
            Event::Refused { token, refusal } => self.refused(*token, *refusal, outcomes),
            // Earlier attempts may have been lost with the previous leader, or refused for lack of one.
            Event::Leadership { leader: Some(_), epoch, .. }
                if !buggify!(self.config.buggify, "submitter.leader.not_noticed") =>
            {
                self.retry_with_leader(*epoch);
            }
            _ => {}
        }
    }

    /// Reports that the local state machine executed a command. Returns its ticket if it is an outstanding command of this submitter.
    /// Number 0 is the command that opens a session.
    pub fn executed(&mut self, session: SessionId, number: u64) -> Option<u64> {
        if session != self.session {
            return None;
        }
        if number == 0 {
            self.session_opened = true;
            return None;
        }
        self.loss.executed(number);
        self.writes.remove(&number).map(|write| write.ticket)
    }

    /// Stops retrying a command, and reports no outcome for it. An attempt that is in flight may still execute.
    pub fn abandon(&mut self, ticket: u64) {
        self.abandon_if(|other| other == ticket);
    }

    /// As [`abandon`](Submitter::abandon), for every command whose ticket `is_unwanted`.
    pub fn abandon_if(&mut self, mut is_unwanted: impl FnMut(u64) -> bool) {
        self.writes.retain(|_, write| !is_unwanted(write.ticket));
    }

    /// Has all further attempts of the commands whose tickets are `is_withdrawn` carry the empty command, which does nothing. They keep
    /// their numbers, so either an earlier attempt executes or the empty command does (`AtMostOnce`), and the reply tells which.
    pub fn withdraw_if(&mut self, is_withdrawn: impl Fn(u64) -> bool) {
        for write in self.writes.values_mut().filter(|write| is_withdrawn(write.ticket)) {
            write.body = Bytes::new();
        }
    }

    /// Moves the deadlines of all commands and reads later by `delay`.
    pub fn postpone(&mut self, delay: Duration) {
        self.writes.values_mut().for_each(|write| write.deadline = write.deadline + delay);
        self.reads.values_mut().for_each(|read| read.deadline = read.deadline + delay);
    }

    /// Completes every command and read as if its deadline had passed.
    pub fn expire_all(&mut self, outcomes: &mut Vec<Outcome>) {
        self.expire(Time(u64::MAX), outcomes);
    }

    /// Reports that the state machine rejected a command because its session is not open: it was never opened, or it expired. If that is
    /// the current session and its opening command was seen to execute, all outstanding commands are resubmitted in a new session.
    ///
    /// A session that was never seen open is kept. An attempt that opens it may still be in flight, and its commands would then execute
    /// twice: once in each session.
    pub fn session_missing(&mut self, session: SessionId) {
        if session != self.session || !self.session_opened {
            return;
        }
        // Reopening the old id would let a delayed copy of an old attempt execute a second time (`AtMostOnce`).
        self.session = SessionId(self.session.0.wrapping_add(1));
        self.session_opened = false;
        self.number_next = 1;
        self.loss = LossDetector::default();
        self.writes_due.clear();
        // A late refusal names the old session's numbers, which now belong to other commands.
        self.proposed.clear();
        for (_, write) in std::mem::take(&mut self.writes) {
            // Attempts in the expired session can no longer execute, so they do not count as open.
            self.enqueue_write(Write { sent: None, attempts_open: 0, ..write });
        }
    }

    /// Reports that the state machine skipped entries by installing a checkpoint. Any command with an open attempt may have been among
    /// them, so it ends as [`Outcome::Unknown`].
    pub fn skipped_entries(&mut self, outcomes: &mut Vec<Outcome>) {
        let lost: Vec<u64> = self
            .writes
            .iter()
            .filter(|(_, write)| write.attempts_open > 0)
            .map(|(number, _)| *number)
            .collect();
        for number in lost {
            if let Some(write) = self.writes.remove(&number) {
                outcomes.push(Outcome::Unknown { ticket: write.ticket });
            }
        }
    }

    /// Retries unanswered attempts, and completes the requests whose deadline has passed. Calling it early is harmless.
    pub fn timer(&mut self, now: Time, outcomes: &mut Vec<Outcome>) {
        if self.check_at.is_none_or(|at| now < at) {
            return;
        }
        if !buggify!(self.config.buggify, "submitter.expire.later") {
            self.expire(now, outcomes);
            self.admin_requests.expire(now, outcomes);
        }
        let mut retry_after = self.config.retry_after;
        if buggify!(self.config.buggify, "submitter.retry.sooner") {
            retry_after /= 8;
        }
        if buggify!(self.config.buggify, "submitter.retry.later") {
            retry_after *= 10;
        }
        let late = |at: Option<Time>| at.is_none_or(|at| now >= at + retry_after);
        self.retry_late_writes(now, retry_after);
        self.reads_due =
            self.reads.iter().filter(|(_, read)| late(read.asked_at)).map(|(ticket, _)| *ticket).collect();
        self.read_rounds.retain(|_, tickets| tickets.iter().any(|ticket| self.reads.contains_key(ticket)));
        let idle = self.writes.is_empty() && self.reads.is_empty() && self.admin_requests.is_empty();
        let soon = buggify!(self.config.buggify, "submitter.check.soon");
        let interval = if soon { Duration::from_millis(1) } else { CHECK_INTERVAL };
        self.check_at = (!idle).then(|| now + interval);
    }

    /// When [`timer`](Submitter::timer) must be called next.
    #[inline]
    pub fn deadline(&self) -> Option<Time> {
        self.check_at
    }

    /// Whether the next poll has something to send.
    #[inline]
    pub fn has_due(&self) -> bool {
        !self.writes_due.is_empty() || !self.reads_due.is_empty() || self.admin_requests.has_due()
    }

    /// Whether a request or a probe is due. If not, the caller may leave out the [`poll`](Submitter::poll).
    #[inline]
    pub fn needs_poll(&self) -> bool {
        self.loss.is_probe_due || self.has_due()
    }

    /// How many commands are outstanding.
    pub fn writes_outstanding(&self) -> usize {
        self.writes.len()
    }

    fn enqueue_write(&mut self, write: Write) {
        let number = self.number_next;
        self.number_next += 1;
        let replaced = self.writes.insert(number, write);
        assert_invariant!(replaced.is_none(), AtMostOnce, "two commands have number {number}");
        self.writes_due.push(number);
    }

    /// Turns the due commands into proposals of at most `batch_bytes_max` each.
    fn poll_writes(&mut self, now: Time, requests: &mut Vec<Request>) {
        if self.writes_due.is_empty() {
            return;
        }
        // No command below this number will be sent again, so the state machine may drop them from its session table.
        let mut acked_below = self.writes.keys().next().copied().unwrap_or(self.number_next);
        let mut due = std::mem::take(&mut self.writes_due);
        if buggify!(self.config.buggify, "submitter.batch.backwards") {
            due.reverse();
        }
        if buggify!(self.config.buggify, "submitter.acked.unsaid") {
            acked_below = 1;
        }
        let mut commands = Vec::with_capacity(due.len());
        let mut numbers = Vec::with_capacity(due.len());
        let mut bytes = 0;
        for number in due {
            planted!(RenumbersRetries in self.config => let number = self.renumber(number));
            let Some(write) = self.writes.get_mut(&number) else { continue };
            assert_invariant!(
                acked_below <= number,
                AckedBelowOutstanding,
                "sending {number}, acknowledged below {acked_below}"
            );
            write.sent = Some(Attempt { at: now, number_next: self.number_next, epoch: self.loss.epoch });
            write.attempts_open += 1;
            let body = write.body.clone();
            let is_full = bytes + body.len() as u64 > self.config.batch_bytes_max
                || buggify!(self.config.buggify, "submitter.batch.ends_early");
            if !numbers.is_empty() && is_full {
                self.propose(&mut commands, &mut numbers, requests);
                bytes = 0;
            }
            bytes += body.len() as u64;
            // Proposals can overtake each other, so each one starts with the session's opening command until that is seen to execute.
            let opens =
                !self.session_opened || buggify!(self.config.buggify, "submitter.session.opened_again");
            if commands.is_empty() && opens {
                commands.push(self.command(0, acked_below, Bytes::new()));
            }
            commands.push(self.command(number, acked_below, body));
            numbers.push(number);
        }
        if !numbers.is_empty() {
            self.propose(&mut commands, &mut numbers, requests);
        }
    }

    /// Emits `commands` as one proposal, and leaves `commands` and `numbers` empty for the next.
    fn propose(&mut self, commands: &mut Vec<Command>, numbers: &mut Vec<u64>, requests: &mut Vec<Request>) {
        if buggify!(self.config.buggify, "submitter.batch.twice") {
            let token = self.token();
            for number in numbers.iter() {
                self.writes.get_mut(number).into_iter().for_each(|write| write.attempts_open += 1);
            }
            self.proposed.push((token, numbers.clone()));
            requests.push(Request::Propose { token, commands: commands.clone() });
        }
        let token = self.token();
        self.proposed.push((token, std::mem::take(numbers)));
        requests.push(Request::Propose { token, commands: std::mem::take(commands) });
    }

    /// Requests one read point for all due reads of the same level.
    fn poll_reads(&mut self, now: Time, requests: &mut Vec<Request>) {
        if self.reads_due.is_empty() {
            return;
        }
        let due = std::mem::take(&mut self.reads_due);
        let mut by_level: BTreeMap<ReadLevel, Vec<u64>> = BTreeMap::new();
        for ticket in due {
            let Some(read) = self.reads.get_mut(&ticket) else { continue };
            read.asked_at = Some(now);
            let mut level = read.level;
            if buggify!(self.config.buggify, "submitter.read.without_lease") {
                level = ReadLevel::ReadIndex;
            }
            if buggify!(self.config.buggify, "submitter.read.alone") {
                let token = self.token();
                requests.push(self.start_read_round(token, level, vec![ticket]));
                continue;
            }
            by_level.entry(level).or_default().push(ticket);
        }
        for (level, tickets) in by_level {
            let token = self.token();
            planted!(ReusesReadTokens in self.config => let token = Token(u64::MAX));
            requests.push(self.start_read_round(token, level, tickets));
        }
    }

    /// Returns one request for a read point, whose answer serves all of `tickets`.
    fn start_read_round(&mut self, token: Token, level: ReadLevel, tickets: Vec<u64>) -> Request {
        let replaced = self.read_rounds.insert(token, tickets);
        assert_invariant!(replaced.is_none(), FreshReadPoint, "two read rounds have {token:?}");
        Request::Read { token, level }
    }

    /// Handles the refusal of the attempt `token`, which is a proposal or a request for a read point.
    fn refused(&mut self, token: Token, refusal: Refusal, outcomes: &mut Vec<Outcome>) {
        let proposal = self.proposed.iter_mut().find(|(proposed, _)| *proposed == token);
        for number in proposal.map(|(_, numbers)| std::mem::take(numbers)).unwrap_or_default() {
            let Some(write) = self.writes.get_mut(&number) else { continue };
            assert_invariant!(
                write.attempts_open > 0,
                AttemptsCounted,
                "{token:?} refuses command {number}, which has no open attempt"
            );
            // Without a send time, the command is due again at the next timeout check.
            write.sent = None;
            write.attempts_open -= 1;
            write.refusal = refusal;
            // `NoLeader` is temporary, so the command is retried. It is also retried if an earlier attempt may still execute, because the
            // client must then not be told that it failed.
            let is_final = write.attempts_open == 0 && refusal != Refusal::NoLeader;
            planted!(RefusesTooEarly in self.config => let is_final = true);
            if is_final {
                outcomes.extend(self.writes.remove(&number).map(Write::into_refused));
            }
        }
        for ticket in self.read_rounds.remove(&token).unwrap_or_default() {
            let Some(read) = self.reads.get_mut(&ticket) else { continue };
            read.asked_at = None;
            read.refusal = refusal;
            if refusal != Refusal::NoLeader {
                self.reads.remove(&ticket);
                outcomes.push(Outcome::Refused { ticket, refusal });
            }
        }
    }

    /// Makes the commands and reads that the leader of `epoch` may lack due at the next poll.
    fn retry_with_leader(&mut self, epoch: Epoch) {
        self.retry_writes_in(epoch);
        self.reads_due = self.reads.keys().copied().collect();
        self.read_rounds.clear();
    }

    /// Completes the commands and reads whose deadline has passed: as `Unknown` if an attempt may still be in flight, and otherwise as
    /// `Refused`.
    fn expire(&mut self, now: Time, outcomes: &mut Vec<Outcome>) {
        let over: Vec<u64> = self
            .writes
            .iter()
            .filter(|(_, write)| now >= write.deadline)
            .map(|(number, _)| *number)
            .collect();
        for number in over {
            let Some(write) = self.writes.remove(&number) else { continue };
            outcomes.push(match write.attempts_open {
                0 => write.into_refused(),
                _ => Outcome::Unknown { ticket: write.ticket },
            });
        }
        let over: Vec<u64> =
            self.reads.iter().filter(|(_, read)| now >= read.deadline).map(|(ticket, _)| *ticket).collect();
        for ticket in over {
            let Some(read) = self.reads.remove(&ticket) else { continue };
            outcomes.push(match read.asked_at {
                None => Outcome::Refused { ticket, refusal: read.refusal },
                Some(_) => Outcome::Unknown { ticket },
            });
        }
    }

    fn command(&self, number: u64, acked_below: u64, body: Bytes) -> Command {
        Command { session: self.session, number, acked_below, body }
    }

    fn token(&mut self) -> Token {
        next_token(&mut self.token_next)
    }
}

impl Write {
    /// Returns the outcome that tells the client that this command will never execute.
    fn into_refused(self) -> Outcome {
        let Write { ticket, refusal, attempts_open, .. } = self;
        assert_invariant!(
            attempts_open == 0,
            RefusedNeverExecutes,
            "ticket {ticket} is refused with {attempts_open} attempts open"
        );
        Outcome::Refused { ticket, refusal }
    }
}

fn next_token(next: &mut u64) -> Token {
    *next += 1;
    Token(*next - 1)
}
