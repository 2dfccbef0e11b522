//! One replica's queue. It is *engaged* from the first write that must wait until it has been calm for a while; until then writes pass it.

use std::time::Duration;

use types::{Time, planted};

use crate::planted::Bugs;
use crate::turns::Hold;
use crate::wait_queue::{Exit, WaitQueue, Waiter};
use crate::windows::{ByteWindow, LARGE_BYTES, REQUESTS_MIN, RequestWindow};

/// Further flows share one. Otherwise a flood in which each write is of its own kind would get a turn for each write.
const FLOWS_MAX: usize = 32;
const SHARED_KIND: u64 = u64::MAX;

/// A replica reports its lag from this multiple of the time after which an entry is late. Its own window keeps the lag below that, so
/// more is the work of other members.
const REPORTED_LAG_MIN: u32 = 3;

/// Beyond this multiple it hangs, or is too slow to be waited for.
const REPORTED_LAG_MAX: u32 = 30;

/// Between two reports of lag.
const REPORT_INTERVAL: Duration = Duration::from_millis(50);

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

#[derive(Debug)]
struct Waiting<W> {
    arrival: Arrival,
    write: W,
}

impl<W: Client> Waiter for Waiting<W> {
    fn has_left(&self) -> bool {
        self.write.has_left()
    }

    fn deadline(&self) -> Time {
        self.arrival.deadline
    }
}

/// Large writes and scripts wait for more than others do, so they are never in front of others in one flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Flow {
    kind: u64,
    is_large: bool,
    may_hold: bool,
}

/// The writes of one replica's clients that wait for its log.
#[derive(Debug)]
pub struct WriteQueue<W> {
    lag_max: Duration,
    waiting: WaitQueue<Waiting<W>, Flow>,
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
    /// No lag is reported before this time.
    report_at: Time,
    /// `None` unless the queue is engaged.
    calm_at: Option<Time>,
    bugs: Bugs,
}

impl<W: Client> WriteQueue<W> {
    /// An entry is *late* if it has not been applied `lag_max` after its commit. So are many large writes that have taken as long.
    pub fn new(lag_max: Duration) -> WriteQueue<W> {
        WriteQueue {
            lag_max,
            waiting: WaitQueue::default(),
            requests: None,
            admitted: 0,
            bytes: ByteWindow::new(),
            scripts_max: usize::MAX,
            scripts_in_flight: 0,
            held_at: None,
            claimed_hold: None,
            report_at: Time(0),
            calm_at: None,
            bugs: Bugs::default(),
        }
    }

    /// Plants a bug.
    #[cfg(development)]
    pub fn plant(&mut self, bug: crate::Planted) {
        self.bugs.planted = Some(bug);
        self.waiting.bugs = self.bugs;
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
            || (weight(bytes, self.bugs) > 0 && lacks_room())
    }

    /// Counts a write that enters the log without waiting.
    pub fn pass(&mut self, now: Time, bytes: u64) -> Option<Pass> {
        let bytes = weight(bytes, self.bugs);
        let pass = Pass { requests: 0, bytes, may_hold: false, is_probe: false, admitted_at: now };
        (bytes > 0).then(|| self.issue(pass))
    }

    /// Adds a write, and engages the queue.
    pub fn push(&mut self, now: Time, arrival: Arrival, write: W) {
        self.calm_at = Some(now + CALM_FOR);
        let mut flow =
            Flow { kind: arrival.flow, is_large: arrival.bytes >= LARGE_BYTES, may_hold: arrival.may_hold };
        if self.waiting.flows().all(|(other, _)| *other != flow) && self.waiting.flows().count() >= FLOWS_MAX
        {
            flow.kind = SHARED_KIND;
        }
        self.waiting.push(flow, arrival.since, Waiting { arrival, write });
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

    /// Whether the peers must now be told that this replica lags, so that they [pause](crate::Turns::handle_peer_lag) their scripts.
    /// Each member keeps the log short by its own speed, and the slowest would otherwise fall ever further behind.
    #[inline]
    pub fn should_report_lag(&mut self, now: Time, unapplied_since: Option<Time>) -> bool {
        let Some(committed) = self.late_since(now, unapplied_since) else { return false };
        let reported = self.lag_max * REPORTED_LAG_MIN..self.lag_max * REPORTED_LAG_MAX;
        let is_due = self.report_at <= now && reported.contains(&now.since(committed));
        if is_due {
            self.report_at = now + REPORT_INTERVAL;
        }
        is_due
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
        let mut verdicts = Vec::new();
        let late_since = self.late_since(now, log.unapplied_since);
        if late_since.is_some() {
            self.requests.get_or_insert_with(|| RequestWindow::new(log.in_flight));
        }
        let limit =
            self.requests.as_mut().map_or(usize::MAX, |it| it.limit(log.in_flight, late_since, self.lag_max));
        if let Hold::Taken { id, needs_claim } = log.hold {
            (self.held_at, self.scripts_max) = (Some(now), 1);
            // Nothing has room, so this finds only the writes whose clients have left.
            while let Some(exit) = self.waiting.poll(now, |_| false) {
                verdicts.push(self.verdict(now, exit));
            }
            while needs_claim
                && self.claimed_hold != Some(id)
                && let Some(flow) = self.cheapest_flow()
                && let Some(exit) = self.waiting.take_newest(now, &flow)
            {
                self.claimed_hold = matches!(exit, Exit::Served(..)).then_some(id);
                verdicts.push(self.verdict(now, exit));
            }
        } else {
            if log.hold == Hold::OthersTurn {
                // Otherwise all scripts that have waited would enter the log at once, and the pause would have spared nobody.
                self.scripts_max = 1;
            }
            let mut in_flight = log.in_flight;
            while let Some(exit) = self.next(now, log, self.has_room(in_flight, limit)) {
                if let Exit::Served(waiting, _) = &exit {
                    in_flight += waiting.arrival.requests;
                }
                verdicts.push(self.verdict(now, exit));
            }
        }
        if late_since.is_some()
            || log.hold != Hold::Free
            || !self.waiting.is_empty()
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
        self.waiting.take_all().into_iter().map(|waiting| waiting.write).collect()
    }

    /// Whether writes go through the queue, and it must be polled.
    #[inline]
    pub fn is_engaged(&self) -> bool {
        self.calm_at.is_some()
    }

    /// How many writes wait.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Whether no write waits.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    #[inline]
    fn late_since(&self, now: Time, unapplied_since: Option<Time>) -> Option<Time> {
        unapplied_since.filter(|committed| now.since(*committed) > self.lag_max)
    }

    /// Commands that overtake the queue can fill the window for ever, as when each client that leaves causes one. So they never
    /// take its last few places (OvertakersLeaveRoom).
    fn has_room(&self, in_flight: usize, limit: usize) -> bool {
        in_flight < limit || self.admitted < limit.min(REQUESTS_MIN)
    }

    /// The next write that leaves the queue. Without a `free_place` in the window of requests, that is one whose client has left.
    fn next(&mut self, now: Time, log: &Log, free_place: bool) -> Option<Exit<Waiting<W>>> {
        if !free_place {
            return self.waiting.poll(now, |_| false);
        }
        let is_held_up =
            |(flow, since): (&Flow, Time)| !flow.may_hold && self.held_at.is_some_and(|at| since <= at);
        let takes_script = log.hold == Hold::Free
            && self.scripts_in_flight < self.scripts_max
            && !self.waiting.flows().any(is_held_up);
        let mut lacks_bytes = false;
        let exit = self.waiting.poll(now, |Waiting { arrival, .. }| {
            if arrival.may_hold && !takes_script {
                return false;
            }
            let bytes = weight(arrival.bytes, self.bugs);
            if bytes > 0 {
                // Once one lacks room, later ones wait too. Otherwise smaller writes could keep a very large one out for ever.
                lacks_bytes |=
                    !self.bytes.has_room(now, bytes) || !self.bytes.fits(bytes, log.large_bytes_max);
            }
            bytes == 0 || !lacks_bytes
        });
        self.bytes.is_limiting = lacks_bytes;
        exit
    }

    /// A claim is expected to be turned away. If it comes too late for that, a plain write does no harm by running out of turn.
    /// Among equals the last flow claims, because the claim costs a flow its place.
    fn cheapest_flow(&self) -> Option<Flow> {
        self.waiting.flows().rev().map(|(flow, _)| *flow).min_by_key(|flow| (flow.may_hold, flow.is_large))
    }

    fn verdict(&mut self, now: Time, exit: Exit<Waiting<W>>) -> Verdict<W> {
        let waiting = match exit {
            Exit::Served(waiting, _) => waiting,
            Exit::Departed(waiting) => return Verdict::Dropped(waiting.write),
        };
        let Arrival { requests, bytes, may_hold, .. } = waiting.arrival;
        if let Some(window) = &mut self.requests {
            window.add(now, requests);
        }
        let is_probe = self.bytes.is_probing(now) && self.bytes.has_room(now, bytes);
        let bytes = weight(bytes, self.bugs);
        Verdict::Admitted(
            waiting.write,
            self.issue(Pass { requests, bytes, may_hold, is_probe, admitted_at: now }),
        )
    }

    fn issue(&mut self, pass: Pass) -> Pass {
        self.admitted += pass.requests;
        if pass.bytes > 0 {
            self.bytes.add(pass.admitted_at, pass.bytes);
        }
        self.scripts_in_flight += usize::from(pass.may_hold);
        pass
    }
}

/// What a write counts in the window of bytes.
fn weight(bytes: u64, bugs: Bugs) -> u64 {
    planted!(BytesWeighNothing in bugs => return 0);
    if bytes >= LARGE_BYTES { bytes } else { 0 }
}
