//! What the application's clients and its operator do after a fork.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::items;
use cluster::wait::eventually;
use serde_json::{Value, json};
use transaction_service::simulated::Xid;
use types::sync::lock;
use workloads::{Workload, net};

use super::{Application, TRANSACTIONS};

/// So many of the last transactions are repeated, and every fifth of the others.
const REPEATED: u64 = 12;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Application {
    /// While they are held, a transaction commits only in the first database, and stays prepared in the second.
    pub fn hold_commits(&self, are_held: bool) {
        self.databases[1].hold_commits(are_held);
    }

    /// Clients ask again, as if their answers were lost. A client that was told "aborted" has given up its id.
    pub fn repeat_requests(&self, member: SocketAddr) {
        let sent = self.sent.load(Ordering::Relaxed);
        std::thread::scope(|scope| {
            let repeated = (0..sent).filter(|number| number + REPEATED >= sent || number.is_multiple_of(5));
            for id in repeated.map(|number| self.id(number)) {
                // The history has the outcomes.
                scope.spawn(move || {
                    self.repeat_commit(member, &id).ok();
                    if !self.was_told(&id, false) {
                        self.submit(member, &id).ok();
                    }
                });
            }
        });
    }

    /// Resumes the transactions that are in doubt, and judges the databases.
    ///
    /// The operator is careless, and first tries to roll back. It only knows better where no database can: if a client was told
    /// "committed", and no branch has committed yet.
    pub fn resume_and_check(&self, member: SocketAddr) -> anyhow::Result<String> {
        let actions = |id: &str| {
            let is_visible = self.databases.iter().any(|it| it.state().rows().iter().any(|row| row == id));
            match self.was_told(id, true) && !is_visible {
                true => &["continue", "commit"][..],
                false => &["rollback", "continue"],
            }
        };
        let history = eventually(|| self.resume(member, &actions).and_then(|()| self.history()))?;
        Application::check(&history)
    }

    /// What a drill does with production's transactions.
    pub fn forget(&self, member: SocketAddr) -> anyhow::Result<()> {
        eventually(|| self.resume(member, &|_| &["forget"]))
    }

    fn repeat_commit(&self, member: SocketAddr, id: &str) -> anyhow::Result<()> {
        let answer = net::request(member, &format!("POST {TRANSACTIONS}/{id}/commit"), "")?;
        let state = serde_json::from_str::<Value>(&answer.body)?["state"].clone();
        if answer.status == 404 || state == "aborted" || state == "committed" {
            self.record(id, state == "committed", &answer.body);
        }
        Ok(())
    }

    fn was_told(&self, id: &str, has_committed: bool) -> bool {
        lock(&self.told).contains_key(&(id.to_owned(), has_committed))
    }

    /// Tries the actions for each of this application's ids, until one is accepted. Fails if any id was still in doubt.
    fn resume(
        &self,
        member: SocketAddr,
        actions: &dyn Fn(&str) -> &'static [&'static str],
    ) -> anyhow::Result<()> {
        sleep(POLL_INTERVAL);
        let status = net::json(member, "GET /althing/v1/fork", &Value::Null)?;
        ensure!(items(&status["pending_scans"]).count() == 0, "a scan is pending: {status}");
        let mut pages = vec![status.clone()];
        while let Some(after) = pages.last().and_then(|page| page["next"].as_str()) {
            pages.push(net::json(member, &format!("GET /althing/v1/fork?after={after}"), &Value::Null)?);
        }
        let mut reports = Vec::new();
        for name in
            pages.iter().flat_map(|page| items(&page["in_doubt"])).filter_map(|work| work["name"].as_str())
        {
            let Some(id) = self.own_id(member, name)? else { continue };
            for action in actions(&id) {
                let order = json!({ "fork": status["fork"]["id"], "names": [name], "action": action });
                let report = net::json(member, "POST /althing/v1/fork/resume", &order)?;
                reports.push(format!("{action} of {id}: {report}"));
                if report["resumed"][0] == name {
                    break;
                }
            }
        }
        ensure!(reports.is_empty(), "transactions stay in doubt: {}", reports.join("; "));
        Ok(())
    }

    /// The client's id of this work in doubt, if it is this application's.
    fn own_id(&self, member: SocketAddr, name: &str) -> anyhow::Result<Option<String>> {
        let Some(listed) = name.strip_prefix("tx/") else { return Ok(None) };
        let record = net::json(member, &format!("GET {TRANSACTIONS}/{listed}"), &Value::Null)?;
        let branch = &record["branches"][0];
        if !branch["resource"].as_str().is_some_and(|resource| resource.starts_with(self.name)) {
            return Ok(None);
        }
        Ok(Some(branch["xid"].as_str().and_then(Xid::parse).context("no branch")?.transaction.to_string()))
    }
}
