//! Reads of the latest applied state, from any thread, while entries are being applied.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use storage::{AnyEngine, AnyView, Engine, EngineError};
use types::sync::lock;
use types::{Buggify, Epoch, Slot, WallTime, Wire, buggify};

use crate::alarm::{self, Raised};
use crate::auth::{self, Guard, RightsCache};
use crate::branch::{self, BranchId, Locks};
use crate::cluster::{self, AuthTable, StoredCatalog};
use crate::history::{HistoryIndex, Query, WatchedRange};
use crate::layout::{MEMBERS, MEMBERSHIP_KEY, META, undecodable};
use crate::listing::Counts;
use crate::meta::Meta;
use crate::snapshot::Snapshot;
use crate::store::Store;
use crate::usage::{Meter, Usage};
use crate::write::Writer;
use crate::{
    Alarm, AuthStatus, BACKUP_ROLE, Backup, Caller, EventsError, EventsPage, Grant, KeyRange, KvError,
    KvHash, LeaseId, LeaseInfo, Listing, MONITORING_ROLE, Member, Need, Permission, Policy, RangeRequest,
    RangeResponse, ReadError, ReadLimit, Revision, Secret, TxnRequest, TxnResponse, User, checkpoint, hash,
    history, is_read_only, lease, needs_of_range, needs_of_txn, range, txn,
};

/// Reads the store. Every call sees one consistent revision: the latest applied one.
///
/// It reads for the server itself, which may see everything, or [`by`](Reader::by) somebody, who is refused what they may
/// not see.
#[derive(Clone)]
pub struct Reader {
    shared: Arc<Shared>,
    caller: Caller,
    limit: ReadLimit,
}

struct Shared {
    engine: AnyEngine,
    /// The latest state, made by the first read that wants it and dropped by the next write, so that a view
    /// costs nothing while nobody reads and little while nobody writes.
    latest: Mutex<Latest>,
    history: HistoryIndex,
    counts: Counts,
    term_offset: AtomicU64,
    /// Whether the engine holds only a part of the checkpoint of a mirror's source.
    is_copying: AtomicBool,
    rights: RightsCache,
    /// [`AuthStatus`] in one number: twice the revision, and one more if it is enabled.
    auth: AtomicU64,
    meter: Meter,
    locks: Mutex<Locks>,
    buggify: Buggify,
}

struct Latest {
    snapshot: Option<Arc<Snapshot>>,
    /// The last committed state, while the engine holds part of the next batch (`write_through.rs`).
    pinned: Option<AnyView>,
}

impl Latest {
    fn view(&self, engine: &AnyEngine) -> AnyView {
        self.pinned.clone().unwrap_or_else(|| engine.view())
    }
}

fn check_complete(meta: &Meta) -> Result<(), ReadError> {
    if meta.complete { Ok(()) } else { Err(ReadError::Incomplete) }
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").finish_non_exhaustive()
    }
}

impl Reader {
    pub(crate) fn new(engine: AnyEngine, buggify: Buggify) -> Reader {
        let shared = Shared {
            engine,
            latest: Mutex::new(Latest { snapshot: None, pinned: None }),
            history: HistoryIndex::default(),
            counts: Counts::default(),
            term_offset: AtomicU64::new(0),
            is_copying: AtomicBool::new(false),
            rights: RightsCache::default(),
            auth: AtomicU64::new(0),
            meter: Meter::default(),
            locks: Mutex::default(),
            buggify,
        };
        Reader { shared: Arc::new(shared), caller: Caller::Server, limit: ReadLimit::NONE }
    }

    /// The same, on behalf of somebody.
    pub fn by(&self, caller: Caller) -> Reader {
        Reader { caller, ..self.clone() }
    }

    /// The same, with a limit for each range, transaction, page of a listing, and revision of events.
    #[must_use]
    pub fn within(self, limit: ReadLimit) -> Reader {
        Reader { limit, ..self }
    }

    /// The engine that holds the store, for its size and maintenance.
    pub fn engine(&self) -> &AnyEngine {
        &self.shared.engine
    }

    pub(crate) fn limit(&self) -> ReadLimit {
        self.limit
    }

    pub(crate) fn history(&self) -> &HistoryIndex {
        &self.shared.history
    }

    pub(crate) fn counts(&self) -> &Counts {
        &self.shared.counts
    }

    /// Bounds the memory of the index that lagging watchers share.
    pub fn limit_history_index(&self, bytes: usize) {
        self.shared.history.set_bytes_max(bytes);
    }

    /// What is added to the epoch to give etcd's term: 0, unless the store has imported another's keys. It reads nothing.
    pub fn term_offset(&self) -> u64 {
        self.shared.term_offset.load(Ordering::Acquire)
    }

    pub(crate) fn set_term_offset(&self, offset: u64) {
        self.shared.term_offset.store(offset, Ordering::Release);
    }

    /// Call it before the engine is emptied, and after the copy's last write.
    pub(crate) fn set_copying(&self, is_copying: bool) {
        let mut latest = self.lock();
        self.shared.is_copying.store(is_copying, Ordering::Relaxed);
        latest.snapshot = None;
    }

    pub(crate) fn rights(&self) -> &RightsCache {
        &self.shared.rights
    }

    pub(crate) fn locks(&self) -> MutexGuard<'_, Locks> {
        lock(&self.shared.locks)
    }

    pub(crate) fn meter(&self) -> &Meter {
        &self.shared.meter
    }

    /// The size of the store as a quota counts it, without reading anything.
    pub fn usage(&self) -> Usage {
        self.shared.meter.usage()
    }

    /// The same, after a look at the engine's size, which bounds it.
    pub fn measure_usage(&self) -> Usage {
        self.shared.meter.measure(&self.shared.engine);
        self.usage()
    }

    /// Reads everything, so that [`usage`](Reader::usage) is counted from then on. `goes_on` is asked after each row, and may end it.
    ///
    /// # Errors
    /// [`EngineError`] if the state cannot be read.
    pub fn count_usage(&self, goes_on: impl FnMut() -> bool) -> Result<(), EngineError> {
        self.shared.meter.count(|| self.committed_view(), goes_on)
    }

    /// The last compacted revision whose rows this replica has removed; -1 if there is none.
    ///
    /// # Errors
    /// [`EngineError`] if the state cannot be read.
    pub fn swept_revision(&self) -> Result<Revision, EngineError> {
        // Not from the cached snapshot: a sweep does not renew it.
        Ok(Meta::load(&self.committed_view())?.map_or(-1, |meta| meta.swept))
    }

    /// Drops the cached view of the engine. Until the next write it would keep files that the engine has replaced.
    pub fn drop_cached_view(&self) {
        self.lock().snapshot = None;
    }

    fn committed_view(&self) -> AnyView {
        self.lock().view(&self.shared.engine)
    }

    /// Keeps readers at the last committed state until the next [`publish`](Reader::publish), and returns that state.
    pub(crate) fn pin_view(&self) -> AnyView {
        self.lock().pinned.get_or_insert_with(|| self.shared.engine.view()).clone()
    }

    pub(crate) fn tell_auth(&self, status: AuthStatus) {
        self.shared.auth.store(status.revision << 1 | u64::from(status.enabled), Ordering::Release);
    }

    /// Whether users are told apart, without reading anything. It may lag behind the state by a moment, and decides
    /// nothing: every read looks at the state itself.
    pub fn auth_status(&self) -> AuthStatus {
        let packed = self.shared.auth.load(Ordering::Acquire);
        AuthStatus { enabled: packed & 1 == 1, revision: packed >> 1 }
    }

    /// Runs a write of the engine: reads that begin after it see its result.
    pub(crate) fn publish<T>(&self, write: impl FnOnce() -> T) -> T {
        // Before, so that no idle view burdens the write; after, because a read may have come in between.
        self.lock().snapshot = None;
        let result = write();
        *self.lock() = Latest { snapshot: None, pinned: None };
        result
    }

    /// Serves a range; returns the current revision (not the one read at) and the answer.
    ///
    /// # Errors
    /// [`ReadError`]; the request's own faults are `ReadError::Kv`.
    pub fn range(&self, request: &RangeRequest) -> Result<(Revision, RangeResponse), ReadError> {
        let snapshot = self.snapshot()?;
        self.check_keys(&snapshot, || needs_of_range(request))?;
        let Snapshot { meta, store } = &*snapshot;
        let mut left = self.limit;
        let response = range::range(store, meta.revision, meta.compacted, request, &mut left)?;
        if left.is_reached() { Err(KvError::ResponseTooLarge.into()) } else { Ok((meta.revision, response)) }
    }

    /// Begins to read a range in pages. Order and filters of the request count for nothing.
    ///
    /// # Errors
    /// [`ReadError`] as for `range`.
    pub fn list(&self, request: RangeRequest) -> Result<Listing, ReadError> {
        Listing::new(self.clone(), request)
    }

    /// The latest state, if the caller may read a range from it.
    pub(crate) fn readable(&self, request: &RangeRequest) -> Result<Arc<Snapshot>, ReadError> {
        let snapshot = self.snapshot()?;
        self.check_keys(&snapshot, || needs_of_range(request))?;
        range::check(snapshot.meta.revision, snapshot.meta.compacted, request)?;
        Ok(snapshot)
    }

    /// Serves a transaction for which [`is_read_only`] holds (anything else is the caller's bug). It must have
    /// passed [`crate::validate_txn`].
    ///
    /// # Errors
    /// [`ReadError`] as for `range`.
    pub fn txn(&self, request: &TxnRequest) -> Result<(Revision, TxnResponse), ReadError> {
        assert!(is_read_only(request), "a transaction that writes goes through the log");
        let snapshot = self.snapshot()?;
        self.check_keys(&snapshot, || needs_of_txn(request))?;
        let Snapshot { meta, store } = &*snapshot;
        let mut scratch = store.clone();
        let mut writer = Writer::new(&mut scratch, meta.revision, None);
        Ok((meta.revision, txn::run_txn(&mut writer, meta.compacted, request, Some(&mut { self.limit }))??))
    }

    /// Reads the events of keys in a range (as in [`RangeRequest`]) with revisions `from..=upto`, `prev_kv`
    /// filled in where it is not compacted. `upto` is cut to the current revision. A page ends, at the end of a
    /// revision, when it holds `limit` events or many bytes, or much has been looked at.
    ///
    /// # Errors
    /// [`EventsError::Compacted`] if `from` is below the compacted revision.
    pub fn events(
        &self,
        key: &[u8],
        range_end: &[u8],
        from: Revision,
        upto: Revision,
        limit: usize,
    ) -> Result<EventsPage, EventsError> {
        let keys = KeyRange::new(&Bytes::copy_from_slice(key), &Bytes::copy_from_slice(range_end));
        self.events_of(&[WatchedRange { keys, prev_kv: true }], from, upto, limit)
    }

    /// As [`events`](Reader::events), for the keys of several ranges. An event comes once, however many of them have its key.
    ///
    /// # Errors
    /// Likewise.
    pub fn events_of(
        &self,
        ranges: &[WatchedRange],
        from: Revision,
        upto: Revision,
        limit: usize,
    ) -> Result<EventsPage, EventsError> {
        let snapshot = self.snapshot()?;
        let meta = &snapshot.meta;
        check_complete(meta)?;
        if from < meta.compacted {
            return Err(EventsError::Compacted { asked: from, compacted: meta.compacted });
        }
        let limit = if buggify!(self.shared.buggify, "kv.events.short_page") { 1 } else { limit };
        let query = Query {
            ranges,
            from,
            upto: upto.min(meta.revision),
            limit,
            revision_bytes_max: self.limit.bytes,
        };
        Ok(history::events(&snapshot, &self.shared.history, &query).map_err(ReadError::from)?)
    }

    /// The current revision.
    ///
    /// # Errors
    /// [`ReadError`]; likewise below.
    pub fn revision(&self) -> Result<Revision, ReadError> {
        Ok(self.snapshot()?.meta.revision)
    }

    /// The compacted revision: the lowest one that can be read; -1 before the first compaction.
    pub fn compact_revision(&self) -> Result<Revision, ReadError> {
        Ok(self.snapshot()?.meta.compacted)
    }

    /// The last applied slot and its entry's epoch.
    pub fn applied(&self) -> Result<(Slot, Epoch), ReadError> {
        let snapshot = self.snapshot()?;
        Ok((snapshot.meta.applied, snapshot.meta.epoch))
    }

    /// A digest of the whole state and the slot it reflects: equal on all replicas at the same slot. Reads
    /// everything.
    pub fn digest(&self) -> Result<(Slot, u128), ReadError> {
        let Snapshot { meta, store } = &*self.snapshot()?;
        Ok((meta.applied, checkpoint::digest(store.view())?))
    }

    /// A hash of everything that can be read at `revision` or before; 0: the current one. Reads everything.
    ///
    /// # Errors
    /// As for a range at that revision.
    pub fn hash(&self, revision: Revision) -> Result<KvHash, ReadError> {
        let snapshot = self.permitted(|| vec![Need::BuiltIn(MONITORING_ROLE)])?;
        let Snapshot { meta, store } = &*snapshot;
        match revision {
            ..=0 => Ok(hash::hash(store, meta.compacted, meta.revision)?),
            _ if revision > meta.revision => Err(KvError::FutureRevision.into()),
            _ if revision < meta.compacted => Err(KvError::Compacted.into()),
            _ => Ok(hash::hash(store, meta.compacted, revision)?),
        }
    }

    /// The state as it is now, to be read as a whole.
    pub fn backup(&self) -> Result<Backup, ReadError> {
        let snapshot = self.permitted(|| vec![Need::BuiltIn(BACKUP_ROLE)])?;
        check_complete(&snapshot.meta)?;
        Ok(Backup::new(snapshot))
    }

    /// A lease and its keys, or `None` if there is no such lease.
    pub fn lease(&self, id: LeaseId) -> Result<Option<LeaseInfo>, ReadError> {
        let snapshot = self.permitted(|| vec![Need::User, Need::ReadLease(id)])?;
        Ok(lease::info(&snapshot.store, id)?)
    }

    /// Every lease with its granted time to live in seconds, ascending.
    pub fn leases(&self) -> Result<Vec<(LeaseId, i64)>, ReadError> {
        Ok(lease::all(&self.permitted(|| vec![Need::User])?.store)?)
    }

    /// Every lease that has a checkpoint, with the seconds that it had left, ascending.
    pub fn lease_checkpoints(&self) -> Result<Vec<(LeaseId, i64)>, ReadError> {
        Ok(lease::checkpoints(&self.permitted(|| vec![Need::User])?.store)?)
    }

    /// Every lease that keeps its end when the leader changes.
    pub fn kept_ends(&self) -> Result<Vec<(LeaseId, crate::KeptEnd)>, ReadError> {
        Ok(lease::kept_ends(&self.permitted(|| vec![Need::User])?.store)?)
    }

    /// The seconds that a lease was granted; `None` if it does not exist.
    pub fn lease_ttl(&self, id: LeaseId) -> Result<Option<i64>, ReadError> {
        Ok(lease::row(&self.permitted(|| vec![Need::User])?.store, id)?.map(|row| row.ttl_seconds))
    }

    /// Refuses a caller who lacks something.
    pub fn permit(&self, needs: &[Need<'_>]) -> Result<(), ReadError> {
        self.permitted(|| needs.to_vec()).map(drop)
    }

    /// A user, or `None` if there is none of that name.
    pub fn user(&self, name: &str) -> Result<Option<User>, ReadError> {
        Ok(auth::user(&self.permitted(|| vec![Need::BeUser(name)])?.store, name)?)
    }

    /// Every user, sorted by name.
    pub fn users(&self) -> Result<Vec<(String, User)>, ReadError> {
        Ok(auth::users(&self.permitted(|| vec![Need::Root])?.store)?)
    }

    /// What a role may do, or `None` if there is no such role.
    pub fn role(&self, name: &str) -> Result<Option<Vec<Permission>>, ReadError> {
        Ok(auth::role(&self.permitted(|| vec![Need::HaveRole(name)])?.store, name)?)
    }

    /// Every role, sorted by name.
    pub fn roles(&self) -> Result<Vec<(String, Vec<Permission>)>, ReadError> {
        Ok(auth::roles(&self.permitted(|| vec![Need::Root])?.store)?)
    }

    /// The rules of a role, with and without a scope.
    pub fn role_policy(&self, name: &str) -> Result<Policy, ReadError> {
        Ok(auth::role_policy(&self.permitted(|| vec![Need::HaveRole(name)])?.store, name)?)
    }

    /// The roles that have scoped permissions, sorted by name.
    pub fn grants(&self) -> Result<Vec<(String, Vec<Grant>)>, ReadError> {
        Ok(auth::all_grants(&self.permitted(|| vec![Need::Root])?.store)?)
    }

    /// The caller's own rules as if authentication were on; `None` if it may do everything.
    ///
    /// # Errors
    /// Its login is void, or it is anonymous and that role has no grant.
    pub fn policy(&self) -> Result<Option<Arc<Policy>>, ReadError> {
        let Snapshot { meta, store } = &*self.snapshot()?;
        let status = AuthStatus { enabled: true, ..meta.auth };
        Ok(Guard::new(store, status, &self.shared.rights, &self.caller)??.policy())
    }

    /// The same for a Redis connection that has logged in. As in Redis, it stays when `ACL SETUSER` disables its user or removes its
    /// password.
    ///
    /// # Errors
    /// As for [`policy`](Self::policy).
    pub fn connection_policy(&self) -> Result<Option<Arc<Policy>>, ReadError> {
        let Snapshot { meta, store } = &*self.snapshot()?;
        let status = AuthStatus { enabled: true, ..meta.auth };
        Ok(Guard::of_connection(store, status, &self.shared.rights, &self.caller)??.policy())
    }

    /// What tokens are signed with; `None` if users were never told apart.
    pub fn token_secret(&self) -> Result<Option<Secret>, ReadError> {
        Ok(auth::token_secret(&self.permitted(|| vec![Need::Root])?.store)?)
    }

    /// Every alarm, sorted by kind and member.
    pub fn alarms(&self) -> Result<Vec<Alarm>, ReadError> {
        let snapshot = self.permitted(|| vec![Need::User])?;
        // Mostly there are none, and whoever watches a member asks all the time.
        Ok(if snapshot.meta.raised == Raised::default() { Vec::new() } else { alarm::all(&snapshot.store)? })
    }

    /// Every published member, ascending by id.
    pub fn members(&self) -> Result<Vec<Member>, ReadError> {
        let snapshot = self.snapshot()?;
        let members = snapshot
            .store
            .scan_all(MEMBERS)
            .map(|row| Member::from_bytes(row?.1).map_err(|_| undecodable("member")));
        Ok(members.collect::<Result<_, EngineError>>()?)
    }

    /// Who takes part, as [`Kv::membership`](crate::Kv::membership).
    pub fn membership(&self) -> Result<Option<Bytes>, ReadError> {
        Ok(self.snapshot()?.store.get(META, MEMBERSHIP_KEY)?)
    }

    /// The catalog of keyspaces in group 0, or only its head if it has rows.
    pub fn catalog(&self) -> Result<StoredCatalog, ReadError> {
        Ok(cluster::catalog(&self.snapshot()?.store)?)
    }

    /// The same, with the rows of that generation by key.
    pub fn catalog_with_rows(&self) -> Result<(StoredCatalog, BTreeMap<Bytes, Bytes>), ReadError> {
        let store = &self.snapshot()?.store;
        Ok((cluster::catalog(store)?, cluster::catalog_rows(store)?))
    }

    /// A cluster record in group 0.
    pub fn cluster_record(&self, name: &str) -> Result<cluster::ClusterRecord, ReadError> {
        Ok(cluster::record(&self.snapshot()?.store, name)?)
    }

    /// The version that the catalog needs; 0 while there is none. It is not the group's active version.
    pub fn cluster_version(&self) -> Result<u8, ReadError> {
        Ok(self.snapshot()?.meta.version)
    }

    /// All users and roles, to be copied to another store; with `administrators_only`, only those who may administer or back up.
    pub fn auth_table(&self, administrators_only: bool) -> Result<AuthTable, ReadError> {
        let Snapshot { meta, store } = &*self.permitted(|| vec![Need::Root])?;
        Ok(cluster::auth_table(store, meta.auth, administrators_only)?)
    }

    /// The prepared branches that an operation with these needs must wait for. Reads here never wait by themselves.
    pub fn blockers<'a>(&self, needs: impl FnOnce() -> Vec<Need<'a>>) -> BTreeSet<BranchId> {
        let locks = self.locks();
        if locks.is_empty() { BTreeSet::new() } else { locks.blockers(&needs()) }
    }

    /// The state of the refused commands that this branch would keep waiting, if there are any.
    pub fn ahead_of(&self, prepare: &crate::Prepare, now: WallTime) -> Option<crate::Ahead> {
        let locks = self.locks();
        locks.ahead_of(prepare, now).map(|(_, ahead)| ahead).max().filter(|_| !locks.is_prepared(&prepare.id))
    }

    /// Whether a deletion of this key, or the end of its lease, waits for prepared branches.
    pub fn awaits_deletion(&self, key: &[u8], now: WallTime) -> bool {
        self.locks().awaits_deletion(key, now)
    }

    /// Whether a branch is prepared.
    pub fn is_prepared(&self, id: &BranchId) -> bool {
        self.locks().is_prepared(id)
    }

    /// Every prepared branch, with the time at which it was prepared.
    pub fn prepared_branches(&self) -> Vec<(BranchId, WallTime)> {
        self.locks().prepared()
    }

    /// Every branch that has ended and is not forgotten.
    pub fn ended_branches(&self) -> Result<Vec<BranchId>, ReadError> {
        Ok(branch::ended(&self.permitted(|| vec![Need::Root])?.store)?)
    }

    /// The latest state, if the caller has what it takes.
    fn permitted<'a>(&self, needs: impl FnOnce() -> Vec<Need<'a>>) -> Result<Arc<Snapshot>, ReadError> {
        let snapshot = self.snapshot()?;
        self.check(&snapshot, needs)?;
        Ok(snapshot)
    }

    /// As [`check`](Reader::check), for keys: nobody reads them while the state is known to be wrong.
    fn check_keys<'a>(
        &self,
        snapshot: &Snapshot,
        needs: impl FnOnce() -> Vec<Need<'a>>,
    ) -> Result<(), ReadError> {
        self.check(snapshot, needs)?;
        check_complete(&snapshot.meta)?;
        Ok(snapshot.meta.raised.permit_keys()?)
    }

    fn check<'a>(
        &self,
        Snapshot { meta, store }: &Snapshot,
        needs: impl FnOnce() -> Vec<Need<'a>>,
    ) -> Result<(), ReadError> {
        if meta.auth.enabled && self.caller != Caller::Server {
            Guard::new(store, meta.auth, &self.shared.rights, &self.caller)??.check(&needs())??;
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Arc<Snapshot>, ReadError> {
        // Held while the view is made: `publish` must not slip in between making and keeping it.
        let mut latest = self.lock();
        if let Some(snapshot) = &latest.snapshot
            && !buggify!(self.shared.buggify, "kv.read.new_view")
        {
            return Ok(snapshot.clone());
        }
        let view = latest.view(&self.shared.engine);
        let mut meta = Meta::load(&view)?.unwrap_or_else(Meta::fresh);
        check_complete(&meta)?;
        // Members, users and the catalog can still be read.
        meta.complete = !self.shared.is_copying.load(Ordering::Relaxed);
        let snapshot =
            Arc::new(Snapshot { meta, store: Store::new(view).with_buggify(&self.shared.buggify) });
        latest.snapshot = Some(snapshot.clone());
        Ok(snapshot)
    }

    fn lock(&self) -> MutexGuard<'_, Latest> {
        lock(&self.shared.latest)
    }
}
