//! Sagas of two steps by dtm's API. In every third, the second step refuses. At the end, all members race to change one record,
//! and further sagas wait in a `queue`.

mod queue;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::items;
use cluster::wait::eventually;
use serde_json::{Value, json};
use types::sync::lock;

pub use self::queue::HELD;
use crate::{Target, Workload, net, server};

const PAUSE: Duration = Duration::from_millis(400);

/// The workload. The members must be allowed to call this process.
pub struct Sagas;

/// The calls that the service got for each saga, by its number. A call that was repeated is there once.
type Calls = BTreeMap<u64, BTreeSet<String>>;

/// What was submitted, what the service saw, and how the sagas ended.
pub struct History {
    submitted: Vec<u64>,
    calls: Calls,
    /// By member: the final status of each submitted saga that it knows.
    statuses: Vec<BTreeMap<u64, String>>,
}

impl Workload for Sagas {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let calls = Arc::new(Mutex::new(Calls::new()));
        let seen = calls.clone();
        let service = server::serve(cluster.addresses("default")[0], move |path| {
            answer(&mut lock(&seen), path).unwrap_or(400)
        })?;
        let (mut submitted, mut sent) = (Vec::new(), 0);
        cluster.client("default", PAUSE, Ok, |member| {
            sent += 1;
            submit(*member, service, sent).map(|()| submitted.push(sent))
        });
        let statuses = cluster.read_everywhere("default", |member| final_statuses(member, &submitted))?;
        register_everywhere(cluster.addresses("default"), service)?;
        queue::check(cluster.addresses("default"))?;
        let first_calls = std::mem::take(&mut *lock(&calls));
        // The oldest saga is the most likely to have lost its record, and must still be known by its gid.
        if let Some(&oldest) = submitted.iter().find(|number| !is_refused(**number)) {
            eventually(|| submit(cluster.addresses("default")[0], service, oldest))?;
            std::thread::sleep(PAUSE);
            ensure!(!lock(&calls).contains_key(&oldest), "saga {oldest} runs again when it is repeated");
        }
        Ok(History { submitted, calls: first_calls, statuses })
    }

    fn check(history: &History) -> anyhow::Result<String> {
        ensure!(!history.submitted.is_empty(), "no saga was acknowledged");
        for number in &history.submitted {
            let (status, expected): (_, &[&str]) = if is_refused(*number) {
                ("failed", &["do1", "do2", "undo1", "undo2"])
            } else {
                ("succeed", &["do1", "do2"])
            };
            for statuses in &history.statuses {
                let found = statuses.get(number).with_context(|| format!("saga {number} is lost"))?;
                ensure!(found == status, "saga {number} has the status {found}, not {status}");
            }
            let calls = Vec::from_iter(history.calls.get(number).into_iter().flatten());
            ensure!(calls == expected, "saga {number} made the calls {calls:?}, not {expected:?}");
        }
        Ok(format!("{} acknowledged, each completed or compensated", history.submitted.len()))
    }
}

fn is_refused(number: u64) -> bool {
    number.is_multiple_of(3)
}

/// Records a call to `/NUMBER/CALL`.
fn answer(calls: &mut Calls, path: &str) -> Option<u16> {
    let (number, call) = path.split('?').next()?.strip_prefix('/')?.split_once('/')?;
    let number = number.parse().ok()?;
    calls.entry(number).or_default().insert(call.to_owned());
    Some(if call == "do2" && is_refused(number) { 409 } else { 200 })
}

fn submit(member: SocketAddr, service: SocketAddr, number: u64) -> anyhow::Result<()> {
    let url = |call: &str, step: u8| format!("http://{service}/{number}/{call}{step}");
    let steps = [1, 2].map(|step| json!({ "action": url("do", step), "compensate": url("undo", step) }));
    let saga = json!({
        "gid": format!("saga{number}"), "trans_type": "saga", "steps": steps, "payloads": ["{}", "{}"], "retry_interval": 1,
    });
    net::json(member, "POST /api/dtmsvr/submit", &saga).map(drop)
}

/// Each member registers a branch of one TCC transaction at the same time, and so plans on a record that is about to change.
fn register_everywhere(members: &[SocketAddr], service: SocketAddr) -> anyhow::Result<()> {
    let gid = format!("race{}", service.port());
    let url = format!("http://{service}/0/race");
    let send = |route: &str, index: usize| {
        let body = json!({
            "gid": gid, "trans_type": "tcc", "timeout_to_fail": 3600, "branch_id": index.to_string(), "confirm": url, "cancel": url,
        });
        net::json(members[index], &format!("POST /api/dtmsvr/{route}"), &body).map(drop)
    };
    let query = || net::json(members[0], &format!("GET /api/dtmsvr/query?gid={gid}"), &Value::Null);
    eventually(|| send("prepare", 0))?;
    std::thread::scope(|scope| {
        let send = &send;
        let register = |index| scope.spawn(move || eventually(|| send("registerBranch", index)));
        let clients = Vec::from_iter((0..members.len()).map(register));
        clients.into_iter().try_for_each(|client| client.join().expect("the client does not panic"))
    })?;
    let ended = eventually(|| {
        let submitted = send("submit", 0);
        let found = query()?;
        ensure!(found["transaction"]["status"] == "succeed", "{gid} has not succeeded: {submitted:?}");
        Ok(found)
    })?;
    let confirmed = items(&ended["branches"]).filter(|row| row["status"] == "succeed").count();
    ensure!(
        confirmed == members.len(),
        "a registered branch is lost: {confirmed} of {} were confirmed",
        members.len()
    );
    Ok(())
}

/// Fails while one is unfinished.
fn final_statuses(member: SocketAddr, sagas: &[u64]) -> anyhow::Result<BTreeMap<u64, String>> {
    let mut statuses = BTreeMap::new();
    for number in sagas {
        let found = net::json(member, &format!("GET /api/dtmsvr/query?gid=saga{number}"), &Value::Null)?;
        if let Some(status) = found["transaction"]["status"].as_str() {
            ensure!(matches!(status, "succeed" | "failed"), "saga {number} is still {status}");
            statuses.insert(*number, status.to_owned());
        }
    }
    Ok(statuses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_saga_and_a_missing_compensation_are_rejected() {
        let check = |paths: &str, status: Option<&str>| {
            let mut calls = Calls::new();
            paths.split(' ').for_each(|path| assert!(answer(&mut calls, path).is_some()));
            let statuses = vec![status.map(|status| (3, status.to_owned())).into_iter().collect()];
            Sagas::check(&History { submitted: vec![3], calls, statuses })
        };
        let compensated = "/3/do1 /3/do1?gid=saga3 /3/do2 /3/undo2 /3/undo1";
        assert!(check(compensated, Some("failed")).is_ok());
        assert!(check(compensated, None).unwrap_err().to_string().contains("lost"));
        assert!(check(compensated, Some("succeed")).is_err());
        assert!(check("/3/do1 /3/do2 /3/undo2", Some("failed")).is_err());
    }
}
