//! The data model `redis`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use keyspaces::export::Exporter;
use keyspaces::fork::OnFork;
use keyspaces::history::History;
use keyspaces::{
    Keyspace, Model, QUOTA_OPTION, ReplicaHandle, Setting, Spec, Started, Usage, Values, is_memory_only,
};
use node::{Config, Durability, Keyring, LeaseReads, Node, OfflineMember, RepairError, StartError};

use crate::binding::{Listeners, RedisBinding};
use crate::export::RdbExporter;
use crate::history::RedisHistory;
use crate::layout::layout_of;
use crate::shard::Shard;

/// The model's name in `--model`.
pub const MODEL: &str = "redis";

/// What the options for sizes accept.
const SIZE_LIMITS: std::ops::RangeInclusive<usize> = 1024..=redis_machine::limits::ENTRY_BYTES_MAX;

/// The model of Redis keyspaces. Each replica's handle is a [`Shard`].
#[derive(Debug)]
pub struct RedisModel;

impl RedisModel {
    /// The option that says when a write counts as stored: `disk`, `memory` or `none`.
    pub const DURABILITY_OPTION: &str = keyspaces::DURABILITY_OPTION;

    /// The option that says how reads are made linearizable: `lease` or `quorum`.
    pub const READS_OPTION: &str = "reads";

    /// The option that says what a follower calls itself in `INFO`: `master` or `replica`.
    pub const FOLLOWER_ROLE_OPTION: &str = "follower-role";

    /// The option that says which version a Redis server that follows is taken to have: `7.0` or `7.4`.
    pub const FOLLOWER_VERSION_OPTION: &str = "follower-version";

    /// The option that says which members of a Redis Cluster deliver a shard's keyspace events: `primary` or `all`.
    pub const EVENTS_FROM_OPTION: &str = "events-from";

    /// The option that says whether a keyspace of one shard is a Redis Cluster to its clients: `no` or `yes`.
    pub const CLUSTER_OPTION: &str = "cluster-enabled";

    /// The option that limits a command or a transaction, in place of `client-query-buffer-limit`.
    pub const COMMAND_BYTES_OPTION: &str = "command-bytes";

    /// The option that limits the value of a memcached item.
    pub const ITEM_BYTES_OPTION: &str = "item-bytes";

    /// The option that says whether the cluster chooses the number of shards: `fixed` or `auto`.
    pub const SHARDS_OPTION: &str = "shards";

    /// The option for the size above which an `auto` keyspace splits a shard.
    pub const SHARD_BYTES_OPTION: &str = "shard-bytes";

    /// The option for the requests per second above which an `auto` keyspace splits a shard.
    pub const SHARD_REQUESTS_OPTION: &str = "shard-requests";

    /// The option that says what `maxmemory` limits: each `shard`, or the whole `keyspace`.
    pub const MAXMEMORY_SCOPE_OPTION: &str = "maxmemory-scope";

    /// An option that can only say what always holds: a reshard waits for `all` replicas. A stored `quorum` has no effect.
    pub const RESHARD_WAITS_FOR_OPTION: &str = "reshard-waits-for";

    /// The option that says when its Redis ports demand a login: as the `cluster` does, or always (`required`).
    pub const AUTH_OPTION: &str = "auth";

    /// The shards that an `auto` keyspace has at least. With one, it would not begin as a Redis Cluster.
    pub const AUTO_SHARDS_MIN: u32 = 2;

    /// The options for the number of shards and their limits. A running replica follows them.
    const ELASTIC_OPTIONS: [&str; 4] = [
        Self::SHARDS_OPTION,
        Self::SHARD_BYTES_OPTION,
        Self::SHARD_REQUESTS_OPTION,
        Self::MAXMEMORY_SCOPE_OPTION,
    ];

    /// The options of a Redis keyspace.
    pub const SETTINGS: &[Setting] = &[
        Setting { name: Self::DURABILITY_OPTION, values: Values::OneOf(&["disk", "memory", "none"]) },
        Setting { name: Self::READS_OPTION, values: Values::OneOf(&["lease", "quorum"]) },
        Setting { name: Self::FOLLOWER_ROLE_OPTION, values: Values::OneOf(&["master", "replica"]) },
        Setting { name: Self::FOLLOWER_VERSION_OPTION, values: Values::OneOf(&["7.0", "7.4"]) },
        Setting { name: Self::EVENTS_FROM_OPTION, values: Values::OneOf(&["primary", "all"]) },
        Setting { name: Self::CLUSTER_OPTION, values: Values::OneOf(&["no", "yes"]) },
        Setting { name: Self::COMMAND_BYTES_OPTION, values: Values::Number("bytes") },
        Setting { name: Self::ITEM_BYTES_OPTION, values: Values::Number("bytes") },
        Setting { name: Self::SHARDS_OPTION, values: Values::OneOf(&["fixed", "auto"]) },
        Setting { name: Self::SHARD_BYTES_OPTION, values: Values::Number("bytes") },
        Setting { name: Self::SHARD_REQUESTS_OPTION, values: Values::Number("requests per second") },
        Setting { name: Self::MAXMEMORY_SCOPE_OPTION, values: Values::OneOf(&["shard", "keyspace"]) },
        Setting { name: Self::RESHARD_WAITS_FOR_OPTION, values: Values::OneOf(&["all"]) },
        Setting { name: Self::AUTH_OPTION, values: Values::OneOf(&["cluster", "required"]) },
        Setting::QUOTA,
    ];

    /// Whether `maxmemory` limits all shards of a keyspace together.
    pub fn shares_maxmemory(keyspace: &Keyspace) -> bool {
        keyspace.options.get(Self::MAXMEMORY_SCOPE_OPTION).is_some_and(|scope| scope == "keyspace")
    }

    /// Whether the keyspace is a Redis Cluster to its clients, however many shards it has.
    pub fn is_cluster_enabled(keyspace: &Keyspace) -> bool {
        keyspace.options.get(Self::CLUSTER_OPTION).is_some_and(|it| it == "yes")
    }

    /// Whether these options leave the number of shards to the cluster.
    pub(crate) fn is_elastic(options: &BTreeMap<String, String>) -> bool {
        options.get(Self::SHARDS_OPTION).is_some_and(|shards| shards == "auto")
    }

    /// A numeric option of a keyspace, if it is set.
    pub fn size_option(keyspaces: &keyspaces::Keyspaces, keyspace: &str, option: &str) -> Option<usize> {
        keyspaces.catalog().keyspace(keyspace)?.options.get(option)?.parse().ok()
    }
}

impl Model for RedisModel {
    fn name(&self) -> &'static str {
        MODEL
    }

    /// Stream ids and memcached's CAS values follow the clock.
    fn on_fork(&self) -> OnFork {
        OnFork::Nothing
    }

    fn settings(&self) -> &'static [Setting] {
        Self::SETTINGS
    }

    fn default_keyspace(&self) -> Option<&'static str> {
        Some("redis")
    }

    fn check(&self, spec: &Spec) -> Result<(), String> {
        if spec.options.get(Self::RESHARD_WAITS_FOR_OPTION).is_some_and(|it| it == "quorum") {
            return Err("reshard-waits-for=quorum could lose keys, and is gone: set reshard-waits-for=all, and remove a member that is lost for good".to_owned());
        }
        Setting::check_all(Self::SETTINGS, spec)?;
        if Self::is_elastic(&spec.options) && spec.shards < Self::AUTO_SHARDS_MIN {
            return Err(
                "shards=auto is for a Redis Cluster; reshard the keyspace to 2 shards first".to_owned()
            );
        }
        if spec.shards > 1 && spec.options.get(Self::CLUSTER_OPTION).is_some_and(|it| it == "no") {
            return Err("cluster-enabled=no needs one shard; a keyspace with more is always a Redis Cluster"
                .to_owned());
        }
        if spec.name == "memcached" && spec.options.contains_key(Self::AUTH_OPTION) {
            return Err(
                "auth guards only Redis ports; use --set port-auth=required, or --listen 'memcached=ADDRESS?auth=required'".to_owned()
            );
        }
        for option in [Self::COMMAND_BYTES_OPTION, Self::ITEM_BYTES_OPTION] {
            if spec
                .options
                .get(option)
                .is_some_and(|bytes| !bytes.parse().is_ok_and(|bytes| SIZE_LIMITS.contains(&bytes)))
            {
                return Err(format!(
                    "{option} must be from {} to {}",
                    SIZE_LIMITS.start(),
                    SIZE_LIMITS.end()
                ));
            }
        }
        Ok(())
    }

    /// Both options take a restart of every replica, which a keyspace without files does not survive.
    fn check_update(&self, keyspace: &Keyspace, spec: &Spec) -> Result<(), String> {
        let uses_lease = |options: &BTreeMap<String, String>| {
            options.get(Self::READS_OPTION).is_none_or(|it| it == "lease")
        };
        if keyspace.is_memory_only() != is_memory_only(&spec.options) {
            return Err("durability cannot be changed to or from none; create another keyspace".to_owned());
        }
        if keyspace.is_memory_only() && uses_lease(&keyspace.options) != uses_lease(&spec.options) {
            return Err("reads cannot be changed with durability none; create another keyspace".to_owned());
        }
        Ok(())
    }

    /// Without the option, `maxmemory` holds for each shard, as it did in the keyspaces of earlier versions.
    fn default_options(&self, spec: &Spec) -> &'static [(&'static str, &'static str)] {
        if spec.shards > 1 { &[(Self::MAXMEMORY_SCOPE_OPTION, "keyspace")] } else { &[] }
    }

    fn start_group(
        &self,
        mut config: Config,
        keyspace: &Keyspace,
        shard: usize,
        quota_bytes: u64,
    ) -> Result<Started, StartError> {
        let is_chosen =
            |option: &str, value: &str| keyspace.options.get(option).is_some_and(|chosen| chosen == value);
        config.lease_reads =
            if is_chosen(Self::READS_OPTION, "quorum") { LeaseReads::Off } else { LeaseReads::On };
        config.durability = match keyspace.is_memory_only() {
            true => Durability::None,
            false if is_chosen(Self::DURABILITY_OPTION, "memory") => Durability::Memory,
            false => Durability::Disk,
        };
        let listeners = Listeners::default();
        let (node, handle) = Node::start(&config, RedisBinding::new(shard, listeners.clone()))?;
        let reader = handle.reader().clone();
        crate::feed::open(reader.backlog());
        let replica = handle.clone();
        // A mirror takes its source's entries as they are, so it cannot evict for its own members.
        let evicts = move || {
            sim_hooks::planted!(CacheRefusesAtItsShare => return false);
            replica.reader().is_cache() && !replica.is_read_only()
        };
        let account = budget::memory::Account::open_evicting(
            &keyspace.name,
            shard,
            move || reader.used_memory(),
            evicts,
        );
        if keyspace.is_memory_only() {
            account.set_without_disk();
        }
        let replica = Shard::new(handle, shard, listeners, account, start_options(keyspace));
        replica.update(keyspace, quota_bytes);
        Ok(Started { node, handle: Arc::new(replica) })
    }

    fn open_offline(&self, directory: &Path, keys: Option<&Keyring>) -> Result<OfflineMember, RepairError> {
        OfflineMember::open(directory, RedisBinding::default(), keys)
    }

    fn exporter(&self) -> Option<Arc<dyn Exporter>> {
        Some(Arc::new(RdbExporter))
    }

    fn history(&self) -> Option<Arc<dyn History>> {
        Some(Arc::new(RedisHistory))
    }
}

impl ReplicaHandle for Shard {
    fn usage(&self) -> Usage {
        // `doctor` and the alerts take a replica near its quota for one that is about to refuse writes.
        let quota_bytes = if self.evicts_at_quota() { 0 } else { self.quota_bytes() };
        Usage { size_bytes: self.reader().used_memory(), quota_bytes }
    }

    fn update(&self, keyspace: &Keyspace, quota_bytes: u64) -> bool {
        self.quota().set(quota_bytes, layout_of(keyspace).map_or(1, |layout| layout.quota_shares()));
        // Only front-ends read the options that a memory-only keyspace can change.
        self.is_memory_only() || *self.start_options() == start_options(keyspace)
    }

    fn needs_drain(&self) -> bool {
        true
    }
}

/// The options that a replica or its front-end reads only when it starts.
fn start_options(keyspace: &Keyspace) -> BTreeMap<String, String> {
    let mut options = keyspace.options.clone();
    options.retain(|name, _| !keyspaces::ports::is_port_option(name));
    options.remove(RedisModel::AUTH_OPTION);
    options.remove(RedisModel::CLUSTER_OPTION);
    options.remove(RedisModel::FOLLOWER_VERSION_OPTION);
    options.remove(RedisModel::RESHARD_WAITS_FOR_OPTION);
    options.retain(|name, _| name != QUOTA_OPTION && !RedisModel::ELASTIC_OPTIONS.contains(&name.as_str()));
    options
}
