//! A keyspace with `--durability none`. It may lose everything, but only all at once, and it must say so.
//!
//! The first write to an empty keyspace names its *generation*, and every write increments a counter.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::redis::Connection;
use cluster::wait::eventually;
use cluster::{Client, Cluster};

use super::counter::{CounterCall, check_counter};
use crate::target::locked;
use crate::{Target, Workload, net};

const PAUSE: Duration = Duration::from_millis(150);

/// Writers and a reader of the keyspace with this name, which has one shard.
pub struct MemoryOnly {
    keyspace: &'static str,
    admin: Client,
}

/// The answered calls, and what the cluster has admitted.
#[derive(Debug, Default)]
pub struct Generations {
    /// By the generation that each saw; `None` is an empty keyspace.
    calls: BTreeMap<Option<u64>, Vec<CounterCall>>,
    increments_sent: u64,
    times_emptied: u64,
}

impl MemoryOnly {
    /// Asks the first member of `cluster` how often the keyspace was emptied.
    pub fn new(keyspace: &'static str, cluster: &Cluster) -> MemoryOnly {
        MemoryOnly { keyspace, admin: cluster.althing(0) }
    }

    fn times_emptied(&self) -> anyhow::Result<u64> {
        let shown = self.admin.json(&format!("keyspace show {} --json", self.keyspace))?;
        ensure!(shown["options"]["durability"] == "none", "the keyspace is {shown}");
        Ok(shown["options"]["times-emptied"].as_str().unwrap_or("0").parse()?)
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
            locked(&history).calls.entry(generation).or_default().push(call);
            anyhow::Ok(())
        };
        let keyspace = self.keyspace;
        std::thread::scope(|scope| {
            for is_write in [true, true, false] {
                let call = &call;
                scope.spawn(move || cluster.client(keyspace, PAUSE, net::redis, |it| call(it, is_write)));
            }
        });
        cluster.read_everywhere(keyspace, |member| call(&mut net::redis(member)?, false))?;
        let (calls, times_emptied) =
            (std::mem::take(&mut locked(&history).calls), eventually(|| self.times_emptied())?);
        Ok(Generations { calls, increments_sent: increments.into_inner(), times_emptied })
    }

    fn check(Generations { calls, increments_sent, times_emptied }: &Generations) -> anyhow::Result<String> {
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

    /// Calls one after the other, each with the generation and the counter that it saw.
    fn holds(seen: &[(Option<u64>, u64)], times_emptied: u64) -> bool {
        let (mut history, start) =
            (Generations { increments_sent: 9, times_emptied, ..Default::default() }, Instant::now());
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
        MemoryOnly::check(&history).is_ok()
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
