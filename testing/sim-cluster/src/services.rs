//! The services that a seed chooses from, each with its workload.

use std::time::Duration;

use cluster::Cluster;
use workloads::Running;
use workloads::crowd::{HashFields, WithCrowd};
use workloads::etcd::{Etcd, WithClients};
use workloads::eventual::Eventual;
use workloads::inserts::Inserts;
use workloads::lifecycle::Lifecycle;
use workloads::limited_users::LimitedUsers;
use workloads::locks::Locks;
use workloads::memcached::Items;
use workloads::outbox::Outbox;
use workloads::redis::{AclUsers, Cache, Fallback, Followers, MemoryOnly, RedisKeys, Scripts, Structures};
use workloads::registry::{Instances, Routes};
use workloads::sagas::Sagas;
use workloads::services::{ETCD_LOAD, SHARDED, start_etcd};
use workloads::settings::{Settings, TUNED};
use workloads::subscribers::Subscribers;
use workloads::transactions::Transactions;
use workloads::zookeeper::Znodes;

use crate::client_tls::{self, Handshakes};
use crate::outages;
use crate::scenario::ROOT;
use crate::sql::Application;
use crate::sql::hangs::{self, Payouts};
use crate::system_quota::SystemQuota;

/// A workload, and what it needs of a cluster.
pub struct Service {
    pub name: &'static str,
    /// Its `--listen` port; empty if the client port is enough.
    pub port: &'static str,
    /// The options of `keyspace create` for that port's keyspace, unless the members create it.
    pub create: Option<&'static str>,
    pub start: fn(&Cluster) -> anyhow::Result<Running>,
}

impl Service {
    /// Whether it has a placed or eventual keyspace, which needs three members.
    pub fn needs_three_members(&self) -> bool {
        self.name == "keyspaces"
            || self.create.is_some_and(|it| it.contains("--replicas") || it.contains("eventual"))
    }

    /// Whether it can run while authentication is on. Dialogues do not log in, and anonymous gRPC clients may not compact.
    pub fn allows_authentication(&self) -> bool {
        self.name != "etcd-clients"
            && SERVICES.iter().chain(EXTRAS).any(|workload| workload.name == self.name)
    }
}

/// The service whose keyspace has no files. A mirror does not copy it.
pub const MEMORY_ONLY: &str = "memory-only";
pub const MEMORY_ONLY_KEYSPACE: &str = "volatile";

pub const LIMITED_USERS: &str = "limited-users";
pub const CLIENT_TLS: &str = "client-tls";

/// It needs a small member, so it runs only when it is named.
pub const CACHE: &str = "evicting-cache";

/// It needs authentication and cluster version 4, so it runs only when it is named.
pub const ACL_USERS: &str = "acl-users";

/// It needs cluster version 4, so it runs only when it is named.
pub const FOLLOWERS: &str = "redis-followers";

/// It needs cluster version 5, so it runs only when it is named.
pub const FALLBACK: &str = "redis-fallback";

/// It makes a run much longer, so it runs only when it is named.
pub const HUNG_TRANSACTIONS: &str = "hung-transactions";

/// It takes the room of the other services, so it runs only when it is named.
pub const SYSTEM_QUOTA: &str = "system-quota";

/// It needs cluster version 5, and waits a minute for `doctor`, so it runs only when it is named.
pub const SUBSCRIBERS: &str = "subscribers";

/// After the faults, an application's part hangs for minutes. These run only when they are named.
pub const HUNG_BACKENDS: &str = "hung-backends";
pub const HUNG_HOLDERS: &str = "hung-holders";

/// What a seed adds to its services. Their keyspaces are not placed, so they leave the seed's schedule as it is.
pub const EXTRAS: &[Service] = &[
    Service {
        name: "settings",
        port: TUNED,
        create: Some("--model redis"),
        start: |cluster| Ok(Running::start("settings", Settings::new(cluster, rand::random()), cluster)),
    },
    Service {
        name: LIMITED_USERS,
        port: "",
        create: None,
        start: |cluster| Ok(Running::start(LIMITED_USERS, LimitedUsers::new(cluster)?, cluster)),
    },
    Service {
        name: CLIENT_TLS,
        port: client_tls::KEYSPACE,
        create: Some("--model redis"),
        start: |cluster| Ok(Running::start(CLIENT_TLS, Handshakes::new(cluster)?, cluster)),
    },
    Service {
        name: CACHE,
        port: "lru",
        create: Some("--model redis"),
        start: |cluster| Ok(Running::start(CACHE, Cache("lru"), cluster)),
    },
    Service {
        name: ACL_USERS,
        port: "guarded",
        create: Some("--model redis"),
        start: |cluster| {
            Ok(Running::start(ACL_USERS, AclUsers { keyspace: "guarded", login: ROOT }, cluster))
        },
    },
    Service {
        name: FOLLOWERS,
        port: "followed",
        create: Some("--model redis"),
        start: |cluster| Ok(Running::start(FOLLOWERS, Followers("followed"), cluster)),
    },
    Service {
        name: HUNG_TRANSACTIONS,
        port: hangs::KEYSPACE,
        create: Some("--replicas 3"),
        start: |cluster| Ok(Running::start(HUNG_TRANSACTIONS, Payouts::new(cluster)?, cluster)),
    },
    Service {
        name: SYSTEM_QUOTA,
        port: "",
        create: None,
        start: |cluster| Ok(Running::start(SYSTEM_QUOTA, SystemQuota::new(cluster)?, cluster)),
    },
    Service {
        name: SUBSCRIBERS,
        port: "",
        create: None,
        start: |cluster| Ok(Running::start(SUBSCRIBERS, Subscribers::new(cluster, rand::random()), cluster)),
    },
    Service {
        name: HUNG_BACKENDS,
        port: "gateway",
        create: None,
        start: |cluster| Ok(Running::start(HUNG_BACKENDS, Inserts(Routes::new(cluster)?), cluster)),
    },
    Service {
        name: HUNG_HOLDERS,
        port: "",
        create: None,
        start: |cluster| Ok(Running::start(HUNG_HOLDERS, Locks, cluster)),
    },
    Service {
        name: FALLBACK,
        port: "moved",
        create: Some("--model redis"),
        start: |cluster| Ok(Running::start(FALLBACK, Fallback("moved"), cluster)),
    },
];

pub const SERVICES: &[Service] = &[
    Service {
        name: "etcd",
        port: "",
        create: None,
        start: |cluster| Ok(start_etcd("etcd", "default", cluster)),
    },
    Service {
        name: "placed-etcd",
        port: "placed",
        create: Some("--replicas 3"),
        start: |cluster| Ok(start_etcd("placed-etcd", "placed", cluster)),
    },
    Service {
        name: "redis",
        port: "redis",
        create: None,
        start: |cluster| {
            Ok(Running::start("redis", WithCrowd(structures("redis"), HashFields("redis")), cluster))
        },
    },
    Service {
        name: "placed-redis",
        port: "cache",
        create: Some("--model redis --replicas 3"),
        start: |cluster| Ok(Running::start("placed-redis", structures("cache"), cluster)),
    },
    Service {
        name: "sharded-redis",
        port: SHARDED,
        create: Some("--model redis --shards 2 --replicas 3"),
        start: |cluster| {
            Ok(Running::start(
                "sharded-redis",
                WithCrowd(Inserts(RedisKeys(SHARDED)), HashFields(SHARDED)),
                cluster,
            ))
        },
    },
    Service {
        name: "scripts",
        port: "scripts",
        create: Some("--model redis --replicas 3"),
        start: |cluster| Ok(Running::start("scripts", Scripts("scripts"), cluster)),
    },
    Service {
        name: MEMORY_ONLY,
        port: MEMORY_ONLY_KEYSPACE,
        create: Some("--model redis --replicas 3 --durability none"),
        start: |cluster| {
            let load = MemoryOnly::new(MEMORY_ONLY_KEYSPACE, cluster, outages::all);
            Ok(Running::start(MEMORY_ONLY, load, cluster))
        },
    },
    Service {
        name: "memcached",
        port: "memcached",
        create: None,
        start: |cluster| Ok(Running::start("memcached", WithCrowd(Inserts(Items), Items), cluster)),
    },
    Service {
        name: "zookeeper",
        port: "zookeeper",
        create: None,
        start: |cluster| Ok(Running::start("zookeeper", Inserts(Znodes("zookeeper")), cluster)),
    },
    Service {
        name: "eventual",
        port: "cart",
        create: Some("--model eventual --quorum strict"),
        start: |cluster| Ok(Running::start("eventual", Eventual("cart"), cluster)),
    },
    Service {
        name: "locks",
        port: "",
        create: None,
        start: |cluster| Ok(Running::start("locks", Locks, cluster)),
    },
    Service {
        name: "transactions",
        port: "placed",
        create: Some("--replicas 3"),
        start: |cluster| Ok(Running::start("transactions", Transactions(["default", "placed"]), cluster)),
    },
    Service {
        name: "outbox",
        port: "cache",
        create: Some("--model redis --replicas 3"),
        start: |cluster| Ok(Running::start("outbox", Outbox("cache"), cluster)),
    },
    Service {
        name: "sql",
        port: "",
        create: None,
        start: |cluster| Ok(Running::start("sql", Application::new("bank", cluster)?, cluster)),
    },
    Service {
        name: "etcd-clients",
        port: "compacted",
        create: Some(""),
        start: |cluster| {
            let load = Etcd { keyspace: "compacted", options: ETCD_LOAD };
            Ok(Running::start("etcd-clients", WithClients(load), cluster))
        },
    },
    Service {
        name: "sagas",
        port: "",
        create: None,
        start: |cluster| Ok(Running::start("sagas", Sagas, cluster)),
    },
    Service {
        name: "registry",
        port: "",
        create: None,
        start: |cluster| Ok(Running::start("registry", Inserts(Instances), cluster)),
    },
    Service {
        name: "gateway",
        port: "gateway",
        create: None,
        start: |cluster| Ok(Running::start("gateway", Inserts(Routes::new(cluster)?), cluster)),
    },
    Service {
        name: "keyspaces",
        port: "",
        create: None,
        start: |cluster| Ok(Running::start("keyspaces", Lifecycle::new(cluster), cluster)),
    },
];

fn structures(keyspace: &'static str) -> Structures {
    Structures { keyspace, pause: Duration::from_millis(500) }
}
