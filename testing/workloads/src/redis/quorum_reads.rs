//! In an eventual keyspace whose strict quorums overlap, no read at any member misses a key that was written long before.

use std::time::Duration;

use anyhow::ensure;
use cluster::wait::eventually;

use crate::{Target, Workload, net};

/// Shorter than a new replica takes to be filled.
const PAUSE: Duration = Duration::from_millis(300);
const KEYS: [&str; 3] = ["fixed1", "fixed2", "fixed3"];

/// A reader at each member, in the keyspace with this name.
pub struct QuorumReads(pub &'static str);

impl Workload for QuorumReads {
    /// Each member's answers.
    type History = Vec<Vec<String>>;

    fn run(&self, cluster: &Target) -> anyhow::Result<Self::History> {
        for key in KEYS {
            eventually(|| net::redis(cluster.addresses(self.0)[0])?.call(&format!("set {key} {key}")))?;
        }
        Ok(cluster.pinned_clients(self.0, PAUSE, |member, answers: &mut Vec<String>| {
            answers.push(net::redis(member)?.call(&format!("mget {}", KEYS.join(" ")))?);
            Ok(())
        }))
    }

    fn check(history: &Self::History) -> anyhow::Result<String> {
        for (answers, member) in history.iter().zip(1..) {
            for answer in answers {
                ensure!(*answer == KEYS.join(" "), "a quorum read at n{member} missed a key: {answer}");
            }
        }
        Ok(format!("{} reads missed no key", history.iter().flatten().count()))
    }
}
