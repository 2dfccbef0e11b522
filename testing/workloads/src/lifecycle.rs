//! Keyspaces are created, written, changed and deleted. Each holds its acknowledged writes, and nothing of an earlier one with its name.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::ensure;
use cluster::wait::eventually;
use cluster::{Client, Cluster};

use crate::{Target, Workload};

const PAUSE: Duration = Duration::from_millis(300);

/// The options of `keyspace create`, in turn.
const OPTIONS: [&str; 4] =
    ["--quota 64MiB", "--replicas 3", "--consensus zab", "--replicas 3 --consensus multipaxos"];

const STEPS: [Step; 6] = [Step::Create, Step::Write, Step::Place, Step::Write, Step::Read, Step::Delete];

/// An operator, who asks each member in turn.
pub struct Lifecycle(BTreeMap<SocketAddr, Client>);

#[derive(Clone, Copy)]
enum Step {
    Create,
    Write,
    Place,
    Read,
    Delete,
}

/// What one keyspace was given, and what it held before it was deleted.
#[derive(Debug, Default)]
pub struct Life {
    written: BTreeSet<String>,
    found: BTreeSet<String>,
}

#[derive(Default)]
struct Operator {
    steps_done: usize,
    /// The number in the keyspace's name.
    name: usize,
    /// A request that failed may still take effect, so this name is not used again.
    has_failed: bool,
    current: Life,
    ended: Vec<Life>,
}

impl Lifecycle {
    /// An operator of this cluster.
    pub fn new(cluster: &Cluster) -> Lifecycle {
        Lifecycle(
            cluster
                .addresses("default")
                .into_iter()
                .zip((0..).map(|member| cluster.althing(member)))
                .collect(),
        )
    }
}

impl Workload for Lifecycle {
    type History = Vec<Life>;

    fn run(&self, cluster: &Target) -> anyhow::Result<Vec<Life>> {
        let mut operator = Operator::default();
        cluster.client("default", PAUSE, |member| Ok(&self.0[&member]), |client| operator.advance(client));
        while operator.has_failed || !operator.steps_done.is_multiple_of(STEPS.len()) {
            eventually(|| operator.advance(&self.0[&cluster.addresses("default")[0]]))?;
        }
        Ok(operator.ended)
    }

    fn check(lives: &Vec<Life>) -> anyhow::Result<String> {
        ensure!(!lives.is_empty(), "no keyspace was created");
        for Life { written, found } in lives {
            ensure!(written == found, "a keyspace was given {written:?}, and held {found:?}");
        }
        Ok(format!("{} keyspaces held exactly their own writes", lives.len()))
    }
}

impl Operator {
    /// A step is repeated until it succeeds.
    fn advance(&mut self, client: &Client) -> anyhow::Result<()> {
        self.attempt(client).inspect_err(|_| self.has_failed = true).map(|()| self.steps_done += 1)
    }

    fn attempt(&mut self, client: &Client) -> anyhow::Result<()> {
        let (name, is_repeated) = (format!("temporary{}", self.name), self.has_failed);
        let change = |line: String, done: &str| match client.run(&line) {
            Err(error) if is_repeated && format!("{error:#}").contains(done) => Ok(()),
            outcome => outcome.map(drop),
        };
        match STEPS[self.steps_done % STEPS.len()] {
            Step::Create => {
                change(
                    format!("keyspace create {name} {}", OPTIONS[self.ended.len() % OPTIONS.len()]),
                    "already exists",
                )?;
            }
            Step::Write => {
                let key = format!("key{}", self.steps_done);
                client.run(&format!("put {key} value --keyspace {name}"))?;
                self.current.written.insert(key);
            }
            Step::Place => _ = client.run(&format!("keyspace update {name} --replicas 3"))?,
            Step::Read => {
                let listed = client.run(&format!("get key --prefix --keys-only --keyspace {name}"))?;
                self.current.found = listed.split_whitespace().map(str::to_owned).collect();
            }
            Step::Delete => {
                change(format!("keyspace delete {name} --yes"), "does not exist")?;
                self.ended.push(std::mem::take(&mut self.current));
                self.name += usize::from(std::mem::take(&mut self.has_failed));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_write_and_one_of_an_earlier_keyspace_are_rejected() {
        let keys = |text: &str| text.split(' ').map(str::to_owned).collect();
        let holds =
            |found| Lifecycle::check(&vec![Life { written: keys("b c"), found: keys(found) }]).is_ok();
        assert_eq!(["b c", "b", "a b c"].map(holds), [true, false, false]);
    }
}
