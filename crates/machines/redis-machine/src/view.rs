//! What a command that only reads can see. The same commands run in the log and beside it.

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use state_machine::Feature;
use types::Rng;

use crate::clients::{Blocked, Wait};
use crate::error::{Error, Result};
use crate::request::{Batch, ClientId, Commands, DbKey};
use crate::rights::{Access, Rights};
use crate::script_calls::ScriptCalls;
use crate::script_reads::ScriptReads;
use crate::slot::ShardPosition;
use crate::spec::{Spec, flag};
use crate::state::State;
use crate::store::{Database, Entry, Hash, Kind, LiveFields};

/// The client on whose behalf commands run, and what they note while they read.
#[derive(Debug)]
pub(crate) struct Caller<'a> {
    pub(crate) client: ClientId,
    pub(crate) rights: Option<&'a Rights>,
    pub(crate) db: u8,
    pub(crate) shard: Option<ShardPosition>,
    /// Inside a transaction or script, which never blocks and evicts nothing.
    pub(crate) is_nested: bool,
    pub(crate) is_in_script: bool,
    /// The reply need not be the same on every replica, so it may use the `LocalNotes`.
    pub(crate) is_beside_log: bool,
    /// Whether memory could be used before the current command or transaction began. Redis judges all of it by that.
    pub(crate) room: Result,
    /// Set while a blocked command runs again: the only key that it may use.
    pub(crate) ready_key: Option<Bytes>,
    pub(crate) rng: RefCell<Rng>,
    /// A command has picked something at [`random`](Caller::random).
    pub(crate) has_drawn: Cell<bool>,
    pub(crate) blocked: RefCell<Option<Blocked>>,
    /// A key has expired by the reader's clock but not by the log's, so only the log can say whether it exists.
    pub(crate) needs_log: Cell<bool>,
    pub(crate) hits: Cell<u64>,
    pub(crate) misses: Cell<u64>,
    pub(crate) script_reads: RefCell<ScriptReads>,
    pub(crate) script_calls: RefCell<ScriptCalls>,
    /// What the current command has reported with [`spend`](Caller::spend).
    pub(crate) work: Cell<u64>,
}

impl<'a> Caller<'a> {
    pub(crate) fn new(client: ClientId, db: u8, rights: Option<&'a Rights>, rng: Rng) -> Caller<'a> {
        Caller {
            client,
            rights,
            db,
            shard: None,
            is_nested: false,
            is_in_script: false,
            is_beside_log: false,
            room: Ok(()),
            ready_key: None,
            rng: RefCell::new(rng),
            has_drawn: Cell::new(false),
            blocked: RefCell::new(None),
            needs_log: Cell::new(false),
            hits: Cell::new(0),
            misses: Cell::new(0),
            script_reads: RefCell::default(),
            script_calls: RefCell::default(),
            work: Cell::new(0),
        }
    }

    pub(crate) fn of_batch(batch: &'a Batch, rng: Rng) -> Caller<'a> {
        Caller { shard: batch.shard, ..Caller::new(batch.client, batch.db, batch.rights.as_ref(), rng) }
    }

    /// Fails for what Redis Cluster does not offer either, because it could reach keys of other shards or databases.
    pub(crate) fn refuse_in_cluster(&self, what: &str) -> Result {
        self.shard.map_or(Ok(()), |_| Err(Error::new(format_args!("{what} is not allowed in cluster mode"))))
    }

    /// Reports work that does not show in the reply: `count` steps at `price`. A script is charged for it.
    #[inline]
    pub(crate) fn spend(&self, count: usize, price: u64) {
        self.work.set(
            self.work
                .get()
                .saturating_add((count as u64).saturating_mul(price))
                .min(crate::long_script::FUEL_MAX),
        );
    }

    /// Notes the keys of a command that a script calls, unless the caller may not read them.
    pub(crate) fn note_script_read(&self, spec: &Spec, args: &[&[u8]]) {
        if spec.has(flag::READ) && self.rights.is_none_or(|rights| spec.authorise(rights, args).is_ok()) {
            self.script_reads.borrow_mut().extend(spec.keys_of(args));
        }
    }

    /// A random number below `bound`.
    pub(crate) fn random(&self, bound: usize) -> usize {
        self.has_drawn.set(true);
        self.rng.borrow_mut().below(bound as u64) as usize
    }

    pub(crate) fn check_key(&self, access: Access, key: &[u8]) -> Result {
        if self.rights.is_none_or(|rights| rights.allows(access, key)) {
            return Ok(());
        }
        Err(Error::KEY_DENIED)
    }

    /// Whether a blocking command may use `key` now.
    pub(crate) fn may_use(&self, key: &[u8]) -> bool {
        self.ready_key.as_deref().is_none_or(|ready| ready == key)
    }

    /// Asks for `args` to run again when one of `keys` has something. Returns false where commands cannot wait.
    pub(crate) fn block(&self, wait: Wait, keys: &[&[u8]], args: &[&[u8]], timeout_ms: u64) -> bool {
        if !self.is_nested {
            let mut command = Commands::default();
            command.push(args);
            let keys = keys.iter().map(|key| DbKey::new(self.db, key)).collect();
            self.blocked.replace(Some(Blocked { wait, keys, command, timeout_ms }));
        }
        !self.is_nested
    }
}

#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) state: &'a State,
    pub(crate) caller: &'a Caller<'a>,
    pub(crate) now_ms: i64,
}

impl<'a> View<'a> {
    pub(crate) fn database(self) -> &'a Database {
        &self.state.databases[usize::from(self.caller.db)]
    }

    /// Whether options that are newer than Redis 7.0 exist.
    pub(crate) fn has_current_commands(self) -> bool {
        self.state.version().has(Feature::CurrentRedisCommands)
    }

    /// Whether commands answer as in Redis 7.4, where that differs from 7.0.
    pub(crate) fn is_redis_7_4(self) -> bool {
        self.state.version().has(Feature::Redis74)
    }

    /// Whether the group has `Feature::Redis74Results`.
    pub(crate) fn has_7_4_results(self) -> bool {
        self.state.version().has(Feature::Redis74Results)
    }

    pub(crate) fn is_live(self, entry: &Entry) -> bool {
        let is_expired = entry.is_expired(self.now_ms);
        if is_expired && !entry.is_expired(self.state.now_ms) {
            self.caller.needs_log.set(true);
        }
        !is_expired
    }

    /// The entry of a key that has not expired.
    pub(crate) fn entry(self, key: &[u8]) -> Option<&'a Entry> {
        let entry = self.database().get(key).filter(|entry| self.is_live(entry));
        if entry.is_some_and(|entry| entry.has_expired_field(self.now_ms) && !self.can_hide_fields(entry)) {
            self.caller.needs_log.set(true);
        }
        let counter = if entry.is_some() { &self.caller.hits } else { &self.caller.misses };
        counter.set(counter.get() + 1);
        entry
    }

    /// Whether a hash can be read without its expired fields: the log agrees on which they are, and others are left.
    fn can_hide_fields(self, entry: &Entry) -> bool {
        self.state.version().has(Feature::BoundedRedisWork)
            && entry.expired_fields(self.now_ms) == entry.expired_fields(self.state.now_ms)
            && !entry.has_only_expired_fields(self.now_ms)
    }

    /// A key's hash. Earlier versions hide nothing: they remove all expired fields when a command names the key.
    pub(crate) fn hash(self, key: &[u8]) -> Result<Option<LiveFields<'a>>> {
        let now_ms = if self.state.version().has(Feature::BoundedRedisWork) { self.now_ms } else { i64::MIN };
        Ok(self.get::<Hash>(key)?.map(|hash| LiveFields::new(hash, now_ms)))
    }

    /// A key's value, which must be a `T`.
    pub(crate) fn get<T: Kind>(self, key: &[u8]) -> Result<Option<&'a T>> {
        self.entry(key).map(|entry| T::of(&entry.value).ok_or(Error::WRONG_TYPE)).transpose()
    }
}
