//! What a cluster has on its disks: a log for each group, and its record of the archive. Beside that, the history that it has had.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use recovery_core::archive::writer::{Read, Wanted};
use recovery_core::archive::{Ancestry, Layout, Own, Owner};
use types::{Rng, Time};

/// Each group's state. It is a hash of all its entries, so equal states have equal histories.
pub(super) type States = BTreeMap<u64, u64>;

#[derive(Clone)]
pub(super) struct Cluster {
    /// Tells it from a copy, which has the same `disk`.
    pub id: u64,
    pub disk: String,
    pub ancestry: Ancestry,
    pub logs: BTreeMap<u64, Log>,
    /// Every cut of this cluster, after those of its ancestors up to the point where it forked from them.
    pub history: Vec<Arc<Taken>>,
    pub is_idle: bool,
}

#[derive(Clone, Default)]
pub(super) struct Log {
    /// Each entry, and the state after it. The first is slot 1.
    entries: Vec<(u64, u64)>,
    pub compacted: u64,
    /// Until then the group has no leader.
    pub leaderless_until: Time,
}

/// One cut.
pub(super) struct Taken {
    pub id: i64,
    pub wall_ms: i64,
    /// By the simulator's clock.
    pub at: Time,
    pub states: States,
}

/// The state after an entry.
pub(super) fn apply(state: u64, entry: u64) -> u64 {
    Rng::keyed(state, &[entry]).next_u64()
}

pub(super) fn decode(record: &Bytes) -> u64 {
    record.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

impl Cluster {
    /// With up to three groups, each of which has a first entry.
    pub fn new(id: u64, rng: &mut Rng) -> Cluster {
        let mut logs: BTreeMap<_, _> = (0..rng.between(1, 3)).map(|group| (group, Log::default())).collect();
        logs.values_mut().for_each(|log| log.append(rng.next_u64()));
        Cluster {
            id,
            disk: format!("{id:08x}"),
            ancestry: Ancestry::Unknown,
            logs,
            history: Vec::new(),
            is_idle: false,
        }
    }

    pub fn own(&self) -> Option<Own> {
        let Ancestry::Archiving(home) = &self.ancestry else { return None };
        Some(Own { timeline: home.timeline.clone(), writers: home.writers.clone(), is_here: true })
    }

    /// Changes the record, with an entry in group 0's log.
    pub fn record(&mut self, ancestry: Ancestry, rng: &mut Rng) {
        self.ancestry = ancestry;
        self.logs.entry(0).or_default().append(rng.next_u64());
    }

    pub fn layout(&self) -> Layout {
        let owner =
            |group: &u64| (*group, Owner { keyspace: format!("keyspace-{group}"), model: "etcd".to_owned() });
        let catalog = Bytes::from(format!("{:?}", self.logs.keys()));
        Layout { catalog, logged: self.logs.keys().map(owner).collect(), copied: BTreeMap::new() }
    }

    /// What a replica answers, with at most `count_max` entries.
    pub fn read(
        &self,
        now: Time,
        Wanted { group, after, fingerprint, last }: Wanted,
        count_max: u64,
    ) -> Read {
        let Some(log) = self.logs.get(&group).filter(|log| log.leaderless_until <= now && log.last() >= last)
        else {
            return Read::Unavailable;
        };
        if after > log.compacted
            && fingerprint.is_some_and(|known| known != log.entries[after as usize - 1].0)
        {
            return Read::Replaced;
        }
        let entries = &log.entries[after as usize..last.min(after + count_max) as usize];
        match entries.last() {
            Some((fingerprint, _)) if after >= log.compacted => {
                let records =
                    entries.iter().map(|(entry, _)| Bytes::copy_from_slice(&entry.to_le_bytes())).collect();
                Read::Entries { records, fingerprint: *fingerprint, changes: Vec::new() }
            }
            None if after > log.compacted => {
                let fingerprint = log.entries[after as usize - 1].0;
                Read::Entries { records: Vec::new(), fingerprint, changes: Vec::new() }
            }
            _ => Read::Compacted,
        }
    }
}

impl Log {
    pub fn last(&self) -> u64 {
        self.entries.len() as u64
    }

    pub fn state(&self) -> u64 {
        self.entries.last().map_or(0, |(_, state)| *state)
    }

    pub fn append(&mut self, entry: u64) {
        self.entries.push((entry, apply(self.state(), entry)));
    }

    /// Drops the last entries, as a repair from one replica may.
    pub fn truncate(&mut self, count: u64) {
        self.entries.truncate(self.last().saturating_sub(count).max(self.compacted + 1) as usize);
    }
}
