//! Sends requests at random times, however fast they are answered.
//!
//! A latency counts from when its request was due. So a stall shows in every request that it delays, not only in those under way.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use types::Rng;

/// For the threads to start before the first request is due.
const LEAD: Duration = Duration::from_millis(20);

/// Sends one request on a connection of its own, and waits for the answer.
pub type Sender = Box<dyn FnMut() -> anyhow::Result<()> + Send>;

/// Sorted, and not empty.
pub struct Latencies(Vec<Duration>);

/// The arrivals of a Poisson process, counted from its start.
pub fn schedule(rng: &mut Rng, per_second: u32, length: Duration) -> Vec<Duration> {
    let mut due = Duration::ZERO;
    let next = || {
        let uniform = (rng.next_u64() as f64 + 1.0) / u64::MAX as f64;
        due += Duration::from_secs_f64(uniform.ln().abs() / f64::from(per_second));
        (due < length).then_some(due)
    };
    std::iter::from_fn(next).collect()
}

/// Sends each request of the schedule through a sender that is free.
///
/// # Errors
/// A request fails, or there is none.
pub fn run(senders: &mut [Sender], schedule: &[Duration]) -> anyhow::Result<Latencies> {
    run_from(Instant::now() + LEAD, senders, schedule)
}

fn run_from(start: Instant, senders: &mut [Sender], schedule: &[Duration]) -> anyhow::Result<Latencies> {
    let next = AtomicUsize::new(0);
    let work = &|send: &mut Sender| {
        // By default Linux may end a sleep 50 µs late, which would count as latency.
        #[cfg(target_os = "linux")]
        rustix::thread::set_current_timer_slack(Some(std::num::NonZeroU64::MIN))?;
        let mut latencies = Vec::new();
        while let Some(offset) = schedule.get(next.fetch_add(1, Ordering::Relaxed)) {
            let due = start + *offset;
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            send()?;
            latencies.push(due.elapsed());
        }
        anyhow::Ok(latencies)
    };
    let latencies: anyhow::Result<Vec<Vec<Duration>>> = std::thread::scope(|scope| {
        let threads: Vec<_> = senders.iter_mut().map(|send| scope.spawn(move || work(send))).collect();
        threads.into_iter().map(|it| it.join().ok().context("a client has panicked")?).collect()
    });
    Latencies::new(latencies?.concat())
}

impl Latencies {
    fn new(mut latencies: Vec<Duration>) -> anyhow::Result<Latencies> {
        ensure!(!latencies.is_empty(), "no request was sent");
        latencies.sort_unstable();
        Ok(Latencies(latencies))
    }

    /// The least latency that `percent` of the requests, from 1 to 100, did not exceed.
    pub fn percentile(&self, percent: usize) -> Duration {
        self.0[(self.0.len() * percent).div_ceil(100) - 1]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrivals_have_the_rate_and_exponential_gaps() {
        let arrivals = schedule(&mut Rng::new(1), 1_000, Duration::from_secs(100));
        assert!((98_500..101_500).contains(&arrivals.len()), "{}", arrivals.len());
        for millis in [1_u32, 2, 3] {
            let longer =
                arrivals.windows(2).filter(|pair| pair[1] - pair[0] > Duration::from_millis(millis.into()));
            let share = longer.count() as f64 / arrivals.len() as f64;
            assert!((share - (-f64::from(millis)).exp()).abs() < 0.01, "{share} exceed {millis} ms");
        }
    }

    #[test]
    fn overdue_requests_are_all_sent_and_their_wait_counts() {
        let overdue = Duration::from_secs(5);
        let mut senders: [Sender; 2] = [Box::new(|| Ok(())), Box::new(|| Ok(()))];
        let latencies = run_from(Instant::now() - overdue, &mut senders, &[Duration::ZERO; 7]).unwrap();
        assert_eq!(latencies.0.len(), 7);
        assert!(latencies.percentile(1) >= overdue);
    }

    #[test]
    fn a_failed_request_fails_the_run() {
        let mut senders: [Sender; 1] = [Box::new(|| anyhow::bail!("refused"))];
        assert_eq!(run(&mut senders, &[Duration::ZERO]).err().unwrap().to_string(), "refused");
    }

    #[test]
    fn a_percentile_is_the_nearest_rank() {
        let latencies = Latencies::new((1..=150).rev().map(Duration::from_secs).collect()).unwrap();
        assert_eq!([50, 99, 100].map(|percent| latencies.percentile(percent).as_secs()), [75, 149, 150]);
    }
}
