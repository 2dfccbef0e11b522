//! The relay log: what a mirror has received and not yet applied, in a replicated keyspace of its own.
//!
//! ```text
//!   head          how far it is received        item/SEQUENCE   a step of a shard, a list of keyspaces, or rows
//!   progress      how far it is applied         cut/SEQUENCE    the items before it make a consistent state
//!   login, members, copies, report, compare     item/SEQUENCE INDEX   the pieces of a large item, stored before it
//! ```
//!
//! `head` and `progress` are only replaced by compare-and-set, so a deposed leader changes nothing. Sequence numbers never repeat.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use etcd_machine::{
    Caller, Command, DeleteRangeRequest, RangeRequest, RequestOp, Response, Revision, TxnRequest,
};
use keyspaces::{RELAY, Spec};
use recovery_core::mirror::{Mark, Moment, Part, Progress, Role, Shard};
use serde::{Deserialize, Serialize};
use service_kit::ops;
use sim_hooks::knob;
use types::{Reader, Wire, WireError, assert_invariant};

use crate::api::Comparison;
use crate::error::{Refusal, RelayError};
use crate::protocol::{Cursor, Login};
use crate::{Mirror, Result, transit_time};

const HEAD: &str = "head";
const PROGRESS: &str = "progress";
const LOGIN: &str = "login";
const MEMBERS: &str = "members";
const COPIES: &str = "copies";
const REPORT: &str = "report";
const COMPARE: &str = "compare";
const ITEMS: &str = "item/";
const CUTS: &str = "cut/";

knob! {
    /// A batch of items ends at either limit.
    const BATCH_ITEMS: usize = 32, simulated: 2..=8;
}
const BATCH_BYTES: u64 = 4 << 20;
knob! {
    /// A larger item is written in pieces. The relay log's replicas hold several copies of each write while they log, send and apply it.
    pub(crate) const PIECE_BYTES: usize = 1 << 20, simulated: 8 << 10..=64 << 10;
    /// One read of cuts covers this many sequence numbers.
    const CUT_WINDOW: u64 = 256, simulated: 1..=8;
}

#[derive(Clone)]
pub(crate) struct Relay {
    store: etcd_store::Handle,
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

#[derive(Clone)]
pub(crate) struct Item {
    pub(crate) kind: Kind,
    pub(crate) shard: Shard,
    pub(crate) body: Bytes,
}

/// What the body of an item is. The numbers are stored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// An `Action`.
    Step = 0,
    /// The source's `Keyspaces`.
    Keyspaces = 1,
    /// A `Page`.
    Page = 2,
    /// The source's slot at which digests are compared.
    Digest = 3,
}

impl Kind {
    const ALL: [Kind; 4] = [Kind::Step, Kind::Keyspaces, Kind::Page, Kind::Digest];

    /// Such an item cannot be repeated after later items, nor earlier items after it. So it is a batch of its own.
    fn stands_alone(self) -> bool {
        matches!(self, Kind::Keyspaces | Kind::Page)
    }
}

impl Item {
    pub(crate) fn new(kind: Kind, shard: &Shard, body: &impl Wire) -> Item {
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
    /// Whether `error` is a step that a group has declined.
    pub(crate) is_declined: bool,
    pub(crate) digests: Option<Comparison>,
}

/// Where the source of `timeline` has answered, besides the URLs that the operator named.
#[derive(Default)]
pub(crate) struct SourceMembers {
    pub(crate) timeline: u64,
    pub(crate) urls: Vec<String>,
}

/// The newest of an archive's copies of a ring that the relay log has begun to receive.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReceivedCopy {
    /// The ring's id.
    pub(crate) ring: u64,
    /// The timeline's time, which never goes back.
    pub(crate) time_ms: i64,
    /// Whether all its pages were received.
    pub(crate) is_whole: bool,
}

/// They are not in the head, because release 0.7.0 must be able to read that.
#[derive(Default)]
struct ReceivedCopies {
    /// The `Role::relay` that they belong to.
    relay: u64,
    copies: Vec<ReceivedCopy>,
}

types::wire_fields! {
    SourceMembers { timeline, urls }
    ReceivedCopy { ring, time_ms, is_whole }
    ReceivedCopies { relay, copies }
    Head { relay, sequence, bytes, moment, keyspaces, positions, rings }
    Position { shard, cursor }
    Ring { part, is_copied }
}

/// The row of an item.
enum Row {
    Whole(Item),
    /// The item's body is empty, and has so many bytes in the rows of its pieces.
    InPieces(Item, u64),
}

/// Takes the place of a [`Kind`].
const IN_PIECES: u8 = 4;

impl Wire for Row {
    fn encode(&self, out: &mut Vec<u8>) {
        let (Row::Whole(item) | Row::InPieces(item, _)) = self;
        if let Row::InPieces(_, size_bytes) = self {
            out.push(IN_PIECES);
            size_bytes.encode(out);
        }
        out.push(item.kind as u8);
        item.shard.encode(out);
        item.body.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Row, WireError> {
        let item = |tag, input: &mut Reader| {
            let kind = Kind::ALL.into_iter().find(|kind| *kind as u8 == tag);
            let kind = kind.ok_or(WireError::Tag { what: "item of a relay log", tag })?;
            Ok(Item { kind, shard: Wire::decode(input)?, body: Wire::decode(input)? })
        };
        match u8::decode(input)? {
            IN_PIECES => {
                let size_bytes = u64::decode(input)?;
                item(u8::decode(input)?, input).map(|item| Row::InPieces(item, size_bytes))
            }
            tag => item(tag, input).map(Row::Whole),
        }
    }
}

/// Items that can be applied together.
pub(crate) struct Batch {
    /// By their sequence numbers.
    pub(crate) items: BTreeMap<u64, Item>,
    /// The sequence number up to which they are all.
    pub(crate) last: u64,
    /// The size of their bodies.
    pub(crate) bytes: u64,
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
        self.push_row(&Row::Whole(item.clone()), item.body.len());
    }

    fn push_row(&mut self, row: &Row, body_bytes: usize) {
        self.head.sequence += 1;
        self.head.bytes += body_bytes as u64;
        self.pending_bytes += body_bytes;
        self.rows.push(ops::put(key(ITEMS, self.head.sequence), row.to_bytes()));
    }

    pub(crate) fn push_cut(&mut self, moment: Moment) {
        self.head.sequence += 1;
        self.head.moment = Some(moment);
        let mark = Mark { sequence: self.head.sequence, moment: Some(moment) };
        self.rows.push(ops::put(key(CUTS, mark.sequence), mark.to_bytes()));
    }

    pub(crate) fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }
}

impl Mirror {
    pub(crate) fn relay(&self) -> Result<Relay> {
        let store = self.keyspaces().relay().ok_or(RelayError::Absent)?;
        Ok(Relay { store, timeout: self.timeout() })
    }

    /// Creates the keyspace unless it exists. As for any new keyspace, every member must be up then.
    pub(crate) async fn ensure_relay(&self) -> Result<Relay> {
        let keyspaces = self.keyspaces();
        let spec = Spec::new(RELAY, RELAY, keyspaces.default_store().protocol().0);
        match keyspaces.current_catalog().await?.keyspace(RELAY) {
            Some(found) if found.model != RELAY => return Err(Refusal::RelayNameTaken.into()),
            Some(_) => {}
            None => {
                let create = |catalog: &keyspaces::Catalog, members: &[keyspaces::Member]| match catalog
                    .keyspace(RELAY)
                {
                    Some(_) => Ok(catalog.clone()),
                    None => Ok(catalog.create(&spec, members)?),
                };
                keyspaces.update_catalog_for_mirror(&create).await?;
            }
        }
        let started = tokio::time::timeout(self.timeout(), keyspaces.wait_for(RELAY)).await;
        started.map_err(|_| RelayError::NotStarted)?;
        self.relay()
    }
}

impl Relay {
    pub(crate) fn has_failed(&self) -> bool {
        self.store.has_failed()
    }

    pub(crate) async fn barrier(&self) -> Result<()> {
        Ok(self.store.read_barrier(self.timeout).await.map_err(RelayError::Barrier)?)
    }

    fn range(&self, request: &RangeRequest) -> Result<Vec<etcd_machine::KeyValue>> {
        Ok(self.store.reader().range(request).map_err(RelayError::Read)?.1.kvs)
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
        let bytes = success.iter().map(|op| if let RequestOp::Put(put) = op { put.value.len() } else { 0 });
        let timeout = self.timeout + transit_time(bytes.sum());
        let command = Command::Txn(TxnRequest { compare, success, failure: Vec::new() }).by(Caller::Server);
        let applied = self.store.propose(command, timeout).await.map_err(RelayError::Write)?;
        match applied.result.map_err(RelayError::Refused)? {
            Response::Txn(response) if response.succeeded => Ok(applied.revision),
            _ => Err(RelayError::Overtaken.into()),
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

    /// Those of the cluster that `role` follows, or has taken the place of.
    pub(crate) fn source_members(&self, role: &Role) -> Result<Vec<String>> {
        let SourceMembers { timeline, urls } = self.get(MEMBERS)?.value;
        let is_peer = (role.follows() && role.timeline == timeline) || role.succeeds(timeline);
        Ok(if is_peer { urls } else { Vec::new() })
    }

    pub(crate) async fn set_source_members(&self, members: &SourceMembers) -> Result<()> {
        self.write(&[], vec![ops::put(MEMBERS, members.to_bytes())]).await.map(drop)
    }

    /// Those of the generation `relay`.
    pub(crate) fn received_copies(&self, relay: u64) -> Result<Vec<ReceivedCopy>> {
        let stored = self.get::<ReceivedCopies>(COPIES)?.value;
        Ok(if stored.relay == relay { stored.copies } else { Vec::new() })
    }

    /// Replaces its ring's earlier copy, and flushes.
    pub(crate) async fn store_copy(&self, appender: &mut Appender, copy: ReceivedCopy) -> Result<()> {
        let Head { relay, rings, .. } = &appender.head;
        let mut copies = self.received_copies(*relay)?;
        copies.retain(|it| it.ring != copy.ring && rings.iter().any(|ring| ring.part.id == it.ring));
        copies.push(copy);
        appender.rows.push(ops::put(COPIES, ReceivedCopies { relay: *relay, copies }.to_bytes()));
        self.flush(appender).await
    }

    /// Whether the row `sequence` is an item that is not applied. Only a later cut lets it be.
    pub(crate) fn awaits_cut(&self, sequence: u64) -> Result<bool> {
        // The progress last, since a cut's row is deleted with the progress that passes it.
        let is_cut = !self.range(&ops::key_range(key(CUTS, sequence)))?.is_empty();
        Ok(!is_cut && self.progress()?.value.applied() < sequence)
    }

    pub(crate) fn report(&self) -> Report {
        self.get::<Bytes>(REPORT)
            .ok()
            .and_then(|report| serde_json::from_slice(&report.value).ok())
            .unwrap_or_default()
    }

    pub(crate) async fn update_report(&self, change: impl FnOnce(&mut Report)) -> Result<()> {
        let revision = self.get::<Bytes>(REPORT)?.revision;
        let mut report = self.report();
        change(&mut report);
        if report != self.report() {
            let value = Bytes::from(serde_json::to_vec(&report).expect("a report has no map")).to_bytes();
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
        let old = self.get::<Head>(HEAD)?;
        let progress = self.progress()?;
        if old.value.relay >= relay {
            return Ok(());
        }
        let sequence = old.value.sequence;
        let mut rows = forget_upto(sequence);
        rows.extend([ops::delete(REPORT), ops::put(PROGRESS, Progress::new(relay, sequence).to_bytes())]);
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
            false => Err(RelayError::OtherSource.into()),
        }
    }

    /// After an error the appender must be dropped.
    pub(crate) async fn flush(&self, appender: &mut Appender) -> Result<()> {
        let room = budget::disk::admit(std::mem::take(&mut appender.pending_bytes) as u64);
        room.map_err(RelayError::NoRoom)?;
        let mut rows = std::mem::take(&mut appender.rows);
        rows.push(ops::put(HEAD, appender.head.to_bytes()));
        appender.revision = self.write(&[(HEAD, appender.revision)], rows).await?;
        Ok(())
    }

    /// Appends a large item. Each piece is a write of its own that replaces the head, so a deposed leader cannot mix its pieces in. Pieces
    /// whose item never follows are overwritten by the next large item, or deleted with the next item.
    pub(crate) async fn push_in_pieces(&self, appender: &mut Appender, item: Item) -> Result<()> {
        let size_bytes = item.body.len();
        for (index, start) in (0..).zip((0..size_bytes).step_by(PIECE_BYTES.get())) {
            let piece = item.body.slice(start..size_bytes.min(start + PIECE_BYTES.get()));
            appender.pending_bytes += piece.len();
            appender.rows.push(ops::put(piece_key(appender.head.sequence + 1, index), piece));
            self.flush(appender).await?;
        }
        appender.push_row(&Row::InPieces(Item { body: Bytes::new(), ..item }, size_bytes as u64), size_bytes);
        Ok(())
    }

    /// Stores `progress`, and deletes what it has applied.
    pub(crate) async fn advance(&self, progress: &mut Stored<Progress>) -> Result<()> {
        let mut rows = forget_upto(progress.value.applied());
        rows.push(ops::put(PROGRESS, progress.value.to_bytes()));
        progress.revision = self.write(&[(PROGRESS, progress.revision)], rows).await?;
        Ok(())
    }

    /// Frees the space of what was deleted.
    pub(crate) async fn compact(&self) -> Result<()> {
        let command = Command::Compact { revision: self.store.revision() }.by(Caller::Server);
        self.store.propose(command, self.timeout).await.map_err(RelayError::Write)?;
        Ok(())
    }

    /// The next items after `after` and up to `last`.
    pub(crate) fn batch(&self, after: u64, last: u64) -> Result<Batch> {
        let mut batch = Batch { items: BTreeMap::new(), last: after, bytes: 0 };
        // One by one: a range would count the keys of the whole backlog, and cannot be limited in bytes.
        for sequence in after + 1..=last {
            if let Some(row) = self.range(&ops::key_range(key(ITEMS, sequence)))?.pop() {
                let row: Row = decode(row.value)?;
                let (Row::Whole(item) | Row::InPieces(item, _)) = &row;
                if batch
                    .items
                    .values()
                    .next()
                    .is_some_and(|first| first.kind.stands_alone() || item.kind.stands_alone())
                {
                    break;
                }
                let item = self.join_pieces(sequence, row)?;
                batch.bytes += item.body.len() as u64;
                batch.items.insert(sequence, item);
            } else {
                self.check_is_cut(sequence)?;
            }
            batch.last = sequence;
            if batch.items.len() == BATCH_ITEMS.get() || batch.bytes >= BATCH_BYTES {
                break;
            }
        }
        Ok(batch)
    }

    /// Each sequence number is that of an item or of a cut. Their rows are deleted only with the progress that has passed them.
    fn check_is_cut(&self, sequence: u64) -> Result<()> {
        if !self.range(&ops::key_range(key(CUTS, sequence)))?.is_empty() {
            return Ok(());
        }
        let applied = self.progress()?.value.applied();
        assert_invariant!(
            applied >= sequence,
            NoItemIsSkipped,
            "row {sequence} is missing, and {applied} is the last applied"
        );
        Err(RelayError::Overtaken.into())
    }

    fn join_pieces(&self, sequence: u64, row: Row) -> Result<Item> {
        let (item, size_bytes) = match row {
            Row::Whole(item) => return Ok(item),
            Row::InPieces(item, size_bytes) => (item, size_bytes as usize),
        };
        let mut body = Vec::with_capacity(size_bytes);
        let mut index = 0;
        while body.len() < size_bytes {
            // A piece is deleted only with its item, by a driver that has applied that.
            let piece = self.range(&ops::key_range(piece_key(sequence, index)))?.pop();
            body.extend_from_slice(&piece.ok_or(RelayError::Overtaken)?.value);
            index += 1;
        }
        Ok(Item { body: body.into(), ..item })
    }

    /// The last of the consecutive cuts after `after` that are due.
    pub(crate) fn last_cut(&self, after: u64, is_due: impl Fn(Moment) -> bool) -> Result<Option<Mark>> {
        let mut last = None;
        // In windows, since a range counts all its keys whatever its limit, and a long delay leaves many.
        for first in (after + 1..=self.head()?.sequence).step_by(CUT_WINDOW.get() as usize) {
            let request = RangeRequest {
                range_end: key(CUTS, first + CUT_WINDOW.get()),
                ..ops::key_range(key(CUTS, first))
            };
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

/// It sorts between its item and the next, so `forget_upto` deletes it too.
fn piece_key(sequence: u64, index: u32) -> Bytes {
    [&key(ITEMS, sequence)[..], &index.to_be_bytes()].concat().into()
}

fn decode<T: Wire>(row: Bytes) -> Result<T, RelayError> {
    T::from_bytes(row).map_err(RelayError::Undecodable)
}

fn forget_upto(sequence: u64) -> Vec<RequestOp> {
    let range = |prefix| DeleteRangeRequest {
        key: key(prefix, 0),
        range_end: key(prefix, sequence + 1),
        ..DeleteRangeRequest::default()
    };
    vec![RequestOp::DeleteRange(range(ITEMS)), RequestOp::DeleteRange(range(CUTS))]
}
