//! Keeps clients' writes out of the log while committed entries wait long to be applied. Only outside the log can a write still be dropped.
//!
//! ```text
//!   no Admission ──an entry is late──▶ writes wait for a window, oldest first ──clients leave──▶ newest first; the old ones are refused
//!        ▲─────────── calm for a while ───────────┘◀──────────────────────────── a while later ────────────────────┘
//! ```
//!
//! The window doubles with each pass through the log while entries are applied soon, and halves while they are late.
//! [Flows](crate::Binding::flow) take turns, and only those that hold an equal share of the queue or more are refused early.
//!
//! Invariants:
//! - `LogStaysShort`: while an entry is late, at most [`WINDOW_MIN`] writes are admitted for each pass through the unapplied entries,
//!   whether or not the clients of earlier ones have left. So a replica that others keep busy still serves its own clients.
//! - `LeftIsNotBegun`: a write whose client has left is never admitted.
//! - `PatientIsNotRefused`: unless clients leave, a write is refused only at its own deadline.

use std::collections::VecDeque;
use std::time::Duration;

use budget::Impatience;
use sim_hooks::{knob, reached};
use types::Time;

use super::flows::Flows;

knob! {
    /// An entry is late if it has not been applied this long after its commit.
    const LAG_MAX: Duration = Duration::from_millis(100), simulated: Duration::ZERO..=Duration::from_millis(2);
}

const WINDOW_MIN: usize = 4;

/// From this wait on the queue stands: the ports look for clients that have left, and a queue that sheds refuses.
const STANDING_WAIT: Duration = Duration::from_millis(250);

/// How often all waiting writes are looked at.
const SWEEP_INTERVAL: Duration = Duration::from_millis(50);

/// The window is forgotten when no write has waited and no entry has been late for this long.
const CALM_FOR: Duration = Duration::from_secs(1);

/// Whether a replica keeps up with its clients' writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Congestion {
    None,
    /// An entry has just been late.
    Lagging,
    /// Many writes wait for their turn, or one waits long.
    Standing,
    /// Such writes are refused.
    Shedding,
}

/// What admission must know of a write.
pub(super) trait Waiting {
    /// How many clients' requests it stands for.
    fn requests(&self) -> usize;
    fn deadline(&self) -> Time;
    fn has_client_left(&self) -> bool;
}

/// What becomes of a write.
pub(super) enum Verdict<W> {
    Admitted(W),
    Refused(W),
}

/// Exists from the first late entry until it [is calm](Admission::is_calm).
pub(super) struct Admission<W> {
    /// With their times of arrival.
    queue: Flows<(Time, W)>,
    /// How many requests may be in flight.
    window: usize,
    /// How many were after the last poll.
    in_flight: usize,
    /// From the commit of the entries that were applied last to their report.
    lag: Duration,
    admitted_at: Option<Time>,
    sweep_at: Time,
    calm_at: Time,
    impatience: Impatience<Time>,
}

/// Whether an entry that was committed at `committed` should have been applied by now.
#[inline]
pub(super) fn is_late(now: Time, committed: Time) -> bool {
    now.since(committed) > LAG_MAX.get()
}

impl<W: Waiting> Admission<W> {
    pub(super) fn new(now: Time) -> Admission<W> {
        Admission {
            queue: Flows::new(),
            window: WINDOW_MIN,
            in_flight: 0,
            lag: Duration::MAX,
            admitted_at: None,
            sweep_at: now,
            calm_at: now + CALM_FOR,
            impatience: Impatience::default(),
        }
    }

    pub(super) fn add(&mut self, now: Time, flow: u64, write: W) {
        self.queue.push(flow, (now, write));
    }

    /// Entries have been applied, `lag` after their commit.
    pub(super) fn applied(&mut self, lag: Duration) {
        self.lag = lag;
    }

    /// Decides all that can be decided now. `oldest` is when the first unapplied entry was committed.
    pub(super) fn poll(&mut self, now: Time, oldest: Option<Time>, in_flight: usize) -> Vec<Verdict<W>> {
        self.resize_window(self.in_flight.saturating_sub(in_flight));
        self.in_flight = in_flight;
        let mut verdicts = if self.sweep_at <= now { self.sweep(now) } else { Vec::new() };
        let late = oldest.filter(|committed| is_late(now, *committed));
        let window = match late {
            None => self.window,
            Some(committed) if self.admitted_at.is_none_or(|admitted| admitted < committed) => WINDOW_MIN,
            Some(_) => 0,
        };
        while self.in_flight < window
            && let Some((since, write)) = self.queue.pop(if self.impatience.sheds(now) {
                VecDeque::pop_back
            } else {
                VecDeque::pop_front
            })
        {
            if has_departed(&mut self.impatience, now, &write) {
                verdicts.push(Verdict::Refused(write));
                continue;
            }
            reached!("a write is admitted after it has waited for late entries", if since < now);
            self.impatience.served();
            self.in_flight += write.requests();
            self.admitted_at = Some(now);
            verdicts.push(Verdict::Admitted(write));
        }
        // Refusals empty the queue too, and their clients are about to retry.
        if self.queue.is_empty() && !self.impatience.sheds(now) {
            self.impatience = Impatience::default();
        }
        if late.is_some() || !self.queue.is_empty() {
            self.calm_at = now + CALM_FOR;
        }
        verdicts
    }

    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn is_calm(&self, now: Time) -> bool {
        self.queue.is_empty() && self.calm_at <= now
    }

    pub(super) fn congestion(&self, now: Time) -> Congestion {
        match self.queue.fronts().map(|(since, _)| *since).min() {
            _ if self.is_calm(now) => Congestion::None,
            _ if self.impatience.sheds(now) => Congestion::Shedding,
            _ if self.queue.len() > WINDOW_MIN => Congestion::Standing,
            Some(since) if now.since(since) > STANDING_WAIT => Congestion::Standing,
            _ => Congestion::Lagging,
        }
    }

    /// Removes all waiting writes.
    pub(super) fn take_all(&mut self) -> Vec<W> {
        self.queue.extract(|_, _| true).into_iter().map(|(_, write)| write).collect()
    }

    fn resize_window(&mut self, answered: usize) {
        if self.lag > LAG_MAX.get() {
            self.window = self.window.saturating_sub(answered.div_ceil(2)).max(WINDOW_MIN);
        } else if self.lag <= LAG_MAX.get() / 2 && self.in_flight >= self.window {
            self.window += answered;
        }
    }

    fn sweep(&mut self, now: Time) -> Vec<Verdict<W>> {
        self.sweep_at = now + SWEEP_INTERVAL;
        let refused = self.queue.extract(|(since, write), is_heavy| {
            has_departed(&mut self.impatience, now, write)
                || (is_heavy && self.impatience.sheds(now) && now.since(*since) > STANDING_WAIT)
        });
        refused.into_iter().map(|(_, write)| Verdict::Refused(write)).collect()
    }
}

/// Whether a write's client has left, or its time is up. Either counts towards shedding.
fn has_departed(impatience: &mut Impatience<Time>, now: Time, write: &impl Waiting) -> bool {
    let has_departed = write.has_client_left() || write.deadline() <= now;
    if has_departed {
        impatience.departed(now);
    }
    has_departed
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const COST_MS: u64 = 4;
    const COMMIT_MS: u64 = 2;

    #[test]
    fn under_three_times_the_capacity_nearly_all_work_is_useful_and_none_is_left_over() {
        let run = simulate(1_000, &|ms, _| u64::from(ms < 20_000 && ms % COST_MS > 0));
        assert!(run.useful * COST_MS > 18_000, "{run:?}");
        assert!(run.refused_early > run.useful, "{run:?}");
        assert!(run.lag_ms_max < 500 && run.ended_ms < 21_500, "{run:?}");
    }

    #[test]
    fn clients_that_wait_for_their_replies_are_slowed_and_never_refused() {
        let run = simulate(u64::MAX / 2, &|ms, answered| match ms {
            0..1_000 => 1 + answered,
            1_000..20_000 => answered,
            _ => 0,
        });
        assert_eq!(run.refused_early, 0);
        assert!(run.useful * COST_MS > run.ended_ms * 9 / 10, "{run:?}");
    }

    #[test]
    fn clients_that_leave_the_log_open_no_window_but_each_pass_does() {
        let clock = Cell::new(0);
        let mut admission = Admission::new(at(1_000));
        (0..100).for_each(|_| admission.add(at(1_000), 0, Client { clock: &clock, leaves_ms: 1 }));
        let mut admitted = |now, oldest| admission.poll(at(now), Some(at(oldest)), 0).len();
        assert_eq!(
            [admitted(1_000, 0), admitted(1_500, 500), admitted(2_001, 1_001)],
            [WINDOW_MIN, 0, WINDOW_MIN]
        );
    }

    #[test]
    fn shedding_outlasts_the_queue_that_it_has_emptied_until_the_replica_is_calm() {
        let clock = Cell::new(1);
        let mut admission = Admission::new(at(1_000));
        (0..20).for_each(|_| admission.add(at(1_000), 0, Client { clock: &clock, leaves_ms: 1 }));
        assert_eq!(admission.congestion(at(1_000)), Congestion::Standing);
        assert_eq!(admission.poll(at(1_000), Some(at(0)), 0).len(), 20);
        assert_eq!(
            [1_001, 2_000].map(|ms| admission.congestion(at(ms))),
            [Congestion::Shedding, Congestion::None]
        );
    }

    #[test]
    fn a_renewal_amid_a_flood_is_not_shed_and_gets_the_next_window() {
        const RENEWAL: u64 = 7;
        let clock = Cell::new(1);
        let client = |leaves_ms| Client { clock: &clock, leaves_ms };
        let mut admission = Admission::new(at(1_000));
        (0..100).for_each(|number| admission.add(at(1_000), 0, client(1 + number / 50)));
        admission.add(at(1_000), 1, client(RENEWAL));
        assert_eq!(admission.poll(at(2_000), Some(at(0)), WINDOW_MIN).len(), 100);
        (0..100).for_each(|_| admission.add(at(2_000), 0, client(2)));
        let verdicts = admission.poll(at(2_100), Some(at(0)), 0);
        assert!(verdicts.iter().any(|it| matches!(it, Verdict::Admitted(it) if it.leaves_ms == RENEWAL)));
    }

    struct Client<'a> {
        clock: &'a Cell<u64>,
        leaves_ms: u64,
    }

    impl Waiting for Client<'_> {
        fn requests(&self) -> usize {
            1
        }

        fn deadline(&self) -> Time {
            Time(u64::MAX)
        }

        fn has_client_left(&self) -> bool {
            self.leaves_ms <= self.clock.get()
        }
    }

    #[derive(Debug, Default)]
    struct Run {
        useful: u64,
        refused_early: u64,
        lag_ms_max: u64,
        ended_ms: u64,
    }

    fn at(ms: u64) -> Time {
        Time(0) + Duration::from_millis(ms)
    }

    /// Applies one write at a time. `arrivals` is given the time, and how many writes were just answered.
    fn simulate(patience_ms: u64, arrivals: &dyn Fn(u64, u64) -> u64) -> Run {
        let clock = Cell::new(0);
        let mut admission = Admission::new(at(0));
        let mut log = VecDeque::<(u64, Client<'_>)>::new();
        let mut run = Run::default();
        for ms in 0..30_000 {
            clock.set(ms);
            let is_done =
                log.front().is_some_and(|(committed, _)| run.ended_ms.max(*committed) + COST_MS <= ms);
            if is_done && let Some((committed, client)) = log.pop_front() {
                admission.applied(Duration::from_millis(ms - committed));
                run.useful += u64::from(!client.has_client_left());
                run.lag_ms_max = run.lag_ms_max.max(ms - committed);
                run.ended_ms = ms;
            }
            for _ in 0..arrivals(ms, is_done.into()) {
                admission.add(at(ms), 0, Client { clock: &clock, leaves_ms: ms + patience_ms });
            }
            let oldest = log.front().map(|(committed, _)| *committed).filter(|committed| *committed <= ms);
            for verdict in admission.poll(at(ms), oldest.map(at), log.len()) {
                match verdict {
                    Verdict::Admitted(client) => {
                        assert!(!client.has_client_left());
                        log.push_back((ms + COMMIT_MS, client));
                    }
                    Verdict::Refused(client) => run.refused_early += u64::from(!client.has_client_left()),
                }
            }
        }
        assert!(admission.is_calm(at(30_000)));
        run
    }
}
