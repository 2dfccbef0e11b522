//! The services that a seed chooses from, each with its workload.

use std::time::Duration;

use cluster::Cluster;
use operator::Machines;
use workloads::applications::{Holders, Jobs, Orders, Tickets, check_overlapping_readers};
use workloads::crowd::{HashFields, WithCrowd};
use workloads::etcd::{Etcd, WithClients};
use workloads::eventual::Eventual;
use workloads::inserts::Inserts;
use workloads::lifecycle::Lifecycle;
use workloads::limited_users::LimitedUsers;
use workloads::locks::Locks;
use workloads::memcached::Items;
use workloads::mild::WaitingClients;
use workloads::outbox::Outbox;
use workloads::redis::{
    AclUsers, Cache, Claims, Fallback, Followers, Growth, LargeRequests, MemoryOnly, Polls, RedisKeys,
    Scripts, Structures,
};
use workloads::registry::{Instances, NodeNames, Routes};
use workloads::sagas::Sagas;
use workloads::services::{ETCD_LOAD, SHARDED};
use workloads::settings::{Settings, TUNED};
use workloads::short_steps::ShortSteps;
use workloads::subscribers::Subscribers;
use workloads::transactions::Transactions;
use workloads::zookeeper::Znodes;
use workloads::{Running, hung_backends, hung_holders, lock_times};

use crate::client_tls::{self, Handshakes};
use crate::dialogues::DIALOGUES;
use crate::mix::Feature;
use crate::scenario::ROOT;
use crate::site::Site;
use crate::sql::Application;
use crate::sql::hangs::{self, Payouts};
use crate::system_quota::SystemQuota;
use crate::{
    consul_nodes, mild, moving_keys, old_ids, outages, outside, ports, power_cuts, races, round_trips,
    wrong_clock,
};

/// The service whose keyspace has no files.
pub const MEMORY_ONLY: &str = "memory-only";
pub const MEMORY_ONLY_KEYSPACE: &str = "volatile";
pub const CLIENT_TLS: &str = "client-tls";
/// It needs a small member.
pub const CACHE: &str = "evicting-cache";
const SYSTEM_QUOTA: &str = "system-quota";

const WEIGHT_MAX: u64 = 16;
/// Races are costly, and keep the knobs out of their seed.
const RACE_WEIGHT: u64 = 5;

/// Without a fault, the clients of these get no errors, except at their own time limits.
#[rustfmt::skip]
const NEVER_REFUSED: &[&str] = &[
    "etcd", "placed-etcd", "redis", "placed-redis", "sharded-redis", "memcached", "zookeeper", "eventual", "locks", "transactions", "outbox",
    "sql", "sagas", "registry", "gateway", "jobs", "placed-jobs", "consul-locks", "memcached-tickets", "zookeeper-tickets", mild::SERVICE,
    crate::traces::SERVICE, "admin-api",
];

const JUDGING_HISTORY: &[Feature] = &[Feature::Archive, Feature::Bucket, Feature::Restore, Feature::Disks];

const REDIS: Option<&str> = Some("--model redis");
const PLACED_REDIS: Option<&str> = Some("--model redis --replicas 3");
const PLACED_ETCD: Option<&str> = Some("--replicas 3");

/// A workload, and what it needs of a cluster.
pub struct Service {
    pub name: &'static str,
    /// The percentage of seeds that draw it.
    pub percent: u64,
    /// How often a small seed chooses it, relative to the others.
    pub weight: u64,
    /// Its `--listen` port; empty if the client port is enough.
    pub port: &'static str,
    /// The options of `keyspace create` for that port's keyspace, unless the members create it.
    pub create: Option<&'static str>,
    /// Whether it has rows in the keyspace `system`.
    pub uses_system: bool,
    /// The feature that it cannot run without.
    pub needs: Option<Feature>,
    /// The features that it cannot run with.
    pub excludes: &'static [Feature],
    pub start: fn(&'static str, &Cluster) -> anyhow::Result<Running>,
    /// A check with time limits, for the healthy cluster after all workloads. It returns a summary.
    pub afterwards: Option<fn(&mut Site) -> anyhow::Result<String>>,
}

/// A row of the tables below: a name, a percentage, and an expression that makes the workload.
macro_rules! service {
    ($name:expr, $percent:literal, |$cluster:ident| $workload:expr) => {
        Service::new($name, $percent, |name, $cluster| Ok(Running::start(name, $workload, $cluster)))
    };
    ($name:expr, $percent:literal, $workload:expr) => {
        service!($name, $percent, |cluster| $workload)
    };
}

/// What `--all-services` runs. The first is the only one of a BFT cluster.
#[rustfmt::skip]
pub const SERVICES: &[Service] = &[
    service!("etcd", 16, etcd("default")),
    service!("placed-etcd", 14, etcd("placed")).on("placed", PLACED_ETCD),
    service!("redis", 16, WithCrowd(structures("redis"), HashFields("redis"))).on("redis", None),
    service!("placed-redis", 14, structures("cache")).on("cache", PLACED_REDIS),
    service!("sharded-redis", 16, WithCrowd(Inserts(RedisKeys(SHARDED)), HashFields(SHARDED)))
        .on(SHARDED, Some("--model redis --shards 2 --replicas 3")),
    service!("scripts", 14, Scripts("scripts")).on("scripts", PLACED_REDIS),
    // A mirror does not copy it.
    service!(MEMORY_ONLY, 14, |cluster| MemoryOnly::new(MEMORY_ONLY_KEYSPACE, cluster, outages::all))
        .on(MEMORY_ONLY_KEYSPACE, Some("--model redis --replicas 3 --durability none")).excluding(&[Feature::Mirror]),
    service!("memcached", 16, WithCrowd(Inserts(Items), Items)).on("memcached", None),
    service!("zookeeper", 16, Inserts(Znodes("zookeeper"))).on("zookeeper", None),
    service!("eventual", 14, Eventual("cart")).on("cart", Some("--model eventual --quorum strict")),
    service!("locks", 16, Locks),
    service!("transactions", 16, Transactions(["default", "placed"])).on("placed", PLACED_ETCD).in_system(),
    service!("outbox", 16, Outbox("cache")).on("cache", PLACED_REDIS).in_system(),
    service!("sql", 16, |cluster| Application::new("bank", cluster)?).in_system(),
    // Anonymous gRPC clients may not compact.
    service!("etcd-clients", 14, WithClients(etcd("compacted"))).on("compacted", Some("")).excluding(&[Feature::Authentication]),
    service!("sagas", 14, Sagas).in_system(),
    service!("registry", 14, Inserts(Instances)).in_system(),
    service!("gateway", 14, |cluster| Inserts(Routes::new(cluster)?)).on("gateway", None).in_system(),
    service!("keyspaces", 10, |cluster| Lifecycle::new(cluster)).excluding(&[Feature::Lasting]),
];

/// Their books are judged by the faults of one cluster.
#[rustfmt::skip]
const APPLICATIONS: &[Service] = &[
    service!("jobs", 25, Jobs("jobs")).on("jobs", REDIS).excluding(&[Feature::Mirror]),
    service!("polls", 20, Polls("polled")).on("polled", PLACED_REDIS).excluding(&[Feature::Mirror]),
    service!("placed-jobs", 15, Jobs("placed-jobs")).on("placed-jobs", PLACED_REDIS).excluding(&[Feature::Mirror]),
    service!("abandoned-writes", 35, |cluster| Orders::new("orders", cluster)).on("orders", REDIS).in_system().excluding(&[Feature::Mirror]),
    service!("consul-locks", 30, Holders::OnSharedNode).in_system().excluding(&[Feature::Mirror]),
    service!("overlapping-readers", 15, Locks).in_system().excluding(&[Feature::Mirror, Feature::Forks])
        .afterwards(|site| check_overlapping_readers(&site.admin(), site.cluster.addresses("default")[0])),
];

/// These change settings, or keep a part of an application hanging. They would disturb the checks of a healthy cluster.
#[rustfmt::skip]
const EXTRAS: &[Service] = &[
    service!("settings", 25, |cluster| Settings::new(cluster, rand::random())).on(TUNED, REDIS).afterwards(ports::check),
    // Small seeds change ports after `settings`. This one also changes them while the faults run.
    Service { weight: 0, ..service!("ports", 10, |cluster| ports::Changes::new(cluster)?).afterwards(ports::check) },
    service!("limited-users", 60, |cluster| LimitedUsers::new(cluster)?).needing(Feature::Authentication),
    service!("acl-users", 30, AclUsers { keyspace: "guarded", login: ROOT }).on("guarded", REDIS).needing(Feature::Authentication),
    // Its ports and certificates are for the members' first addresses.
    service!(CLIENT_TLS, 20, |cluster| Handshakes::new(cluster)?).on(client_tls::KEYSPACE, REDIS).excluding(&[Feature::Disks]),
    service!(CACHE, 6, Cache("lru")).on("lru", REDIS),
    service!("redis-followers", 8, Followers("followed")).on("followed", REDIS),
    service!("redis-fallback", 8, Fallback("moved")).on("moved", REDIS),
    service!("hung-transactions", 8, |cluster| Payouts::new(cluster)?).on(hangs::KEYSPACE, PLACED_ETCD).in_system(),
    service!("subscribers", 6, |cluster| Subscribers::new(cluster, rand::random())).in_system(),
    service!("hung-backends", 6, |cluster| Inserts(Routes::new(cluster)?)).on("gateway", None).in_system().afterwards(|site| {
        let hung = hung_backends::check(&site.admin(), site.cluster.addresses("default")[0], site.cluster.addresses("gateway")[0], site.setup.seed)?;
        Ok(format!("{hung}; {}", crate::dead_backends::check(site)?))
    }),
    // Only if it is named, since it takes minutes. These features make an ordinary day slow or eventful.
    service!("ordinary-day", 0, |cluster| Inserts(Routes::new(cluster)?)).on("gateway", None).in_system().afterwards(crate::ordinary_day::check)
        .excluding(races::EXCLUDED),
    service!("hung-holders", 6, Locks)
        .afterwards(|site| hung_holders::check(&site.admin(), &site.cluster.addresses("default")[..site.setup.members], site.setup.seed)),
    service!("short-steps", 45, ShortSteps { joins: true }).in_system().afterwards(|site| lock_times::check(&site.cluster)),
    // The gate names it. These features would add waits.
    service!("round-trips", 0, Locks).in_system().afterwards(|site| round_trips::measure(site))
        .excluding(&[Feature::Knobs, Feature::Archive, Feature::Bucket, Feature::LinkRates]),
    service!("consul-nodes", 15, Holders::OnOwnNodes).on(Holders::NODE_PORT, None).in_system().afterwards(consul_nodes::check),
    // These features would judge its power cuts and clocks as well.
    service!(wrong_clock::SERVICE, 8, Inserts(RedisKeys(wrong_clock::KEYSPACE))).on(wrong_clock::KEYSPACE, PLACED_REDIS).afterwards(wrong_clock::check)
        .excluding(&[Feature::Archive, Feature::Bucket, Feature::Restore, Feature::Disks]),
    // These features would take the writes that their power cuts lose for a fault.
    service!("power-cuts", 6, Inserts(RedisKeys(power_cuts::KEYSPACE))).on(power_cuts::KEYSPACE, REDIS)
        .afterwards(|site| power_cuts::check(site, power_cuts::KEYSPACE)).excluding(JUDGING_HISTORY),
    service!("placed-power-cuts", 4, Inserts(RedisKeys(power_cuts::PLACED_KEYSPACE))).on(power_cuts::PLACED_KEYSPACE, PLACED_REDIS)
        .afterwards(|site| power_cuts::check(site, power_cuts::PLACED_KEYSPACE)).excluding(JUDGING_HISTORY),
    service!("moving-keys", 4, Inserts(RedisKeys(moving_keys::KEYSPACE))).on(moving_keys::KEYSPACE, Some("--model redis --shards 2 --replicas 3"))
        .afterwards(moving_keys::check).excluding(JUDGING_HISTORY),
    service!(crate::traces::SERVICE, 8, Locks).afterwards(crate::traces::check),
    service!(SYSTEM_QUOTA, 50, |cluster| SystemQuota::new(cluster)?).in_system(),
    // Only if it is named, since its short retention allows no other workload in `system`. These features can lose commits.
    service!(old_ids::SERVICE, 0, old_ids::OldIds).in_system().excluding(&[Feature::Restore, Feature::Disks]),
    service!("node-names", 8, |cluster| Inserts(NodeNames(cluster.addresses("default")))).in_system(),
    service!("memcached-tickets", 12, Tickets(Items)).on("memcached", None),
    service!("zookeeper-tickets", 12, Tickets(Znodes("zookeeper"))).on("zookeeper", None),
    service!("growing-values", 6, Growth("bounded")).on("bounded", Some(Growth::KEYSPACE_OPTIONS)),
    service!("large-requests", 6, LargeRequests("bulky")).on("bulky", PLACED_REDIS),
    service!("claims", 6, Claims("claiming")).on("claiming", REDIS),
    // These features choose the destination of backups, or the members' addresses.
    service!(outside::SERVICE, 6, Inserts(RedisKeys(outside::KEYSPACE))).on(outside::KEYSPACE, REDIS).afterwards(outside::check)
        .excluding(&[Feature::Archive, Feature::Bucket, Feature::Restore, Feature::Disks]),
    service!(mild::SERVICE, 0, |cluster| WaitingClients { keyspace: mild::KEYSPACE, has_memcached: cluster.port_names().any(|it| it == "memcached") })
        .on(mild::KEYSPACE, REDIS).needing(Feature::Mild),
];

/// Each stages its races after an ordinary workload. Few seeds allow them.
#[rustfmt::skip]
const RACES: &[Service] = &[
    service!("redis-races", 25, Inserts(RedisKeys(races::redis::KEYSPACE))).on(races::redis::KEYSPACE, PLACED_REDIS).racing(races::redis::check),
    service!("slot-races", 25, Inserts(RedisKeys(races::slots::KEYSPACE)))
        .on(races::slots::KEYSPACE, Some("--model redis --shards 3 --replicas 3")).racing(races::slots::check),
    service!("memcached-races", 25, Inserts(Items)).on("memcached", None).racing(races::memcached::check),
    service!("lock-races", 25, Locks).racing(races::locks::check),
    service!("transaction-races", 25, Transactions(["default", "placed"])).on("placed", PLACED_ETCD).in_system().racing(races::transactions::check),
    service!("outbox-races", 25, Outbox("cache")).on("cache", PLACED_REDIS).in_system().racing(races::outbox::check),
    service!("registry-races", 25, Inserts(Instances)).on(Holders::NODE_PORT, None).in_system().racing(races::registry::check),
    service!("gateway-races", 25, |cluster| Inserts(Routes::new(cluster)?)).on("gateway", None).in_system().racing(races::gateway::check),
    service!("zookeeper-races", 25, Inserts(Znodes("zookeeper"))).on("zookeeper", None).racing(races::zookeeper::check),
    service!(races::replicas::SERVICE, 25, Inserts(RedisKeys(races::replicas::KEYSPACE))).on(races::replicas::KEYSPACE, REDIS).racing(races::replicas::check),
];

pub fn all() -> impl Iterator<Item = &'static Service> {
    [SERVICES, APPLICATIONS, EXTRAS, DIALOGUES, RACES].into_iter().flatten()
}

impl Service {
    pub const fn new(
        name: &'static str,
        percent: u64,
        start: fn(&'static str, &Cluster) -> anyhow::Result<Running>,
    ) -> Service {
        Service {
            name,
            percent,
            // A high percentage only makes up for the seeds that do not allow the service, and a low one keeps large seeds short.
            weight: if 2 * percent < WEIGHT_MAX { 2 * percent } else { WEIGHT_MAX },
            port: "",
            create: None,
            uses_system: false,
            needs: None,
            excludes: &[],
            start,
            afterwards: None,
        }
    }

    pub const fn on(self, port: &'static str, create: Option<&'static str>) -> Service {
        Service { port, create, ..self }
    }

    pub const fn in_system(self) -> Service {
        Service { uses_system: true, ..self }
    }

    pub const fn excluding(self, excludes: &'static [Feature]) -> Service {
        Service { excludes, ..self }
    }

    const fn needing(self, feature: Feature) -> Service {
        Service { needs: Some(feature), ..self }
    }

    const fn afterwards(self, check: fn(&mut Site) -> anyhow::Result<String>) -> Service {
        Service { afterwards: Some(check), ..self }
    }

    const fn racing(self, check: fn(&mut Site) -> anyhow::Result<String>) -> Service {
        Service { weight: RACE_WEIGHT, ..self.afterwards(check).excluding(races::EXCLUDED) }
    }

    /// Whether it has a placed or eventual keyspace, which needs three members.
    pub fn needs_three_members(&self) -> bool {
        self.name == "keyspaces"
            || self.create.is_some_and(|it| it.contains("--replicas") || it.contains("eventual"))
    }

    /// Whether it can run with this feature.
    pub fn allows(&self, feature: Feature) -> bool {
        let is_plain = SERVICES.iter().chain(APPLICATIONS).any(|it| it.name == self.name);
        let fits = match feature {
            Feature::Bft => self.name == SERVICES[0].name,
            Feature::Mirror | Feature::Lasting | Feature::Attrition | Feature::Upgrade => is_plain,
            // What goes on after the fork may be a single member.
            Feature::Forks => is_plain && !self.needs_three_members(),
            Feature::Mild => NEVER_REFUSED.contains(&self.name),
            _ => true,
        };
        fits && !self.excludes.contains(&feature)
    }

    /// Whether it can run beside `other`. Two workloads of one kind would share their keys.
    pub fn allows_service(&self, other: &Service) -> bool {
        let same_kinds = [
            ["locks", "overlapping-readers", "traces", "hung-holders", "round-trips", "lock-races"]
                .as_slice(),
            &["gateway", "hung-backends", "ordinary-day", "gateway-races"],
            &["memcached", "memcached-races"],
            &["transactions", "transaction-races"],
            &["outbox", "outbox-races"],
            &["registry", "registry-races"],
            &["consul-nodes", "registry-races"],
        ];
        let is_same_kind =
            same_kinds.iter().any(|kind| kind.contains(&self.name) && kind.contains(&other.name));
        // A power cut of all members empties a memory-only keyspace.
        let empties = self.name == wrong_clock::SERVICE && other.name == MEMORY_ONLY;
        !is_same_kind
            && !empties
            && (![SYSTEM_QUOTA, old_ids::SERVICE].contains(&self.name) || !other.uses_system)
    }
}

fn etcd(keyspace: &'static str) -> Etcd {
    Etcd { keyspace, options: ETCD_LOAD }
}

fn structures(keyspace: &'static str) -> Structures {
    Structures { keyspace, pause: Duration::from_millis(500) }
}
