//! What the leader holds for the length of one epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use service_kit::{ApiError, Host, Store};
use serving::admission::Intake;
use sim_hooks::planted;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use transaction_contract::operation::Target;
use transaction_contract::xid::{Attempt, TransactionId, Xid, digest};
use transaction_outbox::{Epoch, Outbox};
use transaction_recovery::{Clocks, Horizon, Progress, Retention};
use types::assert_invariant;
use types::sync::lock;

use crate::admission::{Census, UNCONTENDED_MAX};
use crate::ancestry::Ancestry;
use crate::fence::Fence;
use crate::leader::Leader;
use crate::live::{Inbox, Live};
use crate::metrics::Metrics;
use crate::outbox_link::OutboxLink;
use crate::overdue::Overdue;
use crate::participants::Participants;
use crate::record::{Record, State};
use crate::record_writer::{End, RecordWriter};
use crate::retention::{RetentionTimes, Stages};
use crate::tasks::Tasks;
use crate::twins::Watch;
use crate::{finished, kept_ids, rows};

pub type Table = BTreeMap<TransactionId, Arc<Live>>;

pub struct Term {
    pub host: Host,
    /// `system`. Local reads see every write of this and earlier epochs.
    pub store: Store,
    pub writer: RecordWriter,
    pub participants: Participants,
    pub outbox: Arc<Outbox>,
    pub intake: Intake,
    pub metrics: Arc<Metrics>,
    /// Notified when one of its tasks has panicked, or a request has broken an invariant. The next epoch then takes over from the durable records.
    pub panicked: Arc<Notify>,
    /// Whether a panic has ended the epoch.
    has_failed: AtomicBool,
    pub ancestry: Ancestry,
    /// How long finished transactions are remembered.
    pub retention: RetentionTimes,
    expiry: Mutex<Stages<Retention>>,
    process_started: Instant,
    fence: Fence,
    last_sequence: AtomicU64,
    /// Set when the member is about to hand over. No transaction begins after that.
    is_closing: AtomicBool,
    /// A transaction leaves this table only after its end is durable.
    open: Arc<Mutex<Table>>,
    census: Mutex<Option<Census>>,
    unreadable: Mutex<BTreeSet<TransactionId>>,
    scans: Mutex<BTreeMap<Target, Scan>>,
    tasks: Tasks,
}

/// What the recovery scans know of one participant.
#[derive(Clone, Debug, Default)]
pub struct Scan {
    pub is_running: bool,
    /// Why the last one failed.
    pub error: Option<String>,
    /// When the first of the failures in a row happened.
    pub failing_since: Option<Instant>,
    /// This cluster's branches at the last one that succeeded, and since when each is prepared.
    pub prepared: BTreeMap<Xid, Instant>,
    /// Whether one has looked for orphans.
    pub has_listed: bool,
    pub overdue: Overdue,
    pub watch: Watch,
}

/// A transaction that exists.
pub enum Known {
    Open(Arc<Live>),
    Ended(Box<Record>),
}

/// What became of a new transaction.
pub enum Admission {
    New(Arc<Live>, Inbox),
    /// Its id is taken.
    Duplicate(Known),
}

impl Known {
    /// Looks at its record.
    pub fn with<T>(&self, look: impl FnOnce(&Record) -> T) -> T {
        match self {
            Known::Open(live) => look(&live.record()),
            Known::Ended(record) => look(record),
        }
    }
}

impl Term {
    /// The epoch lasts until the sender of `lifetime` is dropped.
    pub fn new(
        leader: &Leader,
        store: Store,
        fence: Fence,
        writer: RecordWriter,
        lifetime: watch::Receiver<()>,
    ) -> Term {
        let host = leader.host.clone();
        let now = rows::clocks(leader.started);
        let position = store.revision().cast_unsigned();
        let tasks = Tasks { panicked: Arc::default(), lifetime };
        let open = Arc::new(Mutex::default());
        let link = OutboxLink { writer: writer.clone(), tasks: tasks.clone(), open: open.clone() };
        let epoch = Epoch {
            store: store.clone(),
            origin: fence.origin,
            number: fence.epoch,
            coordinator: Box::new(link),
        };
        let outbox =
            Outbox::new(host.clone(), leader.outlets.clone(), leader.metrics.delivered.clone(), epoch);
        Term {
            expiry: Mutex::new(Stages::new(leader.retention, now, position)),
            participants: Participants::new(host.clone(), store.clone()),
            outbox: Arc::new(outbox),
            host,
            store,
            writer,
            metrics: leader.metrics.clone(),
            ancestry: Ancestry::of(&fence),
            retention: leader.retention,
            process_started: leader.started,
            panicked: tasks.panicked.clone(),
            has_failed: AtomicBool::new(false),
            intake: Intake::default(),
            fence,
            last_sequence: AtomicU64::new(0),
            is_closing: AtomicBool::new(false),
            open,
            census: Mutex::default(),
            unreadable: Mutex::default(),
            scans: Mutex::default(),
            tasks,
        }
    }

    pub fn epoch(&self) -> u64 {
        self.fence.epoch
    }

    pub fn origin(&self) -> u64 {
        self.fence.origin
    }

    pub fn clocks(&self) -> Clocks {
        rows::clocks(self.process_started)
    }

    /// What has been kept for the whole retention of ids. Markers and the doubt after a fork last as long.
    pub fn horizon(&self) -> Horizon {
        self.horizons().ids
    }

    /// What has been kept for the whole of each stage.
    pub fn horizons(&self) -> Stages<Horizon> {
        // The position is read first, so that all writes up to it are older than the reading of the clocks.
        let position = self.store.revision().cast_unsigned();
        lock(&self.expiry).horizons(self.clocks(), position)
    }

    /// As [`Fence::check_current`].
    pub fn progress(&self) -> Result<Progress, ApiError> {
        self.fence.check_current(&self.store)
    }

    pub fn earlier_epochs(&self) -> &[Progress] {
        &self.fence.earlier
    }

    /// Fails if a later epoch or history had begun before this call, which a deposed leader cannot know by itself.
    pub async fn confirm_leading(&self) -> Result<(), ApiError> {
        self.store.barrier().await?;
        self.progress().map(drop)
    }

    /// Runs a task until the epoch ends.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(Box::pin(task));
    }

    pub fn ended(&self) -> impl Future<Output = ()> + Send + use<> {
        self.tasks.ended()
    }

    pub fn next_attempt(&self) -> Attempt {
        self.last_sequence.fetch_max(rows::since_1970().as_micros() as u64, Ordering::Relaxed);
        let sequence = self.last_sequence.fetch_add(1, Ordering::Relaxed);
        Attempt { origin: self.fence.origin, epoch: self.fence.epoch, sequence }
    }

    /// Whether `user` may choose this transaction's id for one of its own. A transaction without a user is from a time without
    /// authentication, and may be an earlier try of the same client.
    pub fn is_foreign(&self, user: Option<&str>, known: &Known) -> bool {
        let is_others = |record: &Record| {
            record.user.is_some() && record.user.as_deref() != user && !record.id.is_reserved()
        };
        user.is_some() && known.with(is_others)
    }

    /// Queues the end of a transaction, and takes the messages that did not enter the outbox with its decision.
    pub fn end(&self, record: &mut Record) -> impl Future<Output = ()> + Send + use<> {
        let mut messages = std::mem::take(&mut record.messages);
        messages.retain(|_| record.state == State::Committed);
        let must_have_published =
            record.attempt.origin == self.origin() && record.attempt.epoch == self.epoch();
        planted!(DecisionOmitsMessages => let must_have_published = false);
        planted!(OutboxOrdersByEnd => let must_have_published = false);
        assert_invariant!(
            messages.is_empty() || !must_have_published,
            CommitOrder,
            "{} messages of {} did not enter the outbox with its decision",
            messages.len(),
            record.id
        );
        let owner = record.user.as_deref().map(digest);
        let stem = record.id.stem().filter(|_| record.state == State::Committed);
        self.writer.end(record, messages, End { owner, stem })
    }

    /// Enters a client's transaction, unless that client has used the id that it has chosen.
    pub fn admit(&self, mut record: Record, chosen: Option<&TransactionId>) -> Result<Admission, ApiError> {
        let mut open = self.table();
        if let Some(chosen) = chosen
            && let Some(known) = self.find_for_in(&open, record.user.as_deref(), chosen)?
        {
            let Some(owner) = record.user.as_deref().filter(|user| self.is_foreign(Some(user), &known))
            else {
                return Ok(Admission::Duplicate(known));
            };
            if record.id == *chosen {
                let derived = record.id.of_owner(owner);
                record.chosen_id = Some(std::mem::replace(&mut record.id, derived));
            }
        }
        self.store.admit(rows::OPEN.as_bytes(), b"")?;
        self.with_census(&open, |census| {
            census.check_user(record.user.as_deref())?;
            census.check_targets(&record.targets).map(|()| census.count(&record))
        })?;
        let id = record.id.clone();
        let (live, inbox) = Live::new(record);
        open.insert(id, live.clone());
        Ok(Admission::New(live, inbox))
    }

    /// A transaction goes on when its client leaves, and its writes overtake the queues. So it waits in them before it begins: in that
    /// of `system`, and in those of its keyspaces that have a replica on this member.
    pub async fn await_turn(&self, targets: &BTreeSet<Target>) -> Result<(), ApiError> {
        for target in targets {
            if let Target::Keyspace(name) = target
                && let Ok(store) = self.host.keyspace(name)
                && store.handle().is_lagging()
            {
                store.await_turn().await?;
            }
        }
        if self.store.handle().is_lagging() {
            self.store.await_turn().await?;
        }
        Ok(())
    }

    /// Refuses participants for which too many transactions wait.
    pub fn check_share(&self, targets: &BTreeSet<Target>) -> Result<(), ApiError> {
        self.with_census(&self.table(), |census| census.check_targets(targets))
    }

    /// Enters a transaction that recovery has found, unless it is open already.
    pub fn adopt(&self, record: Record) -> Option<(Arc<Live>, Inbox)> {
        let mut open = self.table();
        let id = Some(record.id.clone()).filter(|id| !open.contains_key(id))?;
        let (live, inbox) = Live::new(record);
        open.insert(id, live.clone());
        Some((live, inbox))
    }

    pub fn remove(&self, id: &TransactionId) {
        self.table().remove(id);
    }

    pub fn find(&self, id: &TransactionId) -> Result<Option<Known>, ApiError> {
        self.find_in(&self.table(), id)
    }

    /// The transaction that `user` has given this id, or else whichever has it.
    pub fn find_for(&self, user: Option<&str>, id: &TransactionId) -> Result<Option<Known>, ApiError> {
        self.find_for_in(&self.table(), user, id)
    }

    /// Whether this very attempt has not ended.
    pub fn is_open(&self, live: &Arc<Live>) -> bool {
        let id = live.record().id.clone();
        self.table().get(&id).is_some_and(|open| Arc::ptr_eq(open, live))
    }

    /// The attempts that have not aborted or ended, also those that are chained and seem unused.
    pub fn attempts_that_may_commit(&self) -> BTreeSet<Attempt> {
        let open = self.table();
        let records = open.values().map(|live| live.record());
        records.filter(|record| record.state != State::Aborted).map(|record| record.attempt).collect()
    }

    /// The age of the oldest transaction of this epoch that is undecided, and has a branch in `target`.
    pub fn oldest_undecided_in(&self, target: &Target) -> Option<Duration> {
        let open = self.table();
        let records = open.values().map(|live| live.record());
        records
            .filter(|it| (it.attempt.origin, it.attempt.epoch) == (self.origin(), self.epoch()))
            .filter(|it| {
                it.state.outcome().is_none() && it.branches.iter().any(|branch| branch.target == *target)
            })
            .map(|it| it.age())
            .max()
    }

    pub fn set_failed(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }

    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    pub fn close(&self) {
        self.is_closing.store(true, Ordering::Relaxed);
    }

    pub fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Relaxed)
    }

    /// Whether a stored record is one that this or an earlier leader can have written. Any other is damaged.
    pub fn is_sound(&self, record: &Record) -> bool {
        record.state != State::Active
            && (!record.is_one_phase || record.branches.len() == 1)
            && !self.fence.is_before(record.attempt)
    }

    /// Without those that are chained and unused so far.
    pub fn open_transactions(&self) -> Vec<Arc<Live>> {
        self.table().values().filter(|live| !live.is_unused()).cloned().collect()
    }

    /// Whether a transaction may be begun that its client may never use.
    pub fn has_room_to_chain(&self) -> bool {
        !self.is_closing() && self.table().len() < UNCONTENDED_MAX / 4
    }

    /// Whether this cluster started the branch, in this epoch or before. A later epoch's branches are not ours to judge.
    pub fn is_responsible_for(&self, xid: &Xid) -> bool {
        (xid.attempt.origin == self.fence.origin && xid.attempt.epoch <= self.fence.epoch)
            || self.is_lost(xid)
    }

    /// Whether the branch is from a history whose place this one has taken.
    pub fn is_lost(&self, xid: &Xid) -> bool {
        xid.attempt.origin != self.origin() && self.ancestry.relatives().is_lost(xid.attempt.origin)
    }

    /// Whether a fork may have lost records that would still be kept.
    pub fn may_lack_records(&self) -> bool {
        let has_lost_branch = |scan: &Scan| scan.prepared.keys().any(|xid| self.is_lost(xid));
        self.ancestry.has_forked()
            && (self.ancestry.has_forked_after(self.horizon()) || self.scans().values().any(has_lost_branch))
    }

    /// Whether it waits for an operator because of a fork.
    pub fn is_in_doubt(&self, record: &Record) -> bool {
        record.is_held || (record.state == State::Preparing && record.attempt.origin != self.origin())
    }

    /// Open transactions whose record cannot be read. They may have committed, so their branches are left alone.
    pub fn unreadable(&self) -> MutexGuard<'_, BTreeSet<TransactionId>> {
        lock(&self.unreadable)
    }

    /// Whether the branch is ours, and no open transaction will finish it. That includes a branch that its transaction has
    /// seen end while another keeps it open: a prepare can overtake the rollback.
    pub fn is_unattended(&self, xid: &Xid) -> bool {
        let open = self.table();
        let has_ended = |record: &Record| {
            let branch = record.branches.iter().find(|branch| branch.number == xid.branch);
            // The record of a commit that only a marker has shown lacks the other branches.
            record.attempt != xid.attempt
                || branch.map_or(record.is_finished(), |branch| !branch.state.is_pending())
        };
        self.is_responsible_for(xid)
            && !self.unreadable().contains(&xid.transaction)
            && open.get(&xid.transaction).is_none_or(|live| has_ended(&live.record()))
            && !open.contains_key(&TransactionId::of_orphan(xid))
    }

    /// Whether the branch is ours, and no open record names it, so that no leader will ask how it ended.
    pub fn is_settled(&self, xid: &Xid) -> bool {
        let open = self.table();
        let is_owner =
            |id: &TransactionId| open.get(id).is_some_and(|live| live.record().attempt == xid.attempt);
        self.is_responsible_for(xid)
            && !self.is_lost(xid)
            && !self.unreadable().contains(&xid.transaction)
            && !is_owner(&xid.transaction)
            && !is_owner(&TransactionId::of_orphan(xid))
    }

    pub fn scans(&self) -> MutexGuard<'_, BTreeMap<Target, Scan>> {
        lock(&self.scans)
    }

    fn with_census(
        &self,
        open: &Table,
        check: impl FnOnce(&mut Census) -> Result<(), ApiError>,
    ) -> Result<(), ApiError> {
        if open.len() < UNCONTENDED_MAX {
            return Ok(());
        }
        let mut census = lock(&self.census);
        census.take_if(|census| census.is_outdated());
        check(census.get_or_insert_with(|| {
            let mut census = Census::new();
            open.values().for_each(|live| census.count(&live.record()));
            census
        }))
    }

    fn find_for_in(
        &self,
        open: &Table,
        user: Option<&str>,
        id: &TransactionId,
    ) -> Result<Option<Known>, ApiError> {
        if let Some(owner) = user.filter(|_| !id.is_reserved())
            && let Some(own) = self.find_in(open, &id.of_owner(owner))?
        {
            return Ok(Some(own));
        }
        let known = self.find_in(open, id)?;
        if id.is_reserved() || known.as_ref().is_some_and(|known| !self.is_foreign(user, known)) {
            return Ok(known);
        }
        if let Some(own) = self.find_chosen(open, user, id)? {
            return Ok(Some(own));
        }
        // A transaction without a user may be an earlier try of this client, from before authentication was turned on.
        if user.is_some()
            && let Some(anonymous) = self.find_chosen(open, None, id)?
        {
            return Ok(Some(anonymous));
        }
        Ok(known)
    }

    /// An attempt that `user` has begun under this id, or else what is left of a transaction whose record has expired.
    fn find_chosen(
        &self,
        open: &Table,
        user: Option<&str>,
        id: &TransactionId,
    ) -> Result<Option<Known>, ApiError> {
        if let Some(attempt) = self.find_by_stem(open, &id.stem_for(user))? {
            return Ok(Some(attempt));
        }
        Ok(kept_ids::find(&self.store, user, id)?.map(Box::new).map(Known::Ended))
    }

    /// The one attempt with this stem that has committed, or still may.
    fn find_by_stem(&self, open: &Table, stem: &TransactionId) -> Result<Option<Known>, ApiError> {
        planted!(OwnIdCommitsTwice => return Ok(None));
        let mut attempts = open.range(stem.clone()..).take_while(|(id, _)| stem.covers(id));
        if let Some((_, live)) = attempts.find(|(_, live)| !live.record().is_without_effect()) {
            return Ok(Some(Known::Open(live.clone())));
        }
        let unreadable = self.unreadable().iter().find(|id| stem.covers(id)).cloned();
        self.find_in(open, unreadable.as_ref().unwrap_or(stem))
    }

    fn find_in(&self, open: &Table, id: &TransactionId) -> Result<Option<Known>, ApiError> {
        match open.get(id) {
            Some(live) => Ok(Some(Known::Open(live.clone()))),
            None if self.unreadable().contains(id) => Err(ApiError::internal(format_args!(
                "the record of transaction {id} is unreadable; finish its branches by hand, then run `althing tx resolve {id} --forget --force`"
            ))),
            None => Ok(finished::find(&self.store, id)?.map(Box::new).map(Known::Ended)),
        }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        lock(&self.open)
    }
}
