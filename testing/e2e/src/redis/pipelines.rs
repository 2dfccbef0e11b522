//! Pipelines whose batch goes on past `SELECT` and blocking commands, and those that read large values.

use anyhow::ensure;
use cluster::Cluster;
use cluster::redis::Connection;
use cluster::tools::Althing;
use cluster::wait::{eventually, until};

use super::members;

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let cluster = members::start(althing, 1)?;
    one_entry(&mut cluster.redis("redis", 0)?)?;
    databases(&mut cluster.redis("redis", 0)?)?;
    behind_a_wait(&cluster)?;
    departure_behind_a_long_pipeline(&cluster)?;
    large_values(&mut cluster.redis("redis", 0)?)?;
    during_a_long_script(&cluster)?;
    println!(
        "redis: SELECT and BRPOP share their pipeline's entry, and nothing overtakes a command that waits"
    );
    Ok(())
}

/// The commands of one log entry see the same time.
fn one_entry(client: &mut Connection) -> anyhow::Result<()> {
    let commands = "lpush jobs a; brpop jobs 0; select 0; ".repeat(20);
    let replies = "1; jobs a; OK; ".repeat(20);
    send(client, &format!("setex first 900 1; {commands}setex last 900 1"))?;
    receive(client, &format!("OK; {replies}OK"))?;
    ensure!(client.call("pexpiretime first")? == client.call("pexpiretime last")?, "it took several entries");

    // More than is taken ahead at once.
    send(client, &format!("{}llen jobs", commands.repeat(5)))?;
    receive(client, &format!("{}0", replies.repeat(5)))
}

fn databases(client: &mut Connection) -> anyhow::Result<()> {
    send(
        client,
        "set db 0; select 1; set db 1; select 999; append db x; select 2; set db; get db; set db 2; select 1",
    )?;
    receive(client, "OK; OK; OK; ERR DB index; 2; OK; ERR wrong number; nil; OK; OK")?;
    send(client, "get db; select 2; get db; select 0; get db")?;
    receive(client, "1x; OK; 2; OK; 0")
}

fn behind_a_wait(cluster: &Cluster) -> anyhow::Result<()> {
    let mut worker = cluster.redis("redis", 0)?;
    let mut other = cluster.redis("redis", 0)?;
    send(
        &mut worker,
        "multi; incr n; exec; select 3; lpush q a; brpop q 0; brpop q 0; incr n; select 4; incr n",
    )?;
    receive(&mut worker, "OK; QUEUED; 1; OK; 1; q a")?;
    until("the worker waits", || Ok(other.info("blocked_clients")? == "1"))?;
    send(&mut other, "select 3; get n; lpush q b")?;
    receive(&mut other, "OK; nil; 1")?;
    receive(&mut worker, "q b; 1; OK; 1")?;

    send(&mut worker, "brpop q 0.01; lpush q c; brpop q 0; incr n")?;
    receive(&mut worker, "nil; 1; q c; 2")
}

/// The end of the stream comes behind more than the sockets hold.
fn departure_behind_a_long_pipeline(cluster: &Cluster) -> anyhow::Result<()> {
    let mut worker = cluster.redis("redis", 0)?;
    let mut other = cluster.redis("redis", 0)?;
    send(&mut worker, "blpop left 0")?;
    until("the worker waits", || Ok(other.info("blocked_clients")? == "1"))?;
    // On a thread, so that a member that stops reading fails the check instead of hanging it.
    std::thread::spawn(move || {
        let value = "x".repeat(1 << 20);
        (0..60).try_for_each(|_| worker.send([vec!["set", "unrun", &value]]))
    });
    until("its wait is withdrawn", || Ok(other.info("blocked_clients")? == "0"))?;
    send(&mut other, "rpush left job; llen left; exists unrun")?;
    receive(&mut other, "1; 1; 0")
}

/// They are more than the socket takes, so the value is changed while references to it wait to be sent.
fn large_values(client: &mut Connection) -> anyhow::Result<()> {
    let value = "0123456789".repeat(100_000);
    client.call(&format!("append large {value}"))?;
    let reads = "get large; strlen large; get; get none; mget none large none large; ".repeat(12);
    send(client, &format!("client reply skip; get large; {reads}client getname; setrange large 0 x"))?;
    for _ in 0..12 {
        ensure!(client.read_text()? == value, "a large value has changed on its way out");
        receive(client, "1000000; ERR wrong number; nil")?;
        let all = client.read_text()?;
        ensure!(all == format!("nil {value} nil {value}"), "MGET gives {}", all.replace(&value, "VALUE"));
    }
    receive(client, "nil; 1000000")
}

/// The shard refuses the whole batch. Later writes must still reach the selected database.
fn during_a_long_script(cluster: &Cluster) -> anyhow::Result<()> {
    let mut runner = cluster.redis("redis", 0)?;
    let mut client = cluster.redis("redis", 0)?;
    client.call("config set busy-reply-threshold 50")?;
    runner.send([vec!["eval", "redis.call('del', 'none') while true do end", "0"]])?;
    eventually(|| client.expect("del none", "BUSY"))?;
    send(&mut client, "incr m; select 5; incr m; script kill; incr m; select 0; get m")?;
    receive(&mut client, "BUSY; OK; BUSY; OK; 1; OK; nil")
}

fn send(connection: &mut Connection, commands: &str) -> anyhow::Result<()> {
    connection.send_lines(&commands.split("; ").collect::<Vec<_>>())
}

/// Each reply must begin with the expected words.
fn receive(connection: &mut Connection, replies: &str) -> anyhow::Result<()> {
    for (position, expected) in replies.split("; ").enumerate() {
        let found = connection.read()?.flat();
        ensure!(
            format!("{found} ").starts_with(&format!("{expected} ")),
            "reply {position} is {found:?} in {replies:?}"
        );
    }
    Ok(())
}
