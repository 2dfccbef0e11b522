//! Whether a member can take one more replica and still accept writes, by the rule of its own admission (`capacity`).

use std::collections::BTreeMap;
use std::fmt;

use capacity::{checkpoint_bytes, journal_bytes, memory_share};
use types::NodeId;

use crate::group::Group;
use crate::keyspace::Keyspace;
use crate::signals::{Memory, Signals};

/// A replica takes up to twice its size on disk, for its log and its checkpoint.
const DISK_PER_BYTE: u64 = 2;

/// A move that is not needed leaves its target this much more disk, so that it does not have to be undone.
const SPARE_DISK_BYTES: u64 = 64 << 20;

/// What a member has too little of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lack {
    /// Memory.
    Memory,
    /// Disk space.
    Disk,
}

/// How much a member must still be able to grow after a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Margin {
    /// A sixteenth: for a repair, or to relieve a member that refuses writes.
    Narrow,
    /// A quarter: for balance.
    Wide,
}

/// What one replica takes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Demand {
    /// The position of its keyspace.
    pub(super) position: usize,
    pub(super) bytes: u64,
    pub(super) is_in_memory: bool,
    has_files: bool,
}

/// What one member holds and has left. A replica that is leaving counts until it is gone.
#[derive(Clone, Debug)]
pub(super) struct Room {
    memory: Option<Memory>,
    /// What it can still write, as it has reported that.
    disk_bytes: Option<u64>,
    /// What the replicas that are coming will take of that.
    incoming_disk_bytes: u64,
    replicas: usize,
    /// The size of its part of each keyspace in memory, by the keyspace's position.
    in_memory: BTreeMap<usize, u64>,
    in_memory_bytes: u64,
    /// The largest of those parts is the first to outgrow its share.
    largest_bytes: u64,
    largest_with_files_bytes: u64,
}

impl Demand {
    /// That of a replica of `group`, whose keyspace is at `position`.
    pub(crate) fn of(position: usize, keyspace: &Keyspace, group: &Group, signals: &Signals) -> Demand {
        Demand {
            position,
            bytes: signals.load(group.id).bytes,
            is_in_memory: signals.in_memory.contains(&group.id),
            has_files: !keyspace.is_memory_only(),
        }
    }

    /// That of a new, empty replica.
    pub(super) fn empty(position: usize) -> Demand {
        Demand { position, ..Demand::default() }
    }

    /// Makes the members' reports what they will be once the replica has moved.
    pub(crate) fn settle(self, from: Option<NodeId>, to: Option<NodeId>, signals: &mut Signals) {
        let ends = [(from, u64::saturating_add as fn(u64, u64) -> u64), (to, u64::saturating_sub)];
        for (member, change) in ends.into_iter().filter_map(|(member, change)| Some((member?, change))) {
            if let Some(room) = signals.disk_room.get_mut(&member) {
                *room = change(*room, self.disk_bytes());
            }
            if let Some(memory) = signals.memory.get_mut(&member) {
                memory.headroom_bytes = change(memory.headroom_bytes, self.memory_bytes());
            }
        }
    }

    fn disk_bytes(self) -> u64 {
        if self.has_files { DISK_PER_BYTE * self.bytes } else { 0 }
    }

    fn memory_bytes(self) -> u64 {
        if self.is_in_memory { self.bytes } else { 0 }
    }
}

impl Room {
    /// A member without replicas.
    pub(super) fn of(member: NodeId, signals: &Signals) -> Room {
        Room {
            memory: signals.memory.get(&member).copied(),
            disk_bytes: signals.disk_room.get(&member).copied(),
            incoming_disk_bytes: 0,
            replicas: 0,
            in_memory: BTreeMap::new(),
            in_memory_bytes: 0,
            largest_bytes: 0,
            largest_with_files_bytes: 0,
        }
    }

    /// Counts a replica that the member's report includes.
    pub(super) fn hold(&mut self, demand: Demand) {
        self.replicas += 1;
        if demand.is_in_memory {
            (self.largest_bytes, self.largest_with_files_bytes) = self.largest_with(demand);
            *self.in_memory.entry(demand.position).or_default() += demand.bytes;
            self.in_memory_bytes += demand.bytes;
        }
    }

    /// Sets room aside for a replica that is still to be copied.
    pub(super) fn reserve(&mut self, demand: Demand) {
        self.incoming_disk_bytes += demand.disk_bytes();
        if let Some(memory) = &mut self.memory {
            memory.headroom_bytes = memory.headroom_bytes.saturating_sub(demand.memory_bytes());
        }
    }

    /// Why the member cannot take one more replica; `None` if it can (`MovesFit`).
    pub(super) fn lack(&self, demand: Demand, margin: Margin) -> Option<Lack> {
        let (largest, largest_with_files) = self.largest_with(demand);
        let has_memory = |memory: Memory| {
            let others = margin.grown(self.in_memory_bytes + demand.bytes - largest);
            margin.grown(largest) <= memory_share(memory.capacity_bytes, others, self.in_memory.len() + 1)
                && margin.grown(demand.bytes) + journal_bytes(self.replicas + 1) <= memory.headroom_bytes
        };
        if demand.is_in_memory && !self.memory.is_none_or(has_memory) {
            return Some(Lack::Memory);
        }
        let spare = if margin == Margin::Wide { demand.disk_bytes() + SPARE_DISK_BYTES } else { 0 };
        let copies = self.incoming_disk_bytes + demand.disk_bytes() + spare;
        let needed = copies + checkpoint_bytes(margin.grown(largest_with_files));
        self.disk_bytes.is_some_and(|room| room <= needed).then_some(Lack::Disk)
    }

    /// Whether the member refuses writes for lack of this, with all that it holds and is about to.
    pub(super) fn is_short_of(&self, lack: Lack) -> bool {
        match lack {
            Lack::Memory => self.memory.is_some_and(|memory| {
                let others = self.in_memory_bytes - self.largest_bytes;
                self.largest_bytes > memory_share(memory.capacity_bytes, others, self.in_memory.len())
            }),
            Lack::Disk => self
                .disk_bytes
                .is_some_and(|room| room == 0 || room < checkpoint_bytes(self.largest_with_files_bytes)),
        }
    }

    /// Whether it is short of something that a replica of this kind needs.
    pub(super) fn refuses(&self, demand: Demand) -> bool {
        self.is_short_of(Lack::Disk) || demand.is_in_memory && self.is_short_of(Lack::Memory)
    }

    /// How much of what `demand` needs most is unused, for choosing among members that all have enough.
    pub(super) fn unused_bytes(&self, demand: Demand) -> u64 {
        match self.memory.filter(|_| demand.is_in_memory) {
            Some(memory) => memory.capacity_bytes.saturating_sub(self.in_memory_bytes),
            None => self.disk_bytes.unwrap_or(u64::MAX).saturating_sub(self.incoming_disk_bytes),
        }
    }

    /// Its largest part of a keyspace in memory with one more replica, and the largest that has checkpoints.
    fn largest_with(&self, demand: Demand) -> (u64, u64) {
        let own = self.in_memory.get(&demand.position).copied().unwrap_or(0) + demand.memory_bytes();
        let with_files = if demand.has_files { own } else { 0 };
        (self.largest_bytes.max(own), self.largest_with_files_bytes.max(with_files))
    }
}

impl Margin {
    fn grown(self, bytes: u64) -> u64 {
        bytes + if self == Margin::Wide { bytes / 4 } else { bytes / 16 }
    }
}

impl fmt::Display for Lack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Lack::Memory => "memory",
            Lack::Disk => "disk space",
        })
    }
}
