//! One replica's queue. It is *engaged* from the first write that must wait until it has been calm for a while; until then writes pass it.

use std::time::Duration;

use types::{Time, planted};

use crate::flows::{End, Flow, Flows, Waiting};
use crate::order::Order;
use crate::planted::Bugs;
use crate::turns::Hold;
use crate::windows::{ByteWindow, LARGE_BYTES, REQUESTS_MIN, RequestWindow};

/// How often all waiting writes are looked at.
const SWEEP_INTERVAL: Duration = Duration::from_millis(50);

/// The windows are forgotten when no write has waited, and nothing has been late or held, for this long.
const CALM_FOR: Duration = Duration::from_secs(1);

/// A write as its driver stores it.
pub trait Client {
    /// Whether nobody wants it to run any more.
    fn has_left(&self) -> bool;
}

/// What the queue must know of a write.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    /// When it first came. That is earlier than now if a hold has turned it away.
    pub since: Time,
    /// When it must leave the queue.
    pub deadline: Time,
    /// How many clients' requests it stands for.
    pub requests: usize,
    /// Its size in the log.
    pub bytes: u64,
    /// Its kind. Kinds take turns.
    pub flow: u64,
    /// Whether it is a script, which may hold the shard.
    pub may_hold: bool,
}

/// What the driver knows of the log now.
#[derive(Clone, Copy, Debug)]
pub struct Log {
    /// When the oldest entry that is not applied yet was committed.
    pub unapplied_since: Option<Time>,
    /// How many of this replica's requests are in the log without an answer, including those that did not come through the queue.
    pub in_flight: usize,
    /// From [`Turns::poll`](crate::Turns::poll).
    pub hold: Hold,
    /// How many bytes of large writes the member has memory for in the log. With 0, none is admitted.
    pub large_bytes_max: u64,
}

/// Counts a write that has waited, or a large one, as in flight, until it is [returned](WriteQueue::handle_answered).
#[derive(Debug)]
#[must_use]
pub struct Pass {
    /// 0 unless the write has waited.
    requests: usize,
    /// 0 unless the write is large.
    bytes: u64,
    may_hold: bool,
    is_probe: bool,
    admitted_at: Time,
}

/// How a write leaves the queue.
#[derive(Debug)]
pub enum Verdict<W> {
    /// It must enter the log now.
    Admitted(W, Pass),
    /// Its client has left, or its deadline has passed. It has had no effect.
    Dropped(W),
}

/// The writes of one replica's clients that wait for its log.
#[derive(Debug)]
pub struct WriteQueue<W> {
    lag_max: Duration,
    flows: Flows<W>,
    order: Order,
    /// `None` until an entry is late.
    requests: Option<RequestWindow>,
    /// How many of the requests in flight have waited here.
    admitted: usize,
    bytes: ByteWindow,
    /// How many scripts may be in flight. Any of them may take the hold and turn the others away, so it starts from one after a hold.
    scripts_max: usize,
    scripts_in_flight: usize,
    /// When the shard was last seen held. Whatever arrived until then has been held up.
    held_at: Option<Time>,
    /// The last hold during which a write was sent to claim this member's turn.
    claimed_hold: Option<u64>,
    sweep_at: Time,
    /// `None` unless the queue is engaged.
    calm_at: Option<Time>,
    bugs: Bugs,
}

impl<W: Client> WriteQueue<W> {
    /// An entry is *late* if it has not been applied `lag_max` after its commit. So are many large writes that have taken as long.
    pub fn new(lag_max: Duration) -> WriteQueue<W> {
        WriteQueue {
            lag_max,
            flows: Flows::new(),
            order: Order::default(),
            requests: None,
            admitted: 0,
            bytes: ByteWindow::new(),
            scripts_max: usize::MAX,
            scripts_in_flight: 0,
            held_at: None,
            claimed_hold: None,
            sweep_at: Time(0),
            calm_at: None,
            bugs: Bugs::default(),
        }
    }

    /// Plants a bug.
    #[cfg(development)]
    pub fn plant(&mut self, bug: crate::Planted) {
        self.bugs.planted = Some(bug);
    }

    /// Whether a small write may go straight to a shard that is not held. It spares the driver [`must_wait`](WriteQueue::must_wait).
    #[inline]
    pub fn is_open(&self, now: Time, unapplied_since: Option<Time>) -> bool {
        !self.is_engaged() && self.late_since(now, unapplied_since).is_none()
    }

    /// Whether a new write must be [pushed](WriteQueue::push). Otherwise it may [pass](WriteQueue::pass).
    pub fn must_wait(&self, now: Time, bytes: u64, log: &Log) -> bool {
        let lacks_room =
            || self.bytes.is_late(now, self.lag_max) || !self.bytes.fits(bytes, log.large_bytes_max);
        !self.is_open(now, log.unapplied_since)
            || log.hold != Hold::Free
            || (self.weight(bytes) > 0 && lacks_room())
    }

    /// Counts a write that enters the log without waiting.
    pub fn pass(&mut self, now: Time, bytes: u64) -> Option<Pass> {
        let bytes = self.weight(bytes);
        let pass = Pass { requests: 0, bytes, may_hold: false, is_probe: false, admitted_at: now };
        (bytes > 0).then(|| self.issue(pass))
    }

    /// Adds a write, and engages the queue.
    pub fn push(&mut self, now: Time, arrival: Arrival, write: W) {
        self.calm_at = Some(now + CALM_FOR);
        self.flows.push(arrival, write);
    }

    /// A write that overtakes the queue has found no room. From now on, the work that causes such writes waits for its turn.
    pub fn engage(&mut self, now: Time) {
        self.calm_at.get_or_insert(now + CALM_FOR);
    }

    /// Some of this replica's requests have been applied, `lag` after their commit.
    #[inline]
    pub fn handle_applied(&mut self, lag: Duration) {
        if let Some(window) = &mut self.requests {
            window.lag = lag;
        }
    }

    /// The write of `pass` has been answered, or given up.
    pub fn handle_answered(&mut self, now: Time, pass: Pass) {
        self.admitted -= pass.requests;
        if pass.bytes > 0 {
            self.bytes.remove(pass.bytes, pass.admitted_at);
            self.bytes.resize(now, pass.bytes, now.since(pass.admitted_at), pass.is_probe, self.lag_max);
        }
        if pass.may_hold {
            self.scripts_in_flight -= 1;
            self.scripts_max = self.scripts_max.saturating_add(1);
        }
    }

    /// Decides all that can be decided now. While the queue is engaged, call it after each change of `log`, and at least every 50 ms.
    pub fn poll(&mut self, now: Time, log: &Log) -> Vec<Verdict<W>> {
        let mut verdicts = self.sweep(now);
        let late_since = self.late_since(now, log.unapplied_since);
        if late_since.is_some() {
            self.requests.get_or_insert_with(|| RequestWindow::new(log.in_flight));
        }
        let limit =
            self.requests.as_mut().map_or(usize::MAX, |it| it.limit(log.in_flight, late_since, self.lag_max));
        if let Hold::Taken { id, needs_claim } = log.hold {
            (self.held_at, self.scripts_max) = (Some(now), 1);
            while needs_claim
                && self.claimed_hold != Some(id)
                && let Some(position) = self.cheapest_flow()
            {
                let verdict = self.take(now, position, End::Newest).0;
                self.claimed_hold = matches!(verdict, Verdict::Admitted(..)).then_some(id);
                verdicts.push(verdict);
            }
        } else {
            let mut in_flight = log.in_flight;
            while self.has_room(in_flight, limit)
                && let Some((position, end)) = self.next(now, log)
            {
                let (verdict, requests) = self.take(now, position, end);
                in_flight += requests;
                verdicts.push(verdict);
            }
        }
        if late_since.is_some()
            || log.hold != Hold::Free
            || !self.flows.is_empty()
            || self.bytes.is_late(now, self.lag_max)
        {
            self.calm_at = Some(now + CALM_FOR);
        } else if self.calm_at.take_if(|calm_at| *calm_at <= now).is_some() {
            (self.requests, self.scripts_max) = (None, usize::MAX);
            self.bytes.reset();
        }
        verdicts
    }

    /// Removes all waiting writes.
    pub fn take_all(&mut self) -> Vec<W> {
        self.flows.extract(|_| true).into_iter().map(|waiting| waiting.write).collect()
    }

    /// Whether writes go through the queue, and it must be polled.
    #[inline]
    pub fn is_engaged(&self) -> bool {
        self.calm_at.is_some()
    }

    /// How many writes wait.
    pub fn len(&self) -> usize {
        self.flows.len()
    }

    /// Whether no write waits.
    pub fn is_empty(&self) -> bool {
        self.flows.is_empty()
    }

    #[inline]
    fn late_since(&self, now: Time, unapplied_since: Option<Time>) -> Option<Time> {
        unapplied_since.filter(|committed| now.since(*committed) > self.lag_max)
    }

    fn weight(&self, bytes: u64) -> u64 {
        planted!(BytesWeighNothing in self.bugs => return 0);
        if bytes >= LARGE_BYTES { bytes } else { 0 }
    }

    /// Commands that overtake the queue can fill the window for ever, as when each client that leaves causes one. So they never
    /// take its last few places (OvertakersLeaveRoom).
    fn has_room(&self, in_flight: usize, limit: usize) -> bool {
        in_flight < limit || self.admitted < limit.min(REQUESTS_MIN)
    }

    /// The first flow whose next write has room. A flow that is passed over keeps its turn.
    fn next(&mut self, now: Time, log: &Log) -> Option<(usize, End)> {
        let is_held_up =
            |flow: &Flow<W>| !flow.key.may_hold && self.held_at.is_some_and(|at| flow.since() <= at);
        let takes_script = log.hold == Hold::Free
            && self.scripts_in_flight < self.scripts_max
            && !self.flows.iter().any(is_held_up);
        let mut lacks_bytes = false;
        let next = self.flows.iter().enumerate().find_map(|(position, flow)| {
            if flow.key.may_hold && !takes_script {
                return None;
            }
            let serves_oldest = self.order.serves_oldest(now, flow.since(), flow.overtaken);
            planted!(NewestAlwaysWins in self.bugs => let serves_oldest = false);
            let end = if serves_oldest { End::Oldest } else { End::Newest };
            let bytes = self.weight(flow.peek(end).bytes);
            if bytes > 0 {
                // Once one lacks room, later ones wait too. Otherwise smaller writes could keep a very large one out for ever.
                lacks_bytes |=
                    !self.bytes.has_room(now, bytes) || !self.bytes.fits(bytes, log.large_bytes_max);
            }
            (bytes == 0 || !lacks_bytes).then_some((position, end))
        });
        self.bytes.is_limiting = lacks_bytes;
        next
    }

    /// A claim is expected to be turned away. If it comes too late for that, a plain write does no harm by running out of turn.
    /// Among equals the last flow claims, because the claim costs a flow its place.
    fn cheapest_flow(&self) -> Option<usize> {
        let flows = self.flows.iter().enumerate().rev();
        flows.min_by_key(|(_, flow)| (flow.key.may_hold, flow.key.is_large)).map(|(position, _)| position)
    }

    /// Also returns how many requests it has admitted.
    fn take(&mut self, now: Time, position: usize, end: End) -> (Verdict<W>, usize) {
        let waiting = self.flows.take(now, position, end);
        if is_over(now, &waiting, self.bugs) {
            return (self.dropped(now, waiting), 0);
        }
        let Arrival { requests, bytes, may_hold, .. } = waiting.arrival;
        if let Some(window) = &mut self.requests {
            window.add(now, requests);
        }
        let is_probe = self.bytes.is_probing(now) && self.bytes.has_room(now, bytes);
        let pass =
            self.issue(Pass { requests, bytes: self.weight(bytes), may_hold, is_probe, admitted_at: now });
        (Verdict::Admitted(waiting.write, pass), requests)
    }

    fn issue(&mut self, pass: Pass) -> Pass {
        self.admitted += pass.requests;
        if pass.bytes > 0 {
            self.bytes.add(pass.admitted_at, pass.bytes);
        }
        self.scripts_in_flight += usize::from(pass.may_hold);
        pass
    }

    fn sweep(&mut self, now: Time) -> Vec<Verdict<W>> {
        if now < self.sweep_at {
            return Vec::new();
        }
        self.sweep_at = now + SWEEP_INTERVAL;
        let bugs = self.bugs;
        let over = self.flows.extract(|waiting| is_over(now, waiting, bugs));
        over.into_iter().map(|waiting| self.dropped(now, waiting)).collect()
    }

    fn dropped(&mut self, now: Time, waiting: Waiting<W>) -> Verdict<W> {
        self.order.note_departure(now, now.since(waiting.arrival.since));
        Verdict::Dropped(waiting.write)
    }
}

/// The only reasons for which a write is dropped (PatientIsServed).
fn is_over(now: Time, waiting: &Waiting<impl Client>, bugs: Bugs) -> bool {
    planted!(AbandonedIsAdmitted in bugs => return waiting.arrival.deadline <= now);
    waiting.write.has_left() || waiting.arrival.deadline <= now
}
