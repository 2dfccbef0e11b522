//! Renewals of keys that a service expires by a timer of its own, such as Consul's sessions. They count in the leader's memory, so they
//! wait neither for a slow entry nor for the disk.
//!
//! **Invariant** `NoExpiryAfterTouch`: a key's expiry does not begin within its time to live after a touch, and once it has begun, no touch
//! succeeds until the key is written again. A new leader knows of no touches, so the service must restart its timers.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use etcd_machine::Revision;
use sim_hooks::knob;

knob! {
    /// Keys that are gone are looked for once so many are remembered, and then whenever their number has doubled.
    const KEYS_MIN: usize = 256, simulated: 1..=8;
}

/// Those of one epoch of this member's leadership.
#[derive(Debug, Default)]
pub(crate) struct Touches {
    keys: BTreeMap<Bytes, State>,
    /// How many were left when those that are gone were last forgotten.
    kept: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Touched(Instant),
    /// It may be deleted as long as it has this `mod_revision`.
    Expiring(Revision),
}

impl Touches {
    /// Renews a key that was last written at `written`. Returns `false` if it is too late.
    pub(crate) fn touch(&mut self, key: &[u8], written: Revision, now: Instant) -> bool {
        let is_in_time = self.keys.get(key) != Some(&State::Expiring(written));
        if is_in_time {
            self.keys.insert(Bytes::copy_from_slice(key), State::Touched(now));
        }
        is_in_time
    }

    /// Returns whether a key that was last written at `written` may expire, which it may unless it was touched within `ttl`.
    pub(crate) fn begin_expiry(
        &mut self,
        key: &[u8],
        written: Revision,
        ttl: Duration,
        now: Instant,
    ) -> bool {
        let is_alive =
            matches!(self.keys.get(key), Some(State::Touched(at)) if now.duration_since(*at) < ttl);
        if !is_alive {
            self.keys.insert(Bytes::copy_from_slice(key), State::Expiring(written));
        }
        !is_alive
    }

    /// Now and then, forgets the keys that are gone.
    pub(crate) fn prune(&mut self, may_exist: impl Fn(&Bytes) -> bool) {
        if self.keys.len() >= KEYS_MIN.get().max(2 * self.kept) {
            self.keys.retain(|key, _| may_exist(key));
            self.kept = self.keys.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(20);

    #[test]
    fn a_touch_and_an_expiry_exclude_each_other() {
        let (mut touches, start) = (Touches::default(), Instant::now());
        assert!(touches.touch(b"a", 5, start));
        assert!(!touches.begin_expiry(b"a", 5, TTL, start + TTL / 2));
        assert!(touches.begin_expiry(b"a", 5, TTL, start + TTL));
        assert!(!touches.touch(b"a", 5, start + TTL));
        assert!(touches.begin_expiry(b"a", 5, TTL, start + TTL), "an expiry may be tried again");
        assert!(touches.touch(b"a", 6, start + TTL), "a write has come before the deletion");
        assert!(touches.begin_expiry(b"untouched", 5, TTL, start));
    }

    #[test]
    fn keys_that_are_gone_are_forgotten() {
        let (mut touches, now) = (Touches::default(), Instant::now());
        touches.touch(b"living", 5, now);
        for number in 0..10 * KEYS_MIN.get() {
            touches.begin_expiry(&number.to_be_bytes(), 5, TTL, now);
            touches.prune(|key| key == "living");
        }
        assert!(touches.keys.len() < KEYS_MIN.get() && !touches.begin_expiry(b"living", 5, TTL, now));
    }
}
