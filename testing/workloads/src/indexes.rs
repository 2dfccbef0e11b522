//! In Consul's KV, a deletion moves the index of its own prefix, which wakes the watchers there, and not that of another.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use crate::{Target, Workload, net};

const PAUSE: Duration = Duration::from_secs(1);

/// A member that loads a snapshot moves every index, but not in so many rounds in a row.
const SPURIOUS_MAX: usize = 5;

/// A client that writes and deletes keys.
pub struct Indexes;

/// Which indexes rose across one deletion.
#[derive(Clone)]
pub struct Moved {
    own: bool,
    other: bool,
}

impl Workload for Indexes {
    type History = Vec<Moved>;

    fn run(&self, cluster: &Target) -> anyhow::Result<Vec<Moved>> {
        let (mut history, mut round) = (Vec::new(), 0);
        cluster.client("default", PAUSE, Ok, |&mut member| {
            round += 1;
            net::json(member, &format!("PUT /v1/kv/busy/{round}"), &json!(1))?;
            let (own, other) = (index(member, "busy")?, index(member, "quiet")?);
            net::json(member, &format!("DELETE /v1/kv/busy/{round}"), &Value::Null)?;
            history.push(Moved { own: index(member, "busy")? > own, other: index(member, "quiet")? > other });
            Ok(())
        });
        Ok(history)
    }

    fn check(history: &Vec<Moved>) -> anyhow::Result<String> {
        ensure!(history.iter().all(|moved| moved.own), "a deletion did not move the index of its prefix");
        let spurious = history.split(|moved| !moved.other).map(<[Moved]>::len).max().unwrap_or(0);
        ensure!(spurious < SPURIOUS_MAX, "{spurious} deletions in a row moved the index of another prefix");
        Ok(format!("{} deletions moved their own index", history.len()))
    }
}

fn index(member: SocketAddr, prefix: &str) -> anyhow::Result<u64> {
    let response = net::request(member, &format!("GET /v1/kv/{prefix}/?recurse&consistent"), "")?;
    let index = response.head.lines().find_map(|line| line.strip_prefix("x-consul-index: "));
    Ok(index.with_context(|| format!("no index in {response:?}"))?.parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missed_and_a_regularly_spurious_move_are_rejected() {
        let check = |own, other, rounds| Indexes::check(&vec![Moved { own, other }; rounds]);
        assert!(check(true, false, 9).is_ok() && check(true, true, 1).is_ok());
        assert!(check(false, false, 1).is_err() && check(true, true, 9).is_err());
    }
}
