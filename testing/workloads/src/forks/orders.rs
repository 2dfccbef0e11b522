//! An application with open work of every kind, which one history finishes and another finds open.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::items;
use cluster::wait::{eventually, until};
use serde_json::{Value, json};
use types::Rng;

use super::shop::{Shop, Told};
use crate::net;

/// Of sagas, TCC and XA. They must still be open when the state is copied.
const TIMEOUT: Duration = Duration::from_secs(30);
const TRANSACTIONS: &str = "POST /althing/v1/transactions";
/// The name of the topic, and of the order that is its message.
const NEWS: &str = "news";

/// Sagas, TCC and XA transactions, transactions and messages.
pub struct Orders {
    pub(super) shop: Shop,
    /// When all time-outs have passed.
    pub(super) overdue_at: Instant,
    /// The route and the body with which the application decides each TCC and XA transaction.
    decisions: Vec<(&'static str, Value)>,
}

impl Orders {
    /// Returns when every order is stuck.
    pub fn begin(member: SocketAddr, rng: &mut Rng) -> anyhow::Result<Orders> {
        let shop = Shop::start(member)?;
        begin_transactions(member, &shop)?;
        let mut decisions = Vec::new();
        for number in 0..rng.between(2, 4) {
            let succeeds = number % 2 == 0;
            let mut steps = vec!["charge"; rng.between(1, 3) as usize];
            steps.insert(
                rng.between(1, steps.len() as u64) as usize,
                if succeeds { "ship" } else { "sold-out" },
            );
            dtm(member, "submit", &with_steps(&shop, "saga", &format!("saga-{number}"), &steps))?;
            for kind in ["tcc", "xa"] {
                let gid = format!("{kind}-{number}");
                let global = json!({ "gid": gid, "trans_type": kind, "timeout_to_fail": TIMEOUT.as_secs(), "retry_interval": 1 });
                let [confirm, undo] = ["confirm", "undo"].map(|call| url(&shop, &gid, call));
                let branch = json!({ "gid": gid, "trans_type": kind, "branch_id": "01", "confirm": confirm, "cancel": undo, "url": confirm });
                dtm(member, "prepare", &global)?;
                dtm(member, "registerBranch", &branch)?;
                decisions.push((if succeeds { "submit" } else { "abort" }, global));
            }
        }
        dtm(member, "submit", &with_steps(&shop, "msg", "message", &["ship"]))?;
        Ok(Orders { shop, overdue_at: Instant::now() + TIMEOUT, decisions })
    }

    /// Ends them all, in the history that is about to be lost.
    pub fn finish(&self, member: SocketAddr) -> anyhow::Result<()> {
        self.shop.memory().is_open = true;
        for (route, body) in &self.decisions {
            eventually(|| {
                let response = net::request(member, &format!("POST /api/dtmsvr/{route}"), &body.to_string())?;
                // It may have ended already, by an earlier attempt or its time-out.
                ensure!(matches!(response.status, 200 | 409), "{}", response.body);
                Ok(())
            })?;
        }
        await_idle(member)?;
        self.write_under_lock(member)?;
        self.shop.memory().end_history();
        Ok(())
    }

    pub(super) fn write_under_lock(&self, member: SocketAddr) -> anyhow::Result<()> {
        let request = json!({ "name": "stock", "ttl_seconds": 12, "timeout_ms": 1_000 });
        let grant = eventually(|| net::json(member, "POST /althing/v1/locks/acquire", &request))?;
        self.shop.memory().write_with(grant["fence"].as_u64().context("a grant without a fence")?)
    }

    /// A new saga and a new transaction must reach the shop.
    pub(super) fn run_new_work(&self, member: SocketAddr) -> anyhow::Result<()> {
        dtm(member, "submit", &with_steps(&self.shop, "saga", "new-saga", &["ship"]))?;
        eventually(|| net::json(member, TRANSACTIONS, &transaction("new-transaction")))?;
        let has_arrived = |order| self.shop.memory().was_told(order, Told::Confirm);
        until("new work runs", || Ok(has_arrived("new-saga") && has_arrived("new-transaction")))
    }
}

/// Waits until no work is open.
pub(super) fn await_idle(member: SocketAddr) -> anyhow::Result<()> {
    let lists = [
        ("/api/dtmsvr/all?status=prepared", "transactions"),
        ("/api/dtmsvr/all?status=submitted", "transactions"),
        ("/api/dtmsvr/all?status=aborting", "transactions"),
        ("/althing/v1/transactions?open=true", "transactions"),
        ("/althing/v1/outbox", "destinations"),
    ];
    lists.iter().try_for_each(|(path, field)| {
        eventually(|| {
            let list = net::json(member, &format!("GET {path}"), &Value::Null)?;
            ensure!(list[field].is_array() && items(&list[field]).count() == 0, "work stays open: {list}");
            Ok(())
        })
    })
}

/// One waits for a vote, one for its commit, and one has published a message that waits.
fn begin_transactions(member: SocketAddr, shop: &Shop) -> anyhow::Result<()> {
    for name in ["stock", "till"] {
        let resource =
            json!({ "name": name, "url": format!("http://{}/resource", shop.address), "replace": true });
        eventually(|| net::json(member, "POST /althing/v1/resources", &resource))?;
    }
    let subscribe = format!("GET /api/dtmsvr/subscribe?topic={NEWS}&url={}", url(shop, "topic", "ship"));
    net::json(member, &subscribe, &Value::Null)?;
    let publish = json!({ "id": "publishing", "operations": [{ "publish": NEWS, "message": NEWS }] });
    eventually(|| net::json(member, TRANSACTIONS, &publish))?;
    for id in ["voting", "committing"] {
        // The shop records how it ends.
        std::thread::spawn(move || net::json(member, TRANSACTIONS, &transaction(id)));
    }
    let stuck = [("voting", Told::Prepare), ("committing", Told::Confirm), (NEWS, Told::Confirm)];
    until("the transactions are stuck", || {
        Ok(stuck.iter().all(|(order, told)| shop.memory().was_told(order, *told)))
    })
}

fn transaction(id: &str) -> Value {
    let operations = ["stock", "till"].map(|name| json!({ "resource": name, "payload": {} }));
    json!({ "id": id, "timeout_ms": 60_000, "operations": operations })
}

fn with_steps(shop: &Shop, kind: &str, gid: &str, calls: &[&str]) -> Value {
    let step = |call: &&str| json!({ "action": url(shop, gid, call), "compensate": url(shop, gid, "undo") });
    json!({
        "gid": gid, "trans_type": kind, "retry_interval": 1, "timeout_to_fail": TIMEOUT.as_secs(),
        "steps": Vec::from_iter(calls.iter().map(step)), "payloads": vec!["{}"; calls.len()],
    })
}

fn url(shop: &Shop, order: &str, call: &str) -> String {
    format!("http://{}/{order}/{call}", shop.address)
}

fn dtm(member: SocketAddr, route: &str, body: &Value) -> anyhow::Result<()> {
    eventually(|| net::json(member, &format!("POST /api/dtmsvr/{route}"), body)).map(drop)
}
