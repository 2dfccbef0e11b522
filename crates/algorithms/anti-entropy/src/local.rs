//! What all parts of a node share: its settings, its view of the members, its rows and its outbox.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use protocol::WriteSeq;
use types::{NodeId, Now, Rng, Time, WallTime, planted};

use crate::config::{Config, PAGE_BYTES, SENT_RECORD_BYTES_MAX};
use crate::context::Signer;
use crate::joining::Joining;
use crate::journal::StoreError;
use crate::message::{Body, Row, Sender, Version};
use crate::outbox::Outbox;
use crate::planted::Bugs;
use crate::progress::Progress;
use crate::record::Record;
use crate::ring::Ring;
use crate::store::Store;
use crate::tree::{Range, Summary};

/// What a node has done since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Records sent to replicas that a read found out of date.
    pub read_repairs: u64,
    /// Hints that their replica has confirmed.
    pub hints_delivered: u64,
    /// Hints dropped because their replica was down for too long, is leaving, or was removed.
    pub hints_expired: u64,
    /// Completed comparisons of the Merkle tree with a peer's.
    pub repair_rounds: u64,
    /// Rows that those comparisons changed here.
    pub rows_repaired: u64,
    /// Rows dropped after all their home replicas confirmed them.
    pub rows_handed_over: u64,
    /// Tombstones removed here.
    pub tombstones_removed: u64,
    /// Keys whose expired data was removed here in the background.
    pub keys_expired: u64,
}

/// What a node needs to know to let keys expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiryClock {
    /// A time that has certainly passed, whatever one member's clock says.
    pub passed: WallTime,
    /// The latest that the time can be; `None` until the clocks of a majority have been heard.
    pub latest: Option<WallTime>,
    /// Whether expired keys may be removed in the background. A mirror must leave that to its source.
    pub may_sweep: bool,
}

pub(crate) struct Local {
    pub id: NodeId,
    pub config: Config,
    pub ring: Ring,
    pub store: Store,
    pub joining: Joining,
    pub outbox: Outbox,
    pub progress: Progress,
    pub signer: Signer,
    pub rng: Rng,
    /// The time of the current input.
    pub now: Now,
    pub expiry: ExpiryClock,
    pub counters: Counters,
    pub bugs: Bugs,
    /// The members that the failure detector believes dead, and since when.
    down_since: BTreeMap<NodeId, Time>,
}

/// Rows for one message.
pub(crate) struct Page {
    pub rows: Vec<Row>,
    pub versions: Vec<Version>,
    /// How many of the wanted keys it deals with. Those without a row, or too large to send, are left out.
    pub consumed: usize,
    /// The size of its keys and records.
    pub bytes: usize,
}

impl Local {
    pub fn new(id: NodeId, config: Config, ring: Ring, mut store: Store, seed: u64, now: Now) -> Local {
        store.split_above = config.split_bytes;
        Local {
            id,
            signer: Signer::new(&config.secret),
            config,
            ring,
            outbox: Outbox::new(id, store.journal.last()),
            store,
            joining: Joining::default(),
            progress: Progress::default(),
            rng: Rng::new(seed),
            now,
            expiry: ExpiryClock { passed: WallTime(i64::MIN), latest: None, may_sweep: false },
            counters: Counters::default(),
            bugs: Bugs::default(),
            down_since: BTreeMap::new(),
        }
    }

    /// Deadlines up to this time have passed.
    pub fn passed(&self) -> WallTime {
        planted!(ExpiresByOwnClock in self.bugs => return self.now.wall);
        self.expiry.passed
    }

    pub fn set_alive(&mut self, member: NodeId, is_alive: bool) {
        if is_alive {
            self.down_since.remove(&member);
        } else if member != self.id {
            self.down_since.entry(member).or_insert(self.now.mono);
        }
    }

    pub fn is_alive(&self, member: NodeId) -> bool {
        !self.down_since.contains_key(&member)
    }

    pub fn is_down_for(&self, member: NodeId, duration: Duration) -> bool {
        self.down_since.get(&member).is_some_and(|since| self.now.mono.since(*since) >= duration)
    }

    /// Whether hints for this member are worth keeping.
    ///
    /// A leaving member gets none. It may have reported that it is drained, and a row sent now would miss later deletes.
    pub fn keeps_hints_for(&self, member: NodeId) -> bool {
        let is_recent = |since: &Time| self.now.mono.since(*since) <= self.config.hint_lifetime;
        self.config.hints
            && member != self.id
            && self.ring.takes_data(member)
            && self.down_since.get(&member).is_none_or(is_recent)
    }

    /// The partitions in which this node has rows without being a home replica.
    pub fn foreign_partitions(&self) -> impl Iterator<Item = (Range, Summary)> {
        let partitions = self.store.tree.children(Range::ROOT);
        partitions.filter(|(range, _)| !self.ring.homes(range.partition()).contains(&self.id))
    }

    /// Random, so that an answer to an earlier process of this node matches nothing.
    pub fn new_exchange(&mut self) -> u64 {
        self.rng.next_u64()
    }

    /// When to give up on a question that is asked now.
    pub fn deadline(&self) -> Time {
        self.now.mono + self.config.request_timeout
    }

    /// Sends once all writes so far are durable.
    pub fn send(&mut self, to: NodeId, exchange: u64, body: Body) {
        planted!(AcksBeforeDurable in self.bugs => return self.send_now(to, exchange, body));
        self.outbox.send(self.store.journal.last(), to, exchange, body);
    }

    /// Sends what shows nothing of this node's rows, without waiting for its disk.
    pub fn send_now(&mut self, to: NodeId, exchange: u64, body: Body) {
        self.outbox.send(WriteSeq::NONE, to, exchange, body);
    }

    pub fn answer(&mut self, sender: Sender, body: Body) {
        self.send(sender.node, sender.exchange, body);
    }

    /// Merges a record into the key's row, and says whether that changed it. A part comes with its `names`.
    pub fn merge(
        &mut self,
        key: &Bytes,
        record: &Record,
        names: Option<&BTreeSet<Bytes>>,
    ) -> Result<bool, StoreError> {
        let (loaded, mut merged) = self.store.load(key, names)?;
        merged.merge(record, self.bugs);
        self.store.save(key, &loaded, merged, loaded.own)
    }

    /// Notes that `member` has missed a write to this key.
    pub fn hint(&mut self, member: NodeId, key: &[u8]) -> Result<(), StoreError> {
        if self.keeps_hints_for(member) { self.store.add_hint(member, key) } else { Ok(()) }
    }

    /// The rows of as many of these keys as fit one message.
    pub fn page<'a>(&self, keys: impl IntoIterator<Item = &'a Bytes>) -> Result<Page, StoreError> {
        let mut page = Page { rows: Vec::new(), versions: Vec::new(), consumed: 0, bytes: 0 };
        for key in keys {
            page.consumed += 1;
            let (loaded, record) = self.store.load(key, None)?;
            let size = record.size();
            if loaded.summary.rows > 0 && size <= SENT_RECORD_BYTES_MAX {
                page.versions.push(Version { key: key.clone(), digest: loaded.summary.hash });
                page.bytes += key.len() + size;
                page.rows.push(Row { key: key.clone(), record });
            }
            if page.bytes >= PAGE_BYTES {
                break;
            }
        }
        Ok(page)
    }
}
