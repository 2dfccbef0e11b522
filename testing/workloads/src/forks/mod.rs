//! A cluster goes back in time under sagas, TCC, XA, transactions, the outbox and a lock, and its operator follows the runbook.
//!
//! ```text
//!   orders get stuck ──▶ the state is copied ──▶ production ends them ──▶ the copy goes on ──▶ silence ──▶ resume
//! ```
//!
//! The `shop` remembers both histories, and judges them. Unlike a workload, this starts and stops the members itself.

mod orders;
mod shop;

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, ensure};
use cluster::wait::{eventually, until};
use cluster::{Client, Cluster, items};
use types::Rng;

use self::orders::{Orders, await_idle};
use self::shop::Told;

/// Longer than the outbox and a transaction wait between two calls.
const QUIET_TIME: Duration = Duration::from_secs(3);

/// How history forks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fork {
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

impl Fork {
    /// Every kind.
    pub const ALL: [Fork; 5] = [Fork::Drill, Fork::Promotion, Fork::Repair, Fork::Restore, Fork::Replacement];

    /// What the members of `production` need. A drill has them archive to this directory.
    pub fn flags(self, archive: &str) -> Vec<&str> {
        match self {
            Fork::Drill => vec!["--backup-to", archive, "--backup-continuous", "--archive-interval=1s"],
            Fork::Promotion | Fork::Restore | Fork::Replacement => vec!["--allow-anonymous-backups"],
            Fork::Repair => Vec::new(),
        }
    }

    /// `production` runs on at least three members with [`Fork::flags`], and `second` is only planned. Both may call this process.
    /// Returns a summary.
    ///
    /// # Errors
    /// The shop has seen something wrong, or a step of the runbook fails.
    pub fn run(
        self,
        production: &mut Cluster,
        second: Cluster,
        archive: &str,
        rng: &mut Rng,
    ) -> anyhow::Result<String> {
        eventually(|| production.admin().run("upgrade finalize"))?;
        production.admin().insist("keyspace create system", "already exists")?;
        let (mut successor, orders) = match self {
            Fork::Drill => drill(production, second, archive, rng)?,
            Fork::Promotion => promote(production, second, rng)?,
            Fork::Repair => (None, repair(production, rng)?),
            Fork::Restore => restore(production, second, rng)?,
            Fork::Replacement => (None, replace(production, rng)?),
        };
        let forked = successor.as_mut().unwrap_or(production);
        let outcome = check_silence(forked, &orders, rng).and_then(|()| match self {
            Fork::Drill => forget(forked, &orders),
            _ => resume(forked, &orders),
        });
        forked.explain(outcome)?;
        let count = orders.shop.memory().outcomes.len();
        Ok(format!("{self:?}: {count} orders were in doubt, and none was contradicted; the fence rose"))
    }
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
    if cluster::simulated::installed().is_some() {
        // `--restore-from` needs a Unix socket, which simulated machines lack.
        let drill = drill.started()?;
        eventually(|| drill.admin().run("upgrade finalize"))?;
        drill.admin().run(&format!("snapshot restore {archive} --at {moment}"))?;
        return Ok((Some(drill), orders));
    }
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
    if cluster::simulated::installed().is_some() {
        cluster.admin().run(&line)?;
    } else {
        // It saves the present state in its working directory.
        cluster::tools::run(cluster.admin().command(&line).current_dir(cluster.dir()))?;
    }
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

/// Old work calls nobody, through its time-outs and perhaps a restart, and is all listed. New work runs.
fn check_silence(cluster: &mut Cluster, orders: &Orders, rng: &mut Rng) -> anyhow::Result<()> {
    orders.write_under_lock(address(cluster))?;
    orders.run_new_work(address(cluster))?;
    if rng.below(2) == 0 {
        let running = cluster.running();
        cluster.kill(&running)?;
        cluster.restart(&running)?;
    }
    sleep(orders.overdue_at.saturating_duration_since(Instant::now()) + QUIET_TIME);
    orders.shop.memory().check()?;
    let admin = admin(cluster);
    let mut listed: Vec<_> = in_doubt(&admin)?.into_iter().map(|work| work.order).collect();
    listed.sort();
    let open: Vec<_> = orders.shop.memory().outcomes.keys().cloned().collect();
    ensure!(listed == open, "{open:?} were open, and {listed:?} are listed");
    until("doctor reports the work in doubt", || is_reported(&admin))
}

/// First all that needs no decision, and then each of the others as the shop remembers it.
fn resume(cluster: &Cluster, orders: &Orders) -> anyhow::Result<()> {
    let (admin, shop) = (admin(cluster), &orders.shop);
    let (undecided, decided): (Vec<_>, Vec<_>) =
        in_doubt(&admin)?.into_iter().partition(|work| work.needs_decision);
    shop.memory().resumed.extend(decided.into_iter().map(|work| work.order));
    admin.is_refused("fork resume --all", "not everything was resumed")?;
    sleep(QUIET_TIME);
    for Work { name, order, .. } in undecided {
        shop.memory().check()?;
        let flag = if shop.memory().outcomes[&order] == Told::Confirm { "--commit" } else { "--rollback" };
        shop.memory().resumed.insert(order);
        admin.insist(&format!("fork resume {name} {flag}"), "is not in doubt")?;
    }
    await_idle(address(cluster))?;
    admin.mentions("fork list", "nothing is in doubt")?;
    until("doctor reports no work in doubt", || Ok(!is_reported(&admin)?))?;
    let memory = shop.memory();
    for (order, outcome) in &memory.outcomes {
        ensure!(memory.was_told(order, *outcome), "{order} was resumed, and has not called its service");
    }
    memory.check()
}

/// The work belongs to production, so a drill drops it.
fn forget(cluster: &Cluster, orders: &Orders) -> anyhow::Result<()> {
    let admin = admin(cluster);
    admin.is_refused("fork resume --all --forget", "not everything was resumed")?;
    admin.run("tx outbox discard topic:news --all")?;
    await_idle(address(cluster))?;
    eventually(|| admin.mentions("fork list", "nothing is in doubt"))?;
    orders.shop.memory().check()
}

/// A row of `fork list`.
struct Work {
    name: String,
    order: String,
    needs_decision: bool,
}

fn in_doubt(admin: &Client) -> anyhow::Result<Vec<Work>> {
    let list = eventually(|| admin.json("fork list --json"))?;
    let rows = items(&list["in_doubt"]).map(|row| {
        let name = row["name"].as_str()?;
        let order = name.split_once('/')?.1.to_owned();
        Some(Work { name: name.to_owned(), order, needs_decision: row["needs_decision"].as_bool()? })
    });
    rows.collect::<Option<_>>().with_context(|| format!("a malformed list: {list}"))
}

fn is_reported(admin: &Client) -> anyhow::Result<bool> {
    Ok(admin.output("doctor")?.contains("althing fork list"))
}

fn admin(cluster: &Cluster) -> Client {
    cluster.althing(cluster.running()[0])
}

fn address(cluster: &Cluster) -> SocketAddr {
    cluster.addresses("default")[cluster.running()[0]]
}
