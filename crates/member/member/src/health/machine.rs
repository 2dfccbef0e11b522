//! What this member's machine withholds from it: CPU time, briefly or for seconds on end, packets and inodes.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use os::TcpSegments;
use serving::health::Condition;
use sim_hooks::planted;
use types::ColdSort;

use super::Health;

/// Not a multiple of 100 ms, or the thread would wake just when the kernel renews a CPU quota.
const PAUSE: Duration = Duration::from_millis(430);
const CPU_SAMPLES: usize = 21;

/// A thread that wakes this late was frozen with its process, for as long as a default election time-out.
const FREEZE_MIN: Duration = Duration::from_secs(1);
/// One or two freezes are ordinary events, such as a snapshot or a live migration.
const FREEZES_MIN: usize = 3;
const FREEZES_WITHIN: Duration = Duration::from_secs(60);

/// The TCP counters are read after this many pauses.
const PAUSES_PER_READING: usize = 5;
const TCP_SAMPLES: usize = 9;

/// Fewer between two readings say nothing, however little was sent.
const RETRANSMISSIONS_MIN: u64 = 4;

/// A checkpoint or a start creates a few files, and a new keyspace some dozens.
const INODES_NEEDED: u64 = 16;
const INODES_LOW: u64 = 1000;

/// The recent samples. It reads no clock.
#[derive(Default)]
pub struct Machine {
    cpu_waits: Window<CPU_SAMPLES>,
    /// When each recent freeze ended, and how long it lasted at least.
    freezes: Vec<(Instant, Duration)>,
    retransmitted_shares: Window<TCP_SAMPLES>,
    segments: Option<TcpSegments>,
}

/// The last `N` samples. Their median ignores one pause of the process, or the burst of retransmissions when a peer dies.
#[derive(Default)]
struct Window<const N: usize>(VecDeque<f64>);

impl Machine {
    pub fn cpu_wait_seconds(&self) -> Option<f64> {
        planted!(CpuWaitsAreNotReported => return None);
        self.cpu_waits.median()
    }

    pub fn retransmitted_share(&self) -> Option<f64> {
        planted!(PacketLossIsNotReported => return None);
        self.retransmitted_shares.median()
    }

    /// The median of the waits for a CPU does not show these, because each freeze is only one sample.
    pub fn repeated_freezes(&self) -> Option<Condition> {
        let longest = self.freezes.iter().map(|(_, lasted)| lasted.as_secs_f64()).reduce(f64::max)?;
        let count = self.freezes.len();
        (count >= FREEZES_MIN).then(|| {
            Condition::warning(
                "process_paused",
                format!("its whole process was paused {count} times in the last minute, for up to {longest:.0} s"),
                "look for stolen time, swapping, snapshots or migrations of its machine, or a debugger; vmstat 1 shows the first two",
            )
        })
    }

    fn record_wait(&mut self, now: Instant, wait: Duration) {
        self.cpu_waits.push(wait.as_secs_f64());
        self.freezes.retain(|(ended, _)| now.duration_since(*ended) < FREEZES_WITHIN);
        if wait >= FREEZE_MIN {
            self.freezes.push((now, wait));
        }
    }

    fn record_segments(&mut self, now: TcpSegments) {
        let Some(before) = self.segments.replace(now) else { return };
        let again = now.retransmitted.saturating_sub(before.retransmitted);
        let all = now.sent.saturating_sub(before.sent) + again;
        self.retransmitted_shares.push(if again < RETRANSMISSIONS_MIN {
            0.0
        } else {
            again as f64 / all as f64
        });
    }
}

impl<const N: usize> Window<N> {
    fn push(&mut self, sample: f64) {
        self.0.truncate(N - 1);
        self.0.push_front(sample);
    }

    fn median(&self) -> Option<f64> {
        let mut samples: Vec<_> = self.0.iter().copied().collect();
        samples.cold_sort_by(f64::total_cmp);
        (samples.len() == N).then(|| samples[N / 2])
    }
}

/// Samples on a thread that does nothing else, so it wakes late only if it gets no CPU: for a quota, other processes or a hypervisor.
pub fn start(health: &Arc<Health>) {
    let health = Arc::downgrade(health);
    if let Err(error) =
        std::thread::Builder::new().name("machine-probe".to_owned()).spawn(move || sample(&health))
    {
        tracing::warn!(
            "waits for a CPU and retransmissions are not measured: cannot start a thread: {error}"
        );
    }
}

fn sample(health: &Weak<Health>) {
    for pause in (0..PAUSES_PER_READING).cycle() {
        let due = Instant::now() + PAUSE;
        std::thread::sleep(PAUSE);
        let wait = due.elapsed();
        let Some(health) = health.upgrade() else { return };
        health.state().machine.record_wait(due + wait, wait);
        let before = health.state().machine.segments;
        if pause == 0
            && let Some(segments) = os::tcp_segments(before)
        {
            health.state().machine.record_segments(segments);
        }
    }
}

pub fn is_out_of_inodes() -> bool {
    budget::disk::free_inodes().is_some_and(|free| free < INODES_NEEDED)
}

/// Nothing while the disk is short of bytes: some file systems derive their free inodes from those.
pub fn inode_shortage() -> Option<Condition> {
    let free = budget::disk::free_inodes().filter(|free| *free < INODES_LOW)?;
    planted!(InodesAreNotReported => return None);
    if budget::disk::shortage(0).is_some() {
        return None;
    }
    let cause = format!("its disk has {free} inodes left, and each new file needs one");
    let advice = "delete other files on that disk: df -i shows the inodes, and du --inodes what uses them";
    Some(match is_out_of_inodes() {
        true => Condition::critical("inodes_short", cause, advice),
        false => Condition::warning("inodes_short", cause, advice),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn freezes_are_reported_while_they_recur() {
        let (mut machine, start) = (Machine::default(), Instant::now());
        let mut wake = |second, wait_ms| {
            machine.record_wait(start + Duration::from_secs(second), Duration::from_millis(wait_ms));
            machine.repeated_freezes().map(|condition| condition.cause)
        };
        assert_eq!([wake(5, 2800), wake(10, 1500), wake(12, 900)], [None, None, None]);
        assert!(wake(15, 1500).unwrap().ends_with("paused 3 times in the last minute, for up to 3 s"));
        assert_eq!(wake(66, 0), None);
    }

    #[test]
    fn only_retransmissions_that_go_on_and_are_many_count() {
        let share = |sent: u64, retransmitted: fn(u64) -> u64| {
            let mut machine = Machine::default();
            for reading in 0..12 {
                machine.record_segments(TcpSegments {
                    repeated_connects: 0,
                    sent: sent * reading,
                    retransmitted: retransmitted(reading),
                });
            }
            machine.retransmitted_share()
        };
        assert_eq!(share(75, |reading| 25 * reading), Some(0.25));
        assert_eq!(share(75, |reading| 500 * reading.saturating_sub(8)), Some(0.0), "a burst");
        assert_eq!(share(1, |reading| reading), Some(0.0), "an idle machine");
    }
}
