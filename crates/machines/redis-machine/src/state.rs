//! Everything that is replicated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use state_machine::{Feature, Version};

use crate::clients::Clients;
use crate::error::{self, Error};
use crate::limits::parts::Uploads;
use crate::limits::{CLIENT_BYTES_MAX, QUOTA_MARGIN_MIN};
use crate::local_notes::LocalNotes;
use crate::long_script::Hold;
use crate::request::{ClientId, Refusal};
use crate::reshard::{MemoryShare, Ownership};
use crate::script_cache::Scripts;
use crate::settings::{Policy, Settings};
use crate::slot::{ShardPosition, slot_of};
use crate::spec::{Route, Spec, flag};
use crate::store::{Database, Databases};

/// What an empty keyspace is counted as taking.
const BASE_SIZE: u64 = 1024;

/// What a script, library or function is counted as taking besides its text.
pub(crate) const CODE_SIZE: u64 = 160;
const FLAG_SIZE: usize = 32;

#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    /// The time of the last entry with a command.
    pub(crate) now_ms: i64,
    pub(crate) databases: Databases,
    pub(crate) settings: Arc<Settings>,
    /// The quota that came with the last request, or what the members' memory allowed if that was less; 0 is none.
    pub(crate) quota_bytes: u64,
    pub(crate) memory_share: MemoryShare,
    pub(crate) scripts: Scripts,
    libraries: Arc<Libraries>,
    libraries_size: u64,
    pub(crate) clients: Clients,
    pub(crate) uploads: Uploads,
    pub(crate) memcached: MemcachedState,
    /// `None` until the first reshard.
    pub(crate) ownership: Option<Ownership>,
    /// The keys of slots that are arriving from another shard, or that this one has surrendered. No command sees them.
    pub(crate) staged: Database,
    /// Set while an import follows another server.
    pub(crate) following: Option<Vec<crate::follow::Position>>,
    pub(crate) fallback: Arc<crate::fallback::Record>,
    /// Set while a script runs outside the log.
    pub(crate) hold: Option<Hold>,
    /// The hold that `SCRIPT KILL` ended last. Not replicated: it only chooses an error's text.
    pub(crate) killed_script: Option<u64>,
    /// A copy of the header's.
    version: Option<Version>,
    /// Not replicated.
    pub(crate) counters: Counters,
    /// The highest [`used_memory`](Self::used_memory) after an entry. Not replicated.
    pub(crate) peak_bytes: u64,
    /// How many fields of hashes have expired. Not replicated.
    pub(crate) expired_fields: u64,
    /// Whether a front-end has a client in `MONITOR`. Not replicated.
    pub(crate) reports_script_calls: Arc<AtomicBool>,
    pub(crate) notes: Arc<LocalNotes>,
    /// The keys were dropped for a checkpoint. Readers see this only if that could not be loaded, which stops the replica.
    pub(crate) lacks_keys: bool,
    /// Counts its clones.
    clones: Arc<()>,
}

impl State {
    pub(crate) fn version(&self) -> Version {
        self.version.unwrap_or(Version::BASE)
    }

    /// Time stands still during a long script, and while another server is followed.
    pub(crate) fn advance_time(&mut self, wall_ms: i64) {
        if self.hold.is_none() && self.following.is_none() {
            self.now_ms = self.now_ms.max(wall_ms);
        }
    }

    pub(crate) fn set_version(&mut self, version: Version) {
        self.version = Some(version);
    }

    pub(crate) fn drop_keys(&mut self) {
        self.lacks_keys = true;
        self.databases = Databases::default();
        self.staged = Database::default();
        self.uploads = Uploads::default();
        // No long script may start on what is left.
        self.hold = None;
    }

    /// Whether a clone shares its data.
    pub(crate) fn has_clones(&self) -> bool {
        Arc::strong_count(&self.clones) > 1
    }

    pub(crate) fn set_settings(&mut self, settings: Settings) {
        let evicted_before = self.evicts_for_quota();
        self.settings = Arc::new(settings);
        // The request's quota may be only what the other shards have left. The next one brings that of a cache.
        if self.evicts_for_quota() && !evicted_before && self.is_over_quota() {
            self.quota_bytes = self.used_memory();
        }
    }

    /// The estimate that `maxmemory` and the quota limit.
    pub(crate) fn used_memory(&self) -> u64 {
        let keys = self.databases.sizes().in_version(self.version());
        let parts = self.uploads.size() - self.buffered_part_bytes();
        BASE_SIZE + keys + self.scripts.size() + self.libraries_size + self.clients.size() + parts
    }

    /// The parts of large requests that [`used_memory`](Self::used_memory) leaves out. Each member counts them among its buffers.
    #[inline]
    pub(crate) fn buffered_part_bytes(&self) -> u64 {
        if self.version().has(Feature::BufferedParts) { self.uploads.size() } else { 0 }
    }

    pub(crate) fn is_over_maxmemory(&self) -> bool {
        self.settings.memory_max > 0 && self.used_memory() > self.memory_limit()
    }

    /// This shard's part of `maxmemory`, if that is set.
    pub(crate) fn memory_limit(&self) -> u64 {
        self.memory_share.of(self.settings.memory_max, self.settings.policy != Policy::NoEviction)
    }

    /// As a replica of Redis does, a shard that follows another server ignores `maxmemory`.
    pub(crate) fn keeps_every_key(&self) -> bool {
        self.following.is_some() && self.version().has(Feature::ExactImports)
    }

    /// Whether the policy applies to the quota as it does to `maxmemory`.
    pub(crate) fn evicts_for_quota(&self) -> bool {
        self.settings.policy != Policy::NoEviction
            && self.following.is_none()
            && self.version().has(Feature::MemberEviction)
    }

    /// Whether a lower quota would make it evict, and not refuse writes.
    pub(crate) fn is_cache(&self) -> bool {
        self.evicts_for_quota() && (!self.settings.evicts_only_volatile || self.has_victims())
    }

    /// Whether the policy lets any key be evicted.
    pub(crate) fn has_victims(&self) -> bool {
        self.databases.iter().any(|database| match self.settings.policy {
            Policy::NoEviction => false,
            _ if self.settings.evicts_only_volatile => database.expiring_len() > 0,
            _ => !database.entries().is_empty(),
        })
    }

    /// The size above which keys are evicted, if the policy finds any.
    pub(crate) fn eviction_limit(&self) -> Option<u64> {
        self.eviction_limit_with(self.quota_bytes)
    }

    fn eviction_limit_with(&self, quota_bytes: u64) -> Option<u64> {
        let maxmemory = (self.settings.memory_max > 0).then(|| self.memory_limit());
        let quota = (quota_bytes > 0 && self.evicts_for_quota()).then_some(quota_bytes);
        maxmemory.into_iter().chain(quota).min()
    }

    /// Whether the data exceeds its [`eviction_limit`](Self::eviction_limit) only until later entries have evicted more.
    pub(crate) fn is_evicting(&self) -> bool {
        self.is_evicting_with(self.quota_bytes)
    }

    fn is_evicting_with(&self, quota_bytes: u64) -> bool {
        self.eviction_limit_with(quota_bytes).is_some_and(|limit| self.used_memory() > limit)
            && self.version().has(Feature::BoundedRedisWork)
            && self.following.is_none()
            && self.has_victims()
    }

    /// Fails if the data exceeds a limit for which keys of an import would be evicted.
    pub(crate) fn check_import_fits(&self) -> error::Result {
        if !self.is_over_maxmemory() {
            return if self.evicts_for_quota() && self.is_over_quota() {
                Err(Error::OVER_QUOTA)
            } else {
                Ok(())
            };
        }
        let (used, limit) = (self.used_memory(), self.memory_limit());
        Err(Error::with_code(
            "OOM",
            format_args!(
                "the imported data takes {used} bytes in a shard for which 'maxmemory' allows {limit}"
            ),
        ))
    }

    pub(crate) fn is_over_quota(&self) -> bool {
        self.quota_bytes > 0 && self.used_memory() > self.quota_bytes
    }

    /// Fails if commands that need memory are to be refused.
    pub(crate) fn check_room(&self) -> error::Result {
        self.check_room_with(self.quota_bytes)
    }

    /// The same for a request that would carry this quota.
    pub(crate) fn check_room_with(&self, quota_bytes: u64) -> error::Result {
        let is_evicting = || self.is_evicting_with(quota_bytes);
        if self.is_over_maxmemory() && !is_evicting() && !self.keeps_every_key() {
            return Err(Error::OUT_OF_MEMORY);
        }
        let is_over_quota = quota_bytes > 0 && self.used_memory() > quota_bytes;
        if is_over_quota && !(self.evicts_for_quota() && is_evicting()) {
            Err(Error::OVER_QUOTA)
        } else {
            Ok(())
        }
    }

    /// How far the hard limit is above the quota.
    pub(crate) fn quota_margin(&self) -> u64 {
        QUOTA_MARGIN_MIN.max(self.quota_bytes / 4)
    }

    /// Fails if nothing at all may grow. Between the quota and this limit, scripts and transactions finish, consumers drain their
    /// queues and clients subscribe, as Redis lets them above `maxmemory`.
    pub(crate) fn check_hard_limit(&self) -> error::Result {
        if self.fits_hard_limit(0) { Ok(()) } else { Err(Error::OVER_QUOTA) }
    }

    /// Whether the data stays within the hard limit if it grows by so much.
    pub(crate) fn fits_hard_limit(&self, growth_bytes: u64) -> bool {
        self.quota_bytes == 0 || self.used_memory() + growth_bytes <= self.hard_limit()
    }

    pub(crate) fn hard_limit(&self) -> u64 {
        if self.quota_bytes == 0 { u64::MAX } else { self.quota_bytes.saturating_add(self.quota_margin()) }
    }

    /// Fails unless `size` more bytes may be remembered for `client`.
    pub(crate) fn check_client_room(&self, client: ClientId, size: u64) -> error::Result {
        if self.clients.size_of(client) + size > CLIENT_BYTES_MAX {
            return Err(Error::new(format_args!(
                "this connection's subscriptions, watched keys and blocked command would exceed {} MiB",
                CLIENT_BYTES_MAX >> 20
            )));
        }
        self.check_hard_limit()
    }

    /// Fails if a front-end that takes this shard to be `position` has sent a command that must not run here now.
    pub(crate) fn check_routing(
        &self,
        position: Option<ShardPosition>,
        spec: &Spec,
        args: &[&[u8]],
    ) -> Result<(), Refusal> {
        let Some(ownership) = &self.ownership else { return Ok(()) };
        // A front-end that knows of no shards lets a command name any keys, and one with an older layout would skip added shards.
        if position.is_none_or(|position| position.epoch < ownership.epoch && spec.has(flag::ALL_SHARDS)) {
            return Err(Refusal::Outdated);
        }
        let only_reads = spec.route() == Route::Read && !spec.has(flag::BLOCKING);
        spec.keys_of(args).try_for_each(|key| ownership.check(slot_of(key), only_reads))
    }

    /// The databases, and last the staged keys.
    pub(crate) fn stored_database(&self, number: usize) -> Option<&Database> {
        self.databases.iter().chain([&self.staged]).nth(number)
    }

    pub(crate) fn libraries(&self) -> &Arc<Libraries> {
        &self.libraries
    }

    pub(crate) fn libraries_size(&self) -> u64 {
        self.libraries_size
    }

    pub(crate) fn set_libraries(&mut self, libraries: Libraries) {
        self.libraries_size = libraries.values().map(Library::size).sum();
        self.libraries = Arc::new(libraries);
    }
}

/// What memcached's operations keep besides their items.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemcachedState {
    /// 0 until the first item is stored.
    pub(crate) last_cas: u64,
    /// The time of a delayed `flush_all`.
    pub(crate) flush_at_ms: Option<i64>,
}

/// Function libraries by name.
pub(crate) type Libraries = BTreeMap<String, Library>;

#[derive(Clone, Debug)]
pub(crate) struct Library {
    pub(crate) name: String,
    pub(crate) code: Bytes,
    /// Of the code.
    pub(crate) sha: String,
    pub(crate) functions: Vec<Function>,
}

#[derive(Clone, Debug)]
pub(crate) struct Function {
    pub(crate) name: String,
    pub(crate) description: Option<Bytes>,
    pub(crate) flags: Vec<String>,
}

impl Library {
    pub(crate) fn size(&self) -> u64 {
        CODE_SIZE
            + (self.code.len() + self.name.len()) as u64
            + self.functions.iter().map(Function::size).sum::<u64>()
    }
}

impl Function {
    pub(crate) fn size(&self) -> u64 {
        let flags: usize = self.flags.iter().map(|flag| FLAG_SIZE + flag.len()).sum();
        CODE_SIZE + (self.name.len() + self.description.as_ref().map_or(0, Bytes::len) + flags) as u64
    }
}

types::wire_fields! {
    MemcachedState { last_cas, flush_at_ms }
    Library { name, code, sha, functions }
    Function { name, description, flags }
}

/// What this replica has done since it started, or since `CONFIG RESETSTAT`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Changes to keys.
    pub changes: u64,
    /// Keys removed because they expired.
    pub expired: u64,
    /// Keys evicted for a limit on memory.
    pub evicted: u64,
}
