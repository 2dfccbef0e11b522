//! A cluster goes back in time under sagas, TCC, XA, transactions, the outbox and a lock, and its operator follows the runbook.
//!
//! ```text
//!   orders get stuck ──▶ the state is copied ──▶ production ends them ──▶ the copy goes on ──▶ silence ──▶ resume
//! ```
//!
//! The `shop` remembers both histories, and judges them. The caller copies the state, and lets the copy go on.
//! Every function fails if the shop has seen something wrong, or if a step of the runbook fails.

mod orders;
mod shop;

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::wait::{eventually, until};
use cluster::{Client, Cluster, items};
use types::Rng;

pub use self::orders::Orders;
use self::orders::await_idle;
use self::shop::Told;

/// Longer than the outbox and a transaction wait between two calls.
const QUIET_TIME: Duration = Duration::from_secs(3);

/// Old work calls nobody, through its time-outs and perhaps a restart, and is all listed. New work runs.
pub fn check_silence(cluster: &mut Cluster, orders: &Orders, rng: &mut Rng) -> anyhow::Result<()> {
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
    eventually(|| check_open_work(cluster, &admin))?;
    until("doctor reports the work in doubt", || is_reported(&admin))
}

/// First all that needs no decision, and then each of the others as the shop remembers it.
pub fn resume(cluster: &Cluster, orders: &Orders) -> anyhow::Result<()> {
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
pub fn forget(cluster: &Cluster, orders: &Orders) -> anyhow::Result<()> {
    let admin = admin(cluster);
    admin.is_refused("fork resume --all --forget", "not everything was forgotten")?;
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

/// The listing of open work agrees with `fork list`.
fn check_open_work(cluster: &Cluster, admin: &Client) -> anyhow::Result<()> {
    let listing = crate::net::json(address(cluster), "GET /althing/v1/work", &serde_json::Value::Null)?;
    for Work { name, needs_decision, .. } in in_doubt(admin)? {
        let verb = if needs_decision { "commit" } else { "resume" };
        let work = items(&listing["work"]).find(|work| work["name"] == name);
        ensure!(
            work.is_some_and(|work| work["state"] == "in_doubt" && work["actions"][0]["verb"] == verb),
            "{name} is in doubt, and is listed as {work:?}"
        );
    }
    Ok(())
}

fn is_reported(admin: &Client) -> anyhow::Result<bool> {
    Ok(admin.output("doctor")?.contains("althing fork list"))
}

/// The commands at the first member that runs.
pub fn admin(cluster: &Cluster) -> Client {
    cluster.althing(cluster.running()[0])
}

/// The client port of the first member that runs.
pub fn address(cluster: &Cluster) -> SocketAddr {
    cluster.addresses("default")[cluster.running()[0]]
}
