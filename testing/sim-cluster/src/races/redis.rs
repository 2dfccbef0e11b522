//! Redis clients read a large value, and leave a frozen member with commands still to run.

use std::io::{self, Write};
use std::net::Shutdown;
use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use cluster::wait::eventually;
use rustix::process::Signal;
use workloads::net;

use super::{ARRIVAL, large_value, pause, with_slow_disks};
use crate::site::Site;

pub const KEYSPACE: &str = "raced";

/// It exceeds the budget of a script that runs in the log.
const LONG_SCRIPT: &str = "redis.call('incr', 'a') for i = 1, 1000000 do end redis.call('incr', 'b')";
const SLOW_SYNC: Duration = Duration::from_millis(1500);
/// Less than the rest of a hold that nobody ends.
const WRITE_LIMIT: Duration = Duration::from_millis(1200);

pub fn check(site: &mut Site) -> anyhow::Result<String> {
    let ports = site.cluster.addresses(KEYSPACE);
    let value = large_value(2200 << 10);
    eventually(|| net::redis(ports[0])?.call(&format!("set large {value}")))?;
    for node in site.cluster.running() {
        let found = eventually(|| net::redis(ports[node])?.call("get large"))?;
        ensure!(found == value, "{} answers with another value, of {} bytes", ports[node], found.len());
        leave_pipelines(site, node)?;
        leave_script(site, node)?;
    }
    Ok("each member sent a large value whole, and dropped the work of clients that had left".to_owned())
}

/// Each write stands behind a command that blocks. At a follower, a read before that command still waits for the leader.
fn leave_pipelines(site: &Site, node: usize) -> anyhow::Result<()> {
    let port = site.cluster.addresses(KEYSPACE)[node];
    let send = |first: &str| {
        let mut stream = net::connect(port)?;
        stream.write_all(format!("{first}blpop nothing 0.5\r\nset order late\r\n").as_bytes())?;
        anyhow::Ok(stream)
    };
    let others = Vec::from_iter(site.cluster.running().into_iter().filter(|other| *other != node));
    let signal_others = |signal| others.iter().try_for_each(|other| site.signal(*other, signal));
    let blocked = send("")?;
    sleep(ARRIVAL);
    signal_others(Signal::STOP)?;
    let streams = [blocked, send("watch order\r\n")?, send("xread streams events 0\r\n")?];
    pause(site, node, || {
        streams.iter().try_for_each(|stream| stream.shutdown(Shutdown::Write))?;
        signal_others(Signal::CONT)
    })?;
    for mut stream in streams {
        io::copy(&mut stream, &mut io::sink()).ok(); // or it is reset
    }
    sleep(Duration::from_secs(1));
    let order = eventually(|| net::redis(port)?.call("get order"))?;
    ensure!(order == "nil", "{port} ran a write whose client had left during its pause");
    Ok(())
}

fn leave_script(site: &Site, node: usize) -> anyhow::Result<()> {
    let port = site.cluster.addresses(KEYSPACE)[node];
    let mut leaving = net::redis(port)?;
    with_slow_disks(site, &site.cluster.running(), SLOW_SYNC, || {
        leaving.send([vec!["eval", LONG_SCRIPT, "0"]])?;
        pause(site, node, || {
            drop(leaving);
            Ok(())
        })
    })?;
    sleep(SLOW_SYNC);
    let began = sim_env::now();
    eventually(|| net::redis(port)?.call("incr after"))?;
    let took = sim_env::now() - began;
    ensure!(took < WRITE_LIMIT, "a script whose client had left {port} held a write up for {took:?}");
    let both = eventually(|| net::redis(port)?.call("mget a b"))?;
    ensure!(both.split_once(' ').is_some_and(|(a, b)| a == b), "half of a script has run: {both}");
    Ok(())
}
