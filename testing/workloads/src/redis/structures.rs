//! A counter, a pipelined list, a stream and a lock in a Redis keyspace with one shard.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};

use cluster::redis::{Connection, Reply};
use types::sync::lock;

use super::counter::{CounterCall, check_counter};
use crate::{Target, Workload, net};

const PIPELINE_LEN: u64 = 8;
const LOCK_TTL: Duration = Duration::from_secs(2);

/// Leaders stamp entries with the wall clock, in milliseconds, and the test measures with the monotonic one.
const CLOCK_SLACK: Duration = Duration::from_millis(50);

/// The workload.
pub struct Structures {
    /// The name of the keyspace, which has a port.
    pub keyspace: &'static str,
    /// Between two operations of a client.
    pub pause: Duration,
}

/// When a client was entitled to believe that it held the lock.
#[derive(Clone, Copy, Debug)]
struct Holding {
    from: Instant,
    until: Instant,
}

/// What clients saw.
#[derive(Default)]
pub struct History {
    next_number: AtomicU64,
    increments_sent: AtomicU64,
    counter: Mutex<Vec<CounterCall>>,
    pushed: Mutex<Vec<u64>>,
    /// For lack of disk space or memory. As in Redis, the rest of such a pipeline may still run.
    refused: Mutex<Vec<u64>>,
    stream_ids: Mutex<Vec<String>>,
    holdings: Mutex<Vec<Holding>>,
    /// By member.
    found: Vec<Found>,
}

/// The list and the stream at the end.
struct Found {
    sequence: Vec<u64>,
    stream_ids: BTreeSet<String>,
}

type Operation = fn(&History, &mut Connection) -> anyhow::Result<()>;

/// The pipeline has a single client, so that its numbers are sent in order.
const CLIENTS: [Operation; 8] =
    [increment, increment, read_counter, push_pipeline, add_entry, lock_by_set, lock_by_set, lock_by_watch];

impl Workload for Structures {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let history = History::default();
        std::thread::scope(|scope| {
            for operation in CLIENTS {
                let history = &history;
                scope.spawn(move || {
                    cluster.client(self.keyspace, self.pause, net::redis, |it| operation(history, it))
                });
            }
        });
        let found = cluster.read_everywhere(self.keyspace, |address| {
            let mut connection = net::redis(address)?;
            read_counter(&history, &mut connection)?;
            let (list, stream) =
                (connection.call("lrange sequence 0 -1")?, connection.call("xrange events - +")?);
            let sequence = list.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
            Ok(Found { sequence, stream_ids: stream.split(' ').map(str::to_owned).collect() })
        })?;
        Ok(History { found, ..history })
    }

    fn check(history: &History) -> anyhow::Result<String> {
        let (counter, pushed) = (recorded(&history.counter), recorded(&history.pushed));
        let (ids, holdings) = (recorded(&history.stream_ids), recorded(&history.holdings));
        check_counter(&counter, history.increments_sent.load(Ordering::SeqCst))?;
        for found in &history.found {
            check_sequence(&found.sequence, &pushed, &recorded(&history.refused))?;
            ensure!(
                ids.iter().all(|id| found.stream_ids.contains(id)),
                "an acknowledged stream entry is lost"
            );
        }
        check_holdings(holdings.clone())?;
        Ok(format!(
            "nothing lost or out of order in {} counter calls, {} pipelined pushes, {} stream entries, {} lock holdings",
            counter.len(),
            pushed.len(),
            ids.len(),
            holdings.len()
        ))
    }
}

fn record<T>(list: &Mutex<Vec<T>>, item: T) {
    lock(list).push(item);
}

fn recorded<T: Clone>(list: &Mutex<Vec<T>>) -> Vec<T> {
    lock(list).clone()
}

fn call_counter(history: &History, connection: &mut Connection, increments: bool) -> anyhow::Result<()> {
    let sent = Instant::now();
    let value =
        connection.call(if increments { "incr counter" } else { "get counter" })?.parse().unwrap_or(0);
    record(&history.counter, CounterCall { sent, answered: Instant::now(), increments, value });
    Ok(())
}

fn increment(history: &History, connection: &mut Connection) -> anyhow::Result<()> {
    history.increments_sent.fetch_add(1, Ordering::SeqCst);
    call_counter(history, connection, true)
}

fn read_counter(history: &History, connection: &mut Connection) -> anyhow::Result<()> {
    call_counter(history, connection, false)
}

/// Each push is a write of its own, so a pipeline may become several batches. Its numbers are `pipeline * PIPELINE_LEN + position`.
fn push_pipeline(history: &History, connection: &mut Connection) -> anyhow::Result<()> {
    let first = history.next_number.fetch_add(1, Ordering::SeqCst) * PIPELINE_LEN;
    (first..first + PIPELINE_LEN)
        .try_for_each(|number| connection.send_lines(&[format!("rpush sequence {number}")]))?;
    let mut refusal = None;
    for number in first..first + PIPELINE_LEN {
        match connection.read()? {
            Reply::Error(error) if error.starts_with("OOM") => {
                record(&history.refused, number);
                refusal = Some(error);
            }
            Reply::Error(error) => bail!(error),
            _ => record(&history.pushed, number),
        }
    }
    refusal.map_or(Ok(()), |error| bail!(error))
}

fn add_entry(history: &History, connection: &mut Connection) -> anyhow::Result<()> {
    record(&history.stream_ids, connection.call("xadd events * kind test")?);
    Ok(())
}

fn lock_by_set(history: &History, connection: &mut Connection) -> anyhow::Result<()> {
    let (token, sent) = (history.next_number.fetch_add(1, Ordering::SeqCst).to_string(), Instant::now());
    let is_granted = connection.call(&format!("set lock {token} nx px {}", LOCK_TTL.as_millis()))? == "OK";
    if is_granted { hold(history, connection, &token, sent) } else { Ok(()) }
}

fn lock_by_watch(history: &History, connection: &mut Connection) -> anyhow::Result<()> {
    let (token, sent) = (history.next_number.fetch_add(1, Ordering::SeqCst).to_string(), Instant::now());
    connection.call("watch lock")?;
    if connection.call("exists lock")? == "1" {
        return connection.call("unwatch").map(drop);
    }
    connection.send_lines(&[
        "multi",
        &format!("setnx lock {token}"),
        &format!("expire lock {}", LOCK_TTL.as_secs()),
        "exec",
    ])?;
    let replies = (0..4).map(|_| connection.read_text()).collect::<anyhow::Result<Vec<_>>>()?;
    if replies[3] == "1 1" { hold(history, connection, &token, sent) } else { Ok(()) }
}

fn hold(history: &History, connection: &mut Connection, token: &str, sent: Instant) -> anyhow::Result<()> {
    const RELEASE: &str =
        "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end";
    let from = Instant::now();
    std::thread::sleep(Duration::from_millis(20));
    let until = Instant::now().min(sent + LOCK_TTL - CLOCK_SLACK);
    if from < until {
        record(&history.holdings, Holding { from, until });
    }
    connection.send([vec!["eval", RELEASE, "1", "lock", token]])?;
    connection.read_text().map(drop)
}

/// Of the pushes of each pipeline that were not refused, a prefix is stored, in order, and it holds what was acknowledged.
fn check_sequence(stored: &[u64], acknowledged: &[u64], refused: &[u64]) -> anyhow::Result<()> {
    let mut seen = BTreeSet::new();
    for number in stored {
        ensure!(!refused.contains(number), "push {number} ran although it was refused");
        let previous = (number - number % PIPELINE_LEN..*number).rfind(|earlier| !refused.contains(earlier));
        ensure!(
            previous.is_none_or(|previous| seen.contains(&previous)),
            "push {number} ran before the one that was sent before it"
        );
        ensure!(seen.insert(*number), "push {number} ran twice");
    }
    let lost: Vec<_> = acknowledged.iter().filter(|number| !seen.contains(number)).collect();
    ensure!(lost.is_empty(), "acknowledged pushes are lost: {lost:?}");
    Ok(())
}

fn check_holdings(mut holdings: Vec<Holding>) -> anyhow::Result<()> {
    ensure!(!holdings.is_empty(), "nobody ever held the lock");
    holdings.sort_by_key(|holding| holding.from);
    holdings.windows(2).try_for_each(|pair| {
        ensure!(pair[0].until <= pair[1].from, "the lock had two holders: {pair:?}");
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_stream_entry_is_rejected() {
        let check = |stored: &str| {
            let found = Found { sequence: Vec::new(), stream_ids: [stored.to_owned()].into() };
            let history = History { found: vec![found], ..History::default() };
            record(&history.stream_ids, "1-0".to_owned());
            record(&history.holdings, Holding { from: Instant::now(), until: Instant::now() });
            Structures::check(&history)
        };
        assert!(check("1-0").is_ok());
        assert!(check("2-0").is_err());
    }

    #[test]
    fn the_checks_notice_what_a_lossy_failover_causes() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let call =
            |ms, increments, value| CounterCall { sent: at(ms), answered: at(ms + 1), increments, value };
        assert!(check_counter(&[call(0, true, 1), call(2, false, 1), call(4, true, 2)], 2).is_ok());
        assert!(check_counter(&[call(0, true, 1), call(2, false, 0)], 2).is_err(), "a stale read");
        assert!(check_counter(&[call(0, true, 1), call(0, true, 1)], 2).is_err(), "a lost update");
        assert!(check_counter(&[call(0, true, 2)], 1).is_err(), "a repeated write");

        assert!(check_sequence(&[0, 1, 8, 2], &[0, 1, 8], &[]).is_ok());
        assert!(check_sequence(&[0, 2], &[0, 2], &[1]).is_ok());
        assert!(check_sequence(&[2, 0], &[], &[1]).is_err(), "reordered around a refusal");
        assert!(check_sequence(&[0], &[], &[0]).is_err(), "refused, but stored");
        assert!(check_sequence(&[1, 0], &[], &[]).is_err(), "reordered");
        assert!(check_sequence(&[0], &[0, 1], &[]).is_err(), "lost");

        let holding = |from, until| Holding { from: at(from), until: at(until) };
        assert!(check_holdings(vec![holding(0, 5), holding(5, 9)]).is_ok());
        assert!(check_holdings(vec![holding(4, 9), holding(0, 5)]).is_err());
    }
}
