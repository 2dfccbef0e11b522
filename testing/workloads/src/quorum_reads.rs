//! In an eventual keyspace with strict quorums, a read of one replica sees a key that was written to all three.

use std::time::Duration;

use anyhow::ensure;
use cluster::wait::eventually;
use serde_json::json;

use crate::{Target, Workload, net};

/// Shorter than a new replica takes to be filled.
const PAUSE: Duration = Duration::from_millis(200);
const KEYS: usize = 4;

/// A reader at each member, in the keyspace with this name.
pub struct QuorumReads(pub &'static str);

impl Workload for QuorumReads {
    /// By member: whether each read found its key.
    type History = Vec<Vec<bool>>;

    fn run(&self, cluster: &Target) -> anyhow::Result<Self::History> {
        let path = |number: usize| format!("/althing/v1/eventual/{}/keys/fixed{}", self.0, number % KEYS);
        for number in 0..KEYS {
            eventually(|| {
                net::json(cluster.addresses("default")[0], &format!("PUT {}?w=3", path(number)), &json!(1))
            })?;
        }
        Ok(cluster.pinned_clients("default", PAUSE, |member, reads: &mut Vec<bool>| {
            let response = net::request(member, &format!("GET {}?r=1", path(reads.len())), "")?;
            ensure!(response.status == 200 || response.body.contains("there is no key "), "{response:?}");
            reads.push(response.status == 200);
            Ok(())
        }))
    }

    fn check(history: &Self::History) -> anyhow::Result<String> {
        for (reads, member) in history.iter().zip(1..) {
            ensure!(
                !reads.contains(&false),
                "a read at n{member} missed a key that all replicas had acknowledged"
            );
        }
        Ok(format!("{} reads missed no key", history.iter().flatten().count()))
    }
}
