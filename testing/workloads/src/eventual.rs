//! An eventual keyspace with strict quorums that overlap: keys are set, every other one is deleted, a counter counts, and a set is counted.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use cluster::redis::Connection;

use crate::inserts::those_below;
use crate::{Target, Workload, net};

const PAUSE: Duration = Duration::from_millis(300);

/// A key is read back, or deleted, this many rounds after it was set: through another member, and often after a fault.
const LAG: u64 = 20;

/// The workload, in the keyspace with this name.
pub struct Eventual(pub &'static str);

/// What the client was told, and what the members held at the end.
#[derive(Default)]
pub struct History {
    rounds: u64,
    /// Set, and no delete was sent.
    kept: BTreeSet<u64>,
    deleted: BTreeSet<u64>,
    /// Kept, and absent when they were read back.
    missed: Vec<u64>,
    increments: u64,
    increments_sent: u64,
    /// The bounds of the set's size. They differ by the writes whose outcome is unknown.
    members_min: u64,
    members_max: u64,
    /// Sizes outside those bounds.
    miscounts: Vec<String>,
    /// By member: the keys and the counter.
    found: Vec<(BTreeSet<u64>, u64)>,
}

impl Workload for Eventual {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let mut history = History::default();
        cluster.client(self.0, PAUSE, net::redis, |connection| history.round(connection));
        let found = cluster.read_everywhere(self.0, |address| {
            let mut connection = net::redis(address)?;
            let keys = those_below(history.rounds, |number| has(&mut connection, number))?;
            Ok((keys, connection.call("get counter")?.parse().unwrap_or(0)))
        })?;
        Ok(History { found, ..history })
    }

    fn check(history: &History) -> anyhow::Result<String> {
        let History { kept, deleted, missed, increments, increments_sent, .. } = history;
        ensure!(!kept.is_empty(), "no write was acknowledged");
        ensure!(missed.is_empty(), "quorum reads missed acknowledged writes: {missed:?}");
        ensure!(history.miscounts.is_empty(), "the set was miscounted: {:?}", history.miscounts);
        for (keys, counter) in &history.found {
            ensure!(kept.is_subset(keys), "acknowledged writes are lost: {:?}", kept - keys);
            ensure!(deleted.is_disjoint(keys), "deleted keys are back: {:?}", deleted & keys);
            ensure!(
                increments <= counter && counter <= increments_sent,
                "the counter is {counter}; {increments} of {increments_sent} increments were acknowledged"
            );
        }
        Ok(format!(
            "{} keys stay, {} stay deleted, and {increments} increments count",
            kept.len(),
            deleted.len()
        ))
    }
}

impl History {
    fn round(&mut self, connection: &mut Connection) -> anyhow::Result<()> {
        let number = self.rounds;
        self.rounds += 1;
        connection.call(&format!("set key{number} {number}"))?;
        self.kept.insert(number);
        self.increments_sent += 1;
        connection.call("incr counter")?;
        self.increments += 1;
        self.count_set(connection, number)?;
        let Some(old) = number.checked_sub(LAG).filter(|old| self.kept.contains(old)) else { return Ok(()) };
        if old.is_multiple_of(2) {
            self.kept.remove(&old);
            connection.call(&format!("del key{old}"))?;
            self.deleted.insert(old);
        } else if !has(connection, old)? {
            self.missed.push(old);
        }
        Ok(())
    }

    /// Adds a member, removes every third again, and counts them.
    fn count_set(&mut self, connection: &mut Connection, number: u64) -> anyhow::Result<()> {
        self.members_max += 1;
        connection.call(&format!("sadd members {number}"))?;
        if number.is_multiple_of(3) {
            connection.call(&format!("srem members {number}"))?;
            self.members_max -= 1;
        } else {
            self.members_min += 1;
        }
        let count: u64 = connection.call("scard members")?.parse()?;
        let bounds = self.members_min..=self.members_max;
        if !bounds.contains(&count) {
            self.miscounts.push(format!("{count} instead of {bounds:?} in round {number}"));
        }
        Ok(())
    }
}

fn has(connection: &mut Connection, number: u64) -> anyhow::Result<bool> {
    Ok(connection.call(&format!("get key{number}"))? == number.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_writes_revived_keys_and_wrong_counts_are_rejected() {
        let check = |keys: &[u64], counter| {
            let found = vec![(keys.iter().copied().collect(), counter)];
            Eventual::check(&History {
                kept: [1].into(),
                deleted: [0].into(),
                increments: 2,
                increments_sent: 3,
                found,
                ..History::default()
            })
        };
        assert!(check(&[1, 2], 3).is_ok());
        assert!(check(&[], 2).is_err() && check(&[0, 1], 2).is_err());
        assert!(check(&[1], 1).is_err() && check(&[1], 4).is_err());
    }
}
