//! How many bytes of entries to ask of each member at once.
//!
//! An answer is of no use until all of it has arrived, and delays the other calls to its member. So the size follows the link.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use types::NodeId;
use types::sync::lock;

const FIRST_BYTES: u64 = 1 << 20;
const BYTES_MIN: u64 = 32 << 10;
/// Well within the time limits of those calls.
const TARGET: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct AnswerSizes(Mutex<BTreeMap<NodeId, u64>>);

impl AnswerSizes {
    pub(crate) fn of(&self, member: NodeId) -> u64 {
        lock(&self.0).get(&member).copied().unwrap_or(FIRST_BYTES)
    }

    /// A call has ended after `took`, with `bytes` of entries; 0 if it has failed.
    pub(crate) fn record(&self, member: NodeId, bytes: u64, took: Duration) {
        let mut sizes = lock(&self.0);
        let size = sizes.entry(member).or_insert(FIRST_BYTES);
        *size = if took > TARGET { BYTES_MIN.max(*size / 2) } else { (*size).max(2 * bytes) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_settles_near_what_the_link_carries_in_a_second() {
        let (sizes, member) = (AnswerSizes::default(), NodeId(1));
        for rate in [100_000, 10_000_000, 1_000_000] {
            for _ in 0..10 {
                let bytes = sizes.of(member);
                sizes.record(member, bytes, Duration::from_millis(bytes * 1000 / rate));
            }
            assert!((rate / 2..=2 * rate).contains(&sizes.of(member)), "{rate}");
        }
    }
}
