//! A keyspace with `--durability none`. It may lose everything, but only all at once, and it must say so. That takes the
//! restart of a replica, and half of the replicas must have restarted or been given up.
//!
//! The first write to an empty keyspace names its *generation*, and every write increments a counter.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::redis::Connection;
use cluster::wait::eventually;
use cluster::{Client, Cluster};
use types::sync::lock;

use super::counter::{CounterCall, check_counter};
use crate::{Target, Workload, net};

const PAUSE: Duration = Duration::from_millis(150);

/// Writers and a reader of the keyspace with this name, which has one shard.
pub struct MemoryOnly {
    keyspace: &'static str,
    admin: Client,
    outages: fn() -> Outages,
}

/// What can excuse a loss.
#[derive(Debug, Default)]
pub struct Outages {
    /// The replicas that lost their memory.
    pub restarts: Vec<Restart>,
    /// The replicas that the cluster did not have to wait for.
    pub absences: Vec<Absence>,
}

/// A time in which a replica was silent and could be given up: `--replace-dead-after` had passed, or its member was being removed.
#[derive(Clone, Copy, Debug)]
pub struct Absence {
    /// Its machine.
    pub host: Ipv4Addr,
    /// When it could first be given up.
    pub from: Instant,
    /// When it could answer again.
    pub until: Instant,
}

/// The end of a process that ran a replica of the keyspace.
#[derive(Clone, Copy, Debug)]
pub struct Restart {
    /// Its machine.
    pub host: Ipv4Addr,
    /// When it ended, or was told to.
    pub at: Instant,
}

/// The answered calls, and what the cluster has admitted.
#[derive(Debug, Default)]
pub struct Generations {
    /// By the generation that each saw; `None` is an empty keyspace.
    calls: BTreeMap<Option<u64>, Vec<CounterCall>>,
    increments_sent: u64,
    times_emptied: u64,
    replicas: usize,
    /// Those since the clients began.
    outages: Outages,
}

impl MemoryOnly {
    /// Asks the first member of `cluster` how often the keyspace was emptied. `outages` returns all that have happened.
    pub fn new(keyspace: &'static str, cluster: &Cluster, outages: fn() -> Outages) -> MemoryOnly {
        MemoryOnly { keyspace, admin: cluster.althing(0), outages }
    }

    /// How often the keyspace was emptied, and its number of replicas.
    fn describe(&self) -> anyhow::Result<(u64, usize)> {
        let shown = self.admin.json(&format!("keyspace show {} --json", self.keyspace))?;
        ensure!(shown["options"]["durability"] == "none", "the keyspace is {shown}");
        let replicas = shown["replicas"].as_u64().context("the keyspace is not placed")?;
        Ok((shown["options"]["times-emptied"].as_str().unwrap_or("0").parse()?, replicas.try_into()?))
    }
}

impl Generations {
    /// A generation that clients saw gone must have lost half of its replicas by then. One of them restarted or was absent after the
    /// generation's last write, since that still had a quorum.
    fn check_loss(&self, name: u64, calls: &[CounterCall]) -> anyhow::Result<()> {
        let begun = calls.iter().map(|call| call.answered).min();
        let others =
            self.calls.iter().filter(|(other, _)| **other != Some(name)).flat_map(|(_, calls)| calls);
        let later = others.filter(|call| begun < Some(call.sent));
        let Some(gone) = later.map(|call| call.answered).min() else { return Ok(()) };
        let restarts = || self.outages.restarts.iter().filter(|restart| restart.at < gone);
        let restarted = BTreeSet::from_iter(restarts().map(|restart| restart.host));
        let written = calls.iter().filter(|call| call.increments).map(|call| call.sent).max();
        let absences = self.outages.absences.iter().filter(|it| it.from < gone && written <= Some(it.until));
        let absent = BTreeSet::from_iter(absences.map(|absence| absence.host));
        let replicas = self.replicas;
        ensure!(
            !restarted.is_empty() && 2 * restarted.union(&absent).count() >= replicas,
            "generation {name} was lost, although of its {replicas} replicas only {restarted:?} had restarted, and {absent:?} could be given up"
        );
        ensure!(
            !absent.is_empty() || restarts().any(|restart| written <= Some(restart.at)),
            "generation {name} was lost, although no replica restarted or could be given up after its last write"
        );
        Ok(())
    }
}

impl Workload for MemoryOnly {
    type History = Generations;

    fn run(&self, cluster: &Target) -> anyhow::Result<Generations> {
        let (history, increments) = (Mutex::new(Generations::default()), AtomicU64::new(0));
        let call = |connection: &mut Connection, is_write: bool| {
            let sent = Instant::now();
            let name = is_write.then(|| increments.fetch_add(1, Ordering::Relaxed));
            let (generation, value) = exchange(connection, name)?;
            let call = CounterCall { sent, answered: Instant::now(), increments: is_write, value };
            lock(&history).calls.entry(generation).or_default().push(call);
            anyhow::Ok(())
        };
        let (keyspace, started) = (self.keyspace, Instant::now());
        std::thread::scope(|scope| {
            for is_write in [true, true, false] {
                let call = &call;
                scope.spawn(move || cluster.client(keyspace, PAUSE, net::redis, |it| call(it, is_write)));
            }
        });
        cluster.read_everywhere(keyspace, |member| call(&mut net::redis(member)?, false))?;
        let calls = std::mem::take(&mut lock(&history).calls);
        let (times_emptied, replicas) = eventually(|| self.describe())?;
        let mut outages = (self.outages)();
        outages.restarts.retain(|restart| restart.at >= started);
        Ok(Generations { calls, increments_sent: increments.into_inner(), times_emptied, replicas, outages })
    }

    fn check(history: &Generations) -> anyhow::Result<String> {
        let Generations { calls, increments_sent, times_emptied, .. } = history;
        let mut spans = Vec::new();
        for (name, calls) in calls.iter().filter_map(|(name, calls)| Some(((*name)?, calls))) {
            check_counter(calls, *increments_sent).with_context(|| format!("in generation {name}"))?;
            // It was the keyspace's state at least from the first answer to the last request.
            let (begun, ended) =
                (calls.iter().map(|it| it.answered).min(), calls.iter().map(|it| it.sent).max());
            spans.push((begun, ended, name));
        }
        let empty = calls.get(&None).map_or(&[][..], Vec::as_slice);
        ensure!(empty.iter().all(|call| call.value == 0), "the counter has outlasted its generation");
        for &(begun, ended, name) in &spans {
            let others = spans.iter().filter(|other| other.2 != name).map(|other| (other.0, other.1));
            let mut others = others.chain(empty.iter().map(|call| (Some(call.answered), Some(call.sent))));
            ensure!(
                !others.any(|(other_begun, other_ended)| begun < other_ended && other_begun < ended),
                "generation {name} was seen both before and after another state"
            );
        }
        let is_gone = |begun| empty.iter().any(|call| begun < Some(call.sent));
        let last_begun = spans.iter().map(|(begun, ..)| *begun).max().context("nothing was written")?;
        let losses = spans.len() as u64 - u64::from(!is_gone(last_begun));
        ensure!(
            losses <= *times_emptied,
            "the data was lost {losses} times, and the cluster reports {times_emptied}"
        );
        for &(.., name) in &spans {
            history.check_loss(name, &calls[&Some(name)])?;
        }
        Ok(format!("{} generations followed each other; emptied {times_emptied} times", spans.len()))
    }
}

/// Reads the generation and the counter. With a `name` for a new generation, it increments the counter first.
fn exchange(connection: &mut Connection, name: Option<u64>) -> anyhow::Result<(Option<u64>, u64)> {
    let reply = match name {
        None => connection.call("mget generation counter")?,
        Some(name) => {
            let begin = format!("set generation {name} nx");
            connection.send_lines(&["multi", &begin, "incr counter", "mget generation counter", "exec"])?;
            (0..4).try_for_each(|_| connection.read_text().map(drop))?;
            connection.read_text()?
        }
    };
    let mut numbers =
        reply.rsplit(' ').map(|word| if word == "nil" { Ok(None) } else { word.parse().map(Some) });
    let (counter, generation) = numbers.next().zip(numbers.next()).with_context(|| reply.clone())?;
    Ok((generation?, counter?.unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads one after the other, each with the generation and the counter that it saw. Two of three replicas restart at the start.
    fn holds(seen: &[(Option<u64>, u64)], times_emptied: u64) -> bool {
        MemoryOnly::check(&history(seen, times_emptied, &[(1, 0), (2, 0)])).is_ok()
    }

    /// Call `n` lasts from second `2n` to `2n + 1`. A restart is a host and a second.
    fn history(seen: &[(Option<u64>, u64)], times_emptied: u64, restarts: &[(u8, u64)]) -> Generations {
        let start = Instant::now();
        let restart = |&(host, second): &(u8, u64)| Restart {
            host: Ipv4Addr::new(10, 0, 0, host),
            at: start + Duration::from_secs(second),
        };
        let outages = Outages { restarts: restarts.iter().map(restart).collect(), absences: Vec::new() };
        let mut history =
            Generations { increments_sent: 9, times_emptied, replicas: 3, outages, ..Default::default() };
        for (&(generation, value), turn) in seen.iter().zip(0..) {
            let [sent, answered] =
                [2 * turn, 2 * turn + 1].map(|seconds| start + Duration::from_secs(seconds));
            history.calls.entry(generation).or_default().push(CounterCall {
                sent,
                answered,
                increments: false,
                value,
            });
        }
        history
    }

    #[test]
    fn a_loss_needs_the_restart_of_half_of_the_replicas() {
        let holds = |restarts: &[(u8, u64)]| {
            // The last write is sent in second 2, and the keyspace is seen empty in second 5.
            let mut history = history(&[(Some(0), 1), (Some(0), 2), (None, 0)], 1, restarts);
            history.calls.values_mut().flatten().for_each(|call| call.increments = call.value > 0);
            MemoryOnly::check(&history).is_ok()
        };
        assert!(holds(&[(1, 3), (2, 3)]));
        assert!(holds(&[(1, 0), (2, 3)]), "the first may not have had its vote back");
        assert!(!holds(&[]) && !holds(&[(1, 3)]) && !holds(&[(1, 3), (1, 4)]), "a minority restarted");
        assert!(!holds(&[(1, 3), (2, 6)]), "the second restart came after the loss");
        assert!(!holds(&[(1, 0), (2, 1)]), "the keyspace had a quorum after both restarts");
    }

    #[test]
    fn a_replica_that_could_be_given_up_counts_beside_one_that_restarted() {
        let holds = |restarts: &[(u8, u64)], absent: &[u8], seconds: [u64; 2]| {
            // The last write is sent in second 2, and the keyspace is seen empty in second 5.
            let mut history = history(&[(Some(0), 1), (Some(0), 2), (None, 0)], 1, restarts);
            history.calls.values_mut().flatten().for_each(|call| call.increments = call.value > 0);
            let start = history.calls[&Some(0)][0].sent;
            let [from, until] = seconds.map(|second| start + Duration::from_secs(second));
            let absence = |&host: &u8| Absence { host: Ipv4Addr::new(10, 0, 0, host), from, until };
            history.outages.absences = absent.iter().map(absence).collect();
            MemoryOnly::check(&history).is_ok()
        };
        assert!(holds(&[(1, 3)], &[2], [1, 9]));
        assert!(holds(&[(1, 0)], &[2], [3, 4]), "the first may not have had its vote back");
        assert!(!holds(&[], &[1, 2], [3, 9]), "no replica restarted");
        assert!(!holds(&[(1, 3)], &[1], [3, 9]), "the other two were a majority");
        assert!(!holds(&[(1, 3)], &[2], [6, 9]), "it was given up too early");
        assert!(!holds(&[(1, 3)], &[2], [0, 1]), "it was back before the last write");
    }

    #[test]
    fn only_a_whole_and_reported_loss_is_accepted() {
        let (old, new) = (Some(0), Some(5));
        assert!(holds(&[(None, 0), (old, 2), (None, 0), (new, 1)], 1));
        assert!(!holds(&[(old, 2), (new, 1)], 0), "a loss was not reported");
        assert!(!holds(&[(old, 2), (None, 0)], 0), "the last loss was not reported");
        assert!(!holds(&[(old, 2), (old, 1)], 1), "only the latest write was lost");
        assert!(!holds(&[(old, 2), (new, 1), (old, 2)], 2), "the old data came back");
    }
}
