//! Clients come back to transactions whose records have expired. The members keep records for seconds, and ids for the default week.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use workloads::{Target, Workload, net};

pub const SERVICE: &str = "old-ids";
pub const FLAG: &str = "--transaction-retention=2";

const TRANSACTIONS: &str = "/althing/v1/transactions";
const PAUSE: Duration = Duration::from_millis(100);

/// A client that pays, repeats earlier payments, and asks about them.
pub struct OldIds;

#[derive(Default)]
pub struct Payments {
    /// The ids that the client has chosen, and was told have committed.
    chosen: Vec<String>,
    /// The same for those that the cluster has assigned.
    assigned: Vec<String>,
    repeated: usize,
    forgotten: usize,
    wrong: Vec<String>,
}

impl Workload for OldIds {
    type History = Payments;

    fn run(&self, cluster: &Target) -> anyhow::Result<Payments> {
        let mut payments = Payments::default();
        cluster.client("default", PAUSE, Ok, |member| match rand::random_range(0..4) {
            0 => payments.pay(*member, true),
            1 => payments.pay(*member, false),
            2 => payments.repeat(*member),
            _ => payments.ask(*member),
        });
        Ok(payments)
    }

    fn check(payments: &Payments) -> anyhow::Result<String> {
        let Payments { repeated, forgotten, wrong, .. } = payments;
        ensure!(wrong.is_empty(), "{} answers deny a commit; the first: {}", wrong.len(), wrong[0]);
        Ok(format!(
            "{repeated} repetitions got their first outcome, and {forgotten} questions got \"forgotten\""
        ))
    }
}

impl Payments {
    fn pay(&mut self, member: SocketAddr, chooses_id: bool) -> anyhow::Result<()> {
        let name = format!("pay-{:x}", rand::random::<u64>());
        let answer = net::json(member, &format!("POST {TRANSACTIONS}"), &payment(&name, chooses_id))?;
        let id = answer["id"].as_str().context("no id")?.to_owned();
        let ids = if chooses_id { &mut self.chosen } else { &mut self.assigned };
        ids.push(id);
        Ok(())
    }

    fn repeat(&mut self, member: SocketAddr) -> anyhow::Result<()> {
        let Some(id) = any(&self.chosen) else { return self.pay(member, true) };
        let answer = net::request(member, &format!("POST {TRANSACTIONS}"), &payment(&id, true).to_string())?;
        match answer.status {
            200 => self.repeated += 1,
            409 | 422 => {
                self.wrong.push(format!("{id} has committed, and its repetition gets {}", answer.body))
            }
            status => anyhow::bail!("{status} {}", answer.body),
        }
        Ok(())
    }

    fn ask(&mut self, member: SocketAddr) -> anyhow::Result<()> {
        let Some(id) = any(&self.assigned) else { return self.pay(member, false) };
        let answer = net::request(member, &format!("GET {TRANSACTIONS}/{id}"), "")?;
        match answer.status {
            200 => {}
            410 => self.forgotten += 1,
            404 => self.wrong.push(format!("{id} has committed, and a question gets {}", answer.body)),
            status => anyhow::bail!("{status} {}", answer.body),
        }
        Ok(())
    }
}

/// It aborts if it runs a second time, because its key then exists.
fn payment(name: &str, chooses_id: bool) -> Value {
    let operations = json!([{ "check": name, "value": null }, { "put": name, "value": "paid" }]);
    json!({ "id": chooses_id.then_some(name), "operations": operations })
}

fn any(ids: &[String]) -> Option<String> {
    (!ids.is_empty()).then(|| ids[rand::random_range(..ids.len())].clone())
}
