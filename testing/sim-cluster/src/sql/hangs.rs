//! Guarded transactions on one row, whose clients hang or lose their lock, beside databases that hang or fail for good.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::wait::{eventually, eventually_within, until_ok, within};
use cluster::{Client, Cluster};
use serde_json::{Value, json};
use transaction_service::simulated::{Standing, Xid};
use workloads::{Target, Workload, net};

use super::retries::{self, Payer};
use super::sessions::{Database, Fault};
use super::{PAUSE, TRANSACTIONS, driver};

/// The keyspace of the locks. The coordinator may have no replica of it.
pub const KEYSPACE: &str = "placed";

const LATENCIES_MS: [u64; 4] = [1, 20, 200, 500];
const TIMEOUT: Duration = Duration::from_secs(3);
/// The time-out, two scans, and an election.
const RELEASE_LIMIT: Duration = Duration::from_secs(15);
/// Several scans see a client that works this long.
const SLOW_WORK: Duration = Duration::from_secs(8);
const DIAGNOSIS_LIMIT: Duration = Duration::from_secs(45);
const STUCK_TRANSACTIONS: usize = 20;
const TIMED_PAYMENTS: usize = 4;

/// An application and its databases.
pub struct Payouts {
    admin: Client,
    healthy: Resource,
    /// It does not let the coordinator end sessions.
    protected: Resource,
    broken: Resource,
}

struct Resource {
    name: &'static str,
    database: Arc<Database>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Conduct {
    Commits,
    Hangs,
    LosesLockBeforeGuard,
    LosesLockAfterGuard,
}

#[derive(Default)]
pub struct History {
    acknowledged: BTreeSet<Xid>,
    /// Their clients had lost the lock before they asked to commit.
    unguarded: BTreeSet<Xid>,
    /// They were shown as rolled back while they held the row.
    misreported: BTreeSet<Xid>,
    committed: BTreeSet<Xid>,
    /// Wrong answers to clients that vote and repeat.
    wrong: Vec<String>,
}

impl Payouts {
    pub fn new(cluster: &Cluster) -> anyhow::Result<Payouts> {
        transaction_service::simulated::set_driver(driver::participant);
        let admin = cluster.althing(0);
        admin.insist("keyspace create system", "already exists")?;
        let latency = Duration::from_millis(LATENCIES_MS[rand::random_range(..LATENCIES_MS.len())]);
        let add = |name: &'static str| {
            let database = Database::start(latency);
            let url = format!("postgres://app@{}:{}/db", sim_env::CONTROLLER_IP, database.port);
            admin
                .insist(&format!("resource add {name} {url}"), "exists")
                .map(|()| Resource { name, database })
        };
        Ok(Payouts { healthy: add("healthy")?, protected: add("protected")?, broken: add("broken")?, admin })
    }

    fn pay(&self, member: SocketAddr, conduct: Conduct, history: &mut History) -> anyhow::Result<()> {
        let database = &self.healthy.database;
        self.await_free_row()?;
        let name = format!("payout-{:x}", rand::random::<u64>());
        let locks = |step: &str| {
            let target = format!("POST /althing/v1/locks/{step}?keyspace={KEYSPACE}");
            net::json(member, &target, &json!({ "name": name, "request_id": "payer" }))
        };
        let guard = json!({ "guard": name, "fence": locks("acquire")?["fence"], "keyspace": KEYSPACE });
        let xid = self.healthy.begin(member, TIMEOUT)?;
        if conduct == Conduct::Hangs {
            return self.healthy.watch_hung(member, &xid, history);
        }
        let mut lose_lock_if = |when: Conduct| {
            if conduct == when && locks("release").is_ok() {
                history.unguarded.insert(xid.clone());
            }
        };
        lose_lock_if(Conduct::LosesLockBeforeGuard);
        let guarded = step(member, &xid, "operations", &json!({ "operations": [guard] }));
        lose_lock_if(Conduct::LosesLockAfterGuard);
        let outcome = guarded.and_then(|()| self.healthy.commit(member, &xid));
        database.state().disconnect(&xid);
        history.acknowledged.extend(outcome.is_ok().then_some(xid));
        if conduct == Conduct::Commits { outcome } else { Ok(()) }
    }

    fn pay_with_own_id(
        &self,
        member: SocketAddr,
        script: retries::Script,
        history: &mut History,
    ) -> anyhow::Result<()> {
        self.await_free_row()?;
        let Resource { name, database } = &self.healthy;
        history.wrong.extend(script(&Payer::new(member, name, self.protected.name, database))?);
        Ok(())
    }

    fn await_free_row(&self) -> anyhow::Result<()> {
        within(RELEASE_LIMIT, "the row is free", || {
            Ok(self.healthy.database.state().holder.is_none().then_some(()))
        })
    }

    fn time_payments(&self, member: SocketAddr, history: &mut History) -> anyhow::Result<Duration> {
        let began = sim_env::now();
        (0..TIMED_PAYMENTS).try_for_each(|_| self.pay(member, Conduct::Commits, history))?;
        Ok(sim_env::now() - began)
    }

    /// While two databases are stuck, the third serves as before, and `doctor` names both.
    fn outlast_stuck_databases(&self, member: SocketAddr, history: &mut History) -> anyhow::Result<()> {
        let usual = eventually(|| self.time_payments(member, history))?;
        self.protected.database.state().fault = Some(Fault::DeniesEndingSessions);
        eventually(|| self.protected.begin(member, TIMEOUT))?;
        self.broken.database.state().fault =
            Some(if rand::random() { Fault::Hangs } else { Fault::AnswersErrors });
        for _ in 0..STUCK_TRANSACTIONS {
            eventually(|| self.broken.enlist(member, TIMEOUT))?;
        }
        until_ok("a slow client commits within its time-out", || {
            let xid = self.healthy.begin(member, 2 * SLOW_WORK)?;
            sleep(SLOW_WORK);
            self.healthy.commit(member, &xid)
        })?;
        until_ok("the healthy database has its rate", || {
            let took = self.time_payments(member, history)?;
            ensure!(took <= 2 * usual, "payments take {took:?} instead of {usual:?}");
            Ok(())
        })?;
        eventually_within(DIAGNOSIS_LIMIT, || {
            sleep(TIMEOUT);
            let said = self.admin.output("doctor")?;
            let named = ["resource protected has sessions", "resource broken cannot", "resource healthy"]
                .map(|it| said.contains(it));
            ensure!(named == [true, true, false], "doctor says:\n{said}");
            Ok(())
        })
    }
}

impl Resource {
    fn enlist(&self, member: SocketAddr, timeout: Duration) -> anyhow::Result<Xid> {
        let request = json!({ "enlist": [self.name], "timeout_ms": timeout.as_millis() as u64 });
        let begun = net::json(member, &format!("POST {TRANSACTIONS}/begin"), &request)?;
        begun["enlisted"][0]["xid"].as_str().and_then(Xid::parse).context("no branch")
    }

    /// Also locks the row.
    fn begin(&self, member: SocketAddr, timeout: Duration) -> anyhow::Result<Xid> {
        let xid = self.enlist(member, timeout)?;
        ensure!(self.database.state().lock_row(&xid, &[]), "the row is locked");
        Ok(xid)
    }

    fn commit(&self, member: SocketAddr, xid: &Xid) -> anyhow::Result<()> {
        ensure!(self.database.state().prepare(xid), "the session of {xid} was ended");
        step(member, xid, "commit", &json!({}))
    }

    /// Waits until a client that hangs has lost the row.
    fn watch_hung(&self, member: SocketAddr, xid: &Xid, history: &mut History) -> anyhow::Result<()> {
        // The transaction is still active, so the branch did not begin after its rollback.
        step(member, xid, "operations", &json!({}))?;
        within(RELEASE_LIMIT, "a client that hangs loses its row", || {
            sleep(PAUSE);
            let shown = net::json(member, &format!("GET {TRANSACTIONS}/{}", xid.transaction), &Value::Null)?;
            let is_running = self.database.state().standing(xid) == Standing::Running;
            if is_running && (shown["finished"] == true || shown["branches"][0]["state"] == "rolled_back") {
                history.misreported.insert(xid.clone());
            }
            Ok((!is_running).then_some(()))
        })
    }
}

impl Workload for Payouts {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let mishaps = [Conduct::Hangs, Conduct::LosesLockBeforeGuard, Conduct::LosesLockAfterGuard];
        let mut history = History::default();
        cluster.client("default", PAUSE, Ok, |member| {
            if let Some(script) = retries::SCRIPTS.get(rand::random_range(..3 * retries::SCRIPTS.len())) {
                return self.pay_with_own_id(*member, *script, &mut history);
            }
            let mishap = mishaps.get(rand::random_range(..2 * mishaps.len()));
            self.pay(*member, mishap.copied().unwrap_or(Conduct::Commits), &mut history)
        });
        let member = cluster.addresses("default")[0];
        for conduct in mishaps {
            eventually(|| self.pay(member, conduct, &mut history))?;
        }
        for script in retries::SCRIPTS {
            eventually(|| self.pay_with_own_id(member, script, &mut history))?;
        }
        // Damage would keep the checks below waiting.
        if !history.wrong.is_empty() {
            return Ok(history);
        }
        self.outlast_stuck_databases(member, &mut history)?;
        self.protected.database.state().fault = None;
        self.broken.database.state().fault = None;
        until_ok("all that was stuck has ended", || {
            let open = net::json(member, &format!("GET {TRANSACTIONS}?open=true"), &Value::Null)?;
            ensure!(open["transactions"] == json!([]), "{open}");
            ensure!(self.protected.database.state().holder.is_none(), "a session is left");
            Ok(())
        })?;
        history.committed = self.healthy.database.state().committed.clone();
        Ok(history)
    }

    fn check(
        History { acknowledged, unguarded, misreported, committed, wrong }: &History,
    ) -> anyhow::Result<String> {
        ensure!(wrong.is_empty(), "{}", wrong.join("; "));
        ensure!(misreported.is_empty(), "shown as rolled back while holding the row: {misreported:?}");
        ensure!(unguarded.is_disjoint(committed), "committed without the lock: {:?}", unguarded & committed);
        ensure!(acknowledged.is_subset(committed), "committed and lost: {:?}", acknowledged - committed);
        Ok(format!(
            "{} payments committed, and none of {} without their lock",
            committed.len(),
            unguarded.len()
        ))
    }
}

fn step(member: SocketAddr, xid: &Xid, step: &str, body: &Value) -> anyhow::Result<()> {
    net::json(member, &format!("POST {TRANSACTIONS}/{}/{step}", xid.transaction), body).map(drop)
}
