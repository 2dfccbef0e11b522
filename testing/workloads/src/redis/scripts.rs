//! Lua scripts that increment two keys together, beside scripts that write and then loop for ever or run out of memory.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use cluster::redis::{Connection, Reply};
use cluster::wait::eventually;
use types::sync::lock;

use super::counter::{CounterCall, check_counter};
use crate::{Target, Workload, net};

const PAUSE: Duration = Duration::from_millis(300);

/// One operation in this many is a costly script. It has no common factor with a client's round through the members.
const COSTLY_EVERY: u64 = 17;

const SHORT: &str = "return {redis.call('incr', 'a'), redis.call('incr', 'b')}";
/// Runs beside the log.
const READING: &str = "return redis.call('mget', 'a', 'b')";
/// Exceeds the budget of a script that runs in the log.
const LONG: &str =
    "local a = redis.call('incr', 'a') for i = 1, 1000000 do end return {a, redis.call('incr', 'b')}";
/// It compares strings because that takes time under simulation, where an empty loop would stop the clock. Each comparison
/// switches threads there, so they are long and few.
const ENDLESS: &str =
    "redis.call('incr', 'a') local s = ('a'):rep(100) while s <= s do for i = 1, 300 do end end";
/// Grows a string fiftyfold at each step, so it goes from 6 MB to beyond the memory limit before anybody can kill it.
const GREEDY: &str = "redis.call('incr', 'a')
    local grow, s = loadstring('local s = ... return s' .. ('..s'):rep(49)), 'x' while true do s = grow(s) end";

/// The workload, in a keyspace of its own with this name. The cluster's version must have scripts that can be killed.
pub struct Scripts(pub &'static str);

/// What the clients were told.
#[derive(Default)]
pub struct History {
    increments_sent: u64,
    /// Each call on the first key, with the second key's value.
    calls: Vec<(CounterCall, u64)>,
    killed: u64,
    out_of_memory: u64,
}

impl Workload for Scripts {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        eventually(|| net::redis(cluster.addresses(self.0)[0])?.call("config set busy-reply-threshold 200"))?;
        let (history, mut sent) = (Mutex::new(History::default()), 0_u64);
        std::thread::scope(|scope| {
            scope.spawn(|| cluster.client(self.0, PAUSE, net::redis, |it| increment(it, SHORT, &history)));
            scope.spawn(|| cluster.client(self.0, PAUSE, net::redis, |it| kill_and_read(it, &history)));
            // It never writes, so nothing but a read barrier keeps its member up to date.
            scope.spawn(|| cluster.client(self.0, PAUSE, net::redis, |it| read_by_script(it, &history)));
            cluster.client(self.0, PAUSE, net::redis, |connection| {
                sent += 1;
                match (sent % COSTLY_EVERY, sent / COSTLY_EVERY % 3) {
                    (1, 0) => fail(connection, GREEDY, &history),
                    (1, 1) => fail(connection, ENDLESS, &history),
                    (1, _) => increment(connection, LONG, &history),
                    _ => increment(connection, SHORT, &history),
                }
            });
        });
        cluster.read_everywhere(self.0, |address| kill_and_read(&mut net::redis(address)?, &history))?;
        Ok(history.into_inner()?)
    }

    fn check(history: &History) -> anyhow::Result<String> {
        let History { increments_sent, calls, killed, out_of_memory } = history;
        for (call, second) in calls {
            ensure!(
                call.value == *second,
                "half of a script took effect: the keys are {} and {second}",
                call.value
            );
        }
        ensure!(calls.iter().any(|(call, _)| call.increments), "no script was acknowledged");
        check_counter(&calls.iter().map(|(call, _)| *call).collect::<Vec<_>>(), *increments_sent)?;
        Ok(format!(
            "{} calls are atomic and linearizable; {killed} scripts were killed, {out_of_memory} ran out of memory",
            calls.len()
        ))
    }
}

fn increment(connection: &mut Connection, script: &str, history: &Mutex<History>) -> anyhow::Result<()> {
    lock(history).increments_sent += 1;
    call(connection, vec!["eval", script, "2", "a", "b"], true, history)
}

fn read_by_script(connection: &mut Connection, history: &Mutex<History>) -> anyhow::Result<()> {
    call(connection, vec!["eval_ro", READING, "2", "a", "b"], false, history)
}

fn kill_and_read(connection: &mut Connection, history: &Mutex<History>) -> anyhow::Result<()> {
    connection.send_lines(&["script kill"])?;
    connection.read()?;
    call(connection, vec!["mget", "a", "b"], false, history)
}

fn call(
    connection: &mut Connection,
    command: Vec<&str>,
    increments: bool,
    history: &Mutex<History>,
) -> anyhow::Result<()> {
    let sent = Instant::now();
    connection.send([command])?;
    let reply = connection.read_text()?.replace("nil", "0");
    let Some((first, second)) = reply.split_once(' ') else { bail!("the reply is {reply:?}") };
    let call = CounterCall { sent, answered: Instant::now(), increments, value: first.parse()? };
    lock(history).calls.push((call, second.parse()?));
    Ok(())
}

fn fail(connection: &mut Connection, script: &str, history: &Mutex<History>) -> anyhow::Result<()> {
    connection.send([vec!["eval", script, "1", "a"]])?;
    match connection.read()? {
        Reply::Error(error) if error.contains("memory") => lock(history).out_of_memory += 1,
        Reply::Error(error) if error.contains("killed") => lock(history).killed += 1,
        reply => bail!(reply.flat()),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_a_killed_script_left_behind_is_rejected() {
        let check = |value| {
            let call =
                CounterCall { sent: Instant::now(), answered: Instant::now(), increments: true, value };
            Scripts::check(&History { increments_sent: 2, calls: vec![(call, 1)], ..History::default() })
        };
        assert!(check(1).is_ok());
        assert!(check(2).unwrap_err().to_string().contains("half of a script"));
    }
}
