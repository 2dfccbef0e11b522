//! The relay log: what a mirror has received and not yet applied, in a replicated keyspace of its own.
//!
//! ```text
//!   head          how far it is received        item/SEQUENCE   a step of a shard, a list of keyspaces, or rows
//!   progress      how far it is applied         cut/SEQUENCE    the items before it make a consistent state
//!   login, report, compare
//! ```
//!
//! `head` and `progress` are only replaced by compare-and-set, so a deposed leader changes nothing. Sequence numbers never repeat.

use std::time::Duration;

use bytes::Bytes;
use keyspaces::{RELAY, Spec};
use kv::{Caller, Command, DeleteRangeRequest, RangeRequest, RequestOp, Response, Revision, TxnRequest};
use serde::{Deserialize, Serialize};
use service_kit::ops;
use types::Wire;

use crate::api::Comparison;
use crate::protocol::{Cursor, Login, decode};
use crate::role::{Part, Shard};
use crate::{Mirror, Result, unavailable};

const HEAD: &str = "head";
const PROGRESS: &str = "progress";
const LOGIN: &str = "login";
const REPORT: &str = "report";
const COMPARE: &str = "compare";
const ITEMS: &str = "item/";
const CUTS: &str = "cut/";

/// A batch of items ends at either limit.
const BATCH_ITEMS: usize = 32;
const BATCH_BYTES: usize = 4 << 20;
/// One read of cuts covers this many sequence numbers.
const CUT_WINDOW: u64 = 256;

#[derive(Clone)]
pub(crate) struct Relay {
    store: kv_store::Handle,
    timeout: Duration,
}

/// A value, and the revision that its replacement must compare.
#[derive(Clone, Default)]
pub(crate) struct Stored<T> {
    pub(crate) value: T,
    revision: Revision,
}

#[derive(Clone, Default)]
pub(crate) struct Head {
    /// The `Role::relay` that the contents belong to.
    pub(crate) relay: u64,
    /// Of the last item or cut.
    pub(crate) sequence: u64,
    /// Of all items so far.
    pub(crate) bytes: u64,
    /// The last cut.
    pub(crate) moment: Option<Moment>,
    /// A hash of the last list of keyspaces.
    pub(crate) keyspaces: u64,
    /// The shards that have a whole checkpoint.
    pub(crate) positions: Vec<Position>,
    pub(crate) rings: Vec<Ring>,
}

#[derive(Clone)]
pub(crate) struct Position {
    pub(crate) shard: Shard,
    pub(crate) cursor: Cursor,
}

#[derive(Clone)]
pub(crate) struct Ring {
    pub(crate) part: Part,
    /// Whether all its pages were received once.
    pub(crate) is_copied: bool,
}

#[derive(Clone, Default)]
pub(crate) struct Progress {
    /// No driver of an earlier generation of the role may move `target`.
    pub(crate) fence: u64,
    /// Items up to here may have been applied, and all of them will be.
    pub(crate) target: Mark,
    /// Items up to this sequence number have been.
    pub(crate) applied: u64,
    pub(crate) bytes: u64,
    /// The last cut that was reached.
    pub(crate) moment: Option<Moment>,
}

/// A place in the log. Only a cut has a moment.
#[derive(Clone, Copy, Default)]
pub(crate) struct Mark {
    pub(crate) sequence: u64,
    pub(crate) moment: Option<Moment>,
}

/// When a cut was taken, in milliseconds since 1970.
#[derive(Clone, Copy)]
pub(crate) struct Moment {
    pub(crate) source_ms: i64,
    /// By the mirror's clock, and never later than it was.
    pub(crate) own_ms: i64,
}

#[derive(Clone)]
pub(crate) struct Item {
    /// One of the constants.
    pub(crate) kind: u8,
    pub(crate) shard: Shard,
    pub(crate) body: Bytes,
}

impl Item {
    /// An `Action`.
    pub(crate) const STEP: u8 = 0;
    /// The source's `Keyspaces`.
    pub(crate) const KEYSPACES: u8 = 1;
    /// A `MirroredPage`.
    pub(crate) const PAGE: u8 = 2;
    /// The source's slot at which digests are compared.
    pub(crate) const DIGEST: u8 = 3;

    pub(crate) fn new(kind: u8, shard: &Shard, body: &impl Wire) -> Item {
        Item { kind, shard: shard.clone(), body: body.to_bytes() }
    }
}

/// What the driver has found, for the status on every member.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// The role's generation that `error` belongs to.
    pub(crate) generation: u64,
    pub(crate) error: Option<String>,
    pub(crate) digests: Option<Comparison>,
}

types::wire_fields! {
    Head { relay, sequence, bytes, moment, keyspaces, positions, rings }
    Position { shard, cursor }
    Ring { part, is_copied }
    Progress { fence, target, applied, bytes, moment }
    Mark { sequence, moment }
    Moment { source_ms, own_ms }
    Item { kind, shard, body }
}

/// The next head, with the rows that lead up to it.
pub(crate) struct Appender {
    pub(crate) head: Head,
    revision: Revision,
    rows: Vec<RequestOp>,
    pending_bytes: usize,
}

impl Appender {
    pub(crate) fn push(&mut self, item: &Item) {
        self.head.sequence += 1;
        self.head.bytes += item.body.len() as u64;
        self.pending_bytes += item.body.len();
        self.rows.push(ops::put(key(ITEMS, self.head.sequence), item.to_bytes()));
    }

    pub(crate) fn push_cut(&mut self, moment: Moment) {
        (self.head.sequence, self.head.moment) = (self.head.sequence + 1, Some(moment));
        self.rows.push(ops::put(
            key(CUTS, self.head.sequence),
            Mark { sequence: self.head.sequence, moment: Some(moment) }.to_bytes(),
        ));
    }

    pub(crate) fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }
}

impl Mirror {
    pub(crate) fn relay(&self) -> Result<Relay> {
        let store = self
            .keyspaces()
            .relay()
            .ok_or_else(|| unavailable(format_args!("keyspace {RELAY} does not run on this member")))?;
        Ok(Relay { store, timeout: self.timeout() })
    }

    /// Creates the keyspace unless it exists. As for any new keyspace, every member must be up then.
    pub(crate) async fn ensure_relay(&self) -> Result<Relay> {
        let keyspaces = self.keyspaces();
        let spec = Spec::new(RELAY, RELAY, keyspaces.default_store().protocol().0);
        match keyspaces.current_catalog().await.map_err(unavailable)?.keyspace(RELAY) {
            Some(found) if found.model != RELAY => {
                return Err(service_kit::ApiError::conflict(format_args!(
                    "a mirror needs the name of keyspace {RELAY}"
                )));
            }
            Some(_) => {}
            None => {
                let create = |catalog: &keyspaces::Catalog, members: &[keyspaces::Member]| match catalog
                    .keyspace(RELAY)
                {
                    Some(_) => Ok(catalog.clone()),
                    None => Ok(catalog.create(&spec, members)?),
                };
                keyspaces.update_catalog_for_mirror(&create).await.map_err(unavailable)?;
            }
        }
        let started = tokio::time::timeout(self.timeout(), keyspaces.wait_for(RELAY)).await;
        started.map_err(|_| {
            unavailable(format_args!("keyspace {RELAY} was created, and starts once every member is up"))
        })?;
        self.relay()
    }
}

impl Relay {
    pub(crate) fn has_failed(&self) -> bool {
        self.store.has_failed()
    }

    pub(crate) async fn barrier(&self) -> Result<()> {
        self.store.read_barrier(self.timeout).await.map_err(unavailable)
    }

    fn range(&self, request: &RangeRequest) -> Result<Vec<kv::KeyValue>> {
        Ok(self.store.reader().range(request).map_err(unavailable)?.1.kvs)
    }

    fn get<T: Wire + Default>(&self, key: &'static str) -> Result<Stored<T>> {
        let Some(row) = self.range(&ops::key_range(key))?.pop() else { return Ok(Stored::default()) };
        Ok(Stored { value: decode(row.value)?, revision: row.mod_revision })
    }

    /// Returns the new revision.
    async fn write(
        &self,
        unchanged: &[(&'static str, Revision)],
        success: Vec<RequestOp>,
    ) -> Result<Revision> {
        let compare = unchanged.iter().map(|(key, revision)| ops::unchanged(*key, *revision)).collect();
        let command = Command::Txn(TxnRequest { compare, success, failure: Vec::new() }).by(Caller::Server);
        let applied = self.store.propose(command, self.timeout).await.map_err(unavailable)?;
        match applied.result.map_err(unavailable)? {
            Response::Txn(response) if response.succeeded => Ok(applied.revision),
            _ => Err(unavailable("another member has written to the relay log")),
        }
    }

    /// As this member has applied it; likewise for the other reads that do not wait.
    pub(crate) fn head(&self) -> Result<Head> {
        Ok(self.get(HEAD)?.value)
    }

    pub(crate) fn progress(&self) -> Result<Stored<Progress>> {
        self.get(PROGRESS)
    }

    pub(crate) async fn login(&self) -> Result<Login> {
        self.barrier().await?;
        Ok(self.get(LOGIN)?.value)
    }

    pub(crate) async fn set_login(&self, login: &Login) -> Result<()> {
        self.write(&[], vec![ops::put(LOGIN, login.to_bytes())]).await.map(drop)
    }

    pub(crate) fn report(&self) -> Report {
        self.get::<Bytes>(REPORT)
            .ok()
            .and_then(|report| serde_json::from_slice(&report.value).ok())
            .unwrap_or_default()
    }

    pub(crate) async fn update_report(&self, change: impl FnOnce(&mut Report)) -> Result<()> {
        let (revision, mut report) = (self.get::<Bytes>(REPORT)?.revision, self.report());
        change(&mut report);
        if report != self.report() {
            let value = Bytes::from(serde_json::to_vec(&report).map_err(unavailable)?).to_bytes();
            self.write(&[(REPORT, revision)], vec![ops::put(REPORT, value)]).await?;
        }
        Ok(())
    }

    /// When an operator last asked for a comparison.
    pub(crate) fn comparison_wanted_ms(&self) -> i64 {
        self.get(COMPARE).map_or(0, |wanted| wanted.value)
    }

    pub(crate) async fn want_comparison(&self, time_ms: i64) -> Result<()> {
        self.write(&[], vec![ops::put(COMPARE, time_ms.to_bytes())]).await.map(drop)
    }

    /// Empties the log for the generation `relay`, unless that or a later one has begun. `fill` adds its first rows.
    pub(crate) async fn begin(&self, relay: u64, fill: impl FnOnce(&mut Appender)) -> Result<()> {
        self.barrier().await?;
        let (old, progress) = (self.get::<Head>(HEAD)?, self.progress()?);
        if old.value.relay >= relay {
            return Ok(());
        }
        let sequence = old.value.sequence;
        let fresh = Progress {
            fence: relay,
            target: Mark { sequence, moment: None },
            applied: sequence,
            ..Progress::default()
        };
        let mut rows = forget_upto(sequence);
        rows.extend([ops::delete(REPORT), ops::put(PROGRESS, fresh.to_bytes())]);
        let mut appender = Appender {
            head: Head { relay, sequence, ..Head::default() },
            revision: old.revision,
            rows,
            pending_bytes: 0,
        };
        fill(&mut appender);
        appender.rows.push(ops::put(HEAD, appender.head.to_bytes()));
        self.write(&[(HEAD, old.revision), (PROGRESS, progress.revision)], appender.rows).await.map(drop)
    }

    pub(crate) async fn appender(&self, relay: u64) -> Result<Appender> {
        self.barrier().await?;
        let Stored { value: head, revision } = self.get::<Head>(HEAD)?;
        match head.relay == relay {
            true => Ok(Appender { head, revision, rows: Vec::new(), pending_bytes: 0 }),
            false => Err(unavailable("the relay log belongs to another source")),
        }
    }

    /// After an error the appender must be dropped.
    pub(crate) async fn flush(&self, appender: &mut Appender) -> Result<()> {
        let room = budget::disk::admit(std::mem::take(&mut appender.pending_bytes) as u64);
        room.map_err(|shortage| unavailable(format_args!("the relay log has no room: {}", shortage.cause)))?;
        let mut rows = std::mem::take(&mut appender.rows);
        rows.push(ops::put(HEAD, appender.head.to_bytes()));
        appender.revision = self.write(&[(HEAD, appender.revision)], rows).await?;
        Ok(())
    }

    /// Stores `progress`, and deletes what it has applied.
    pub(crate) async fn advance(&self, progress: &mut Stored<Progress>) -> Result<()> {
        let mut rows = forget_upto(progress.value.applied);
        rows.push(ops::put(PROGRESS, progress.value.to_bytes()));
        progress.revision = self.write(&[(PROGRESS, progress.revision)], rows).await?;
        Ok(())
    }

    /// Frees the space of what was deleted.
    pub(crate) async fn compact(&self) -> Result<()> {
        let command = Command::Compact { revision: self.store.revision() }.by(Caller::Server);
        self.store.propose(command, self.timeout).await.map(drop).map_err(unavailable)
    }

    /// The next items after `after` and up to `last`, each with its sequence number. Also returns whether they are all.
    pub(crate) fn items(&self, after: u64, last: u64) -> Result<(Vec<(u64, Item)>, bool)> {
        let (mut items, mut bytes) = (Vec::new(), 0);
        // One by one: a range would count the keys of the whole backlog, and cannot be limited in bytes.
        for sequence in after + 1..=last {
            if items.len() == BATCH_ITEMS || bytes >= BATCH_BYTES {
                return Ok((items, false));
            }
            // The other numbers are those of cuts.
            if let Some(row) = self.range(&ops::key_range(key(ITEMS, sequence)))?.pop() {
                bytes += row.value.len();
                items.push((sequence, decode(row.value)?));
            }
        }
        Ok((items, true))
    }

    /// The last of the consecutive cuts after `after` that are due.
    pub(crate) fn last_cut(&self, after: u64, is_due: impl Fn(Moment) -> bool) -> Result<Option<Mark>> {
        let mut last = None;
        // In windows, since a range counts all its keys whatever its limit, and a long delay leaves many.
        for first in (after + 1..=self.head()?.sequence).step_by(CUT_WINDOW as usize) {
            let request =
                RangeRequest { range_end: key(CUTS, first + CUT_WINDOW), ..ops::key_range(key(CUTS, first)) };
            for row in self.range(&request)? {
                match decode::<Mark>(row.value)? {
                    mark if mark.moment.is_some_and(&is_due) => last = Some(mark),
                    _ => return Ok(last),
                }
            }
        }
        Ok(last)
    }
}

fn key(prefix: &str, sequence: u64) -> Bytes {
    [prefix.as_bytes(), &sequence.to_be_bytes()].concat().into()
}

fn forget_upto(sequence: u64) -> Vec<RequestOp> {
    let range = |prefix| DeleteRangeRequest {
        key: key(prefix, 0),
        range_end: key(prefix, sequence + 1),
        ..DeleteRangeRequest::default()
    };
    vec![RequestOp::DeleteRange(range(ITEMS)), RequestOp::DeleteRange(range(CUTS))]
}
