//! Seven members of unequal memory under all workloads: one disk turns slow, one hangs, and one member dies. Nobody intervenes.
//!
//! `strace` delays the syncs of a member. Clients count as affected until every write through the healthy members is quick again.

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::tools::Althing;
use cluster::wait::{PATIENCE, eventually};
use workloads::healing::{check_healed, hosts};
use workloads::{Running, services};

const MEMORY_MIB: [u32; 7] = [1024, 1024, 1024, 384, 512, 768, 2048];
const FLAGS: [&str; 2] = ["--replace-dead-after=10s", "--allow-outbound=127.0.0.1"];

/// Redis keyspaces for the measurement.
const CANARIES: [&str; 7] = ["c0", "c1", "c2", "c3", "c4", "c5", "c6"];

/// Below one sync of the slow disk.
const QUICK: Duration = Duration::from_millis(300);

/// Clients have recovered once all writes have been quick for this long.
const CALM: Duration = Duration::from_secs(10);

/// Delays every sync of a process until it is dropped.
struct DelayedSyncs(Child);

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let ports = [&services::ports()[..], &CANARIES].concat();
    let mut cluster = Cluster::plan(althing, MEMORY_MIB.len())?.with_flags(&FLAGS).with_ports(&ports)?;
    for (node, mib) in cluster.nodes.iter_mut().zip(MEMORY_MIB) {
        node.flags.push(format!("--memory-limit={mib}MiB"));
    }
    let mut cluster = cluster.started()?;
    services::create_keyspaces(&cluster)?;
    let admin = cluster.althing(MEMORY_MIB.len() - 1);
    for name in CANARIES {
        admin.run(&format!("keyspace create {name} --model redis --replicas 3"))?;
    }
    let mut loads = services::start(&cluster)?;
    loads.push(services::start_etcd("etcd", "default", &cluster));
    let healthy: Vec<_> = (3..MEMORY_MIB.len()).collect();
    affected_for(&cluster, &healthy).context("before any fault")?;
    let await_replaced = |name: &str| {
        eventually(|| {
            std::thread::sleep(Duration::from_secs(1));
            ensure!(hosts(&admin)?.iter().all(|host| host != name), "{name} still has replicas");
            Ok(())
        })
    };

    // A fault of a member that leads none of them would not show.
    let make_leader = |node: usize| {
        let lead =
            |name: &str| admin.run(&format!("move-leader {} --keyspace {name}", cluster.name(node))).is_ok();
        ensure!(
            CANARIES.iter().any(|name| lead(name)),
            "{} can lead no measured keyspace",
            cluster.name(node)
        );
        affected_for(&cluster, &healthy).map(drop)
    };

    make_leader(0)?;
    let slow = DelayedSyncs::of(&cluster, 0, "400ms")?;
    println!("placement: a slow disk affected clients for {:.1?}", affected_for(&cluster, &healthy)?);
    // A slow member keeps its replicas. Beside a second fault, a quorum would have to wait for it.
    drop(slow);

    make_leader(1)?;
    let hung = DelayedSyncs::of(&cluster, 1, "3600s")?;
    println!("placement: a hung disk affected clients for {:.1?}", affected_for(&cluster, &healthy)?);
    await_replaced(cluster.name(1))?;

    make_leader(2)?;
    cluster.kill(&[2])?;
    println!("placement: a dead member affected clients for {:.1?}", affected_for(&cluster, &healthy)?);
    await_replaced(cluster.name(2))?;
    services::await_progress(&mut loads, &healthy, 1)?;
    for (node, mib) in MEMORY_MIB.into_iter().enumerate().filter(|(node, _)| *node != 2) {
        let peak_mib = peak_memory_kib(&cluster, node)? >> 10;
        ensure!(peak_mib <= mib, "{} took {peak_mib} MiB of its {mib}", cluster.name(node));
    }

    drop(hung);
    cluster.spawn(2)?;
    eventually(|| check_healed(&admin, &cluster))?;
    loads.iter().for_each(Running::stop);
    for load in loads {
        println!("placement: {}: {}", load.name(), load.finish()?);
    }
    Ok(())
}

/// The time from now until the end of the last write that failed or was slow.
fn affected_for(cluster: &Cluster, healthy: &[usize]) -> anyhow::Result<Duration> {
    let (began, mut affected) = (Instant::now(), Duration::ZERO);
    while began.elapsed() < affected + CALM {
        for (node, name) in healthy.iter().flat_map(|node| CANARIES.map(|name| (*node, name))) {
            let sent = Instant::now();
            let written = cluster.redis(name, node).and_then(|mut redis| redis.expect("set canary 1", "OK"));
            if written.is_err() || sent.elapsed() > QUICK {
                affected = began.elapsed();
                ensure!(
                    affected < PATIENCE,
                    "clients are still affected after {affected:.0?}: a write to {name} through {} took {:.0?}, with the result {written:?}",
                    cluster.name(node),
                    sent.elapsed()
                );
            }
        }
    }
    Ok(affected)
}

pub(crate) fn peak_memory_kib(cluster: &Cluster, node: usize) -> anyhow::Result<u32> {
    let status =
        std::fs::read_to_string(format!("/proc/{}/status", cluster.pid(node).context("it has ended")?))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no peak is told")?;
    Ok(line.trim().trim_end_matches(" kB").parse()?)
}

impl DelayedSyncs {
    fn of(cluster: &Cluster, node: usize, delay: &str) -> anyhow::Result<DelayedSyncs> {
        let pid = cluster.pid(node).context("it has ended")?.to_string();
        let inject = format!("inject=fsync,fdatasync:delay_enter={delay}");
        let mut strace = Command::new("strace");
        strace.args([
            "-f",
            "-qq",
            "-o",
            "/dev/null",
            "-e",
            "trace=fsync,fdatasync",
            "-e",
            &inject,
            "-p",
            &pid,
        ]);
        Ok(DelayedSyncs(strace.stdin(Stdio::null()).spawn().context("cannot run strace")?))
    }
}

impl Drop for DelayedSyncs {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok(); // or it has ended with its member
    }
}
