//! Which shards count against a limit while slots move between them. It reads no clock.
//!
//! A source's reported size may still include slots that their target already holds, and counting them twice could make a keyspace look
//! full that is not. So the sources are left out, until the keyspace is full even without what the targets have gained lately.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use keyspaces::GroupId;

/// How long the reported size of a shard may still include slots that it has given away.
const STALE_FOR: Duration = Duration::from_secs(4);

/// The size of each shard of one keyspace.
pub(super) type Sizes = BTreeMap<GroupId, u64>;

/// The shards that give or take slots, or did so a moment ago. Each has the time at which that ends.
#[derive(Default)]
pub(super) struct Transfers {
    sources: BTreeMap<GroupId, Instant>,
    /// Each with its recent sizes, oldest first.
    targets: BTreeMap<GroupId, (Instant, VecDeque<(Instant, u64)>)>,
}

impl Transfers {
    /// Takes in the `pending` transfers of one keyspace, each a source and a target.
    pub(super) fn observe(&mut self, pending: &[(GroupId, GroupId)], sizes: &Sizes, now: Instant) {
        for &(source, target) in pending {
            self.sources.insert(source, now + STALE_FOR);
            self.targets.entry(target).or_insert((now, VecDeque::new())).0 = now + STALE_FOR;
        }
        self.sources.retain(|_, until| *until > now);
        self.targets.retain(|_, (until, _)| *until > now);
        for (group, size) in sizes {
            if let Some((_, recent)) = self.targets.get_mut(group) {
                recent.retain(|(at, _)| now - *at <= STALE_FOR);
                recent.push_back((now, *size));
            }
        }
    }

    /// The shards that count against `limit`.
    pub(super) fn counted(&self, sizes: &Sizes, limit: u64) -> Sizes {
        let certain = |(group, size): (&GroupId, &u64)| {
            let recent = self.targets.get(group).into_iter().flat_map(|(_, recent)| recent);
            recent.map(|(_, earlier)| *earlier).fold(*size, u64::min)
        };
        let is_full = sizes.iter().map(certain).sum::<u64>() >= limit;
        let mut counted = sizes.clone();
        counted.retain(|group, _| is_full || !self.sources.contains_key(group));
        counted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: GroupId = GroupId(1);
    const TARGET: GroupId = GroupId(2);

    /// What counts against a limit of 64 in each second of a transfer, given the source's and the target's reported sizes.
    fn counted(seconds: &[(u64, u64)]) -> Vec<u64> {
        let (mut transfers, mut now) = (Transfers::default(), Instant::now());
        let observe = |&(source, target): &(u64, u64)| {
            let sizes = [(SOURCE, source), (TARGET, target)].into();
            now += Duration::from_secs(1);
            transfers.observe(&[(SOURCE, TARGET)], &sizes, now);
            transfers.counted(&sizes, 64).values().sum()
        };
        seconds.iter().map(observe).collect()
    }

    #[test]
    fn slots_that_two_shards_report_do_not_fill_the_keyspace() {
        assert_eq!(counted(&[(50, 0), (50, 40), (50, 40), (10, 40)]), [0, 40, 40, 40]);
    }

    #[test]
    fn a_long_reshard_does_not_lift_the_limit() {
        assert_eq!(counted(&[(50, 0), (50, 20), (50, 20), (50, 20), (50, 20), (50, 20)])[4..], [20, 70]);
        assert_eq!(counted(&[(60, 10)]), [70]);
    }
}
