//! One group of entries being applied: every command in order, on top of the changes of those before it.

mod branches;
mod leases;

use bytes::Bytes;
use state_machine::Feature;
use state_machine::ReplyBudget;
use storage::{EngineError, View};
use types::{Slot, WallTime, Wire, planted};

use crate::alarm;
use crate::api::RevisionEvents;
use crate::auth::{self, Guard, RightsCache};
use crate::branch::{LockChange, Locks};
use crate::changes::{Changes, Reply};
use crate::cluster;
use crate::cluster::ClusterChange;
use crate::layout::{LATEST, MEMBERS, META, TERM_KEY, member_key};
use crate::meta::Meta;
use crate::store::Store;
use crate::txn::run_txn;
use crate::usage::{Charge, Charges};
use crate::write::{Fallible, Writer};
use crate::{
    AuthChange, BranchCommand, Caller, Command, DeleteRangeRequest, ImportRequest, KvError, NewLease,
    Proposal, ReadLimit, Response, Revision, TxnRequest, needs_of, validate,
};

/// The memory that the events of one batch may take. Beyond it watchers read them from history, each its own keys.
pub(crate) const EVENT_BYTES_MAX: usize = 16 << 20;

/// 2020-01-01, in Unix seconds.
const TERM_ORIGIN_SECONDS: i64 = 1_577_836_800;

/// The changes of a batch that is not committed yet.
pub(crate) struct Group {
    pub store: Store,
    pub meta: Meta,
    pub charges: Charges,
    pub locks: Locks,
    /// What readers have yet to see of `locks`.
    pub lock_changes: Vec<LockChange>,
    /// Of the current entry.
    pub slot: Slot,
    /// How many keys the batch has put or deleted.
    pub changed_keys: u64,
    /// The memory that is left for events. `None` if nobody watches, or if the events are omitted.
    pub event_bytes_left: Option<usize>,
    /// Set if the batch has stored a term offset.
    pub term_offset: Option<u64>,
    /// Of the current command; `None` if nobody reads its reply.
    pub read_limit: Option<ReadLimit>,
    pub output: Changes,
}

impl Group {
    /// Executes the commands of one entry.
    pub(crate) fn entry(
        &mut self,
        proposals: Vec<Option<Proposal>>,
        rights: &RightsCache,
        budget: &mut ReplyBudget,
        replies: &mut Vec<Reply>,
    ) -> Result<(), EngineError> {
        self.prefetch(&proposals);
        self.store.expect_changes(proposals.len());
        for (position, proposal) in proposals.into_iter().enumerate() {
            let granted = budget.bytes_max(position);
            self.read_limit = granted.map(|bytes| ReadLimit { bytes, ..ReadLimit::NONE });
            let result = self.execute(proposal, rights)?;
            budget.spend(granted.zip(self.read_limit).map_or(0, |(granted, left)| granted - left.bytes));
            replies.push(Reply { result, revision: self.meta.revision });
        }
        Ok(())
    }

    /// A put has to wait for memory to bring the pair that it replaces: those of an entry are asked for together.
    fn prefetch(&self, proposals: &[Option<Proposal>]) {
        if proposals.len() < 2 {
            return;
        }
        let mut keys = Vec::with_capacity(proposals.len());
        keys.extend(proposals.iter().flatten().filter_map(|proposal| match &proposal.command {
            Command::Put(put) => Some(&put.key[..]),
            Command::Txn(txn) => txn.compare.first().map(|compare| &compare.key[..]),
            _ => None,
        }));
        self.store.view().prefetch(LATEST, &keys);
    }

    fn execute(&mut self, proposal: Option<Proposal>, rights: &RightsCache) -> Fallible<Response> {
        let Some(Proposal { nonce: _, caller, command }) = proposal.filter(|it| self.knows(&it.command))
        else {
            return Ok(Err(KvError::Undecodable));
        };
        let checked = match validate(&command, usize::MAX) {
            Ok(()) if self.meta.auth.enabled => self.permit(&caller, &command, rights)?,
            checked => checked,
        };
        if let Err(refusal) = checked.and_then(|()| self.meta.raised.permit(&command)) {
            return Ok(Err(refusal));
        }
        if self.is_blocked(&command)? {
            return Ok(Err(KvError::Locked));
        }
        match command {
            Command::Put(put) => self.write(|writer| Ok(writer.checked_put(&put)?.map(Response::Put))),
            Command::DeleteRange(delete) => self.delete_range(&delete),
            Command::Txn(txn) => self.txn(&txn),
            Command::LeasedTxn(leased) => self.leased_txn(&leased),
            Command::Compact { revision } => Ok(self.compact(revision)),
            Command::LeaseGrant { id, ttl_seconds } => {
                self.grant(NewLease { id, ttl_seconds, keep_end_after: None })
            }
            Command::LeaseRevoke { id } => self.revoke(id),
            Command::LeaseExpire { ids } => self.expire(ids),
            Command::LeaseCheckpoint { as_of, leases } => self.checkpoint(as_of, &leases),
            Command::PublishMember(member) => {
                self.store.put(MEMBERS, member_key(member.id), member.to_bytes());
                self.output.members_changed = true;
                Ok(Ok(Response::PublishMember))
            }
            Command::Auth(change) => {
                let changed = auth::change(&mut self.store, &mut self.meta.auth, self.meta.active, change)?;
                Ok(changed.map(|()| Response::Auth))
            }
            Command::Cluster(change) => {
                let is_catalog =
                    !matches!(change, ClusterChange::CopyAuth(_) | ClusterChange::SetRecord { .. });
                let is_changed = cluster::change(&mut self.store, &mut self.meta, change)?;
                self.output.catalog_changed |= is_catalog && is_changed;
                Ok(Ok(Response::Cluster { is_changed }))
            }
            Command::Branch(command) => Ok(self.branch(command)?.map(Response::Branch)),
            Command::Import(import) => self.import(import),
            Command::Alarm { alarm, is_raised } => {
                let was_raised = alarm::change(&mut self.store, &mut self.meta.raised, alarm, is_raised)?;
                Ok(Ok(Response::Alarm { was_raised }))
            }
        }
    }

    /// Whether the active version has this command. A program of that version cannot decode any other.
    fn knows(&self, command: &Command) -> bool {
        match command {
            Command::Auth(AuthChange::Scoped { .. }) => self.meta.active.has(Feature::ScopedPermissions),
            Command::Auth(AuthChange::Credential { .. }) => self.meta.active.has(Feature::Credentials),
            Command::Auth(AuthChange::Acl(_)) => self.meta.active.has(Feature::AclUsers),
            Command::LeasedTxn(_) => self.meta.active.has(Feature::LeasedTransactions),
            Command::Import(import) if import.compacted != 0 => {
                self.meta.active.has(Feature::CompactingImports)
            }
            Command::Branch(BranchCommand::Commit(_)) => self.meta.active.has(Feature::ShortCommits),
            Command::LeaseCheckpoint { .. } => self.meta.active.has(Feature::LeaseCheckpoints),
            Command::Cluster(ClusterChange::SetCatalogRows { .. }) => {
                // A mirror's own entries have no time. They run under its source's version, which may be older, but its catalog is its own.
                self.meta.active.has(Feature::CatalogRows) || self.meta.wall == WallTime(i64::MIN)
            }
            Command::Cluster(ClusterChange::SetRecord { .. }) => {
                self.meta.active.has(Feature::Ancestry) || self.meta.wall == WallTime(i64::MIN)
            }
            _ => true,
        }
    }

    /// Checks the caller's permissions at apply, because they may have changed since the command was proposed (`AuthorizedAtApply`).
    fn permit(&self, caller: &Caller, command: &Command, rights: &RightsCache) -> Fallible<()> {
        match Guard::new(&self.store, self.meta.auth, rights, caller)? {
            Ok(guard) => guard.check(&needs_of(command)),
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    /// Runs what may write keys; if it did, that was a revision.
    fn write<T>(&mut self, run: impl FnOnce(&mut Writer<'_>) -> Fallible<T>) -> Fallible<T> {
        let mut writer = Writer::new(&mut self.store, self.meta.revision, self.event_bytes_left);
        let result = run(&mut writer)?;
        self.meta.revision = writer.revision();
        self.charges.push(writer.charge());
        self.changed_keys += u64::from(writer.changes);
        if self.event_bytes_left.is_some() && writer.event_bytes_left.is_none() {
            (self.output.events, self.output.events_omitted) = (Vec::new(), true);
        }
        self.event_bytes_left = writer.event_bytes_left;
        if let Some(events) = writer.into_events() {
            let revision = self.meta.revision;
            planted!(EventsTwice in self.store.bugs => if events.len() > 1 {
                self.output.events.push(RevisionEvents { revision, events: events.clone() });
            });
            self.output.events.push(RevisionEvents { revision, events });
        }
        Ok(result)
    }

    fn txn(&mut self, txn: &TxnRequest) -> Fallible<Response> {
        let compacted = self.meta.compacted;
        let mut left = self.read_limit;
        let response = self.write(|writer| run_txn(writer, compacted, txn, left.as_mut()))?;
        self.read_limit = left;
        Ok(response.map(Response::Txn))
    }

    fn delete_range(&mut self, request: &DeleteRangeRequest) -> Fallible<Response> {
        let mut left = self.read_limit.unwrap_or(ReadLimit { keys: 0, bytes: 0 });
        let response = self.write(|writer| writer.delete_range(request, &mut left).map(Ok))?;
        self.read_limit = self.read_limit.map(|_| left);
        Ok(match self.read_limit.is_some_and(ReadLimit::is_reached) {
            true => Err(KvError::ResponseTooLarge),
            false => response.map(Response::DeleteRange),
        })
    }

    /// Revisions that the other store had and this one is not told of were compacted there.
    fn import(
        &mut self,
        ImportRequest { changes, revision, compacted }: ImportRequest,
    ) -> Fallible<Response> {
        let first = changes.first().map_or(revision, |change| change.kv.mod_revision);
        if first <= self.meta.revision {
            return Ok(Err(KvError::RevisionExists));
        }
        if compacted > 0 {
            // A live watcher would get the events without the gaps between them. Now it must read history, and finds it compacted.
            self.omit_events();
        }
        let mut changes = changes.into_iter().peekable();
        while let Some(next) = changes.peek().map(|change| change.kv.mod_revision) {
            self.meta.revision = next - 1;
            let written = self.write(|writer| {
                while let Some(change) = changes.next_if(|change| change.kv.mod_revision == next) {
                    writer.import(change)?;
                }
                Ok(Ok(()))
            })?;
            if let Err(refusal) = written {
                return Ok(Err(refusal));
            }
        }
        if self.meta.revision < revision {
            self.meta.revision = revision;
            if self.event_bytes_left.is_some() {
                self.output.events.push(RevisionEvents { revision, events: Vec::new() });
            }
        }
        if compacted > 0 {
            self.compact(compacted).ok(); // or it is compacted already
        }
        self.raise_term()?;
        Ok(Ok(Response::Import))
    }

    /// Subscribers get none of this batch's events, and read them from history.
    pub(crate) fn omit_events(&mut self) {
        (self.output.events, self.output.events_omitted, self.event_bytes_left) = (Vec::new(), true, None);
    }

    /// A cluster that takes over another's keys may have its id too, and clients such as Patroni refuse a term below the last that they
    /// saw for that id. A snapshot does not know that term. So terms go on from the seconds since 2020, which no cluster's elections
    /// have outrun.
    fn raise_term(&mut self) -> Result<(), EngineError> {
        if self.meta.active.has(Feature::SeparateValues) && self.store.get(META, TERM_KEY)?.is_none() {
            self.store_term(self.meta.wall);
        }
        Ok(())
    }

    pub(crate) fn store_term(&mut self, wall: WallTime) {
        let offset = (wall.0 / 1000 - TERM_ORIGIN_SECONDS).max(0).cast_unsigned();
        self.store.put(META, Bytes::from_static(TERM_KEY), offset.to_bytes());
        self.term_offset = Some(offset);
    }

    pub(crate) fn compact(&mut self, revision: Revision) -> Result<Response, KvError> {
        if revision <= self.meta.compacted {
            return Err(KvError::Compacted);
        }
        if revision > self.meta.revision {
            return Err(KvError::FutureRevision);
        }
        // Rows of the last floor were kept even where the sweep has passed them: they go now.
        self.meta.sweep_at = self.meta.sweep_at.min((self.meta.compacted.max(0), 0));
        self.meta.compacted = revision;
        self.charges.push(Charge::Compact(revision));
        self.output.compacted = Some(revision);
        Ok(Response::Compact)
    }
}
