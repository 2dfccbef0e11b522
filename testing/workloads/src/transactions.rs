//! Transactions that each write a key of their own to two etcd keyspaces.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{bail, ensure};
use serde_json::json;

use crate::{Target, Workload, kv, net};

const PAUSE: Duration = Duration::from_millis(400);

/// The workload, over two keyspaces that have ports.
pub struct Transactions(pub [&'static str; 2]);

/// The outcomes that the client was told, and the keys at the end.
#[derive(Default)]
pub struct History {
    committed: BTreeSet<String>,
    aborted: BTreeSet<String>,
    /// By member, then by keyspace.
    found: Vec<[BTreeSet<String>; 2]>,
}

impl Workload for Transactions {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let (mut history, mut sent) = (History::default(), 0);
        cluster.client("default", PAUSE, Ok, |member| {
            sent += 1;
            let id = format!("t{sent}");
            let puts = self
                .0
                .map(|keyspace| json!({ "keyspace": keyspace, "put": format!("tx/{id}"), "value": "1" }));
            let body = json!({ "id": id, "operations": puts }).to_string();
            let response = net::request(*member, "POST /althing/v1/transactions", &body)?;
            match response.status {
                200 => history.committed.insert(id),
                409 => history.aborted.insert(id),
                status => bail!("the outcome is unknown: {status} {}", response.body),
            };
            ensure!(response.status == 200, "aborted: {}", response.body);
            Ok(())
        });
        let second = cluster.addresses(self.0[1]);
        history.found = cluster.read_everywhere(self.0[0], |address| {
            let member = cluster.index_of(self.0[0], address);
            // The keyspaces have no common snapshot, and a transaction with an unknown outcome may still commit.
            let found = [keys(address)?, keys(second[member])?];
            ensure!(found[0] == keys(address)?, "a transaction committed between the reads");
            Ok(found)
        })?;
        Ok(history)
    }

    fn check(history: &History) -> anyhow::Result<String> {
        ensure!(!history.committed.is_empty(), "no transaction committed");
        for [first, second] in &history.found {
            ensure!(first == second, "only one keyspace has {:?}", Vec::from_iter(first ^ second));
            ensure!(
                history.committed.is_subset(first),
                "committed and lost: {:?}",
                &history.committed - first
            );
            ensure!(
                history.aborted.is_disjoint(first),
                "aborted and written: {:?}",
                &history.aborted & first
            );
        }
        Ok(format!(
            "{} committed and {} aborted, all atomically",
            history.committed.len(),
            history.aborted.len()
        ))
    }
}

/// A linearizable read waits for prepared branches, so it also shows that none is left.
fn keys(member: SocketAddr) -> anyhow::Result<BTreeSet<String>> {
    Ok(kv::list(member, "tx")?.into_keys().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_a_partial_and_an_aborted_write_are_rejected() {
        let set = |ids: &str| ids.split_whitespace().map(str::to_owned).collect::<BTreeSet<_>>();
        let check = |first, second| {
            let found = vec![[set(first), set(second)]];
            Transactions::check(&History { committed: set("a b"), aborted: set("x"), found })
        };
        assert!(check("a b unknown", "a b unknown").is_ok());
        assert!(check("a", "a").is_err(), "lost");
        assert!(check("a b unknown", "a b").is_err(), "partial");
        assert!(check("a b x", "a b x").is_err(), "aborted");
    }
}
