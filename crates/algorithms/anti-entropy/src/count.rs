//! Counts the members of a set, or the fields of a hash, without sending the key.
//!
//! Each home replica answers with its count and the digest of its record. R equal digests mean R equal records, whose merge is that
//! record again, so their count is that of a quorum read. In every other case the reply has no count, and the caller reads the whole key.
//! That read also deals with stand-ins, other types, deadlines and stale replicas.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use types::{NodeId, Time, planted, wire_fields};

use crate::entry::{Entry, Kind};
use crate::joining;
use crate::journal::StoreError;
use crate::local::Local;
use crate::message::{Body, Sender};
use crate::request::{RequestId, Response};
use crate::ring::partition_of;

/// How often replicas that differ are asked again. They mostly differ by a write that is on its way, and asking costs little.
const REPEATS_MAX: u8 = 3;

/// A replica's answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NameCount {
    digest: u64,
    names: u64,
}

wire_fields! { NameCount { digest, names } }

/// The counts that this node coordinates, by their exchange.
#[derive(Default)]
pub(crate) struct CountReads {
    reads: BTreeMap<u64, CountRead>,
    timers: BTreeSet<(Time, u64)>,
}

struct CountRead {
    client: RequestId,
    key: Bytes,
    kind: Kind,
    /// R.
    needed: usize,
    /// The replicas that have answered with each digest. An earlier answer stays valid: it was given after the request began.
    agreeing: BTreeMap<u64, BTreeSet<NodeId>>,
    /// Those that have answered since they were last asked.
    answered: BTreeSet<NodeId>,
    repeats_left: u8,
    due: Time,
}

impl CountReads {
    pub fn len(&self) -> usize {
        self.reads.len()
    }

    pub fn next_timeout(&self) -> Option<Time> {
        self.timers.first().map(|(due, _)| *due)
    }

    /// Asks the home replicas, of which `needed` must agree.
    pub fn start(&mut self, local: &mut Local, client: RequestId, key: Bytes, kind: Kind, needed: usize) {
        let homes = local.ring.homes(partition_of(&key));
        let alive: Vec<NodeId> = homes.iter().copied().filter(|home| local.is_alive(*home)).collect();
        if alive.len() < needed {
            return reply(local, client, None);
        }
        let exchange = local.new_exchange();
        for home in alive {
            local.send_now(home, exchange, Body::FetchCount { key: key.clone(), kind });
        }
        // A lost message is not sent again. The whole read that follows has its own retries.
        let due = local.now.mono + local.config.retry_interval();
        let read = CountRead {
            client,
            key,
            kind,
            needed,
            agreeing: BTreeMap::new(),
            answered: BTreeSet::new(),
            repeats_left: REPEATS_MAX,
            due,
        };
        self.timers.insert((due, exchange));
        self.reads.insert(exchange, read);
    }

    pub fn on_fetched(&mut self, local: &mut Local, from: Sender, count: Option<NameCount>) {
        let Some(read) = self.reads.get_mut(&from.exchange) else { return };
        let Some(NameCount { digest, names }) = count else { return self.finish(local, from.exchange, None) };
        planted!(CountsAtOneReplica in local.bugs => return self.finish(local, from.exchange, Some(names)));
        let agreeing = read.agreeing.entry(digest).or_default();
        agreeing.insert(from.node);
        if agreeing.len() >= read.needed {
            return self.finish(local, from.exchange, Some(names));
        }
        read.answered.insert(from.node);
        if read.answered.len() < read.needed {
            return;
        }
        // The remaining replicas may be slow, so the read does not wait for them. Their answers count if they come in time.
        if read.repeats_left == 0 {
            return self.finish(local, from.exchange, None);
        }
        read.repeats_left -= 1;
        for node in std::mem::take(&mut read.answered) {
            local.send_now(node, from.exchange, Body::FetchCount { key: read.key.clone(), kind: read.kind });
        }
    }

    pub fn handle_timeout(&mut self, local: &mut Local) {
        while let Some(&(due, exchange)) = self.timers.first()
            && due <= local.now.mono
        {
            self.finish(local, exchange, None);
        }
    }

    fn finish(&mut self, local: &mut Local, exchange: u64, count: Option<u64>) {
        let read =
            self.reads.remove(&exchange).expect("only a read in progress has a timer or takes an answer");
        self.timers.remove(&(read.due, exchange));
        reply(local, read.client, count);
    }
}

fn reply(local: &mut Local, client: RequestId, count: Option<u64>) {
    local.outbox.reply(client, Ok(Response { count, ..Response::default() }));
}

/// Answers as a replica, once the row is durable.
pub(crate) fn on_fetch(local: &mut Local, from: Sender, key: &[u8], kind: Kind) -> Result<(), StoreError> {
    if joining::counts_for(local, partition_of(key)) {
        let count = count_here(local, key, kind)?;
        local.outbox.send(
            local.store.last_write_of(key),
            from.node,
            from.exchange,
            Body::FetchedCount { count },
        );
    }
    Ok(())
}

/// `None` if the key has another type, or if a deadline may hide some of its entries.
fn count_here(local: &mut Local, key: &[u8], kind: Kind) -> Result<Option<NameCount>, StoreError> {
    let (loaded, record) = local.store.load(key, Some(&BTreeSet::new()))?;
    let latest = record.time_passed(local.passed()).max(local.expiry.latest.unwrap_or(local.now.wall));
    if loaded.has_other_kind(&record, Some(kind)) || record.sweep_time().is_some_and(|due| due <= latest) {
        return Ok(None);
    }
    let names = match loaded.split {
        Some(split) => local.store.names_in_buckets(split.id)?,
        None => names_among(&record.entries),
    };
    Ok(Some(NameCount { digest: loaded.summary.hash, names }))
}

/// How many members or fields have a value. Concurrent writes leave several entries for one name.
pub(crate) fn names_among(entries: &[Entry]) -> u64 {
    let names = entries.iter().filter(|entry| entry.is_data()).filter_map(Entry::name);
    names.collect::<BTreeSet<_>>().len() as u64
}
