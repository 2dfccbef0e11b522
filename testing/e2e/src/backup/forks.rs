//! Each kind of fork in history, with services that remember what the lost history told them.

use std::thread::sleep;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use cluster::Cluster;
use cluster::tools::Althing;
use cluster::wait::eventually;
use types::Rng;
use workloads::forks::{Orders, address, check_silence, forget, resume};

/// How history forks.
#[derive(Clone, Copy, Debug)]
enum Fork {
    /// A second cluster is restored to a past moment, while production runs.
    Drill,
    /// A mirror that is behind is promoted by force.
    Promotion,
    /// A member that is behind goes on alone.
    Repair,
    /// A new cluster is restored from a backup that the operator names.
    Restore,
    /// `system` is replaced by its backup, while its services run.
    Replacement,
}

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let seed = rand::random();
    println!("forks: seed {seed}");
    let mut rng = Rng::new(seed);
    for fork in [Fork::Drill, Fork::Promotion, Fork::Repair, Fork::Restore, Fork::Replacement] {
        check(althing, fork, &mut rng)?;
        println!("{fork:?}: the open orders were in doubt, and none was contradicted; the fence rose");
    }
    Ok(())
}

fn check(althing: &Althing, fork: Fork, rng: &mut Rng) -> anyhow::Result<()> {
    let plan =
        || Cluster::plan(althing, 3).map(|cluster| cluster.with_flags(&["--allow-outbound=127.0.0.0/8"]));
    let production = plan()?;
    let archive = production.dir().join("archive").display().to_string();
    let flags = match fork {
        Fork::Drill => vec!["--backup-to", &archive, "--backup-continuous", "--archive-interval=1s"],
        Fork::Promotion | Fork::Restore | Fork::Replacement => vec!["--allow-anonymous-backups"],
        Fork::Repair => Vec::new(),
    };
    let production = &mut production.with_flags(&flags).started()?;
    eventually(|| production.admin().run("upgrade finalize"))?;
    production.admin().insist("keyspace create system", "already exists")?;
    let (mut successor, orders) = match fork {
        Fork::Drill => drill(production, plan()?, &archive, rng)?,
        Fork::Promotion => promote(production, plan()?, rng)?,
        Fork::Repair => (None, repair(production, rng)?),
        Fork::Restore => restore(production, plan()?, rng)?,
        Fork::Replacement => (None, replace(production, rng)?),
    };
    let forked = successor.as_mut().unwrap_or(production);
    let outcome = check_silence(forked, &orders, rng).and_then(|()| match fork {
        Fork::Drill => forget(forked, &orders),
        _ => resume(forked, &orders),
    });
    forked.explain(outcome)
}

fn drill(
    production: &Cluster,
    drill: Cluster,
    archive: &str,
    rng: &mut Rng,
) -> anyhow::Result<(Option<Cluster>, Orders)> {
    let await_archive = || {
        let now_ms = SystemTime::UNIX_EPOCH.elapsed()?.as_millis() as u64;
        eventually(|| {
            sleep(Duration::from_millis(500));
            let list = production.admin().json(&format!("snapshot list {archive} --json"))?;
            list["timelines"][0]["to_ms"].as_u64().filter(|ms| *ms > now_ms).context("the archive is behind")
        })
    };
    await_archive()?;
    let orders = Orders::begin(address(production), rng)?;
    let moment = SystemTime::UNIX_EPOCH + Duration::from_millis(await_archive()?);
    orders.finish(address(production))?;
    let moment = humantime::format_rfc3339_millis(moment).to_string();
    Ok((Some(drill.with_flags(&["--restore-from", archive, "--restore-at", &moment]).started()?), orders))
}

fn promote(
    source: &mut Cluster,
    mirror: Cluster,
    rng: &mut Rng,
) -> anyhow::Result<(Option<Cluster>, Orders)> {
    let mut mirror = mirror.started()?;
    let await_mirror = |value: &str| {
        eventually(|| source.admin().run(&format!("put reached {value}")))?;
        eventually(|| mirror.admin().prints("get reached", value))
    };
    eventually(|| mirror.admin().run("upgrade finalize"))?;
    eventually(|| mirror.admin().run(&format!("mirror start --from {}", source.url("default", 0))))?;
    await_mirror("start")?;
    let orders = Orders::begin(address(source), rng)?;
    await_mirror("orders")?;
    mirror.kill(&mirror.all())?;
    orders.finish(address(source))?;
    source.kill(&source.running())?;
    mirror.restart(&mirror.all())?;
    mirror.admin().insist("mirror promote --force", "this cluster is the primary")?;
    Ok((Some(mirror), orders))
}

fn repair(cluster: &mut Cluster, rng: &mut Rng) -> anyhow::Result<Orders> {
    let survivor = rng.below(cluster.initial_count() as u64) as usize;
    eventually(|| cluster.admin().run(&format!("members can-stop {}", cluster.name(survivor))))?;
    let orders = Orders::begin(cluster.addresses("default")[survivor], rng)?;
    // A follower may apply an entry before it has written it.
    sleep(Duration::from_secs(1));
    cluster.kill(&[survivor])?;
    orders.finish(address(cluster))?;
    cluster.kill(&cluster.running())?;
    let data_dir = cluster.nodes[survivor].data_dir.display();
    cluster.admin().run(&format!("repair-quorum --data-dir {data_dir} --i-accept-data-loss"))?;
    cluster.restart(&[survivor])?;
    Ok(orders)
}

fn restore(lost: &mut Cluster, new: Cluster, rng: &mut Rng) -> anyhow::Result<(Option<Cluster>, Orders)> {
    let (backup, orders) = back_up_open_orders(lost, rng)?;
    lost.kill(&lost.running())?;
    let new = new.started()?;
    eventually(|| new.admin().run("upgrade finalize"))?;
    new.admin().run(&format!("snapshot restore {backup}"))?;
    Ok((Some(new), orders))
}

fn replace(cluster: &Cluster, rng: &mut Rng) -> anyhow::Result<Orders> {
    let (backup, orders) = back_up_open_orders(cluster, rng)?;
    let line = format!("snapshot restore {backup} --keyspace system --replace");
    // It saves the present state in its working directory.
    cluster::tools::run(cluster.admin().command(&line).current_dir(cluster.dir()))?;
    Ok(orders)
}

/// The orders end after the backup.
fn back_up_open_orders(cluster: &Cluster, rng: &mut Rng) -> anyhow::Result<(String, Orders)> {
    let backup = cluster.dir().join("backup").display().to_string();
    let orders = Orders::begin(address(cluster), rng)?;
    cluster.admin().run(&format!("snapshot save --all {backup}"))?;
    orders.finish(address(cluster))?;
    Ok((backup, orders))
}
