//! Redis clients read a large value, and leave a frozen member with commands still to run. Then the master moves, and stops.

use std::io::{self, Write};
use std::net::Shutdown;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::wait::eventually;
use operator::Machines;
use rustix::process::Signal;
use workloads::net;

use super::{ARRIVAL, large_value, lead, leases, pause, planned_stop, while_cut_off, with_slow_disks};
use crate::scenario::await_replicas;
use crate::site::Site;

pub const KEYSPACE: &str = "raced";

/// It exceeds the budget of a script that runs in the log.
const LONG_SCRIPT: &str = "redis.call('incr', 'a') for i = 1, 1000000 do end redis.call('incr', 'b')";
const SLOW_SYNC: Duration = Duration::from_millis(1500);
/// Less than the rest of a hold that nobody ends.
const WRITE_LIMIT: Duration = Duration::from_millis(1200);
/// A leader without followers has stepped down by then. It does not call itself cut off yet, even if the next election takes two rounds.
const SHORT_ELECTION: Duration = Duration::from_secs(2);
/// Longer than a request may take, so the member closes the connections itself.
const LONG_ELECTION: Duration = Duration::from_secs(20);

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
    leave_while_served(site)?;
    leave_while_popping(site)?;
    leave_behind_a_pop(site)?;
    leave_while_tracking(site)?;
    leave_without_leader(site)?;
    write_unanswered_while_cut_off(site)?;
    leases::read_after_pause(site, KEYSPACE, &|port, key, value| {
        net::redis(port)?.call(&format!("set {key} {value}")).map(drop)
    })?;
    move_master(site)?;
    planned_stop::stop_master(site, KEYSPACE)?;
    Ok("each member sent a large value whole, and dropped the work of clients that had left".to_owned())
}

/// A worker closes its side while a job for it is on its way through the log.
fn leave_while_served(site: &Site) -> anyhow::Result<()> {
    let port = site.cluster.addresses(KEYSPACE)[0];
    let (mut worker, mut producer) = (net::connect(port)?, net::redis(port)?);
    worker.write_all(b"blpop served 0\r\n")?;
    sleep(5 * ARRIVAL);
    let reply = with_slow_disks(site, &site.cluster.running(), 3 * ARRIVAL, || {
        producer.send_lines(&["lpush served job"])?;
        sleep(ARRIVAL);
        worker.shutdown(Shutdown::Write)?;
        anyhow::Ok(io::read_to_string(worker)?)
    })?;
    ensure!(producer.read_text()? == "1", "a job was refused");
    let left = producer.call("llen served")?;
    ensure!(reply.contains("job") == (left == "0"), "a worker got {reply:?}, and {left} jobs are left");
    Ok(())
}

/// Workers leave while their pops are on their way through the log. One has waited for its job, and the others have found theirs.
fn leave_while_popping(site: &Site) -> anyhow::Result<()> {
    let port = site.cluster.addresses(KEYSPACE)[0];
    let mut producer = net::redis(port)?;
    let mut workers = [net::connect(port)?, net::connect(port)?, net::connect(port)?];
    producer.call("rpush found a b c")?;
    producer.call("zadd ranked 1.5 a")?;
    workers[0].write_all(b"blpop awaited 0\r\n")?;
    sleep(5 * ARRIVAL);
    with_slow_disks(site, &site.cluster.running(), 3 * ARRIVAL, || {
        producer.send_lines(&["lpush awaited job"])?;
        workers[1].write_all(b"blmpop 0 1 found right count 2\r\n")?;
        workers[2].write_all(b"bzpopmin ranked 0\r\n")?;
        sleep(ARRIVAL);
        drop(workers);
        producer.read_text()
    })?;
    sleep(Duration::from_secs(3));
    for (read, expected) in
        [("lrange awaited 0 -1", "job"), ("lrange found 0 -1", "a b c"), ("zscore ranked a", "1.5")]
    {
        let found = producer.call(read)?;
        ensure!(found == expected, "after its worker had left, {read} is {found:?} instead of {expected:?}");
    }
    Ok(())
}

/// Workers leave with a write pipelined behind their pops. One has found its jobs, and the other's time is up while its job is in the log.
fn leave_behind_a_pop(site: &Site) -> anyhow::Result<()> {
    let port = site.cluster.addresses(KEYSPACE)[0];
    let mut producer = net::redis(port)?;
    let mut workers = [net::connect(port)?, net::connect(port)?];
    producer.call("rpush ready a b c")?;
    let timeout = 6 * ARRIVAL;
    workers[0].write_all(format!("blpop late {}\r\nset behind 1\r\n", timeout.as_secs_f64()).as_bytes())?;
    sleep(timeout - ARRIVAL);
    with_slow_disks(site, &site.cluster.running(), 5 * ARRIVAL, || {
        producer.send_lines(&["lpush late job"])?;
        workers[1].write_all(b"blpop ready 0\r\nblpop ready 0\r\nset behind 1\r\nllen ready\r\n")?;
        sleep(3 * ARRIVAL);
        drop(workers);
        producer.read_text()
    })?;
    sleep(Duration::from_secs(3));
    let lists = [producer.call("lrange late 0 -1")?, producer.call("lrange ready 0 -1")?];
    ensure!(lists == ["job", "a b c"], "after workers with pipelines had left, their lists are {lists:?}");
    Ok(())
}

/// Workers that track their lists leave while their pops are in the log. Invalidations follow the replies. One has waited for its job.
fn leave_while_tracking(site: &Site) -> anyhow::Result<()> {
    let port = site.cluster.addresses(KEYSPACE)[0];
    let mut producer = net::redis(port)?;
    let mut workers = [net::connect(port)?, net::connect(port)?];
    producer.call("rpush cached a b")?;
    for worker in &mut workers {
        worker.write_all(b"hello 3\r\nclient tracking on\r\nllen cached\r\nllen tracked\r\n")?;
    }
    workers[0].write_all(b"blpop tracked 0\r\n")?;
    sleep(5 * ARRIVAL);
    with_slow_disks(site, &site.cluster.running(), 3 * ARRIVAL, || {
        producer.send_lines(&["lpush tracked job"])?;
        workers[1].write_all(b"blpop cached 0\r\n")?;
        sleep(ARRIVAL);
        drop(workers);
        producer.read_text()
    })?;
    sleep(Duration::from_secs(3));
    let lists = [producer.call("lrange tracked 0 -1")?, producer.call("lrange cached 0 -1")?];
    ensure!(lists == ["job", "a b"], "after workers with tracking had left, their lists are {lists:?}");
    Ok(())
}

/// Pops are in the log when the leader is lost, and commit after their connections have ended.
fn leave_without_leader(site: &Site) -> anyhow::Result<()> {
    let hosts = eventually(|| site.cluster.voters(KEYSPACE, 0))?.concat();
    // Each host has a turn, since it is not known to which of them the other members forward.
    for leader in &hosts {
        let others = site.cluster.running().into_iter().filter(|node| !hosts.contains(node));
        let nodes = Vec::from_iter(others.chain([*leader]));
        pop_before_election(site, *leader, &nodes, SHORT_ELECTION)?;
    }
    pop_before_election(site, hosts[0], &hosts[..1], LONG_ELECTION)
}

/// The workers use the ports of `nodes`, and leave at the end of the `election`, unless the member has closed their connections by then.
fn pop_before_election(
    site: &Site,
    leader: usize,
    nodes: &[usize],
    election: Duration,
) -> anyhow::Result<()> {
    let ports = site.cluster.addresses(KEYSPACE);
    let mut followers = eventually(|| site.cluster.voters(KEYSPACE, 0))?.concat();
    followers.retain(|host| *host != leader);
    let signal_followers = |signal| followers.iter().try_for_each(|host| site.signal(*host, signal));
    lead(site, leader, KEYSPACE)?;
    let mut workers = Vec::new();
    let mut expected = Vec::new();
    for node in nodes {
        for (pop, name) in [
            ("blpop KEY 0\r\n", "lone"),
            ("brpop KEY 0\r\nblmpop 0 1 KEY right count 2\r\n", "pipelined"),
            ("incr KEY-count\r\nblpop KEY 0\r\n", "after-write"),
            ("blpop KEY 0\r\nincr KEY-count\r\n", "before-write"),
        ] {
            let key = format!("{name}-at-{node}-under-{leader}-for-{}", election.as_secs());
            eventually(|| net::redis(ports[*node])?.call(&format!("del {key}")))?;
            let mut worker = net::redis(ports[*node])?;
            worker.call(&format!("rpush {key} sent a b c d"))?;
            // This reply is sent, so its element must stay away.
            worker.call(&format!("blpop {key} 0"))?;
            workers.push((worker, pop.replace("KEY", &key)));
            expected.push(key);
        }
    }
    with_slow_disks(site, &site.cluster.running(), 3 * ARRIVAL, || {
        for (worker, pops) in &mut workers {
            worker.send_lines(&Vec::from_iter(pops.lines()))?;
        }
        sleep(ARRIVAL);
        signal_followers(Signal::STOP)
    })?;
    sleep(election);
    drop(workers);
    sleep(3 * ARRIVAL);
    signal_followers(Signal::CONT)?;
    await_replicas(&site.admin())?;
    // The lists are also whole before the pops commit.
    eventually(|| net::redis(ports[leader])?.call("incr elections"))?;
    sleep(Duration::from_secs(5));
    let mut wrong = Vec::new();
    for key in expected {
        let found = eventually(|| net::redis(ports[leader])?.call(&format!("lrange {key} 0 -1")))?;
        if found != "a b c d" {
            wrong.push(format!("{key} is {found:?}"));
        }
    }
    ensure!(wrong.is_empty(), "after workers had left during an election, {}", wrong.join(", "));
    Ok(())
}

/// A client that has turned its replies off cannot be refused, so its writes wait for the quorum.
fn write_unanswered_while_cut_off(site: &Site) -> anyhow::Result<()> {
    let host = eventually(|| site.cluster.voters(KEYSPACE, 0))?.concat()[0];
    let port = site.cluster.addresses(KEYSPACE)[host];
    let mut writer = net::connect(port)?;
    writer.write_all(b"client reply off\r\n")?;
    while_cut_off(site, host, || {
        (0..3).try_for_each(|_| {
            sleep(5 * ARRIVAL);
            Ok(writer.write_all(b"incr unanswered\r\n")?)
        })
    })?;
    eventually(|| {
        let count = net::redis(port)?.call("get unanswered")?;
        ensure!(count == "3", "{count} of 3 writes without a reply have run after a loss of the quorum");
        Ok(())
    })
}

/// One worker leaves soon after Sentinel has named another master, and reads nothing more. Its job must go to the worker that stays.
fn move_master(site: &Site) -> anyhow::Result<()> {
    await_replicas(&site.admin())?;
    let ports = site.cluster.addresses(KEYSPACE);
    let hosts = eventually(|| site.cluster.voters(KEYSPACE, 0))?.concat();
    let [old, new, ..] = hosts[..] else { anyhow::bail!("a leader move needs two replicas") };
    lead(site, old, KEYSPACE)?;
    let mut sentinel = net::redis(ports[new])?;
    eventually(|| {
        let named = sentinel.call(&format!("sentinel get-master-addr-by-name {KEYSPACE}"))?;
        ensure!(named.starts_with(&format!("{} ", ports[old].ip())), "Sentinel names {named}");
        Ok(())
    })?;
    sentinel.call("subscribe +switch-master")?;
    let mut leaving = net::connect(ports[old])?;
    leaving.write_all(b"blpop moved 0\r\n")?;
    sleep(ARRIVAL);
    let mut staying = net::redis(ports[old])?;
    staying.send_lines(&["blpop moved 0"])?;
    sleep(ARRIVAL);
    lead(site, new, KEYSPACE)?;
    sentinel.read_text()?;
    net::redis(ports[new])?.call("lpush moved job")?;
    sleep(ARRIVAL);
    drop(leaving);
    let reply = staying.read_text().context("the old master popped a job for a worker that was leaving")?;
    ensure!(reply == "moved job", "the worker that stayed got {reply:?}");
    Ok(())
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
