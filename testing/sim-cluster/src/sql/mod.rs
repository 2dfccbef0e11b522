//! Transactions over two modelled SQL databases. Each takes effect once in both or in neither, as its client was told.

mod database;
mod driver;
pub mod hangs;
mod sessions;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use cluster::wait::eventually;
use cluster::{Cluster, items};
use serde_json::{Value, json};
use transaction_service::simulated::Xid;
use workloads::{Target, Violation, Workload, net};

use self::database::Database;
use types::sync::lock;

const PAUSE: Duration = Duration::from_millis(200);
const REPEATED_COMMITS: usize = 10;
const TRANSACTIONS: &str = "/althing/v1/transactions";

/// An application and its databases.
pub struct Application {
    name: &'static str,
    databases: [Database; 2],
    sent: AtomicU64,
    /// By id: whether the client was told that it committed, or that it aborted.
    told: Mutex<BTreeMap<String, bool>>,
}

pub struct History {
    told: BTreeMap<String, bool>,
    rows: [Vec<String>; 2],
}

impl Application {
    /// Starts the databases, and registers them.
    pub fn new(name: &'static str, cluster: &Cluster) -> anyhow::Result<Application> {
        transaction_service::simulated::set_driver(driver::participant);
        let (admin, databases) = (cluster.althing(0), [Database::start()?, Database::start()?]);
        admin.insist("keyspace create system", "already exists")?;
        for (index, database) in databases.iter().enumerate() {
            admin.insist(
                &format!("resource add {name}{index} postgres://app@{}/db", database.address),
                "exists",
            )?;
        }
        Ok(Application { name, databases, sent: AtomicU64::new(0), told: Mutex::default() })
    }

    /// Runs a new transaction, and fails unless it commits.
    pub fn transact(&self, member: SocketAddr) -> anyhow::Result<()> {
        let id = format!("{}-{}", self.name, self.sent.fetch_add(1, Ordering::Relaxed));
        let insert = |index| json!({ "resource": format!("{}{index}", self.name), "sql": "INSERT INTO t VALUES ($1)", "params": [id] });
        let body = json!({ "id": id, "operations": [insert(0), insert(1)] }).to_string();
        let response = net::request(member, &format!("POST {TRANSACTIONS}"), &body)?;
        if matches!(response.status, 200 | 409) {
            lock(&self.told).insert(id, response.status == 200);
        }
        ensure!(response.status == 200, "{} {}", response.status, response.body);
        Ok(())
    }

    /// Resolves the transactions that are in doubt as the manual says: by looking at the other participants and at the client.
    pub fn resolve(&self, member: SocketAddr) -> anyhow::Result<()> {
        resume_decided(member)?;
        let open = net::json(member, &format!("GET {TRANSACTIONS}?open=true"), &Value::Null)?;
        for record in items(&open["transactions"]).filter(|it| it["state"] == "preparing") {
            let xid = record["branches"][0]["xid"].as_str().and_then(Xid::parse).context("no branch")?;
            let original = xid.transaction.to_string();
            let has_committed = lock(&self.told).get(&original) == Some(&true)
                || self.databases.iter().any(|it| it.state().rows().contains(&original));
            let order = json!({ "action": if has_committed { "commit" } else { "rollback" }, "force": true });
            net::json(
                member,
                &format!("POST {TRANSACTIONS}/{}/resolve", record["id"].as_str().context("no id")?),
                &order,
            )?;
        }
        Ok(())
    }

    /// Repeats the commit of each transaction that the databases hold, as a client does whose answer was lost.
    pub fn check_repeated_commits(&self, member: SocketAddr) -> anyhow::Result<String> {
        let rows = self.databases[0].state().rows();
        for id in rows.iter().rev().take(REPEATED_COMMITS) {
            let answer = net::request(member, &format!("POST {TRANSACTIONS}/{id}/commit"), "")?;
            let state = serde_json::from_str::<Value>(&answer.body).map(|it| it["state"].clone())?;
            if answer.status == 404 || state == "aborted" {
                let told = anyhow!(
                    "{id} is in the databases, and its client is told {} {}",
                    answer.status,
                    answer.body
                );
                return Err(told.context(Violation));
            }
        }
        Ok("no repeated commit was called aborted".to_owned())
    }

    /// Fails while a branch is prepared.
    pub fn history(&self) -> anyhow::Result<History> {
        let states = self.databases.each_ref().map(Database::state);
        if let Some(xid) = states.iter().find_map(|state| state.prepared.first()) {
            bail!("the branch {xid} stays prepared");
        }
        Ok(History { told: lock(&self.told).clone(), rows: states.map(|state| state.rows()) })
    }
}

/// As `althing fork resume --all`. A cluster below version 5 holds nothing back.
fn resume_decided(member: SocketAddr) -> anyhow::Result<()> {
    let response = net::request(member, "GET /althing/v1/fork", "")?;
    ensure!(matches!(response.status, 200 | 409), "{}", response.body);
    let status: Value = serde_json::from_str(&response.body)?;
    for work in items(&status["in_doubt"]).filter(|work| work["needs_decision"] == false) {
        let order = json!({ "fork": status["fork"]["id"], "names": [work["name"]], "action": "continue" });
        net::json(member, "POST /althing/v1/fork/resume", &order)?;
    }
    Ok(())
}

impl Workload for Application {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        cluster.client("default", PAUSE, Ok, |member| self.transact(*member));
        eventually(|| self.history())
    }

    fn check(History { told, rows }: &History) -> anyhow::Result<String> {
        let [first, second] = rows.each_ref().map(BTreeSet::from_iter);
        ensure!(first == second, "only one database has {:?}", &first ^ &second);
        ensure!(rows.iter().all(|rows| rows.len() == first.len()), "a transaction committed twice: {rows:?}");
        for (id, has_committed) in told {
            let outcome = if *has_committed { "committed and is lost" } else { "aborted and is written" };
            ensure!(first.contains(id) == *has_committed, "{id} {outcome}");
        }
        Ok(format!("{} transactions committed in both databases", first.len()))
    }
}
