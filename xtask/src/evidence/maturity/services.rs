//! What shows each criterion of Stable for each service. An empty list means that nothing does.

/// The row of the table of checks that runs every service's `clients`.
pub const CLIENT_FAULTS: &str = "client-faults";

/// The row of the table of checks that aims `sim cluster` at what fresh seeds seldom reach.
pub const DIRECTED_RUNS: &str = "cluster/marks";

/// `cargo xtask check speed/overload` shows it.
pub struct Service {
    pub name: &'static str,
    /// Its cells in the README, before and after its maturity.
    pub readme: [&'static str; 2],
    /// Criterion 1: rows of the table of checks.
    pub comparisons: &'static [&'static str],
    /// Criterion 2: the workloads of `sim cluster` that audit it.
    pub workloads: &'static [&'static str],
    /// Criterion 2: how the names of the crates begin whose marks must all be reached.
    pub crates: &'static str,
    /// Criterion 3: rows of `reliability/clients-under-faults.json`.
    pub clients: &'static [&'static str],
    /// Criterion 4: rows of the table of checks.
    pub limits: &'static [&'static str],
    /// Rows of the table of checks. They replace criteria 1, 3 and 4 for pages, which have no original, client library or data.
    pub browser_tests: &'static [&'static str],
    /// Criterion 5: a sentence for each fault that loses data, lets someone in, or stops other users.
    pub known_faults: &'static [&'static str],
}

#[rustfmt::skip]
pub const SERVICES: &[Service] = &[
    Service {
        name: "etcd",
        readme: ["[etcd](docs/services/etcd.md)", "No v2 API"],
        comparisons: &["differential"],
        workloads: &["etcd", "etcd-clients", "abandoned-writes"],
        crates: "etcd-",
        clients: &["etcd's Go client"],
        limits: &["limits/etcd"],
        browser_tests: &[],
        known_faults: &[],
    },
    Service {
        name: "Redis",
        readme: ["[Redis](docs/services/redis.md), with Lua, streams, Sentinel and Cluster", "In memory; no modules"],
        comparisons: &["redis/generated"],
        workloads: &["jobs", "placed-jobs", "abandoned-writes", "polls"],
        crates: "redis-",
        clients: &["redis-py", "ioredis", "ioredis, with settings", "node-redis", "RQ", "redis-py, a renewed lock", "`CLIENT REPLY OFF`"],
        limits: &["limits/redis"],
        browser_tests: &[],
        known_faults: &[],
    },
    Service {
        name: "memcached",
        readme: ["[memcached](docs/services/memcached.md)", "In memory, on one shard"],
        comparisons: &["memcached/generated"],
        workloads: &["memcached-tickets"],
        crates: "memcached-",
        clients: &["pymemcache", "pymemcache, with settings", "pymemcache, `noreply`"],
        limits: &["limits/memcached"],
        browser_tests: &[],
        known_faults: &[],
    },
    Service {
        name: "ZooKeeper",
        readme: ["[ZooKeeper](docs/services/zookeeper.md)", "In memory, on one shard"],
        comparisons: &["zookeeper/generated"],
        workloads: &["zookeeper-tickets"],
        crates: "zookeeper-",
        clients: &["kazoo", "Curator"],
        limits: &["limits/zookeeper"],
        browser_tests: &[],
        known_faults: &[],
    },
    Service {
        name: "Registry",
        readme: ["[Registry](docs/services/registry.md): Consul's API, DNS, xDS", "One datacenter; no service mesh"],
        comparisons: &["registry/generated"],
        workloads: &["registry", "consul-locks"],
        crates: "registry-",
        clients: &["py-consul", "`consul lock`"],
        limits: &["limits/registry"],
        browser_tests: &[],
        known_faults: &[],
    },
    Service {
        name: "Gateway",
        readme: ["[Gateway](docs/services/gateway.md): HTTP, gRPC, TCP", "No HTTP/3 or FastCGI"],
        comparisons: &["gateway/generated"],
        workloads: &["gateway", "gateway-api"],
        crates: "gateway-",
        clients: &["urllib, through the gateway"],
        limits: &["limits/gateway"],
        browser_tests: &[],
        known_faults: &[],
    },
    Service {
        name: "Locks",
        readme: ["[Locks](docs/services/locks.md) with fencing tokens", "4,096 waiters each"],
        comparisons: &["models/locks", "differential"],
        workloads: &["locks"],
        crates: "lock-",
        clients: &["`althing.lock`"],
        limits: &["limits/locks"],
        browser_tests: &[],
        known_faults: &[],
    },
    Service {
        name: "Transactions",
        readme: ["[Transactions](docs/services/transactions.md) across databases, with an outbox", "No common snapshot"],
        comparisons: &["models/transactions"],
        workloads: &["transactions", "sql", "outbox"],
        crates: "transaction-",
        clients: &["`althing.transact`"],
        limits: &["limits/transactions"],
        browser_tests: &[],
        known_faults: &[],
    },
    Service {
        name: "Sagas",
        readme: ["[Sagas](docs/services/sagas.md)", "HTTP only"],
        comparisons: &["models/sagas"],
        workloads: &["sagas"],
        crates: "saga-",
        clients: &["dtmcli"],
        limits: &["limits/sagas"],
        browser_tests: &[],
        known_faults: &[],
    },
    Service {
        name: "Eventual keyspaces",
        readme: ["[Eventual keyspaces](docs/services/eventual.md)", "No conditions or transactions"],
        comparisons: &["models/eventual"],
        workloads: &["eventual"],
        crates: "eventual-",
        clients: &["redis-py, an eventual keyspace"],
        limits: &["limits/eventual"],
        browser_tests: &[],
        known_faults: &[],
    },
    Service {
        name: "Tracing",
        readme: ["[Tracing](docs/services/tracing.md): OTLP, Jaeger's query API", "No long-term storage"],
        comparisons: &["traces/generated"],
        workloads: &["traces"],
        crates: "trace-",
        clients: &["OpenTelemetry's SDK"],
        limits: &["limits/traces"],
        browser_tests: &[],
        known_faults: &[],
    },
    Service {
        name: "Dashboard",
        readme: ["[Dashboard](docs/services/dashboard.md)", "No long-term history"],
        comparisons: &[],
        workloads: &["admin-api"],
        crates: "dashboard",
        clients: &[],
        limits: &[],
        browser_tests: &["browser/all"],
        known_faults: &[],
    },
];
