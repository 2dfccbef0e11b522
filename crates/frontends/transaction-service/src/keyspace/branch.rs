//! One transaction's reads and writes in one keyspace.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomic_commit::Outcome;
use bytes::Bytes;
use etcd_machine::{BranchRead, BranchState, BranchWrite, Caller, Prepare, Verb};
use futures_util::future::BoxFuture;
use sim_hooks::{planted, reached};
use transaction_contract::operation::{Action, Concurrency, KeyAction, Output};
use transaction_contract::participant::{Answer, Branch, BranchError, BranchStart, Ending, ErrorKind};
use transaction_contract::xid::Xid;

use super::client::Client;
use super::lock_table::Mode;
use super::locks::BranchLocks;
use super::request::{Found, Grant, Holder};
use crate::record::HOLDS_READS;

/// The values that one branch has read. They stay in memory until it ends, over any number of requests.
const READ_BYTES_MAX: usize = 16 << 20;

/// Most transactions have ended before the first check.
const GUARD_CHECK_EVERY: Duration = Duration::from_millis(250);

/// The receipt of a branch that commits without preparing.
pub(super) const ONE_PHASE: &str = "one-phase";

/// See the module's description.
pub(super) struct KeyspaceBranch {
    client: Client,
    start: BranchStart,
    locks: BranchLocks,
    /// What the first read of each key found. Later reads see the same.
    reads: BTreeMap<Bytes, Option<Found>>,
    /// `None` deletes.
    writes: BTreeMap<Bytes, Option<Bytes>>,
    /// Of the keys and values that `prepare` will send.
    bytes: usize,
    /// Of the values in `reads`.
    read_bytes: usize,
    vote: Vote,
    is_one_phase: bool,
    /// Whose request is running: the owner's, or a joined service's.
    caller: Caller,
    /// Whether a joined service has used it with other rights than the owner's.
    is_shared: bool,
    /// Whose rights each read and write rests on.
    users: BTreeMap<(Bytes, Mode), Caller>,
    /// What the running request is going to read.
    read_ahead: BTreeMap<Bytes, Option<Found>>,
    /// The keys of the locks that guard it.
    guards: BTreeSet<Bytes>,
    unwatched_guard: Option<Grant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Vote {
    /// The keyspace holds nothing of this branch.
    NotPrepared,
    /// The answer to `prepare` was not heard.
    Unknown,
    Prepared,
}

impl KeyspaceBranch {
    pub(super) fn new(client: Client, start: BranchStart, locks: BranchLocks) -> KeyspaceBranch {
        let (reads, writes) = Default::default();
        KeyspaceBranch {
            is_one_phase: false,
            caller: start.caller.clone(),
            is_shared: false,
            users: BTreeMap::new(),
            read_ahead: BTreeMap::new(),
            guards: BTreeSet::new(),
            unwatched_guard: None,
            client,
            start,
            locks,
            reads,
            writes,
            bytes: 0,
            read_bytes: 0,
            vote: Vote::NotPrepared,
        }
    }

    /// The other modes read a key only once they have locked it. A key that may not be read fails in its turn.
    async fn fetch_reads(&mut self, actions: Vec<&Action>) -> Result<(), BranchError> {
        if self.start.concurrency != Concurrency::Optimistic {
            return Ok(());
        }
        let (mut keys, mut seen) = (Vec::new(), BTreeSet::new());
        for action in actions {
            let Action::Key(action) = action else { continue };
            let key = key_of(action);
            let is_new =
                seen.insert(key.clone()) && !self.reads.contains_key(&key) && !self.writes.contains_key(&key);
            let is_read = matches!(action, KeyAction::Get { .. } | KeyAction::Check { .. });
            if is_new && is_read && self.client.permit_now(&self.caller, Verb::Read, &key).is_ok() {
                keys.push(key);
            }
        }
        if !keys.is_empty() {
            reached!("the reads of a request share a barrier", if keys.len() > 1);
            let found = self.client.read_all(&self.caller, keys.clone()).await?;
            self.read_ahead = keys.into_iter().zip(found).collect();
        }
        Ok(())
    }

    async fn run(&mut self, action: &KeyAction) -> Result<Output, BranchError> {
        self.locks.check_alive()?;
        let key = key_of(action);
        match action {
            KeyAction::Get { key: name } => {
                let value = self.read(key).await?;
                let not_text = |_| {
                    BranchError::new(
                        ErrorKind::Rejected,
                        format_args!("the value of {name:?} is not UTF-8 text"),
                    )
                };
                let text = value.as_deref().map(str::from_utf8).transpose().map_err(not_text)?;
                return Ok(Output { value: Some(text.map(str::to_owned)), ..Output::default() });
            }
            KeyAction::Check { key: name, value } => {
                if self.read(key).await?.as_deref() != value.as_deref().map(str::as_bytes) {
                    return Err(BranchError::new(
                        ErrorKind::Rejected,
                        format_args!("the check of {name:?} failed"),
                    ));
                }
            }
            KeyAction::Put { value, .. } => self.write(key, Some(value.clone().into())).await?,
            KeyAction::Delete { .. } => self.write(key, None).await?,
            KeyAction::Guard { lock, fence } => self.guard(lock, *fence).await?,
        }
        Ok(Output::default())
    }

    /// A holder stays one for as long as its key is unchanged, which `prepare` checks as for any read.
    async fn guard(&mut self, lock: &str, fence: i64) -> Result<(), BranchError> {
        let grant = Grant { lock: lock.to_owned(), fence };
        let Some(Holder { key, found }) = self.client.find_holder(&self.caller, grant.clone()).await? else {
            reached!("a guard finds its lock lost");
            planted!(GuardOnlyReads => return Ok(()));
            let error = BranchError::new(
                ErrorKind::Rejected,
                format_args!("fence {fence} does not hold the lock {lock:?}"),
            );
            return Err(BranchError { lost_lock: Some(lock.to_owned()), ..error });
        };
        self.unwatched_guard = self.guards.insert(key.clone()).then_some(grant);
        match self.reads.get(&key) {
            Some(earlier) if earlier.as_ref() == Some(&found) => Ok(()),
            Some(_) => Err(stale_read(&key)),
            None => {
                self.grow(key.len())?;
                self.touch(&key, Mode::Shared).await?;
                self.remember(key, Some(found))
            }
        }
    }

    async fn read(&mut self, key: Bytes) -> Result<Option<Bytes>, BranchError> {
        if self.is_shared {
            // Another user may have read or written it.
            self.client.permit(&self.caller, Verb::Read, &key).await?;
        }
        if let Some(written) = self.writes.get(&key) {
            return Ok(written.clone());
        }
        if !self.reads.contains_key(&key) {
            self.grow(key.len())?;
            self.touch(&key, Mode::Shared).await?;
            let found = match self.read_ahead.remove(&key) {
                Some(found) => found,
                None => self.client.read(&self.caller, key.clone()).await?,
            };
            self.remember(key.clone(), found)?;
        }
        Ok(self.reads[&key].as_ref().map(|pair| pair.value.clone()))
    }

    fn remember(&mut self, key: Bytes, found: Option<Found>) -> Result<(), BranchError> {
        self.read_bytes += found.as_ref().map_or(0, |pair| pair.value.len());
        if self.read_bytes > READ_BYTES_MAX {
            let message = format!("a transaction reads at most {} MiB of a keyspace", READ_BYTES_MAX >> 20);
            return Err(BranchError::new(ErrorKind::Rejected, message));
        }
        self.reads.insert(key, found);
        Ok(())
    }

    async fn write(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), BranchError> {
        let size = |value: &Option<Bytes>| key.len() + value.as_ref().map_or(0, Bytes::len);
        self.bytes -= self.writes.remove(&key).as_ref().map_or(0, size);
        self.grow(size(&value))?;
        self.touch(&key, Mode::Exclusive).await?;
        self.writes.insert(key, value);
        Ok(())
    }

    /// Counts one more read or write, unless the branch gets too large.
    fn grow(&mut self, bytes: usize) -> Result<(), BranchError> {
        self.bytes += bytes;
        self.client.check_size(self.reads.len() + self.writes.len() + 1, self.bytes)
    }

    /// Rights come first: a user must not lock what they may not use. Nor may a mere reader keep a key's writers waiting while its
    /// transaction is active, so its reads are only validated, in every mode.
    async fn touch(&mut self, key: &Bytes, mode: Mode) -> Result<(), BranchError> {
        let caller = &self.caller;
        self.client.permit(caller, verb_of(mode), key).await?;
        self.users.insert((key.clone(), mode), caller.clone());
        if self.start.concurrency == Concurrency::Optimistic
            || self.client.permit_now(caller, Verb::Write, key).is_err()
        {
            return Ok(());
        }
        self.locks.acquire(key, mode).await
    }

    async fn lock_all(&mut self) -> Result<(), BranchError> {
        // In the order of keys, so that optimistic transactions never deadlock within one keyspace.
        let mut modes: BTreeMap<&Bytes, Mode> = self.reads.keys().map(|key| (key, Mode::Shared)).collect();
        modes.extend(self.writes.keys().map(|key| (key, Mode::Exclusive)));
        self.locks.begin_prepare()?;
        for (key, mode) in modes {
            self.locks.acquire(key, mode).await?;
        }
        if self.is_shared {
            self.client.refresh_rights().await?;
            for ((key, mode), user) in &self.users {
                self.client.permit_now(user, verb_of(*mode), key)?;
            }
        }
        Ok(())
    }

    /// An entry has one caller. So the rights of several have been checked by [`Self::lock_all`], and not by the keyspace.
    fn proposer(&self) -> Caller {
        if self.is_shared { Caller::Server } else { self.start.caller.clone() }
    }

    async fn vote(&mut self) -> Result<(), BranchError> {
        self.lock_all().await?;
        self.vote = Vote::Unknown;
        let state = self.client.prepare(&self.proposer(), self.to_prepare()).await?;
        self.vote = if state == BranchState::Prepared { Vote::Prepared } else { Vote::NotPrepared };
        if self.vote == Vote::Prepared { Ok(()) } else { Err(refusal(state)) }
    }

    fn to_prepare(&self) -> Prepare {
        let read = |(key, found): (&Bytes, &Option<Found>)| BranchRead {
            key: key.clone(),
            revision: found.as_ref().map_or(0, |pair| pair.revision),
        };
        let write =
            |(key, value): (&Bytes, &Option<Bytes>)| BranchWrite { key: key.clone(), value: value.clone() };
        Prepare {
            id: self.start.xid.to_string().into(),
            coordinator: self.start.xid.attempt.origin,
            epoch: self.start.xid.attempt.epoch,
            reads: self.reads.iter().map(read).collect(),
            writes: self.writes.iter().map(write).collect(),
        }
    }

    /// A planted bug: what was read is neither locked nor validated.
    #[cfg(test)]
    pub(super) fn forget_reads(&mut self) {
        self.reads.clear();
        self.locks.release_all();
    }
}

impl Branch for KeyspaceBranch {
    fn receipt(&self) -> Option<String> {
        match self.is_one_phase {
            true => Some(ONE_PHASE.to_owned()),
            false => (!self.reads.is_empty()).then(|| HOLDS_READS.to_owned()),
        }
    }

    fn needs_record(&self) -> bool {
        false
    }

    fn announce<'a>(&'a mut self, caller: &'a Caller, actions: Vec<&'a Action>) -> Answer<'a, ()> {
        self.is_shared |= *caller != self.start.caller;
        self.caller = caller.clone();
        Box::pin(self.fetch_reads(actions))
    }

    fn take_lock_loss(&mut self) -> Option<BoxFuture<'static, BranchError>> {
        let grant = self.unwatched_guard.take()?;
        Some(Box::pin(lock_loss(self.client.clone(), grant)))
    }

    fn ready_for_one_phase(&mut self) -> Answer<'_, bool> {
        Box::pin(async move {
            self.lock_all().await?;
            self.is_one_phase = true;
            Ok(true)
        })
    }

    fn commit_in_one_phase(self: Box<Self>) -> Answer<'static, ()> {
        Box::pin(async move {
            let state = self.client.commit(&self.proposer(), self.to_prepare()).await?;
            if state == BranchState::Committed { Ok(()) } else { Err(refusal(state)) }
        })
    }

    fn execute<'a>(&'a mut self, action: &'a Action) -> Answer<'a, Output> {
        let Action::Key(action) = action else { unreachable!("a keyspace admits only actions on keys") };
        Box::pin(self.run(action))
    }

    fn prepare(&mut self) -> Answer<'_, ()> {
        Box::pin(self.vote())
    }

    fn finish(self: Box<Self>, decision: Outcome) -> Answer<'static, Ending> {
        Box::pin(async move {
            let ending = match self.vote {
                Vote::NotPrepared => Ok(Ending::RolledBack),
                vote => finish(&self.client, &self.start.xid, decision, vote == Vote::Prepared).await,
            };
            drop(self); // only now may the next holder of its keys go on
            ending
        })
    }
}

/// Ends a branch in the keyspace.
pub(super) async fn finish(
    client: &Client,
    xid: &Xid,
    decision: Outcome,
    was_prepared: bool,
) -> Result<Ending, BranchError> {
    let commits = decision == Outcome::Commit;
    Ok(match client.finish(xid.to_string().into(), commits).await? {
        BranchState::Committed => Ending::Committed,
        BranchState::RolledBack => Ending::RolledBack,
        _ if commits || was_prepared => Ending::Unknown,
        _ => Ending::RolledBack,
    })
}

/// A check that fails proves nothing, and the vote decides.
async fn lock_loss(client: Client, grant: Grant) -> BranchError {
    loop {
        tokio::time::sleep(GUARD_CHECK_EVERY).await;
        if client.find_holder(&Caller::Server, grant.clone()).await == Ok(None) {
            return BranchError::new(
                ErrorKind::Conflict,
                format_args!("the lock {:?} was lost before the commit", grant.lock),
            );
        }
    }
}

fn refusal(state: BranchState) -> BranchError {
    match state {
        BranchState::StaleRead(key) => stale_read(&key),
        BranchState::Fenced => BranchError::unavailable("the coordinator has a new leader"),
        BranchState::Prepared | BranchState::Committed | BranchState::RolledBack | BranchState::Unknown => {
            BranchError::unavailable("the branch has already ended")
        }
    }
}

fn verb_of(mode: Mode) -> Verb {
    if mode == Mode::Shared { Verb::Read } else { Verb::Write }
}

fn stale_read(key: &[u8]) -> BranchError {
    let key = String::from_utf8_lossy(key);
    BranchError::new(ErrorKind::Conflict, format_args!("{key:?} was changed after this transaction read it"))
}

/// For a guard, the lock's name.
pub(super) fn key_of(action: &KeyAction) -> Bytes {
    let (KeyAction::Get { key }
    | KeyAction::Put { key, .. }
    | KeyAction::Delete { key }
    | KeyAction::Check { key, .. }
    | KeyAction::Guard { lock: key, .. }) = action;
    key.clone().into()
}
