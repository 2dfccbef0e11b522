//! The end of a run with a mirror: the link is cut, the source goes on and is then lost under load, and the mirror is promoted by
//! force. The old source comes back, must acknowledge no write, and becomes the mirror.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, ensure};
use cluster::wait::eventually;
use cluster::{Client, Cluster};
use operator::Machines;
use serde_json::json;
use sim_kernel::random::millis_between;
use workloads::freshness::Feed;
use workloads::open_faults::COMMIT_CALLED_ABORTED;
use workloads::zookeeper::{Session, Znodes};
use workloads::{Workload, net};

use crate::journal;
use crate::mirror::{self, Pair};
use crate::scenario::await_replicas;
use crate::site::Site;
use crate::sql::Application;

/// The steps go to these in turn, each after the last was acknowledged. So a moment has all steps up to some number.
const KEYSPACES: [&str; 2] = ["default", "steps"];
const ZNODES: Znodes = Znodes("zookeeper");
const PAUSE: Duration = Duration::from_millis(50);
/// What the clocks may have drifted during the faults.
const CLOCK_MARGIN_MS: u64 = 100;

/// What the source's clients have seen.
#[derive(Default)]
struct Seen {
    /// When each step was acknowledged.
    steps_ms: Vec<u64>,
    fence: u64,
    zxid: Option<u64>,
}

/// All workloads must have ended, and authentication must be off.
pub fn check(source: &mut Site, pair: &mut Pair) -> anyhow::Result<()> {
    let application = Application::new("shop", &source.cluster)?;
    source.admin().insist("keyspace create steps --replicas 3", "already exists")?;
    let admin = pair.mirror.admin();
    eventually(|| source.admin().run("put ready yes --keyspace steps"))?;
    eventually(|| admin.prints("get ready --keyspace steps", "yes"))?;
    // A delay leaves received cuts for the promotion to apply.
    if source.rng.below(2) == 0 {
        mirror::follow(&admin, &format!("mirror start --from {} --delay 1h", mirror::urls(source)))?;
    }
    let seen = lose_under_load(source, pair, &application)?;

    let complete_ms = promote(&mut pair.mirror)?;
    let (cluster, member) = (&pair.mirror.cluster, pair.mirror.cluster.addresses("default")[0]);
    let count = check_prefix(&admin, &seen.steps_ms, complete_ms)?;
    let fence = eventually(|| acquire(member))?;
    ensure!(fence > seen.fence, "the fence {fence} is granted after the source has granted {}", seen.fence);
    if let Some(zxid) = seen.zxid {
        eventually(|| Session::open(cluster.addresses(ZNODES.0)[0], zxid))
            .context("a ZooKeeper client of the source cannot connect")?;
    }
    let history = eventually(|| application.resolve(member).and_then(|()| application.history()))?;
    let (all, transactions) = (seen.steps_ms.len(), Application::check(&history)?);
    journal::note(None, "checked", format!("forced promotion: {count} of {all} steps; {transactions}"));
    journal::note(None, "checked", COMMIT_CALLED_ABORTED.count(application.check_repeated_commits(member))?);
    eventually(|| application.transact(member))?;
    rebuild(source, pair)
}

fn lose_under_load(source: &mut Site, pair: &Pair, application: &Application) -> anyhow::Result<Seen> {
    let (is_lost, member) = (AtomicBool::new(false), source.cluster.addresses("default")[0]);
    let znodes = source.setup.has_port(ZNODES.0).then(|| source.cluster.addresses(ZNODES.0)[0]);
    let (admin, goes_on) = (source.admin(), || !is_lost.load(Ordering::Relaxed));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while goes_on() {
                application.transact(member).ok(); // the history has the outcome
                sleep(PAUSE);
            }
        });
        let client = scope.spawn(|| {
            let mut seen = Seen::default();
            while goes_on() {
                let step = seen.steps_ms.len();
                if admin.run(&format!("put step/{step} x --keyspace {}", KEYSPACES[step % 2])).is_ok() {
                    seen.steps_ms.push(now_ms());
                }
                if step % 8 == 0 {
                    seen.fence = seen.fence.max(acquire(member).unwrap_or(0));
                    seen.zxid =
                        seen.zxid.max(znodes.and_then(|address| ZNODES.write(address, step as u64).ok()));
                }
                sleep(PAUSE / 5);
            }
            seen
        });
        sleep(millis_between(&mut source.rng, 1_500, 3_000));
        pair.set_cut(true);
        sleep(millis_between(&mut source.rng, 0, 1_500));
        let lost = (0..source.setup.members).try_for_each(|node| source.lose_power(node, Duration::ZERO));
        is_lost.store(true, Ordering::Relaxed);
        lost.and(client.join().ok().context("the client panicked"))
    })
}

/// One member loses power meanwhile. Returns the time up to which the mirror claims to have all writes.
fn promote(mirror: &mut Site) -> anyhow::Result<u64> {
    let admin = mirror.admin();
    admin.is_refused("mirror promote", "--force")?;
    let promoting = std::thread::spawn(move || {
        eventually(|| {
            let status = admin
                .json("mirror promote --force --json")
                .or_else(|_| admin.json("mirror status --json"))?;
            ensure!(
                status["role"] == "primary" && status["is_predecessor_unfenced"] == true,
                "it is not promoted: {status}"
            );
            status["complete_ms"].as_u64().context("it names no time")
        })
    });
    let (victim, at) =
        (mirror.rng.below(mirror.setup.members as u64) as usize, millis_between(&mut mirror.rng, 0, 2_500));
    mirror.try_after(at, move |site| site.lose_power(victim, Duration::from_secs(2)));
    while !promoting.is_finished() || mirror.has_timers() || !mirror.unfinished().is_empty() {
        mirror.step()?;
    }
    promoting.join().ok().context("the operator panicked")?
}

fn check_prefix(admin: &Client, steps_ms: &[u64], complete_ms: u64) -> anyhow::Result<usize> {
    let mut steps = BTreeSet::new();
    for keyspace in KEYSPACES {
        let keys =
            eventually(|| admin.run(&format!("get step/ --prefix --keys-only --keyspace {keyspace}")))?;
        steps.extend(
            keys.split_whitespace().filter_map(|key| key.strip_prefix("step/")?.parse::<usize>().ok()),
        );
    }
    let (count, due) =
        (steps.len(), steps_ms.iter().filter(|ms| **ms + CLOCK_MARGIN_MS < complete_ms).count());
    ensure!(steps.iter().copied().eq(0..count), "the steps {steps:?} are no moment of the source");
    ensure!(
        count >= due,
        "{count} steps are there, and {due} were acknowledged before the time that the promotion names"
    );
    ensure!(due > 0, "the mirror had followed none of {} steps", steps_ms.len());
    Ok(count)
}

fn rebuild(old: &mut Site, pair: &Pair) -> anyhow::Result<()> {
    pair.set_cut(false);
    restart_under_load(old, pair)?;
    let admin = old.admin();
    let start = format!("mirror start --from {}", mirror::urls(&pair.mirror));
    check_refuses(&old.cluster, old.setup.members)?;
    await_replicas(&admin)?;
    admin.is_refused(&start, "--save")?;
    let mut attempts = 0..;
    eventually(|| admin.run(&format!("{start} --save only-there-{}", attempts.next().unwrap_or(0))))?;
    mirror::compare(&admin)
}

/// Clients write to each member from its start until the new primary has fenced it.
fn restart_under_load(old: &mut Site, pair: &Pair) -> anyhow::Result<()> {
    let is_over = AtomicBool::new(false);
    let count_writes = |member: SocketAddr| {
        let mut acknowledged = 0;
        while !is_over.load(Ordering::Relaxed) {
            acknowledged +=
                usize::from(net::json(member, "POST /v3/kv/put", &json!({ "key": "Ym90aA==" })).is_ok());
            sleep(PAUSE);
        }
        acknowledged
    };
    std::thread::scope(|scope| {
        let members = old.cluster.addresses("default").into_iter();
        let clients: Vec<_> = members.map(|member| scope.spawn(move || count_writes(member))).collect();
        let fenced = (0..old.setup.members)
            .try_for_each(|node| old.revive(node))
            .and_then(|()| eventually(|| pair.mirror.admin().mentions("mirror status", "takes no writes")));
        is_over.store(true, Ordering::Relaxed);
        fenced.context("the old source is not stopped")?;
        for client in clients {
            let acknowledged = client.join().ok().context("a client panicked")?;
            ensure!(
                acknowledged == 0,
                "the old source has acknowledged {acknowledged} writes after its restart"
            );
        }
        Ok(())
    })
}

fn check_refuses(cluster: &Cluster, members: usize) -> anyhow::Result<()> {
    for (node, keyspace) in (0..members).flat_map(|node| KEYSPACES.map(|keyspace| (node, keyspace))) {
        ensure!(
            cluster.althing(node).run(&format!("put both yes --keyspace {keyspace}")).is_err(),
            "the old source takes writes"
        );
    }
    Ok(())
}

/// The fence of a lock that nobody holds.
fn acquire(member: SocketAddr) -> anyhow::Result<u64> {
    let request = json!({ "name": format!("lock-{}", now_ms()), "ttl_seconds": 12, "timeout_ms": 1_000 });
    net::json(member, "POST /althing/v1/locks/acquire", &request)?["fence"]
        .as_u64()
        .context("a grant without a fence")
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}
