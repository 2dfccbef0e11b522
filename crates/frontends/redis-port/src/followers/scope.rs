//! Decides which shards a follower gets.

use redis_machine::reshard::{Layout, SlotSet};

use super::id::ReplicationId;
use crate::hub::Hub;
use crate::shards::Shards;

/// Why a follower gets none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoScope {
    Resharding,
    Resharded,
    NoPrimary,
}

impl NoScope {
    pub(super) fn reason(self) -> &'static str {
        match self {
            NoScope::Resharding => "the keyspace is being resharded",
            NoScope::Resharded => {
                "a reshard has changed this follower's slots; it keeps its data until REPLICAOF NO ONE and a new REPLICAOF"
            }
            NoScope::NoPrimary => {
                "this member is primary of no shard; follow those that have slots in CLUSTER NODES"
            }
        }
    }
}

impl Hub {
    /// The shards that a new follower gets here: those that `CLUSTER NODES` gives this member, or the only one.
    pub(super) fn primary_shards(&self, shards: &Shards) -> Vec<usize> {
        (0..shards.count()).filter(|shard| shards.count() == 1 || self.is_primary(shards, *shard)).collect()
    }

    /// The id for a follower of `scope`.
    pub(super) fn replication_id(&self, shards: &Shards, scope: &[usize], stream: u64) -> ReplicationId {
        ReplicationId::new(&self.identity(shards), scope, &slots_of(&shards.layout, scope), stream)
    }

    /// Tells the keyspace from all others, also from a later one with its name.
    pub(super) fn identity(&self, shards: &Shards) -> Vec<u8> {
        format!("{}/{}", self.host.cluster_id(), shards.link(0).group().0).into_bytes()
    }
}

fn slots_of(layout: &Layout, scope: &[usize]) -> SlotSet {
    let mut slots = SlotSet::default();
    for shard in scope {
        layout.map.slots_of(*shard).ranges().iter().for_each(|range| slots.insert(*range));
    }
    slots
}

/// `known` is the id that the follower has from an earlier connection, and `led` what this member is primary of.
pub(super) fn choose(
    layout: &Layout,
    led: Vec<usize>,
    known: Option<ReplicationId>,
) -> Result<Vec<usize>, NoScope> {
    if layout.is_moving() {
        return Err(NoScope::Resharding);
    }
    let Some(known) = known else { return if led.is_empty() { Err(NoScope::NoPrimary) } else { Ok(led) } };
    let count = layout.shard_count();
    let singles = (0..count).map(|shard| vec![shard]);
    let mut candidates = [known.shards(), led.clone(), (0..count).collect()].into_iter().chain(singles);
    let is_unchanged = |scope: &Vec<usize>| {
        scope.iter().all(|shard| *shard < count) && known.has_slots(&slots_of(layout, scope))
    };
    // KeepsItsSlots: a new copy would silently drop the keys that have moved away.
    candidates.find(is_unchanged).or((led.len() == count).then_some(led)).ok_or(NoScope::Resharded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_keeps_its_slots_or_gets_all_or_nothing() {
        let id = |count, scope: &[usize]| {
            Some(ReplicationId::new(b"", scope, &slots_of(&Layout::initial(count), scope), 1))
        };
        for (count, led, known, expected) in [
            (1, vec![0], None, Ok(vec![0])),
            (3, vec![0, 2], None, Ok(vec![0, 2])),
            (3, vec![], None, Err(NoScope::NoPrimary)),
            (3, vec![], id(3, &[0, 2]), Ok(vec![0, 2])),
            (3, vec![0], id(3, &[1]), Ok(vec![1])),
            (60, vec![0], id(60, &[55]), Ok(vec![55])),
            (3, vec![0], id(1, &[0]), Ok(vec![0, 1, 2])),
            (3, vec![0], id(2, &[0]), Err(NoScope::Resharded)),
            (1, vec![0], id(3, &[2]), Ok(vec![0])),
        ] {
            assert_eq!(choose(&Layout::initial(count), led, known), expected, "{count} shards, {known:?}");
        }
        let mut moving = Layout::initial(1);
        moving.begin(2);
        moving.mark_prepared();
        assert_eq!(choose(&moving, vec![0], None), Err(NoScope::Resharding));
    }
}
