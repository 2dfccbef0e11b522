//! What Redis' own suite cannot show, because it knows one server and no users of ours.

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::redis::{Connection, Reply};
use cluster::tools::Althing;
use cluster::wait::eventually;
use rustix::process::Signal;

use super::members;
use super::members::SECOND;

type Check = fn(&mut Cluster) -> anyhow::Result<()>;

const CHECKS: [(&str, Check); 11] = [
    ("a long script is replicated, and an endless one is killed through another member", long_scripts),
    ("a long script runs again if its member was too slow to hold the shard", lapsed_script),
    ("the limit on a command can be lowered and raised", large_commands),
    ("messages, keyspace events and invalidations reach other members", events_cross_members),
    (
        "an element goes to a blocked client of another member, and never to one of a dead member",
        blocked_clients,
    ),
    ("eviction keeps the data within maxmemory, and the keys that are read", eviction),
    ("a subscriber that does not read is dropped", stalled_subscriber),
    ("a keyspace without syncs survives SIGKILL of all members", memory_durability),
    ("above its quota a keyspace refuses writes on every member, and takes them again after a delete", quota),
    ("roles limit keys, channels and scripts", users),
    ("connections that wait or listen are closed when their user loses rights", revoked_rights),
];

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = members::start(althing, 3)?;
    for (claim, check) in CHECKS {
        check(&mut cluster).map_err(|error| error.context(claim))?;
        println!("redis: {claim}");
    }
    Ok(())
}

fn receives(connection: &mut Connection, expected: &str) -> anyhow::Result<()> {
    let found = connection.read_text()?;
    ensure!(found == expected, "received {found:?}, not {expected:?}");
    Ok(())
}

fn long_scripts(cluster: &mut Cluster) -> anyhow::Result<()> {
    let (mut runner, mut other) = (cluster.redis("redis", 0)?, cluster.redis("redis", 1)?);
    runner.send([
        vec!["eval", "for _ = 1, 10000 do redis.call('incr', 'turns') end", "0"],
        vec!["incr", "turns"],
    ])?;
    receives(&mut runner, "nil")?;
    receives(&mut runner, "10001")?;
    other.call("config set busy-reply-threshold 50")?;
    runner.send([vec!["eval", "redis.call('del', 'turns') while true do end", "0"]])?;
    eventually(|| {
        other.send_lines(&["del nothing"])?;
        ensure!(other.read()?.flat().contains("BUSY"), "the shard is not busy");
        Ok(())
    })?;
    other.expect("script kill", "OK")?;
    ensure!(runner.read()?.flat().contains("killed by user"), "the script's client was not told");
    other.call("config set busy-reply-threshold 5000")?;
    other.expect("getdel turns", "10001")
}

fn lapsed_script(cluster: &mut Cluster) -> anyhow::Result<()> {
    let leader = members::leader(cluster)?;
    let slow = (leader + 1) % 3;
    let (mut runner, mut other) = (cluster.redis("redis", slow)?, cluster.redis("redis", leader)?);
    other.call("config set busy-reply-threshold 50")?;
    let script = "local n = redis.call('incr', 'runs') while not redis.call('get', 'go') do end return n";
    runner.send([vec!["eval", script, "0"]])?;
    eventually(|| other.call("del nothing").err().context("the shard is not busy").map(drop))?;
    cluster.signal(slow, Signal::STOP)?;
    eventually(|| other.call("set go 1"))?;
    cluster.signal(slow, Signal::CONT)?;
    receives(&mut runner, "1")?;
    other.call("config set busy-reply-threshold 5000")?;
    other.expect("del go runs", "2")
}

fn large_commands(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.admin().run(&format!("keyspace update redis --set command-bytes={}", 1 << 20))?;
    eventually(|| {
        let (mut connection, half) = (cluster.redis("redis", 0)?, "x".repeat(1 << 19));
        connection.call("multi")?;
        connection.send([vec!["set", "large", &half], vec!["set", "large", &half]])?;
        receives(&mut connection, "QUEUED")?;
        ensure!(connection.read()?.flat().contains("1 MiB"), "a transaction above the limit was queued");
        Ok(())
    })?;
    cluster.admin().run(&format!("keyspace update redis --set command-bytes={}", 30 << 20))?;
    eventually(|| {
        let mut connection = cluster.redis("redis", 0)?;
        connection.send([vec!["set", "large", &"x".repeat(17 << 20)]])?;
        receives(&mut connection, "OK")
    })?;
    cluster.redis("redis", 1)?.expect("del large", "1")
}

fn events_cross_members(cluster: &mut Cluster) -> anyhow::Result<()> {
    let (mut writer, mut subscriber, mut cache) =
        (cluster.redis("redis", 0)?, cluster.redis("redis", 1)?, cluster.redis("redis", 1)?);
    cache.call(&format!("client tracking on redirect {}", subscriber.call("client id")?))?;
    for channel in ["news", "__keyevent@0__:expired", "__redis__:invalidate"] {
        subscriber.call(&format!("subscribe {channel}"))?;
    }
    writer.expect("publish news hello", "1")?;
    receives(&mut subscriber, "message news hello")?;
    writer.call("config set notify-keyspace-events Ex")?;
    writer.call("set brief 1 px 1")?;
    receives(&mut subscriber, "message __keyevent@0__:expired brief")?;
    cache.expect("get cached", "nil")?;
    writer.call("set cached 1")?;
    receives(&mut subscriber, "message __redis__:invalidate cached")?;
    own_messages_precede_the_end_of_a_subscription(cluster)
}

fn own_messages_precede_the_end_of_a_subscription(cluster: &Cluster) -> anyhow::Result<()> {
    for (end, confirmation) in [("unsubscribe own", "unsubscribe own 0"), ("reset", "RESET")] {
        let mut connection = cluster.redis("redis", 0)?;
        connection.call("hello 3")?;
        connection.send_lines(&["subscribe own", "publish own news", end])?;
        for reply in ["subscribe own 1", "1", "message own news", confirmation] {
            receives(&mut connection, reply)?;
        }
    }
    Ok(())
}

fn block_on(cluster: &Cluster, member: usize) -> anyhow::Result<Connection> {
    let (mut waiter, mut observer) = (cluster.redis("redis", member)?, cluster.redis("redis", member)?);
    waiter.send_lines(&["blpop jobs 0"])?;
    eventually(|| {
        ensure!(observer.info("blocked_clients")? == "1", "the client does not block");
        Ok(())
    })?;
    Ok(waiter)
}

fn blocked_clients(cluster: &mut Cluster) -> anyhow::Result<()> {
    let leader = members::leader(cluster)?;
    let (doomed, survivor) = ((leader + 1) % 3, (leader + 2) % 3);
    let (_first_in_line, mut second_in_line) = (block_on(cluster, doomed)?, block_on(cluster, survivor)?);
    cluster.kill(&[doomed])?;
    cluster.redis("redis", leader)?.call("rpush jobs only")?;
    receives(&mut second_in_line, "jobs only")?;
    members::restart(cluster, &[doomed])
}

fn eviction(cluster: &mut Cluster) -> anyhow::Result<()> {
    const LIMIT: u64 = 200_000;
    let (mut writer, mut reader) = (cluster.redis("redis", 0)?, cluster.redis("redis", 1)?);
    writer
        .call(&format!("config set maxmemory {LIMIT} maxmemory-policy allkeys-lfu maxmemory-samples 10"))?;
    writer.call("set favourite 1")?;
    eventually(|| {
        reader.call("get favourite")?;
        ensure!(
            writer.call("object freq favourite")?.parse::<u8>()? > 5,
            "reads on another member do not count"
        );
        Ok(())
    })?;
    let filler: Vec<_> = (0..1_000).map(|index| format!("set filler{index} {}", "x".repeat(1_000))).collect();
    writer.send_lines(&filler)?;
    filler.iter().try_for_each(|_| receives(&mut writer, "OK"))?;
    ensure!(writer.info("used_memory")?.parse::<u64>()? <= LIMIT);
    reader.expect("get favourite", "1")?;
    ensure!(reader.call("keys *")? == writer.call("keys *")?, "members evicted different keys");
    writer.call("config set maxmemory 1000 maxmemory-policy noeviction")?;
    writer.expect("set more 1", "OOM")?;
    writer.expect("del favourite", "1")?;
    writer.call("config set maxmemory 0").map(drop)
}

fn stalled_subscriber(cluster: &mut Cluster) -> anyhow::Result<()> {
    let (mut subscriber, mut publisher) = (cluster.redis("redis", 0)?, cluster.redis("redis", 0)?);
    subscriber.call("subscribe flood")?;
    // The script makes the megabyte, so that the log need not hold it.
    let publish =
        vec!["eval", "return redis.call('publish', 'flood', string.rep(string.rep('x', 1024), 1024))", "0"];
    eventually(|| {
        publisher.send([publish.clone()])?;
        ensure!(publisher.read()? == Reply::Text("0".to_owned()), "the subscriber is still there");
        Ok(())
    })
}

fn memory_durability(cluster: &mut Cluster) -> anyhow::Result<()> {
    members::create_second(cluster, "--durability memory --reads quorum --quota 1MiB")?;
    Connection::open(cluster.port(SECOND, 0))?.call("set cached yes")?;
    cluster.kill(&[0, 1, 2])?;
    members::restart(cluster, &[0, 1, 2])?;
    let value = eventually(|| Connection::open(cluster.port(SECOND, 1))?.call("get cached"))?;
    ensure!(value == "yes", "the key holds {value:?}");
    Ok(())
}

/// In the keyspace that `memory_durability` created.
fn quota(cluster: &mut Cluster) -> anyhow::Result<()> {
    let default = cluster.redis("redis", 0)?.info("althing_quota")?;
    ensure!(default == (2_u64 << 30).to_string(), "the default quota is {default}");
    let mut writer = Connection::open(cluster.port(SECOND, 0))?;
    writer.call("setrange big 2000000 x")?;
    for port in &cluster.ports(SECOND) {
        Connection::open(*port)?
            .expect("set more 1", "OOM command not allowed when used memory > the keyspace's quota")?;
    }
    writer.expect("get cached", "yes")?;
    writer.expect("del big", "1")?;
    writer.expect("set more 1", "OK")
}

fn users(cluster: &mut Cluster) -> anyhow::Result<()> {
    let mut client = cluster.redis("redis", 1)?;
    for line in [
        "user add root:secret",
        "user grant-role root root",
        "user add app:password",
        "role add app",
        "role grant-permission app readwrite app: --prefix --keyspace redis",
        "role grant-permission app read shared: --prefix --keyspace redis",
        "user grant-role app app",
        "user add neighbour:password",
        "role add neighbour",
        "role grant-permission neighbour readwrite app: --prefix --keyspace default",
        "user grant-role neighbour neighbour",
        "auth enable",
    ] {
        cluster.admin().run(line)?;
    }
    eventually(|| client.expect("get app:1", "NOAUTH"))?;
    for (line, expected) in [
        ("auth app password", "OK"),
        ("set app:1 mine", "OK"),
        ("get shared:1", "nil"),
        ("set shared:1 mine", "NOPERM"),
        ("get other", "NOPERM"),
        ("keys *", "app:1"),
        ("flushall", "NOPERM"),
        ("config set maxmemory 1", "NOPERM"),
        ("publish other hello", "NOPERM"),
        ("psubscribe *", "NOPERM"),
        ("eval return(redis.call('get','other')) 0", "NOPERM"),
        ("eval return(redis.call('get','app:1')) 0", "mine"),
        ("script kill", "NOTBUSY"),
        ("auth neighbour password", "OK"),
        ("eval return(1) 0", "NOPERM"),
        ("script kill", "NOPERM"),
        ("function kill", "NOPERM"),
        ("auth secret", "OK"),
        ("set other 1", "OK"),
        ("acl users", "app neighbour root"),
        ("auth app wrong", "WRONGPASS"),
        ("auth app password", "OK"),
    ] {
        client.expect(line, expected)?;
    }
    ensure!(client.call("keys *")? == "app:1", "a user was shown others' keys");
    Ok(())
}

/// With the users that `users` created.
fn revoked_rights(cluster: &mut Cluster) -> anyhow::Result<()> {
    let log_in = |credentials: &str| {
        let mut connection = cluster.redis("redis", 1)?;
        connection.call(&format!("auth {credentials}")).map(|_| connection)
    };
    let (mut idle, mut subscriber, mut waiter, mut cache) =
        (log_in("app password")?, log_in("app password")?, log_in("app password")?, log_in("app password")?);
    let (mut root, mut root_subscriber) = (log_in("root secret")?, log_in("root secret")?);
    subscriber.call("subscribe app:news")?;
    root_subscriber.call("subscribe app:news")?;
    cache.call("client tracking on")?;
    waiter.send_lines(&["blpop app:jobs 0"])?;
    eventually(|| {
        ensure!(root.info("blocked_clients")? == "1", "the client does not block");
        Ok(())
    })?;

    cluster.admin().run("--user root:secret role revoke-permission app app: --prefix --keyspace redis")?;
    for (name, connection) in
        [("subscriber", &mut subscriber), ("waiter", &mut waiter), ("cache", &mut cache)]
    {
        let ending = connection.read().map_err(|error| error.to_string());
        ensure!(ending == Err("the connection was closed".to_owned()), "the {name} got {ending:?}");
    }
    idle.expect("get app:1", "NOPERM")?;
    idle.expect("get shared:1", "nil")?;
    eventually(|| root.expect("pubsub numsub app:news", "app:news 1"))?;
    eventually(|| {
        ensure!(root.info("blocked_clients")? == "0", "the waiter is still there");
        Ok(())
    })?;
    root.call("rpush app:jobs kept")?;
    root.expect("llen app:jobs", "1")?;
    root.call("publish app:news hello")?;
    receives(&mut root_subscriber, "message app:news hello")
}
