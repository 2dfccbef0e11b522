//! What clients do while members are killed, and what must hold of it afterwards.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;

use cluster::redis::Connection;

const PIPELINE_LEN: u64 = 8;
const LOCK_TTL: Duration = Duration::from_secs(2);

/// Leaders stamp entries with the wall clock, in milliseconds, and the test measures with the monotonic one.
const CLOCK_SLACK: Duration = Duration::from_millis(50);

/// An acknowledged `INCR` or `GET` of the counter.
#[derive(Clone, Copy, Debug)]
struct CounterCall {
    sent: Instant,
    answered: Instant,
    increments: bool,
    value: u64,
}

/// When a client was entitled to believe that it held the lock.
#[derive(Clone, Copy, Debug)]
struct Holding {
    from: Instant,
    until: Instant,
}

/// What clients saw.
#[derive(Default)]
pub(super) struct History {
    next_number: AtomicU64,
    increments_sent: AtomicU64,
    counter: Mutex<Vec<CounterCall>>,
    pushed: Mutex<Vec<u64>>,
    stream_ids: Mutex<Vec<String>>,
    holdings: Mutex<Vec<Holding>>,
}

pub(super) type Workload = fn(&History, &mut Connection) -> anyhow::Result<()>;

/// The pipeline has a single client, so that its numbers are sent in order.
pub(super) const WORKLOADS: [Workload; 8] =
    [increment, increment, read_counter, push_pipeline, add_entry, lock_by_set, lock_by_set, lock_by_watch];

fn record<T>(list: &Mutex<Vec<T>>, item: T) {
    list.lock().expect("no client panics").push(item);
}

fn recorded<T: Clone>(list: &Mutex<Vec<T>>) -> Vec<T> {
    list.lock().expect("no client panics").clone()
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
    (first..first + PIPELINE_LEN)
        .try_for_each(|number| connection.read_text().map(|_| record(&history.pushed, number)))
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

impl History {
    /// How often the slowest kind of client has been answered.
    pub(super) fn progress(&self) -> usize {
        [recorded(&self.counter).len(), recorded(&self.pushed).len(), recorded(&self.stream_ids).len()]
            .into_iter()
            .min()
            .unwrap_or(0)
    }

    /// Checks the history against what a member holds now, and describes it.
    pub(super) fn check(&self, connection: &mut Connection) -> anyhow::Result<String> {
        read_counter(self, connection)?;
        let (counter, pushed, ids, holdings) = (
            recorded(&self.counter),
            recorded(&self.pushed),
            recorded(&self.stream_ids),
            recorded(&self.holdings),
        );
        check_counter(&counter, self.increments_sent.load(Ordering::SeqCst))?;
        let sequence = connection
            .call("lrange sequence 0 -1")?
            .split(' ')
            .map(str::parse)
            .collect::<Result<Vec<u64>, _>>()?;
        check_sequence(&sequence, &pushed)?;
        let stream = connection.call("xrange events - +")?;
        let stored: BTreeSet<_> = stream.split(' ').collect();
        ensure!(ids.iter().all(|id| stored.contains(id.as_str())), "an acknowledged stream entry is lost");
        check_holdings(holdings.clone())?;
        Ok(format!(
            "{} counter calls, {} pipelined pushes, {} stream entries, {} lock holdings",
            counter.len(),
            pushed.len(),
            ids.len(),
            holdings.len()
        ))
    }
}

/// A counter's history is linearizable if no two increments return the same value, no call sees less than one that was answered before it
/// was sent, and no value exceeds the increments that were sent.
fn check_counter(calls: &[CounterCall], increments_sent: u64) -> anyhow::Result<()> {
    let mut values = BTreeSet::new();
    for call in calls {
        ensure!(!call.increments || values.insert(call.value), "two increments returned {}", call.value);
        ensure!(
            call.value <= increments_sent,
            "the counter is {} after {increments_sent} increments",
            call.value
        );
        let seen = calls
            .iter()
            .filter(|earlier| earlier.answered < call.sent)
            .map(|earlier| earlier.value)
            .max()
            .unwrap_or(0);
        ensure!(
            call.value >= seen + u64::from(call.increments),
            "{call:?} began after the counter was seen at {seen}"
        );
    }
    Ok(())
}

/// Of each pipeline, a prefix is stored, in order, and it holds what was acknowledged.
fn check_sequence(stored: &[u64], acknowledged: &[u64]) -> anyhow::Result<()> {
    let mut seen = BTreeSet::new();
    for number in stored {
        ensure!(
            number % PIPELINE_LEN == 0 || seen.contains(&(number - 1)),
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
    fn the_checks_notice_what_a_lossy_failover_causes() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let call =
            |ms, increments, value| CounterCall { sent: at(ms), answered: at(ms + 1), increments, value };
        assert!(check_counter(&[call(0, true, 1), call(2, false, 1), call(4, true, 2)], 2).is_ok());
        assert!(check_counter(&[call(0, true, 1), call(2, false, 0)], 2).is_err(), "a stale read");
        assert!(check_counter(&[call(0, true, 1), call(0, true, 1)], 2).is_err(), "a lost update");
        assert!(check_counter(&[call(0, true, 2)], 1).is_err(), "a repeated write");

        assert!(check_sequence(&[0, 1, 8, 2], &[0, 1, 8]).is_ok());
        assert!(check_sequence(&[1, 0], &[]).is_err(), "reordered");
        assert!(check_sequence(&[0], &[0, 1]).is_err(), "lost");

        let holding = |from, until| Holding { from: at(from), until: at(until) };
        assert!(check_holdings(vec![holding(0, 5), holding(5, 9)]).is_ok());
        assert!(check_holdings(vec![holding(4, 9), holding(0, 5)]).is_err());
    }
}
