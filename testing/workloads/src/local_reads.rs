//! Serializable reads of `default` at one member never go back, even if it restarts. Other workloads do the writing.

use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::json;

use crate::{Target, Workload, kv, net};

const PAUSE: Duration = Duration::from_millis(250);

/// A reader at each member.
pub struct LocalReads;

impl Workload for LocalReads {
    /// The revisions that each member answered with, in order.
    type History = Vec<Vec<u64>>;

    fn run(&self, cluster: &Target) -> anyhow::Result<Self::History> {
        let range = json!({ "key": kv::encode("key"), "serializable": true });
        Ok(cluster.pinned_clients("default", PAUSE, |member, revisions: &mut Vec<u64>| {
            let answer = net::json(member, "POST /v3/kv/range", &range)?;
            revisions.push(answer["header"]["revision"].as_str().context("no revision")?.parse()?);
            Ok(())
        }))
    }

    fn check(history: &Self::History) -> anyhow::Result<String> {
        for (revisions, member) in history.iter().zip(1..) {
            for pair in revisions.windows(2) {
                ensure!(pair[0] <= pair[1], "n{member} went back from revision {} to {}", pair[0], pair[1]);
            }
        }
        Ok(format!("{} reads never went back", history.iter().flatten().count()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_may_lag_but_not_go_back() {
        assert!(LocalReads::check(&vec![vec![5, 9], vec![2, 2]]).is_ok());
        assert!(LocalReads::check(&vec![vec![5, 9], vec![2, 1, 9]]).is_err());
    }
}
