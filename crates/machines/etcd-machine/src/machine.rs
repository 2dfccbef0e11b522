//! The state machine: committed entries in, one atomic engine write out.
//!
//! ```text
//!   open ──▶ applied slot ──▶ apply ──▶ apply ──▶ …          restore: another state takes the place of this one
//!              │                                               │ a crash in the middle
//!              └── 0 if fresh, or incomplete ◀─────────────────┘
//! ```
//!
//! Invariants:
//! - `AtomicApply`: a batch of entries becomes visible and durable wholly or not at all, together with its slot.
//! - `DeterministicApply`: the same entries give the same state and replies, regardless of batching and restarts.
//! - `TotalApply`: no command makes `apply` panic or fail; only the engine can make it fail.
//! - `NoPartialRestore`: a partly restored state is never served.

pub(crate) mod mirror;

use std::fmt;

use bytes::Bytes;
use state_machine::mirror::MirrorChange;
use state_machine::{
    Applier, EntryContext, Feature, Header, InstallError, Record, Records, ReplyBudget, StateMachine, Version,
};
use storage::{AnyEngine, AnyView, Engine, EngineError};
use types::{Buggify, Epoch, Slot, Wire, buggify, planted};

use crate::arena::Arena;
use crate::branch::{self, Locks};
use crate::changes::{Changes, Reply};
use crate::checkpoint::{self, StoreSnapshot};
use crate::group::{EVENT_BYTES_MAX, Group};
use crate::layout::{MEMBERSHIP_KEY, META, META_KEY, SPACES, TERM_KEY, undecodable};
use crate::meta::Meta;
use crate::migration::Migration;
use crate::planted::Bugs;
use crate::store::Store;
use crate::usage::Charges;
use crate::write_through::{self, WriteThrough};
use crate::{ClusterChange, Command, Proposal, Reader, Revision, session, sweep};

/// The replicated store on an engine.
pub struct Machine {
    engine: AnyEngine,
    reader: Reader,
    write_through: WriteThrough,
    meta: Meta,
    migration: Migration,
    /// How many keys were put or deleted since the store was opened.
    changed_keys: u64,
    /// The membership that the engine holds.
    membership: Option<Bytes>,
    /// The keys of prepared branches. Readers have a copy that follows each commit.
    locks: Locks,
    /// From `begin` to `commit`.
    group: Option<Group>,
    /// Memory that one batch leaves to the next.
    arena: Arena,
    charges: Charges,
    is_watched: bool,
    replies: ReplyBudget,
    mirror: mirror::MirrorState,
    bugs: Bugs,
    pub(crate) buggify: Buggify,
}

impl Machine {
    /// Opens the store that `engine` holds; an empty engine is a fresh store at revision 1.
    ///
    /// # Errors
    /// [`EngineError`] if the state cannot be read or decoded.
    pub fn open(engine: impl Engine) -> Result<Applier<Machine>, EngineError> {
        Machine::open_with(AnyEngine::new(engine), Bugs::default())
    }

    pub(crate) fn open_with(engine: AnyEngine, bugs: Bugs) -> Result<Applier<Machine>, EngineError> {
        mirror::finish_clearing(&engine)?;
        write_through::undo(&engine)?;
        let view = engine.view();
        let meta = match Meta::load(&view)? {
            Some(meta) => meta,
            None if is_empty(&view)? => Meta::fresh(),
            // Nothing here writes rows without the record that says where they stand.
            None => Meta::incomplete(),
        };
        if !meta.complete {
            checkpoint::start_over(&engine)?;
        }
        planted!(RevisionFromKeys in bugs =>
            let meta = Meta { revision: crate::planted::highest_revision(&engine)?, ..meta });
        let reader = open_reader(&engine, &meta, Buggify::default());
        let mut machine = Machine {
            write_through: WriteThrough::new(reader.clone()),
            reader,
            engine,
            meta,
            migration: Migration::NOT_STARTED,
            changed_keys: 0,
            membership: None,
            locks: Locks::default(),
            group: None,
            arena: Arena::default(),
            charges: Charges::default(),
            is_watched: true,
            replies: ReplyBudget::default(),
            mirror: Default::default(),
            bugs,
            buggify: Buggify::default(),
        };
        let header = machine.load()?;
        Ok(Applier::new(machine, header))
    }

    /// Reads all that is kept in memory besides `meta`.
    fn load(&mut self) -> Result<Header, EngineError> {
        let store = Store::new(self.engine.view());
        self.membership = store.get(META, MEMBERSHIP_KEY)?;
        self.migration = Migration::load(&store)?;
        let term_offset = store.get(META, TERM_KEY)?.map_or(Ok(0), u64::from_bytes);
        self.reader.set_term_offset(term_offset.map_err(|_| undecodable("term offset"))?);
        self.locks = branch::load_locks(&store)?;
        *self.reader.locks() = self.locks.clone();
        let Meta { applied, epoch, wall, active: version, .. } = self.meta;
        Ok(Header {
            applied,
            epoch,
            wall,
            version,
            membership: self.membership.clone(),
            sessions: session::load(&store)?,
            mirror: self.load_mirroring(&store)?,
        })
    }

    pub(crate) fn set_buggify(&mut self, buggify: Buggify) {
        let term_offset = self.reader.term_offset();
        self.reader = open_reader(&self.engine, &self.meta, buggify.clone());
        self.reader.set_term_offset(term_offset);
        self.write_through = WriteThrough::new(self.reader.clone());
        *self.reader.locks() = self.locks.clone();
        self.buggify = buggify;
    }

    /// The last applied slot.
    pub fn applied(&self) -> Slot {
        self.meta.applied
    }

    /// The store revision.
    pub fn revision(&self) -> Revision {
        self.meta.revision
    }

    /// The group's active version.
    pub fn version(&self) -> Version {
        self.meta.active
    }

    /// How many keys were put or deleted since the store was opened. Each leaves a change to [`sweep`](Machine::sweep).
    pub fn changed_keys(&self) -> u64 {
        self.changed_keys
    }

    /// Whether batches report events from now on, as they do at first. Events cost a good part of a put.
    pub fn set_watched(&mut self, is_watched: bool) {
        self.is_watched = is_watched;
    }

    /// Whether compaction has left something to [`sweep`](Machine::sweep) away.
    pub fn is_sweep_due(&self) -> bool {
        sweep::is_due(&self.meta)
    }

    /// Removes what a compaction made unreadable, of so many changes. Takes time in proportion, changes nothing that can be read,
    /// and need not happen at the same time at other replicas.
    ///
    /// # Errors
    /// [`EngineError`] if the engine failed: the caller must crash.
    pub fn sweep(&mut self, changes: usize) -> Result<(), EngineError> {
        if !self.is_sweep_due() {
            return Ok(());
        }
        let mut store = Store::with_bugs(self.engine.view(), self.bugs).with_buggify(&self.buggify);
        sweep::sweep(&mut store, &mut self.meta, changes)?;
        store.put(META, Bytes::from_static(META_KEY), self.meta.to_bytes());
        self.reader.history().forget_upto(self.meta.compacted);
        let (batch, ..) = store.into_parts();
        self.engine.write(batch)
    }

    /// Whether values that an earlier version wrote may be left to [`migrate`](Machine::migrate).
    pub fn is_migration_due(&self) -> bool {
        self.meta.active.has(Feature::SeparateValues) && !self.migration.is_done()
    }

    /// Moves large values out of their pairs, in rows of about so many bytes. Like a sweep, it changes nothing that can be read.
    ///
    /// # Errors
    /// [`EngineError`] if the engine failed: the caller must crash.
    pub fn migrate(&mut self, bytes: usize) -> Result<(), EngineError> {
        if !self.is_migration_due() {
            return Ok(());
        }
        let batch = self.migration.step(&Store::new(self.engine.view()), bytes)?;
        self.reader.publish(|| self.engine.write(batch))
    }
}

impl StateMachine for Machine {
    type Command = Proposal;
    type Reply = Reply;
    type Changes = Changes;
    type Reader = Reader;
    type Snapshot = StoreSnapshot;

    fn begin(&mut self, header: &mut Header) -> Result<(), EngineError> {
        let store = Store::with_bugs(self.engine.view(), self.bugs)
            .with_buggify(&self.buggify)
            .with_write_through(&self.write_through)
            .with_arena(std::mem::take(&mut self.arena));
        if buggify!(self.buggify, "kv.apply.reloads_sessions") {
            header.sessions = session::load(&store)?;
        }
        if buggify!(self.buggify, "kv.apply.reloads_meta") {
            self.meta = Meta::load(store.view())?.unwrap_or(self.meta.clone());
            (header.applied, header.epoch, header.wall, header.version) =
                (self.meta.applied, self.meta.epoch, self.meta.wall, self.meta.active);
        }
        self.group = Some(Group {
            store,
            meta: Meta { complete: true, ..self.meta.clone() },
            charges: std::mem::take(&mut self.charges),
            locks: std::mem::take(&mut self.locks),
            lock_changes: Vec::new(),
            slot: Slot::ZERO,
            changed_keys: 0,
            event_bytes_left: self.is_watched.then_some(EVENT_BYTES_MAX),
            term_offset: None,
            read_limit: None,
            output: Changes::default(),
        });
        Ok(())
    }

    fn apply(
        &mut self,
        at: &EntryContext,
        commands: Vec<Option<Proposal>>,
        replies: &mut Vec<Reply>,
    ) -> Result<(), EngineError> {
        let group = self.group.as_mut().expect("a batch has begun");
        (group.slot, group.meta.wall, group.meta.active) = (at.slot, at.wall, at.version);
        group.store.separates_values = at.has(Feature::SeparateValues);
        group.entry(commands, self.reader.rights(), &mut self.replies, replies)
    }

    fn reply_budget(&mut self) -> Option<&mut ReplyBudget> {
        Some(&mut self.replies)
    }

    fn commit(&mut self, header: &Header) -> Result<Changes, EngineError> {
        let Group {
            mut store,
            meta,
            mut charges,
            locks,
            lock_changes,
            changed_keys,
            term_offset,
            output,
            ..
        } = self.group.take().expect("a batch has begun");
        session::write(&header.sessions, &mut store);
        if let Some(mirroring) = &header.mirror {
            self.store_mirroring(mirroring, &mut store);
        }
        if let Some(membership) = &header.membership
            && header.membership != self.membership
        {
            store.put(META, Bytes::from_static(MEMBERSHIP_KEY), membership.clone());
            self.membership = Some(membership.clone());
        }
        let meta = Meta {
            applied: header.applied,
            epoch: header.epoch,
            wall: header.wall,
            active: header.version,
            ..meta
        };
        let record = meta.to_bytes();
        planted!(AppliedAhead in self.bugs =>
            let record = Meta { applied: meta.applied.next(), ..meta.clone() }.to_bytes());
        planted!(AppliedBehind in self.bugs =>
            let record = Meta { applied: meta.applied.prev(), ..meta.clone() }.to_bytes());
        store.put(META, Bytes::from_static(META_KEY), record);
        let (mut batch, arena, view) = store.into_parts();
        self.reader.meter().update(|ledger| {
            charges.enter(ledger);
            if meta.active.has(Feature::SeparateValues) && !self.mirror.has_loaded {
                ledger.store(&view, meta.applied, &mut batch)?;
            }
            drop(view); // it would keep the engine's layers from being used again
            self.reader.publish(|| self.engine.write(batch))
        })?;
        self.reader.tell_auth(meta.auth);
        term_offset.into_iter().for_each(|offset| self.reader.set_term_offset(offset));
        self.changed_keys += changed_keys;
        // After the write: a reader that sees a key released must see what the branch wrote.
        lock_changes.into_iter().for_each(|change| self.reader.locks().change(change));
        (self.meta, self.arena, self.charges, self.locks) = (meta, arena, charges, locks);
        self.publish_mirroring()?;
        Ok(output)
    }

    fn reader(&self) -> Reader {
        self.reader.clone()
    }

    fn snapshot(&self, _: &Header) -> Result<StoreSnapshot, EngineError> {
        StoreSnapshot::new(self.engine.view(), self.bugs)
    }

    fn restore(&mut self, records: &mut Records<'_>) -> Result<Header, InstallError> {
        self.reader.meter().update(|ledger| {
            let replaced =
                self.reader.publish(|| checkpoint::replace(&self.engine, self.bugs, &self.buggify, records));
            ledger.reset(self.engine.size_bytes());
            replaced
        })?;
        self.meta = Meta::load(&self.engine.view())?.unwrap_or_else(Meta::fresh);
        self.reader.tell_auth(self.meta.auth);
        self.reader.history().clear();
        self.reader.counts().clear();
        Ok(self.load()?)
    }

    fn position(first: &Record) -> Option<(Slot, Epoch)> {
        checkpoint::position(first)
    }

    fn is_readable(record: &Record) -> bool {
        checkpoint::is_readable(record)
    }

    fn is_local(proposal: &Proposal) -> bool {
        matches!(
            proposal.command,
            Command::PublishMember(_)
                | Command::Cluster(
                    ClusterChange::SetCatalog { .. }
                        | ClusterChange::SetCatalogRows { .. }
                        | ClusterChange::SetRecord { .. }
                )
        )
    }

    fn mirror(&mut self, change: MirrorChange<'_>) -> Result<bool, EngineError> {
        self.take_step(change)
    }

    fn is_incomplete(&self) -> bool {
        !self.meta.complete
    }
}

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Machine").field("meta", &self.meta).finish_non_exhaustive()
    }
}

fn open_reader(engine: &AnyEngine, meta: &Meta, buggify: Buggify) -> Reader {
    let reader = Reader::new(engine.clone(), buggify);
    reader.tell_auth(meta.auth);
    reader.meter().open(engine, meta);
    reader
}

/// Whether nothing was ever written.
fn is_empty(view: &AnyView) -> Result<bool, EngineError> {
    let store = Store::new(view.clone());
    for space in SPACES {
        if store.scan_all(space).next().transpose()?.is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}
