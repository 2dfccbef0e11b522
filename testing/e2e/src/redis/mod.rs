//! Redis keyspaces with real processes: crashes, users, shards, Redis' own test suite and stock clients.

pub mod bullmq;
mod clients;
mod compared;
mod config;
mod crashes;
mod current;
mod discovery;
mod endings;
mod features;
mod forwarding;
pub mod members;
mod memory_only;
mod pipelines;
pub mod programs;
mod records;
mod redis_py;
mod reshard_faults;
mod resharding;
mod tls;

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::tools::Althing;

/// `e2e redis`.
#[derive(Debug, clap::Args)]
pub struct RedisOptions {
    /// What to run
    #[arg(value_enum, default_values = ["crashes", "config", "pipelines", "records"])]
    parts: Vec<Part>,
    /// How often `crashes` kills the leader and then all members
    #[arg(long, default_value_t = 1)]
    rounds: u32,
    /// Run only these files of Redis' suite, such as type/zset
    #[arg(long, value_name = "FILE")]
    only: Vec<String>,
    /// The build that `bullmq` compares with
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// This process already has a network namespace of its own
    #[arg(long, hide = true)]
    isolated: bool,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Part {
    /// Counters, pipelines, streams and locks while the leader and then all members are killed
    Crashes,
    /// A job queue through a rolling restart and `CLIENT KILL`; the commands of clients that leave a frozen member
    Endings,
    /// Sentinel's port and events, and counts of subscribers
    Discovery,
    /// Blocked clients and pub/sub across members, eviction, the quota, limits, users, roles and TLS
    Features,
    /// Restarts of a keyspace without files, and messages outside the log
    MemoryOnly,
    /// A reshard under redis-py's Cluster client, with a kill of all members in the middle
    Reshard,
    /// Members that do not host a keyspace; waits, subscriptions, watches, backups and imports across reshards; a reshard that is held up
    ReshardFeatures,
    /// A member without a replica, while each host is stopped and killed, and the shard moves
    Forwarding,
    /// Redis' TCL suite
    Suite,
    /// redis-py (also for Sentinel and Cluster), Celery, ioredis and BullMQ
    Clients,
    /// redis-py's own tests, against Redis and against one member
    RedisPy,
    /// A few seconds of generated commands, scripts and `ACL` sequences, against Redis 7.4
    Generated,
    /// The same for minutes, and generated commands against Redis 8 and Valkey 9
    Differential,
    /// `import --follow` from Redis 6.2 to 8, Valkey 9, a cluster and a running BullMQ application
    Moving,
    /// A followed Redis 7.0 and Valkey 9 stop, crash and fail over, with and without persistence, beside a real replica
    SourceFaults,
    /// Imports from a Valkey without replication and `CONFIG`, and from the files of a cluster
    Hosted,
    /// Assessments and imports of servers that answer as each provider does, and of servers that hide keys
    Providers,
    /// A million keys from three such shards with TLS and logins, under writes; needs an optimised build
    HostedMillion,
    /// Large requests, raised output buffers, `XREADGROUP CLAIM` beside Redis 8, and a cluster of one shard
    Limits,
    /// `ACL` commands, and a command that is too large
    Acl,
    /// The names and values of `INFO`, `CONFIG` and `MEMORY` beside Redis 7.4 and Valkey 9; scripts in `MONITOR`; the cluster's replies
    Introspection,
    /// Redis 7.4 and Valkey 9 as followers under generated commands, kills and changes of leader; tools, shards and rights
    Followers,
    /// `althing fallback` with Redis 7.0 and Sentinel; restores beside a fallback and waiting clients, and of one prefix
    Fallback,
    /// Disturbed cut-overs; from Valkey with Sentinel, users and a full cache to a keyspace and back, while clients write
    RoundTrip,
    /// Memory and CPU time beside Valkey 9; needs an optimised build
    Costs,
    /// A reader's longest wait during large removals, beside Valkey 9; needs an optimised build
    Stalls,
    /// BullMQ's jobs a second beside the build in --baseline; both must be optimised
    Bullmq,
    /// The password and the ACL file of a redis.conf
    Config,
    /// `SELECT`, blocking commands and large values within a pipeline
    Pipelines,
    /// `INFO`, the metrics, `SLOWLOG` and traces tell of each command once
    Records,
    /// Twice the capacity from clients that give up and retry, in Redis scripts and etcd transactions; needs an optimised build
    Overload,
    /// 5,000 clients log in after a member's death, on each protocol; needs an optimised build
    LoginCrowd,
    /// The CPU time of pipelined GETs of 1 MB beside Valkey 9; needs an optimised build
    LargeValues,
}

/// # Errors
/// A check fails, or a program is missing.
pub fn run(althing: &Althing, options: &RedisOptions) -> anyhow::Result<()> {
    options.parts.iter().try_for_each(|part| match part {
        Part::Crashes => crashes::run(althing, options.rounds),
        Part::Endings => endings::run(althing),
        Part::Discovery => discovery::run(althing),
        Part::Features => features::run(althing).and_then(|()| tls::run(althing)),
        Part::MemoryOnly => memory_only::run(althing),
        Part::Reshard => resharding::crash(althing),
        Part::ReshardFeatures => resharding::features(althing).and_then(|()| reshard_faults::run(althing)),
        Part::Forwarding => forwarding::run(althing),
        Part::Suite if options.isolated => compared::suite(althing, &options.only),
        Part::Suite => programs::source().and_then(|_| run_isolated(althing, "suite", &options.only)),
        Part::RedisPy if options.isolated => redis_py::run(althing),
        Part::RedisPy => redis_py::install().and_then(|_| run_isolated(althing, "redis-py", &[])),
        Part::Generated => compared::briefly(althing),
        Part::Differential => compared::at_length(althing),
        Part::Moving => current::moving(althing),
        Part::SourceFaults => current::imports(althing, "source_faults.py", &[]),
        Part::Hosted => current::imports(althing, "hosted.py", &[]),
        Part::Providers => current::imports(althing, "providers.py", &[]),
        Part::HostedMillion => current::imports(althing, "hosted.py", &["--keys", "1000000"]),
        Part::Limits => clients::limits(althing),
        Part::Introspection => compared::introspection(althing),
        Part::Acl => current::acl(althing),
        Part::Fallback => compared::fallback(althing),
        Part::Followers => compared::followers(althing),
        Part::RoundTrip => compared::round_trip(althing),
        Part::Costs => current::costs(althing),
        Part::Stalls => current::stalls(althing),
        Part::Bullmq => {
            bullmq::compare(althing, options.baseline.as_deref().context("bullmq needs --baseline")?)
        }
        Part::Config => config::run(althing),
        Part::Pipelines => pipelines::run(althing),
        Part::Records => records::run(althing),
        Part::Overload => current::run(&mut current::with_own_members(althing, "overload.py")),
        Part::LoginCrowd => current::run(&mut current::with_own_members(althing, "login_crowd.py")),
        Part::LargeValues => current::large_values(althing),
        Part::Clients => clients::run(althing),
    })
}

/// Runs a part in a new network namespace. Outside suites connect to Redis' default port and flush what they find there.
fn run_isolated(althing: &Althing, part: &str, only: &[String]) -> anyhow::Result<()> {
    let status = Command::new("unshare")
        .args(["--map-root-user", "--net", "sh", "-c", "ip link set lo up && exec \"$@\"", "sh"])
        .arg(std::env::current_exe()?)
        .args(["redis", part, "--isolated", "--consensus", &althing.consensus.to_string(), "--althing"])
        .arg(&althing.binary)
        .args(only.iter().flat_map(|file| ["--only", file]))
        .status()
        .context("unshare is needed")?;
    ensure!(status.success(), "`redis {part}` ended with {status}");
    Ok(())
}
