//! The end of some runs: the operator takes a backup, the cluster is lost under load, and a new one is restored with the same flags.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::tools::Althing;
use cluster::wait::eventually;
use operator::Machines;
use rustix::process::Signal;
use sim_kernel::random::millis_between;
use workloads::Workload;
use workloads::freshness::Feed;
use workloads::inserts::Set;
use workloads::memcached::Items;
use workloads::open_faults::COMMIT_CALLED_ABORTED;
use workloads::redis::RedisKeys;
use workloads::services::SHARDED;
use workloads::zookeeper::{Session, Znodes};

use crate::site::Site;
use crate::sql::Application;
use crate::{initial_root, journal};

const ZNODES: Znodes = Znodes("zookeeper");
const PAUSE: Duration = Duration::from_millis(100);
/// Enough for the elections after a member's death.
const ATTEMPTS: usize = 10;
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// So many of each workload's first writes are compared.
const COMPARED: u64 = 30;
const ZNODE_WRITES: u64 = 10;

/// All workloads must have ended, and authentication must be off. It leaves no member running.
pub fn check(site: &mut Site) -> anyhow::Result<()> {
    let (application, saved) = (Application::new("shop", &site.cluster)?, contents(&site.cluster)?);
    eventually(|| site.admin().run("put saved yes"))?;
    let is_lost = AtomicBool::new(false);
    let (backup, zxid) = std::thread::scope(|scope| {
        for member in site.cluster.addresses("default").into_iter().take(site.setup.members) {
            let (application, is_lost) = (&application, &is_lost);
            scope.spawn(move || {
                while !is_lost.load(Ordering::Relaxed) {
                    // The history has the outcome.
                    application.transact(member).ok();
                    sleep(PAUSE);
                }
            });
        }
        let outcome = back_up_and_lose(site);
        is_lost.store(true, Ordering::Relaxed);
        outcome
    })?;

    let cluster = replacement(site)?.started()?;
    retry(|_| cluster.althing(0).run(&format!("snapshot restore {backup}")))?;
    let restored = contents(&cluster)?;
    ensure!(restored == saved, "{saved:?} was saved, and {restored:?} is restored");
    retry(|_| cluster.althing(1).prints("get saved", "yes"))?;
    if let Some(zxid) = zxid {
        retry(|_| Session::open(cluster.addresses(ZNODES.0)[0], zxid))
            .context("a ZooKeeper client that kept running cannot connect")?;
    }
    let member = cluster.addresses("default")[0];
    let history = eventually(|| application.resolve(member).and_then(|()| application.history()))?;
    journal::note(None, "checked", format!("restore: {}", Application::check(&history)?));
    journal::note(None, "checked", COMMIT_CALLED_ABORTED.count(application.check_repeated_commits(member))?);
    eventually(|| application.transact(member))
}

/// Returns the backup's directory, and a zxid that a client saw after it.
fn back_up_and_lose(site: &mut Site) -> anyhow::Result<(String, Option<u64>)> {
    if site.rng.below(2) == 0 {
        let victim = site.rng.between(1, site.setup.members as u64 - 1);
        site.end(victim as usize, Signal::KILL)?;
    }
    let save = |attempt| {
        let directory = format!("last-backup-{attempt}");
        site.admin().run(&format!("snapshot save --all {directory}")).map(|_| directory)
    };
    let backup = retry(save).context("there is no backup, although at most one member is down")?;
    let mut zxid = None;
    for number in (0..ZNODE_WRITES).filter(|_| site.setup.has_port(ZNODES.0)) {
        zxid = Some(eventually(|| ZNODES.write(site.cluster.addresses(ZNODES.0)[0], number))?);
    }
    sleep(millis_between(&mut site.rng, 0, 2_000));
    site.cluster.kill(&site.cluster.running())?;
    Ok((backup, zxid))
}

/// Empty members on the same machines. They have no port that would create the keyspace `system`.
fn replacement(site: &Site) -> anyhow::Result<Cluster> {
    let old = &site.cluster.nodes[..site.setup.members];
    let althing = Althing { binary: site.cluster.program().to_owned(), consensus: site.setup.protocol };
    let ports: Vec<_> = old.iter().map(|node| (node.client_port, node.peer_port)).collect();
    let names: Vec<_> = site
        .cluster
        .port_names()
        .filter(|name| !["default", "dns", "gateway", "gossip"].contains(name))
        .collect();
    let mut cluster = Cluster::plan_at(&althing, &ports)?.with_flags(&site.setup.flags).with_ports(&names)?;
    for (index, (new, old)) in cluster.nodes.iter_mut().zip(old).enumerate() {
        site.empty(index)?;
        (new.ip, new.peer_host) = (old.ip, old.peer_host.clone());
        (new.data_dir, new.flags) = (old.data_dir.clone(), old.flags.clone());
        // The clients of the restored cluster do not log in.
        new.flags.retain(|flag| *flag != initial_root::flag());
    }
    Ok(cluster)
}

/// What the workloads have left in their keyspaces.
fn contents(cluster: &Cluster) -> anyhow::Result<BTreeMap<String, BTreeSet<u64>>> {
    let sets = [
        read(cluster, &RedisKeys(SHARDED)),
        read(cluster, &RedisKeys("cart")),
        read(cluster, &Items),
        read(cluster, &ZNODES),
    ];
    sets.into_iter().flatten().collect()
}

fn read(cluster: &Cluster, set: &impl Set) -> Option<anyhow::Result<(String, BTreeSet<u64>)>> {
    let port = cluster.port_names().find(|port| *port == set.port())?;
    Some(eventually(|| {
        Ok((port.to_owned(), set.read(&mut set.connect(cluster.addresses(port)[0])?, COMPARED)?))
    }))
}

fn retry<T>(mut attempt: impl FnMut(usize) -> anyhow::Result<T>) -> anyhow::Result<T> {
    let early = (1..ATTEMPTS).find_map(|number| attempt(number).inspect_err(|_| sleep(RETRY_DELAY)).ok());
    early.map_or_else(|| attempt(ATTEMPTS), Ok)
}
