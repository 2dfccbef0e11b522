//! The table of all checks. The gate, the full run, the evidence and the checks of a change are selections from it.
//!
//! A row starts with its tier, its name, and about how long it takes on two cores once it is built.
//! A `quick` row is in the full tier, and `--changed` runs it too.
//!
//! | then | says |
//! |---|---|
//! | `runs`, `calls` | Its steps. A word with `$` is a program, which is built first: `$althing` is the development build, `$release` the optimised one, `$althing-aarch64` an emulated one, and `$latest` the last release |
//! | `on` | A build that it needs without naming it in a command |
//! | `needs` | What the machine must have. Every suite of `e2e` also gets [`OF_SUITES`] |
//! | `guards`, `guarding` | The crates, paths and file endings whose change calls for it. A suite also guards its own sources |
//! | `sharing` | What may run beside it. By default a `gate` or `quick` row takes one lane, and any other runs alone |

use std::sync::LazyLock;

use super::audit;
use super::change::Change;
use super::directed::{self, Aim};
use super::row::Sharing::{AllLanes, Background, FixedPorts};
use super::row::{Row, evidence, full, gate, guarding, quick};
use crate::builds::Build::{Aarch64, Development, Dist, Release, Shop, Simulator, Tests};
use crate::builds::PLANTED_SERVER;
use crate::evidence::Method::{Benchmarks, Campaign, Comparison, Suite};
use crate::evidence::campaigns::Runner;
use crate::evidence::outside;
use crate::needs::Need::{
    self, Advisories, CargoDeny, Conda, Micromamba, OldestRust, Package, Protoc, PythonLinters, Root, Tool,
    X86_64,
};
use crate::needs::{
    CURL, CXX, GO, IP, MDBOOK, MEMCCAPABLE, NGINX, NPM, OF_PEERS, OF_SUITES, OPENSSL, SHELLCHECK,
};
use crate::{
    book, code_size, deny, docs, fuzz, layers, lints, nginx_guards, one_build, package, platforms,
    simulation, web,
};

const S: u64 = 1;
const MIN: u64 = 60;

const BROWSER: &[Need] = &[NPM, CURL, Package("chromium")];

/// Files that a crate's tests read from outside its folder.
pub const READ_BY_TESTS: &[(&str, &str)] = &[
    ("docs/reference", "althing"),
    ("docs/openapi.json", "althing"),
    ("ops/", "althing"),
    ("README.md", "bench"),
    ("docs/reference/benchmarks.md", "bench"),
    ("docs/internals/protocols/README.md", "xtask"),
];

/// Rows in the background start in this order. The seeds come before clippy, whose lock would keep the tests from starting.
pub static TABLE: LazyLock<Vec<Row>> = LazyLock::new(|| {
    [simulations(), sources(), etcd(), redis(), services(), clusters(), operations(), shipped(), published()]
        .into_iter()
        .flatten()
        .flatten()
        .collect()
});

#[rustfmt::skip]
fn simulations() -> Vec<Vec<Row>> { vec![
    guarding("crates/base crates/consensus crates/simulation etcd-machine state-machine sim-campaigns", [
        quick("bugbank/known-seeds", 2 * MIN).runs("$known-seeds").sharing(Background),
        full("bugbank/search", 30 * MIN).runs("$bugbank 3000 5"),
        full("bugbank/exploration", 5 * MIN).runs("$explorebank"),
        full("simulator/long-tests", MIN).runs("cargo test -p sim-consensus -- --ignored"),
    ]),
    guarding("checker", [
        quick("simulator/checkers", 25 * S).runs("cargo test -p checker -- --ignored").sharing(Background),
    ]),
    guarding("crates/base crates/consensus crates/algorithms crates/machines crates/simulation sim-cli", [
        gate("seeds/short", MIN).calls(simulation::check_few_seeds).on(Development).sharing(Background),
        full("seeds/medium", 80 * S).calls(simulation::check_some_seeds).on(Simulator),
        full("seeds/long", 30 * MIN).calls(simulation::check_many_seeds).on(Simulator),
    ]),
    guarding("sim-algorithms", [
        full("bugbank/algorithms", MIN).runs("cargo test -p sim-algorithms -- --ignored --nocapture").guards("crates/algorithms"),
        full("seeds/attacks", 5 * MIN).calls(simulation::check_attacks).on(Simulator).guards("proof-of-work"),
        full("seeds/saga-queue", MIN).runs("$sim --protocol saga-queue --seeds 10000").guards("saga-core"),
        full("seeds/tx-recovery", MIN).runs("$sim --protocol tx-recovery --seeds 10000").guards("transaction-recovery"),
        full("seeds/eventual", 5 * MIN).runs("$sim --protocol eventual --seeds 10000")
            .runs("cargo test -p anti-entropy -- --ignored --nocapture").guards("anti-entropy"),
    ]),
    guarding("crates/runtime crates/stores crates/frontends crates/recovery crates/server sim-cluster sim-env workloads", [
        full("cluster/marks", 13 * MIN).runs_each(directed::commands(Aim::Marks)),
        full("cluster/directed", 90 * MIN).runs_each(directed::commands(Aim::Faults)),
        full("cluster/replay", 80 * S).runs("cargo test -p sim-cluster -- --ignored"),
    ]),
    guarding("sim-cluster sim-env sim-hooks workloads", [
        full("cluster-bugbank", 60 * MIN).runs("$sim-cluster --bugbank"),
    ]),
] }

#[rustfmt::skip]
fn sources() -> Vec<Vec<Row>> { vec![
    // These use one core each, so they run beside the tests. The compilers come later, when both cores are free.
    vec![
        gate("lint/python", 85 * S).calls(lints::python).needs(&[PythonLinters]).sharing(Background).guards("*.py clients/python testing/e2e/runbooks"),
        gate("lint/web", 55 * S).calls(web::check).needs(&[NPM]).sharing(Background).guards("web/ dashboard lab"),
    ],
    guarding("*.rs *.toml Cargo.lock", [
        // The README's command. For a change it runs the tests of the affected crates instead, harnesses included.
        gate("tests", 10 * MIN).runs("cargo").scoped("test-product --no-fail-fast", Change::tests)
            .on(Development).on(Tests).sharing(AllLanes).shown(),
        gate("harness-tests", 2 * MIN).runs("cargo").scoped("test-harnesses --no-fail-fast", |_| None)
            .on(Development).on(Tests).sharing(AllLanes).shown(),
        gate("lint/format", 30 * S).runs("cargo fmt --all --check").sharing(Background),
        gate("lint/clippy", 8 * MIN).calls(lints::clippy::check).needs(&[Protoc]).sharing(Background),
        gate("layers", 2 * S).calls(layers::check),
        gate("table/rows", 2 * S).calls(audit::rows),
    ]),
    guarding("*Cargo.toml Cargo.lock", [
        gate("one-build/features", 5 * S).calls(one_build::check_features).sharing(Background).guards(".cargo/ xtask/src/one_build.rs"),
        quick("one-build/reuse", MIN).calls(one_build::check_reuse).on(Development).sharing(Background).guards(".cargo/ xtask/src/one_build.rs"),
        gate("dependencies", 15 * S).calls(deny::policy).needs(&[CargoDeny]).guards("deny.toml clients/rust"),
        full("advisories", 10 * S).calls(deny::advisories).needs(&[CargoDeny, Advisories]).guards("deny.toml clients/rust"),
    ]),
    vec![
        full("lint/shipped-cores", 2 * MIN).calls(lints::shipped_cores).sharing(Background)
            .guards(lints::CORES).guards("sim-hooks"),
        gate("lint/shell", 5 * S).calls(lints::shell).needs(&[SHELLCHECK]).guards("*.sh .ci/ ops/debian testing/e2e/runbooks"),
        gate("lint/go", 30 * S).calls(lints::go).needs(&[GO]).guards("*.go *go.mod"),
        gate("table/suites", S).calls(audit::suites).on(Development).guards("e2e xtask"),
        full("proto-codegen", MIN).runs("cargo test -p proto-codegen --features generate").sharing(Background)
            .guards("etcd-proto proto-codegen"),
        full("portable", 10 * MIN).runs("cargo test -p node --features os/portable --test node -- failures:: rebuild::").guards("os disk"),
        full("fuzz", 11 * MIN).runs("cargo test -p fuzz -- --ignored").calls(fuzz::briefly).needs(&[CXX])
            .guards("fuzz crates/base crates/consensus crates/wire"),
    ],
    vec![
        gate("docs/claims", 5 * S).calls(docs::check).guards("*.rs Cargo.toml README.md docs/ reliability/"),
        gate("docs/links", 2 * S).calls(book::check).guards("*.md docs/"),
        gate("docs/runbook-syntax", 2 * S).runs("python3 -B testing/e2e/runbooks/test_runbooks.py").guards("docs/ testing/e2e/runbooks"),
        gate("docs/client-faults", S).runs("python3 -B testing/e2e/clients/faults/test_books.py").runs("python3 -B testing/e2e/clients/faults/test_verdicts.py")
            .runs("python3 -B testing/e2e/clients/faults/page.py")
            .guards("docs/reference reliability/ testing/e2e/clients/faults"),
        full("manual/book", 10 * S).calls(book::build).needs(&[MDBOOK]).guards("docs/"),
        full("manual/examples", 6 * MIN).runs("$e2e manual").scoped("", Change::examples).guards("crates/cli"),
        full("manual/runbooks", 40 * MIN).runs("$e2e runbooks").scoped("--released $latest", Change::runbooks)
            .needs(&[Root, Micromamba, NPM]).guards("crates/cli admin crates/tools testing/e2e/clients/recipes"),
        full("manual/shuffled", 30 * MIN).runs("$e2e runbooks --shuffled 1,2,3")
            .needs(&[Root, Micromamba]).guards("init tls registry-gossip testing/e2e/runbooks"),
    ],
] }

#[rustfmt::skip]
fn etcd() -> Vec<Vec<Row>> { vec![
    guarding("etcd-machine etcd-store etcd-port etcd-proto rpc", [
        quick("etcdctl/secure", 2 * MIN).runs("$e2e etcdctl --secure").sharing(FixedPorts).guards("tls docs/reference/etcd-compatibility.md"),
        full("etcdctl/pbft", 2 * MIN).runs("$e2e etcdctl --consensus pbft --proxied").guards("pbft bft-proxy"),
        full("differential", 5 * MIN).runs("$e2e differential"),
        full("import", 3 * MIN).runs("$e2e import").guards("migrate bbolt"),
        full("clients", 10 * MIN).runs("$e2e clients").needs(&[NPM, Protoc, GO, Package("golang-etcd-server-dev")]),
        full("kubernetes", 5 * MIN).runs("$e2e kubernetes --events-keyspace").needs(&[Micromamba]),
        full("patroni", 3 * MIN).runs("$e2e patroni"),
    ]),
    guarding("config tls", [
        gate("settings", 10 * S).runs("$e2e settings").sharing(FixedPorts).guards("command-line member member-process"),
        full("certificates", MIN).runs("$e2e certificates"),
    ]),
] }

#[rustfmt::skip]
fn redis() -> Vec<Vec<Row>> { vec![
    guarding("redis-machine redis-store redis-port testing/e2e/clients/resp.py", [
        gate("redis/smoke", 20 * S).runs("$e2e redis"),
        gate("redis/reshard", 30 * S).runs("$e2e redis reshard"),
        gate("redis/endings", 40 * S).runs("$e2e redis endings discovery"),
        gate("redis/generated", 20 * S).runs("$e2e redis generated acl").needs(&[Micromamba]),
        gate("redis/introspection", 30 * S).runs("$e2e redis introspection").needs(&[Micromamba]),
        full("redis/crashes", 3 * MIN).runs("$e2e redis --rounds 5 crashes"),
        full("redis/features", 2 * MIN).runs("$e2e redis features"),
        full("redis/limits", 2 * MIN).runs("$e2e redis limits").needs(&[Micromamba]),
        full("redis/memory-only", 2 * MIN).runs("$e2e redis memory-only"),
        full("redis/shards", 5 * MIN).runs("$e2e redis reshard-features forwarding").guards("forwarding"),
        full("redis/reshard-seeds", MIN).runs("cargo test -p redis-machine -- --ignored"),
        full("redis/differential", 10 * MIN).runs("$e2e redis differential").needs(&[Micromamba]),
        full("redis/followers", 5 * MIN).runs("$e2e redis followers round-trip").needs(&[Micromamba, NPM]),
        full("redis/fallback", 5 * MIN).runs("$e2e redis fallback").guards("migrate"),
        full("redis/import", 5 * MIN).runs("$e2e redis-import").runs("$e2e redis moving").needs(&[Micromamba, NPM]).guards("migrate"),
        full("redis/sources", 8 * MIN).runs("$e2e redis source-faults hosted").needs(&[Micromamba]).guards("migrate assess"),
        full("redis/providers", 3 * MIN).runs("$e2e redis providers").needs(&[Micromamba]).guards("migrate assess"),
        full("frameworks", 2 * MIN).runs("$e2e frameworks").guards("memcached-port serving testing/e2e/clients/frameworks"),
        full("redis/hosted-million", 5 * MIN).runs("$e2e redis hosted-million --althing $release").needs(&[Micromamba]).guards("migrate"),
        full("redis/clients", 10 * MIN).runs("$e2e redis clients redis-py").needs(&[NPM]),
        full("speed/redis-costs", 15 * MIN).runs("$e2e redis costs --althing $release").needs(&[Micromamba]),
        full("speed/redis-stalls", 6 * MIN).runs("$e2e redis stalls --althing $release").needs(&[Micromamba]),
        full("speed/large-values", MIN).runs("$e2e redis large-values --althing $release").needs(&[Micromamba]),
        full("speed/overload", 2 * MIN).runs("$e2e redis overload --althing $release").guards("node serving budget redis-store"),
        full("speed/login-crowd", 2 * MIN).runs("$e2e redis login-crowd --althing $release").guards("serving"),
        full("speed/bullmq", 3 * MIN).runs("$e2e redis bullmq --althing $release --baseline $latest").needs(&[NPM]),
    ]),
    guarding("memcached-port redis-machine redis-store testing/e2e/clients/python_pymemcache.py", [
        quick("memcached/smoke", 30 * S).runs("$e2e memcached").needs(&[MEMCCAPABLE, Package("memcached")]),
        full("memcached/generated", 2 * MIN).runs("$e2e generated memcached").needs(&[Package("memcached")]).guards("testing/e2e/clients/generated"),
    ]),
    guarding("anti-entropy eventual-store eventual-service", [
        gate("eventual/smoke", 20 * S).runs("$e2e eventual"),
        full("eventual/all", 5 * MIN).runs("$e2e eventual crashes members operations security clients"),
        full("eventual/namespaces", 2 * MIN).runs("$e2e eventual carts cost").needs(&[Root, IP, Package("nftables")]).guards("redis-port"),
        full("models/eventual", 2 * MIN).runs("$e2e generated eventual").needs(&[Package("redis-server")]).guards("redis-port testing/e2e/clients/generated"),
    ]),
] }

#[rustfmt::skip]
fn services() -> Vec<Vec<Row>> { vec![
    guarding("zookeeper-machine zookeeper-store zookeeper-port testing/e2e/clients/jute.py", [
        gate("zookeeper/smoke", 10 * S).runs("$e2e zookeeper"),
        full("zookeeper/features", 8 * MIN).runs("$e2e zookeeper features settings kazoo").needs(&[Package("zookeeper")]),
        full("zookeeper/generated", MIN).runs("$e2e zookeeper differential").needs(&[Package("zookeeper")]),
        full("zookeeper/clients", 10 * MIN).runs("$e2e zookeeper cli curator crashes import patroni").needs(&[Package("zookeeper")]),
        full("engines", 10 * MIN).runs("$e2e engines").needs(&[Micromamba]).guards("examples/engines"),
    ]),
    guarding("registry-catalog registry-service registry-agent registry-gossip", [
        gate("registry/crashes", 30 * S).runs("$e2e registry crashes"),
        full("registry/member-nodes", 2 * MIN).runs("$e2e registry member-nodes rabbitmq").needs(&[Root]),
        full("registry/generated", MIN).runs("$e2e registry generated").needs(&[Micromamba]),
        full("registry/all", 15 * MIN).runs("$e2e registry").needs(&[Micromamba, NPM]),
        full("gossip", 5 * MIN).runs("$e2e gossip --all").guards("swim gossip"),
    ]),
    guarding("gateway-proxy gateway-control gateway-routes gateway-process nginx-import", [
        quick("gateway/smoke", 45 * S).runs("$e2e gateway").needs(&[NGINX]),
        full("gateway/all", 15 * MIN).runs("$e2e gateway --all").needs(&[NGINX, IP, NPM, Tool("wrk", "wrk")]),
        full("gateway/generated", MIN).runs("$e2e gateway --generated").needs(&[NGINX, OPENSSL]),
        full("gateway/frozen", 3 * MIN).runs("$e2e gateway --frozen").guards("balancing"),
        full("gateway/planted-bugs", 15 * MIN).calls(nginx_guards::check).on(PLANTED_SERVER.build).needs(&[NGINX, OPENSSL])
            .guards("planted-server testing/e2e/clients/gateway"),
    ]),
    guarding("atomic-commit transaction-recovery transaction-service transaction-contract transaction-sql transaction-outbox", [
        gate("transactions/failover", 20 * S).runs("$e2e transactions"),
        quick("transactions/clients", 2 * MIN).runs("$e2e transactions clients").guards("clients/python"),
        full("transactions/traps", 5 * MIN).runs("$e2e transactions traps").guards("examples/bank"),
        full("transactions/mysql", 10 * MIN).runs("$e2e transactions traps --mysql lost_commits")
            .runs("$e2e transactions clients --mysql").runs("$e2e transactions orm-bank --mysql")
            .needs(&[Micromamba]).guards("clients/python"),
        full("transactions/newest", 10 * MIN).runs("$e2e transactions traps --newest rehearsal postgres_traps lost_commits")
            .runs("$e2e transactions clients --newest").needs(&[Micromamba]),
        full("transactions/deadlines", 5 * MIN).runs("$e2e transactions clients -- --deadlines -k deadlines")
            .runs("$e2e transactions clients --mysql -- --deadlines -k deadlines"),
        full("transactions/go", 2 * MIN).runs("$e2e transactions go").needs(&[GO]).guards("clients/go"),
        full("transactions/generated", 5 * MIN).runs("$e2e transactions generated").needs(&[GO, NPM]).guards("docs/openapi.json"),
        full("models/transactions", 2 * MIN).runs("$e2e generated transactions").guards("testing/e2e/clients/generated"),
        full("transactions/bank", 6 * MIN).runs("$e2e transactions bank"),
        full("transactions/forks", 6 * MIN).runs("$e2e fork-drill")
            .guards("crates/recovery quorum-repair clients/python testing/e2e/clients/forks testing/e2e/src/fork_drill.rs"),
        full("transactions/once-upgrade", 3 * MIN).runs("$e2e once-drill --released $latest").needs(&[Package("libfaketime")])
            .guards("clients/python testing/e2e/clients/forks testing/e2e/src/fork_drill.rs"),
        full("transactions/once", 7 * MIN).runs("$e2e once-drill").needs(&[Package("libfaketime")])
            .guards("crates/recovery clients/python testing/e2e/clients/forks testing/e2e/src/fork_drill.rs"),
        full("transactions/outbox-bank", 6 * MIN).runs("$e2e transactions outbox-bank").needs(&[GO]).guards("clients/"),
        full("speed/outbox", 12 * MIN).runs("$e2e transactions outbox-load --althing $release"),
        full("speed/outbox-keys", 2 * MIN).runs("$e2e transactions outbox-keys --althing $release"),
    ]),
    guarding("clients/rust examples/shop examples/coordination testing/e2e/clients/rust_crate.py", [
        gate("lint/rust-library", MIN).runs("python3 -B testing/e2e/clients/rust_crate.py lint").sharing(Background)
            .guards("testing/e2e/clients/transactions/conformance/rust"),
        full("libraries/rust", 3 * MIN).runs("python3 -B testing/e2e/clients/rust_crate.py test"),
        full("libraries/new-project", 2 * MIN).runs("python3 -B testing/e2e/clients/rust_crate.py outside $althing"),
    ]),
    guarding("clients/rust examples/shop examples/coordination testing/e2e/clients/shop", [
        gate("shop/short", 2 * MIN).runs("python3 -B testing/e2e/clients/shop/run.py $althing").on(Shop).sharing(AllLanes),
        gate("shop/soak-judges", S).runs("python3 -B testing/e2e/clients/shop/test_soak.py"),
        full("shop/soak", 65 * MIN).runs("$e2e soak --althing $release").needs(&[Root, IP, Package("nftables")]),
        full("shop/databases", 9 * MIN).runs("python3 -B testing/e2e/clients/shop/run.py $althing --databases --minutes 5").needs(OF_SUITES),
    ]),
    guarding("clients/ lock-service transaction-service transaction-contract transaction-sql transaction-outbox", [
        full("libraries/conformance", 16 * MIN).runs("$e2e transactions clients -- --conformance -k conformance").guards("command-line")
            .needs(&[GO, IP, Package("golang-github-lib-pq-dev"), Package("golang-github-go-sql-driver-mysql-dev"), Package("etcd-client")]),
    ]),
    vec![
        gate("locks", 15 * S).runs("$e2e locks").guards("lock-queue lock-index lock-service lock-job"),
        full("models/locks", 2 * MIN).runs("$e2e generated locks").guards("lock-queue lock-index lock-service testing/e2e/clients/generated"),
        full("lock-queues", 10 * MIN).runs("$e2e lock-queues").guards("lock-queue lock-index lock-service testing/e2e/clients/lock_queues.py"),
        gate("sagas", 30 * S).runs("$e2e sagas").guards("saga-core saga-service testing/e2e/clients/python_dtmcli.py"),
        full("models/sagas", 2 * MIN).runs("$e2e generated sagas").guards("saga-core saga-service testing/e2e/clients/generated"),
        gate("operations", 25 * S).runs("$e2e operations").guards("serving member command-line dashboard"),
        full("tracing", 2 * MIN).runs("$e2e tracing").guards("trace-spans trace-service"),
        full("traces/generated", 2 * MIN).runs("$e2e generated traces").needs(&[Micromamba])
            .guards("trace-spans trace-service testing/e2e/clients/generated"),
    ],
    guarding("anomaly-core anomaly-service testing/e2e/clients/anomaly_accuracy.py", [
        full("anomalies/faults", 10 * MIN).runs("$e2e anomalies short faults route intrusions"),
        full("anomalies/accuracy", 2 * MIN).runs("$e2e anomalies accuracy"),
        full("anomalies/quiet", 11 * MIN).runs("$e2e anomalies quiet"),
    ]),
    guarding("web/ dashboard lab", [
        full("browser/smoke", 2 * MIN).calls(web::smoke_test).on(Development).needs(BROWSER).sharing(AllLanes),
        full("browser/console", 3 * MIN).calls(web::console_test).on(Development).on(Shop).needs(BROWSER).needs(&[NGINX]),
        full("browser/ports", MIN).calls(web::ports_test).on(Development).needs(BROWSER).guards("serving redis-port memcached-port zookeeper-port"),
        full("browser/all", 15 * MIN).calls_with_server(web::browser_tests).needs(BROWSER),
    ]),
] }

#[rustfmt::skip]
fn clusters() -> Vec<Vec<Row>> { vec![
    guarding("crates/consensus storage journal disk node scheduler transport cluster workloads", [
        gate("plug/short", 20 * S).sharing(AllLanes)
            .runs("$e2e plug --writers 4 --readers 2 --leader-kills 2 --follower-kills 2 --cluster-kills 2"),
        gate("health", 35 * S).runs("$e2e health").guards("supervisor"),
        full("symptoms", 90 * S).runs("$e2e symptoms"),
        full("measured-health", 4 * MIN).runs("$e2e measured-health").needs(&[Root, IP, Package("nftables")]),
        gate("bad-input", 30 * S).runs("$e2e bad-input").needs(&[Root]).sharing(FixedPorts).guards("config member"),
        full("plug/long", 5 * MIN).runs("$e2e plug"),
        full("members", 3 * MIN).runs("$e2e members"),
        full("member-moves", 2 * MIN).runs("$e2e members moves").needs(&[Root, IP]).guards("admin command-line member-process testing/e2e/moves"),
        full("hung-sync", MIN).runs("$e2e hung-sync"),
        full("groups", 10 * MIN).runs("python3 -B testing/e2e/groups/main.py $release").guards("keyspaces testing/e2e/groups"),
    ]),
    guarding("crates/consensus crates/runtime crates/stores storage nemesis workloads", [
        full("nemesis/kills", 2 * MIN).runs("$nemesis --althing $release --services --faults kill --seed 4 --minutes 0.5").needs(&[Root]),
        full("nemesis/lost-writes", 2 * MIN).runs("$nemesis --althing $release --services --lose-writes").needs(&[Root]),
        full("nemesis/upgrade", 17 * MIN).runs("$nemesis --althing $release --services --minutes 15 --upgrade-from $latest").needs(&[Root]),
    ]),
    guarding("serving member member-process etcd-port memcached-port zookeeper-port redis-port node", [
        gate("lifecycle", 40 * S).runs("$e2e lifecycle"),
    ]),
    guarding("crates/consensus crates/runtime crates/stores crates/frontends testing/e2e/clients/faults", [
        full("client-faults", 55 * MIN).runs("$e2e client-faults --althing $release")
            .needs(&[Root, IP, NPM, GO, Micromamba, Package("nftables"), Package("golang-etcd-server-dev")]),
    ]),
    guarding("keyspace-catalog keyspaces admin built-in", [
        gate("keyspaces/lifecycle", 15 * S).runs("$e2e keyspaces"),
        full("keyspaces/features", 2 * MIN).runs("$e2e keyspaces backups").runs("$e2e keyspaces dev"),
        full("keyspaces/faults", 5 * MIN).runs("$e2e keyspaces faults").runs("$e2e keyspaces recovery"),
        full("keyspaces/journal", MIN).runs("cargo test -p storage -- --ignored").guards("storage"),
        full("keyspaces/seeds", 2 * MIN).runs("cargo test -p sim-keyspaces -- --ignored").guards("sim-keyspaces"),
    ]),
    guarding("keyspace-catalog keyspaces balancing forwarding", [
        gate("placement/smoke", 10 * S).runs("$e2e placement"),
        gate("placement/repair", 25 * S).runs("$e2e placement repair"),
        full("placement/large", 15 * S).runs("cargo test -p keyspace-catalog -- --ignored"),
        full("placement/forwarding", 5 * MIN).runs("$e2e placement forwarding scan stopping transactions"),
        full("placement/moves", 10 * MIN).runs("$e2e placement growth moves survivors"),
    ]),
    guarding("budget capacity node serving testing/e2e/clients/limits", [
        full("limits/etcd", 3 * MIN).runs("$e2e limits etcd --althing $release").guards("etcd-store etcd-port"),
        full("limits/redis", 3 * MIN).runs("$e2e limits redis --althing $release").guards("redis-store redis-port"),
        full("limits/memcached", 2 * MIN).runs("$e2e limits memcached --althing $release").guards("memcached-port"),
        full("limits/zookeeper", 2 * MIN).runs("$e2e limits zookeeper --althing $release").guards("zookeeper-store zookeeper-port"),
        full("limits/locks", 2 * MIN).runs("$e2e limits locks --althing $release").guards("lock-index lock-service"),
        full("limits/transactions", 2 * MIN).runs("$e2e limits transactions --althing $release").guards("transaction-service transaction-contract transaction-sql transaction-outbox"),
        full("limits/registry", 2 * MIN).runs("$e2e limits registry --althing $release").guards("registry-catalog registry-service"),
        full("limits/gateway", 2 * MIN).runs("$e2e limits gateway --althing $release").guards("gateway-control gateway-proxy"),
        full("limits/sagas", 2 * MIN).runs("$e2e limits sagas --althing $release").guards("saga-service"),
        full("limits/eventual", 3 * MIN).runs("$e2e limits eventual --althing $release").guards("anti-entropy eventual-store"),
        full("limits/traces", 2 * MIN).runs("$e2e limits traces --althing $release").guards("trace-spans trace-service"),
    ]),
    guarding("budget serving scheduler", [
        gate("budgets", 20 * S).runs("$e2e budgets").needs(&[Root]),
        full("neighbours", 10 * MIN).runs("$e2e neighbours").guards("crates/frontends testing/e2e/src/budgets"),
    ]),
    guarding("crates/runtime raft leader-log storage etcd-machine etcd-store etcd-port redis-machine redis-store redis-port", [
        gate("request-costs", 15 * S).runs("$e2e request-costs").needs(&[X86_64]),
        full("speed/instructions", 10 * MIN).runs("$bench instructions --althing $release").needs(&[Micromamba, NGINX, Tool("h2load", "nghttp2-client")]),
    ]),
] }

#[rustfmt::skip]
fn operations() -> Vec<Vec<Row>> { vec![
    guarding("crates/recovery recovery-core migrate", [
        gate("backup/undo", 5 * S).runs("$e2e backup undo"),
        full("backup/all", 15 * MIN).runs("$e2e backup"),
        full("backup/forks", 3 * MIN).runs("$e2e backup forks").guards("saga-service transaction-service transaction-contract transaction-sql transaction-outbox quorum-repair"),
        full("backup/narrow-link", 10 * MIN).runs("$e2e backup narrow-archive narrow-mirror"),
        full("backup/identity", 3 * MIN).runs("$e2e backup identity").guards("mirror archive restore quorum-repair transport"),
        full("backup/leftovers", MIN).runs("$e2e backup leftovers"),
        full("backup/largest-value", 5 * MIN).runs("$e2e backup largest-value"),
    ]),
    guarding("encryption disk", [
        gate("encryption/smoke", 20 * S).runs("$e2e encryption"),
        full("encryption/all", 10 * MIN).runs("$e2e encryption --all").needs(&[Root]),
        full("encryption/plug", 5 * MIN).runs("$e2e plug --encrypted"),
    ]),
    guarding("service-kit dial serving admin tls client api-types", [
        gate("rights", 50 * S).runs("$e2e rights").guards("crates/frontends"),
        quick("closed-routes", 2 * MIN).runs("python3 -B testing/e2e/access/main.py $althing").needs(&[Root, IP, OPENSSL, Package("python3")])
            .guards("crates/frontends crates/member crates/recovery testing/e2e/access"),
        gate("login/credentials", 10 * S).runs("$e2e login"),
        full("login/recipe", MIN).runs("$e2e login recipe").scoped("", Change::recipe).needs(&[Micromamba]),
        full("login/faults", 3 * MIN).runs("$e2e login restore without-quorum outbound"),
    ]),
    guarding("crates/machines crates/stores storage journal disk node transport", [
        gate("released/etcd", 25 * S).runs("$e2e released").sharing(FixedPorts),
        gate("released/services", 90 * S).runs("$e2e released services").sharing(FixedPorts).guards("crates/recovery crates/frontends"),
        gate("released/markers", 15 * S).runs("$e2e released markers").guards("transaction-service"),
        full("upgrade/rights", 2 * MIN).runs("$e2e rights --released $latest"),
        full("upgrade/latest", 10 * MIN).runs("$e2e upgrade --released $latest services etcd"),
        full("upgrade/mirrored", 10 * MIN).runs("$e2e upgrade --released $latest mirrored").guards("crates/recovery lock-service transaction-service transaction-contract transaction-sql transaction-outbox")
            .needs(&[GO, Package("golang-github-lib-pq-dev"), Package("golang-github-go-sql-driver-mysql-dev")]),
    ]),
    guarding("crates/machines testing/e2e/src/cpus.rs", [
        full("cpus/replay", 15 * MIN).runs("$e2e cpu-replay --recordings $recordings --aarch64 $recordings-aarch64").needs(&[X86_64]),
        full("cpus/audit", 15 * MIN).runs("$e2e cpu-audit --aarch64 $althing-aarch64").needs(&[X86_64]),
        full("cpus/released", 5 * MIN).runs("$e2e released --althing $althing-aarch64").guards("storage disk"),
    ]),
    guarding("assess migrate", [
        full("moving/tools", 5 * MIN).runs("$e2e moving assess plan compare etcd").needs(&[Micromamba]),
        full("moving/memory", 3 * MIN).runs("$e2e moving memory --althing $release").needs(&[Micromamba]),
    ]),
    guarding("ops/prometheus ops/grafana metrics", [
        full("alerts/queries", MIN).runs("$e2e alerts"),
        full("alerts/firing", 8 * MIN).runs("$e2e alerts --all --althing $release").needs(&[Root, Package("libfaketime")]),
    ]),
] }

#[rustfmt::skip]
fn shipped() -> Vec<Vec<Row>> { vec![
    guarding("crates/ Cargo.toml Cargo.lock", [
        full("platforms/aarch64", 5 * MIN).calls(platforms::test_aarch64).on(Aarch64).guards("xtask/src/platforms.rs"),
        full("platforms/macos", 8 * MIN).calls(platforms::check_macos).needs(&[OldestRust]).sharing(Background).guards("*.rs xtask/src/platforms"),
        full("shipped/clippy", 8 * MIN).runs("cargo clippy --release -- -D warnings"),
        full("shipped/code-size", MIN).calls(code_size::check).on(Release).needs(&[Tool("readelf", "binutils")]),
    ]),
    guarding("crates/base crates/consensus crates/simulation", [
        full("shipped/traces", MIN).calls(simulation::check_shipped_traces).on(Simulator).on(Release),
    ]),
    guarding(".github/", [
        full("package/workflow", 5 * S).calls(package::checks::workflow).needs(&[SHELLCHECK, Conda("actionlint", "actionlint")]),
    ]),
    guarding("training", [
        full("package/training", 3 * MIN).runs("$training --percent 1 --althing $release"),
    ]),
    guarding("xtask/src/dist xtask/src/dist.rs xtask/src/package xtask/src/package.rs testing/e2e/packages", [
        full("package/notices", 10 * S).calls(package::checks::licence_notices).needs(&[CargoDeny]).guards("Cargo.lock web/"),
        full("package/tarball", 5 * MIN).calls(package::checks::tarball).on(Development).on(Dist).needs(OF_SUITES),
        full("systemd", 5 * MIN).calls(package::checks::systemd).on(Dist)
            .needs(&[Root, IP, OPENSSL, Package("python3"), Package("systemd")]).guards("ops/systemd ops/debian ops/althing.yaml"),
        full("deploy", 2 * MIN).runs("python3 -B testing/e2e/packages/deploy.py $althing")
            .needs(&[Root, IP, Package("python3"), Package("systemd"), Package("openssh-server"), Package("sudo")]).guards("init ops/systemd"),
        full("kubelet", 20 * MIN).calls(package::checks::kubelet).on(Dist)
            .needs(&[Root, Micromamba, IP, OPENSSL, Package("python3"), Package("nftables")]).guards("ops/helm *Containerfile testing/e2e/helm"),
    ]),
    guarding("ops/helm *Containerfile .dockerignore testing/e2e/helm testing/e2e/packages", [
        full("helm", MIN).calls(package::checks::helm).on(Development).needs(&[Root, Micromamba, IP, OPENSSL, Package("python3")]),
    ]),
] }

/// In the order of the manual's rows.
#[rustfmt::skip]
fn published() -> Vec<Vec<Row>> { vec![
    guarding("crates/", [
        evidence("evidence/redis", 10 * MIN, Suite(&outside::REDIS)).needs(OF_SUITES),
        evidence("evidence/redis-py", 5 * MIN, Suite(&outside::REDIS_PY)).needs(OF_SUITES),
        evidence("evidence/memccapable", MIN, Suite(&outside::MEMCCAPABLE)).needs(OF_SUITES).needs(&[MEMCCAPABLE]),
        evidence("evidence/pymemcache", MIN, Suite(&outside::PYMEMCACHE)).needs(OF_SUITES).needs(&[MEMCCAPABLE]),
        evidence("evidence/kazoo", 3 * MIN, Suite(&outside::KAZOO)).needs(OF_SUITES),
        evidence("evidence/py-consul", 5 * MIN, Suite(&outside::PY_CONSUL)).needs(OF_SUITES).needs(&[Micromamba]),
        evidence("evidence/http-cache", 3 * MIN, Suite(&outside::HTTP_CACHE)).needs(OF_SUITES).needs(&[NPM]),
        evidence("evidence/etcd-perf-m", MIN, Suite(&outside::ETCD_PERF_M)).needs(&[Package("etcd-client")]),
    ]),
    guarding("crates/base crates/consensus crates/simulation", [
        evidence("evidence/comparison", 2 * MIN, Comparison),
    ]),
    guarding("crates/base crates/consensus crates/algorithms crates/machines crates/simulation", [
        evidence("evidence/sim", 36 * MIN, Campaign(Runner::Protocols)),
    ]),
    guarding("crates/", [
        evidence("evidence/cluster", 180 * MIN, Campaign(Runner::Cluster)).guards("sim-cluster sim-env workloads testing/operator"),
        evidence("evidence/nemesis", 17 * MIN, Campaign(Runner::Nemesis)).needs(&[Root]).guards("nemesis workloads"),
    ]),
    guarding("crates/ bench/src", [
        evidence("evidence/benchmarks", 80 * MIN, Benchmarks).needs(OF_PEERS).needs(&[Micromamba]),
    ]),
] }
