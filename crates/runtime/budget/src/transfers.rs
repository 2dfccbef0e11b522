//! The bandwidth of the checkpoints that a member sends, so that moving replicas leaves the network and the disks to clients.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use types::sync::lock;

sim_hooks::process_local! {
    static PACER: Mutex<Pacer> = Mutex::new(Pacer { bytes_per_second: 0, busy_until: None });
}

struct Pacer {
    bytes_per_second: u64,
    /// When all bytes that were admitted so far are due.
    busy_until: Option<Instant>,
}

/// Sets the limit for all transfers together; 0 is none.
pub fn set_rate(bytes_per_second: u64) {
    lock(&PACER).bytes_per_second = bytes_per_second;
}

/// Whether sending `bytes` must be spread over more than a second.
pub fn needs_pacing(bytes: u64) -> bool {
    (1..bytes).contains(&lock(&PACER).bytes_per_second)
}

/// How long to wait before `bytes` are sent.
pub fn delay(bytes: u64) -> Duration {
    lock(&PACER).delay(bytes, Instant::now())
}

impl Pacer {
    fn delay(&mut self, bytes: u64, now: Instant) -> Duration {
        let Some(micros) = bytes.saturating_mul(1_000_000).checked_div(self.bytes_per_second) else {
            return Duration::ZERO;
        };
        let start = self.busy_until.map_or(now, |until| until.max(now));
        self.busy_until = Some(start + Duration::from_micros(micros));
        start - now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_share_the_rate_and_save_nothing_up_while_idle() {
        let (mut pacer, now) = (Pacer { bytes_per_second: 1000, busy_until: None }, Instant::now());
        assert_eq!([500, 250, 1].map(|bytes| pacer.delay(bytes, now).as_millis()), [0, 500, 750]);
        let later = now + Duration::from_secs(60);
        assert_eq!([1000, 1].map(|bytes| pacer.delay(bytes, later).as_millis()), [0, 1000]);
    }
}
