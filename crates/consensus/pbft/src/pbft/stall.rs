//! Decides when large data is sent again: only after its receiver has made no progress for a while.
//!
//! PBFT acknowledges no message, so a slow one looks like a lost one. Each repeat doubles the wait, and quick progress halves it.

use consensus::{Config, REPEAT_BYTES_MAX};
use types::Time;

/// Watches one position, such as the last slot that a peer has executed.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Stall {
    position: Option<u64>,
    /// When the position last moved, or the data was last repeated.
    since: Time,
    doublings: u32,
}

/// How often the wait of one election timeout doubles at most.
const DOUBLINGS_MAX: u32 = 3;

impl Stall {
    /// Whether `bytes` of data, which should advance `position`, are to be sent again now.
    pub fn poll_repeat(&mut self, config: &Config, now: Time, position: u64, bytes: u64) -> bool {
        bytes <= REPEAT_BYTES_MAX || self.poll_stalled(config, now, position)
    }

    /// The same for data that is sent at once whenever `position` is new.
    pub fn poll_send(&mut self, config: &Config, now: Time, position: u64, bytes: u64) -> bool {
        if self.position == Some(position) {
            return self.poll_repeat(config, now, position, bytes);
        }
        *self = Stall { position: Some(position), since: now, doublings: 0 };
        true
    }

    /// Notes that nothing is awaited. The next poll starts a new wait.
    pub fn stop(&mut self) {
        *self = Stall::default();
    }

    /// Whether `position` has stayed the same for the whole wait, which then starts again.
    pub fn poll_stalled(&mut self, config: &Config, now: Time, position: u64) -> bool {
        let wait = config.election_timeout * 2u32.pow(self.doublings);
        let waited = now.since(self.since);
        if self.position.replace(position) != Some(position) {
            self.doublings = self.doublings.saturating_sub(u32::from(waited < wait / 2));
            self.since = now;
            return false;
        }
        if waited >= wait {
            self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
            self.since = now;
        }
        waited >= wait
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use types::NodeId;

    use super::*;

    #[test]
    fn large_data_is_repeated_ever_less_often_and_never_during_progress() {
        let repeats = |bytes, position: fn(u64) -> u64| {
            let config = Config::new(NodeId(1), []);
            let mut stall = Stall::default();
            Vec::from_iter((0..24).filter(|second| {
                stall.poll_repeat(&config, Time(0) + Duration::from_secs(*second), position(*second), bytes)
            }))
        };
        assert_eq!(repeats(1 << 20, |_| 7), [1, 3, 7, 15, 23]);
        assert!(repeats(1 << 20, |second| second).is_empty());
        assert_eq!(repeats(100, |_| 7).len(), 24);
    }
}
