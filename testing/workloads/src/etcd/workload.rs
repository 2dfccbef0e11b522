//! The load as a [`Workload`], and the verdict on its history.

use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use checker::Outcome;
use tokio::runtime::Builder;

use super::clients::{Clients, clock_bound};
use super::judge::{Evidence, judge};
use super::{Load, LoadOptions, Recorded};
use crate::{Target, Workload, net, pace};

/// How long one round of writes through every member may take, and the pause after it.
const PROBE_LIMIT: Duration = Duration::from_secs(1);
const PROBE_PAUSE: Duration = Duration::from_millis(500);

/// Writers, readers and watchers of one etcd keyspace, whose history must be strictly serializable.
pub struct Etcd {
    /// The name of the keyspace, which has a port.
    pub keyspace: &'static str,
    /// How many clients, and how fast.
    pub options: LoadOptions,
}

impl Workload for Etcd {
    type History = Recorded;

    fn run(&self, cluster: &Target) -> anyhow::Result<Recorded> {
        Builder::new_current_thread().enable_all().build()?.block_on(async {
            let load = Load::start(self.endpoints(cluster), self.paced_options()).await?;
            probe(&load, cluster).await;
            load.finish().await
        })
    }

    fn check(recorded: &Recorded) -> anyhow::Result<String> {
        let history = &recorded.history;
        ensure!(recorded.watch_findings.is_empty(), "{}", recorded.watch_findings.join("\n"));
        let verdict = checker::check_revisions(history);
        if let Some(violation) = verdict.violation() {
            bail!(
                "the history is not strictly serializable in revision order: {}",
                violation.explain(history)
            );
        }
        ensure!(verdict.holds(), "the history is not shown to be strictly serializable: {verdict}");
        let count = |wanted: fn(&Outcome) -> bool| {
            history.operations().iter().filter(|it| wanted(&it.outcome)).count()
        };
        Ok(format!(
            "{} operations ({} answered, {} refused, {} unknown) and {} changes seen by a watcher at each member are strictly \
             serializable in revision order",
            history.operations().len(),
            count(|outcome| matches!(outcome, Outcome::Answered { .. })),
            count(|outcome| matches!(outcome, Outcome::Refused)),
            count(|outcome| matches!(outcome, Outcome::Unknown)),
            history.changes.len(),
        ))
    }
}

impl Etcd {
    fn paced_options(&self) -> LoadOptions {
        LoadOptions { think_time: pace::scaled(self.options.think_time), ..self.options.clone() }
    }

    fn endpoints(&self, cluster: &Target) -> Vec<String> {
        cluster.addresses(self.keyspace).iter().map(|it| format!("http://{}", net::route(*it))).collect()
    }
}

/// The load with the [`Clients`] of lists, leases, locks and watches, and every checker. It compacts its keyspace.
pub struct WithClients(pub Etcd);

impl Workload for WithClients {
    /// With the findings of the load's watchers.
    type History = (Evidence, Vec<String>);

    fn run(&self, cluster: &Target) -> anyhow::Result<Self::History> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let (endpoints, options) = (self.0.endpoints(cluster), &self.0.paced_options());
        let load = runtime.block_on(Load::start(endpoints.clone(), options.clone()))?;
        let mut clients = Clients::start(runtime.handle(), &load, endpoints, options);
        runtime.block_on(probe(&load, cluster));
        let stopped = clients.stop()?;
        let heard = clients.listen(Some(runtime.block_on(load.end_clients())?), stopped)?;
        let recorded = runtime.block_on(load.end_watchers())?;
        let findings = recorded.watch_findings.clone();
        Ok((heard.with(recorded, clock_bound(false)), findings))
    }

    fn check((evidence, findings): &Self::History) -> anyhow::Result<String> {
        ensure!(findings.is_empty(), "{}", findings.join("\n"));
        let judgements = judge(evidence);
        if let Some(bad) = judgements.iter().find(|it| it.is_violated() || it.is_open()) {
            bail!("{} is {}: {}", bad.check, bad.verdict, bad.why);
        }
        Ok(format!("{} checkers found nothing", judgements.len()))
    }
}

/// Writes through every member until the end, to show progress.
async fn probe(load: &Load, cluster: &Target) {
    let client = cluster.new_client();
    while !cluster.is_finishing() {
        let silent = load.silent_nodes(PROBE_LIMIT).await;
        for member in 0..cluster.addresses("default").len() {
            let outcome = if silent.contains(&member) { Err(anyhow!("a put failed")) } else { Ok(()) };
            cluster.record(client, member, &outcome);
        }
        tokio::time::sleep(PROBE_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use checker::{Answer, Call, Change, ClientId, Found, History, Item};
    use types::Time;

    use super::*;

    #[test]
    fn a_read_that_misses_an_acknowledged_put_is_rejected() {
        let check = |found: Option<Item>| {
            let mut history = History::new();
            history.start_revision = 1;
            history.changes.push(Change { revision: 2, key: "key".into(), value: Some("1".into()) });
            for (at, call, found) in
                [(0, Call::put("key", "1"), Found::Put), (2, Call::get("key"), Found::Get(found))]
            {
                let operation = history.invoke(ClientId(0), Time(at), call);
                history.complete(
                    operation,
                    Time(at + 1),
                    Outcome::Answered { revision: Some(2), answer: Answer::One(found) },
                );
            }
            Etcd::check(&Recorded {
                history,
                changes: Vec::new(),
                last_revision: Some(2),
                watch_findings: Vec::new(),
            })
        };
        let item =
            Item { value: "1".into(), mod_revision: Some(2), create_revision: Some(2), version: Some(1) };
        check(Some(item)).unwrap();
        assert!(check(None).is_err());
    }
}
