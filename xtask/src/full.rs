//! `cargo xtask full`: the checks that are too long for the gate. Run the parts that a change touches.

use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use clap::ValueEnum;

use crate::command::{self, Background, Profile};
use crate::simulation::{self, SeedBudget};
use crate::steps::Steps;
use crate::tasks::{self, Simulator};
use crate::{book, debian, package, released, web};

/// For the default protocol, more than ten times the median that the bug bank's most elusive bug needs.
const SEEDS: SeedBudget =
    SeedBudget { default_protocol: 10_000, other_protocols: 4_000, byzantine: 1_000, algorithms: 2_000 };

/// Seeds in one search for a planted bug, and searches for each bug.
const BUGBANK_SEARCH: [&str; 2] = ["3000", "5"];

/// One part of the full checks.
#[derive(Clone, Copy, ValueEnum)]
pub enum Part {
    /// etcdctl against etcd and Althing: over TLS, and under PBFT through the proxy
    Etcdctl,
    /// Generated requests to etcd and Althing
    Differential,
    /// etcd and Althing accept and refuse the same certificates
    Certificates,
    /// Import from etcd, and backups restored into etcd
    Import,
    /// `assess` and `compare` against all five systems, the predicted sizes, and a move from etcd and back
    Moving,
    /// The client libraries of Go, Python, Node and Rust
    Clients,
    /// A Kubernetes control plane, with its events in a second keyspace
    Kubernetes,
    /// The Helm chart on a Kubernetes control plane, with real members as its pods; needs root
    Helm,
    /// Keyspaces under faults, with damaged files, and beside a released member
    Keyspaces,
    /// Backups without a quorum and on a schedule, restores, and the repair of shards
    Backup,
    /// Encryption at rest: markers in files and backups, key changes under load, and the kill tests
    Encryption,
    /// Forwarding, and six members in three zones that grow, drain, reshard and lose a zone under load
    Placement,
    /// Three members with 1,000 groups: their cost while idle, and the recovery from a crash; needs 5 GiB of disk
    Groups,
    /// Patroni and PostgreSQL across a restart of all members
    Patroni,
    /// The registry, judged by py-consul's tests beside Consul, npm's consul, dig, Prometheus, Traefik, Envoy and grpcio
    Registry,
    /// The gateway under 1,000 changes of routes and at saturation, and with gRPC and WebSocket clients
    Gateway,
    /// Ten agents across restarts, with a wrong key, and with authentication on
    Gossip,
    /// Redis keyspaces, judged by Redis' TCL suite, generators, redis-py, Celery, ioredis and BullMQ, and under repeated crashes
    Redis,
    /// Eventual keyspaces under crashes and changes of members; their backups, logins and TLS; redis-py
    Eventual,
    /// The memcached port, judged by memccapable and pymemcache's own tests
    Memcached,
    /// A greedy client on each port in turn, on members with 1 GiB and 1,024 descriptors
    Neighbours,
    /// A member whose sync hangs still answers PING, reads other keyspaces and keeps leases alive
    HungSync,
    /// The manual's recipe for two teams; tokens after a restore, logins without group 0, outbound certificates
    Login,
    /// The ZooKeeper port, judged by kazoo's suite, ZooKeeper itself, zkCli.sh and Curator; crashes, and the import
    Zookeeper,
    /// Spark, Flink and SeaweedFS fail over while a member is killed as well
    Engines,
    /// The traps of PostgreSQL and MariaDB, the client packages, and three banks under faults for five minutes each
    Transactions,
    /// One trace from OpenTelemetry's SDK through the gateway to a slow disk, and OTLP in and out
    Tracing,
    /// The dashboard and the lab in Chromium
    Browser,
    /// Faults and intrusions are named on a real cluster, also beside a released member; ten quiet minutes
    Anomalies,
    /// The Prometheus alerts and the Grafana dashboard
    Alerts,
    /// Members added, removed and replaced under load
    Members,
    /// Leaders, followers and all members killed under load
    Plug,
    /// Every service under faults and an upgrade for fifteen minutes, and a loss of writes that each checker must notice; needs root
    Nemesis,
    /// Rolling upgrades from both releases under load, back, finalized while members are killed, and with an archive and a mirror
    Upgrade,
    /// The failure and rebuild tests of a member, on the fallbacks for Linux-only calls
    Portable,
    /// The seed budget of every protocol, the attacks on proof of work against their formulas, and the cost of anti-entropy
    Seeds,
    /// Whole servers under simulation: 100 seeds twice with all services, and fifteen minutes of fresh seeds
    Cluster,
    /// A fresh search for every planted bug
    Bugbank,
    /// The simulation of whole servers finds each planted fault of the releases
    ClusterBugbank,
    /// The manual builds with mdBook; its tutorial, each service's first example and the runbooks run as written
    Manual,
    /// The release workflow, and the tarball outside the checkout: its own copy of the tutorial, and Patroni on it
    Package,
    /// The Debian package under systemd: the unit's sandbox, and configured paths and ports; needs root
    Systemd,
    /// The Helm chart and the image on a real kubelet, under load, and upgrades from the released chart; needs root
    Kubelet,
}

/// Runs `parts`, or all parts if there are none. A part that fails does not stop the others.
///
/// # Errors
/// A part failed.
pub fn run(parts: &[Part]) -> anyhow::Result<()> {
    let parts = if parts.is_empty() { Part::value_variants() } else { parts };
    Steps::timed(|steps| {
        let mut failed = Vec::new();
        for part in parts {
            if let Err(error) = steps.run(&part.name(), || part.run()) {
                eprintln!("error: {error:#}");
                failed.push(part.name());
            }
        }
        ensure!(failed.is_empty(), "to repeat what failed: cargo xtask full {}", failed.join(" "));
        Ok(())
    })
}

impl Part {
    fn name(self) -> String {
        self.to_possible_value().expect("no part is hidden").get_name().to_owned()
    }

    fn run(self) -> anyhow::Result<()> {
        match self {
            Part::Etcdctl => {
                suite(&["etcdctl", "--secure"])?;
                suite(&["etcdctl", "--consensus", "pbft", "--proxied"])
            }
            Part::Redis => {
                debian::provide("npm", "npm")?;
                debian::install(&["python3-venv", "iproute2"])?;
                suite(&["redis-import"])?;
                suite(&["redis", "differential", "moving", "acl"])?;
                suite(&["redis", "followers", "round-trip"])?;
                suite(&["redis", "reshard", "reshard-features", "forwarding"])?;
                command::cargo(&["test", "--package", "redis", "--test", "redis", "--", "--ignored"])?;
                suite(&["redis", "--rounds", "5", "crashes", "features", "clients", "redis-py", "suite"])
            }
            Part::Moving => {
                suite(&["moving", "assess", "compare", "etcd"])?;
                Profile::Release.build(&["--package", "althing"])?;
                let optimised = Profile::Release.dir().join("althing");
                suite(&["moving", "memory", "--althing", &optimised.to_string_lossy()])
            }
            Part::Eventual => {
                debian::install(&["python3-venv"])?;
                suite(&["eventual", "crashes", "members", "operations", "security", "clients"])
            }
            Part::Login => {
                debian::install(&["python3-venv"])?;
                suite(&["login", "recipe", "restore", "without-quorum", "outbound"])
            }
            Part::Memcached => {
                debian::install(&["python3-venv", "libmemcached-tools"])?;
                suite(&["memcached", "--all"])
            }
            Part::Neighbours => {
                debian::install(&["python3-venv"])?;
                suite(&["neighbours"])
            }
            Part::HungSync => debian::provide("strace", "strace").and_then(|()| suite(&["hung-sync"])),
            Part::Zookeeper => {
                debian::install(&["python3-venv", "zookeeper"])?;
                suite(&["zookeeper", "smoke", "features", "settings", "kazoo", "differential"])?;
                suite(&["zookeeper", "cli", "curator", "crashes", "import", "patroni"])
            }
            Part::Engines => {
                debian::install(&["python3-venv", "curl"])?;
                suite(&["engines"])
            }
            Part::Registry => {
                debian::provide("npm", "npm")?;
                debian::install(&["python3-venv", "curl", "bind9-dnsutils", "iproute2"])?;
                suite(&["registry"])
            }
            Part::Transactions => {
                suite(&["transactions", "traps"])?;
                suite(&["transactions", "traps", "--mysql", "lost_commits"])?;
                suite(&["transactions", "clients", "--mysql"])?;
                suite(&["transactions", "orm-bank", "--mysql"])?;
                suite(&["transactions", "go"])?;
                suite(&["transactions", "generated"])?;
                suite(&["transactions", "outbox-bank"])?;
                suite(&["transactions", "outbox-load"])?;
                suite(&["transactions", "bank"])
            }
            Part::Gateway => {
                debian::install(&["python3-venv", "wrk"])?;
                debian::provide("npm", "npm")?;
                suite(&["gateway", "--all"])
            }
            Part::Anomalies => {
                debian::provide("strace", "strace")?;
                let released = released::build(released::FIRST)?;
                let parts = ["short", "faults", "route", "intrusions", "mixed-versions", "quiet"];
                suite(&[&["anomalies", "--released", &released][..], &parts].concat())
            }
            Part::Tracing => debian::install(&["python3-venv", "strace"]).and_then(|()| suite(&["tracing"])),
            Part::Gossip => suite(&["gossip", "--all"]),
            Part::Browser => web::browser_tests(&tasks::whole()?),
            Part::Encryption => {
                debian::provide("strace", "strace")?;
                suite(&["encryption", "--all", "--released", &released::build(released::FIRST)?])?;
                suite(&["plug", "--encrypted"])
            }
            Part::Keyspaces => keyspaces(),
            Part::Groups => {
                let script = command::root().join("testing/e2e/groups/main.py");
                command::run(Command::new("python3").arg("-B").arg(script).arg(tasks::whole()?))
            }
            Part::Backup => {
                debian::install(&["python3-venv"])?;
                suite(&["backup"])?;
                suite(&["backup", "largest-value"])
            }
            Part::Placement => {
                debian::install(&["python3-venv", "strace"])?;
                suite(&[
                    "placement",
                    "forwarding",
                    "growth",
                    "healing",
                    "lasting",
                    "moves",
                    "scan",
                    "stopping",
                    "survivors",
                    "transactions",
                ])
            }
            Part::Kubernetes => suite(&["kubernetes", "--events-keyspace"]),
            Part::Helm => debian::install(&["iproute2", "openssl"]).and_then(|()| suite(&["helm"])),
            Part::Patroni => patroni(&[]),
            Part::Clients => install_client_tools().and_then(|()| suite(&["clients"])),
            Part::Differential
            | Part::Certificates
            | Part::Import
            | Part::Alerts
            | Part::Members
            | Part::Plug => suite(&[&self.name()]),
            Part::Upgrade => {
                suite(&["rights", "--released", &released::build(released::LATEST)?])?;
                suite(&["upgrade", "--released", &released::build(released::LATEST)?, "services", "etcd"])?;
                suite(&["upgrade", "--released", &released::build(released::LATEST)?, "mirrored"])?;
                suite(&["upgrade", "--released", &released::build(released::FIRST)?, "etcd"])
            }
            Part::Nemesis => {
                tasks::nemesis(
                    &["--services", "--faults", "kill", "--seed", "4", "--minutes", "0.5"].map(str::to_owned),
                )?;
                tasks::nemesis(&["--services", "--lose-writes"].map(str::to_owned))?;
                let released = released::build(released::LATEST)?;
                tasks::nemesis(
                    &["--services", "--minutes", "15", "--upgrade-from", &released].map(str::to_owned),
                )
            }
            Part::Portable => {
                let tests = ["--test", "failures", "--test", "rebuild"];
                command::cargo(
                    &[&["test", "--package", "node", "--features", "os/portable"][..], &tests].concat(),
                )
            }
            Part::Seeds => seeds(),
            Part::Cluster => {
                let program = tasks::sim_cluster()?;
                command::run(Command::new(&program).args(["--seeds", "100", "--all-services", "--twice"]))?;
                command::run(Command::new(&program).args(["--seeds", "5", "--all-services", "--attrition"]))?;
                command::run(Command::new(&program).args(["--seeds", "45", "--lasting"]))?;
                command::run(Command::new(&program).args(["--seeds", "50", "--mirror"]))?;
                command::run(Command::new(&program).args(["--seeds", "30", "--service", "redis-followers"]))?;
                command::run(Command::new(&program).args(["--minutes", "15"]))
            }
            Part::Bugbank => command::run(Command::new(Simulator::build()?.bugbank).args(BUGBANK_SEARCH)),
            Part::ClusterBugbank => command::run(Command::new(tasks::sim_cluster()?).arg("--bugbank")),
            Part::Manual => {
                debian::install(&["python3-venv"])?;
                book::build()?;
                suite(&["manual"])?;
                suite(&["runbooks", "--released", &released::build(released::LATEST)?])
            }
            Part::Package => {
                package::checks::workflow()?;
                try_tarball(&package::run(None)?.tarball)
            }
            Part::Systemd => package::checks::systemd(),
            Part::Kubelet => package::checks::kubelet(),
        }
    }
}

fn suite(arguments: &[&str]) -> anyhow::Result<()> {
    tasks::whole()?;
    tasks::suite(Profile::Server, arguments)
}

fn keyspaces() -> anyhow::Result<()> {
    for part in ["backups", "dev", "faults", "recovery"] {
        suite(&["keyspaces", part])?;
    }
    suite(&["keyspaces", "mixed-versions", "--released", &released::build(released::FIRST)?])?;
    command::cargo(&["test", "--package", "storage", "--lib", "journal", "--", "--ignored"])?;
    command::cargo(&["test", "--package", "sim-keyspaces", "--", "--ignored"])
}

fn patroni(arguments: &[&str]) -> anyhow::Result<()> {
    debian::install(&["python3-venv"])?;
    suite(&[&["patroni"], arguments].concat())
}

fn install_client_tools() -> anyhow::Result<()> {
    debian::provide("npm", "npm")?;
    debian::provide_protoc()?;
    debian::install(&["python3-venv", "golang-go", "golang-etcd-server-dev"])
}

fn seeds() -> anyhow::Result<()> {
    let sim = Simulator::build()?.sim;
    simulation::check_same_traces(&sim, &tasks::whole()?)?;
    simulation::check_attacks(&sim)?;
    simulation::check_eventual(&sim)?;
    simulation::check_buggify_coverage(&simulation::run_seeds(&sim, &SEEDS, &Background::default())?)
}

fn try_tarball(tarball: &Path) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    command::run(
        Command::new("tar").arg("-xf").arg(tarball).args(["--strip-components=1", "-C"]).arg(dir.path()),
    )?;
    let [althing, docs] =
        ["bin/althing", "share/doc/althing/docs"].map(|path| dir.path().join(path).display().to_string());
    patroni(&["--althing", &althing])?;
    suite(&["manual", "start.md", "--althing", &althing, "--docs", &docs])
}
