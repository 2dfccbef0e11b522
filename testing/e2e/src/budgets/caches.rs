//! Keyspaces that are full: a cache gives its memory back, and a transaction is refused as in Redis.

use anyhow::ensure;
use cluster::Cluster;
use cluster::redis::Connection;
use cluster::tools::Althing;
use cluster::wait::{eventually, until};

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let cluster = Cluster::plan(althing, 1)?.with_ports(&["redis", "sharded"])?.started()?;
    cluster.admin().insist("keyspace create sharded --model redis --shards 2 --quota 1MiB", "exists")?;
    transaction(&mut eventually(|| ready(&cluster, "sharded"))?)?;
    // Other systems do not tell a process its resident memory.
    if cfg!(target_os = "linux") {
        fragmentation(&mut eventually(|| ready(&cluster, "redis"))?)?;
    }
    Ok(())
}

fn ready(cluster: &Cluster, keyspace: &str) -> anyhow::Result<Connection> {
    let mut connection = cluster.redis(keyspace, 0)?;
    connection.call("del a").map(|_| connection)
}

/// The keys `a` and `b` are in different shards.
fn transaction(connection: &mut Connection) -> anyhow::Result<()> {
    let mut queue = |before: &str, queued: &str, executed: &str| {
        connection.call(before)?;
        eventually(|| {
            connection.send_lines(&["multi", "set b 1", "exec"])?;
            let replies =
                [connection.read()?, connection.read()?, connection.read()?].map(|reply| reply.flat());
            ensure!(
                replies[1].contains(queued) && replies[2].contains(executed),
                "after {before}: {replies:?}"
            );
            Ok(())
        })
    };
    queue("setrange a 2000000 x", "OOM", "previous errors")?;
    queue("del a", "QUEUED", "OK")?;
    println!("a full sharded keyspace refuses a transaction's write when it is queued");
    Ok(())
}

fn fragmentation(connection: &mut Connection) -> anyhow::Result<()> {
    const KEYS: usize = 16_000;
    let mut run = |commands: Vec<String>| {
        commands.chunks(500).try_for_each(|commands| {
            connection.send_lines(commands)?;
            commands.iter().try_for_each(|_| connection.read_text().map(drop))
        })
    };
    run((0..KEYS).map(|key| format!("setrange k{key} 4000 x")).collect())?;
    run((0..KEYS).filter(|key| key % 8 != 0).map(|key| format!("del k{key}")).collect())?;
    let mut figure = |name: &str| anyhow::Ok(connection.info(name)?.parse::<u64>()?);
    until("the surviving values are moved together", || {
        Ok(figure("active_defrag_hits")? > KEYS as u64 / 16 && figure("allocator_frag_bytes")? < 12 << 20)
    })?;
    connection.expect("getrange k8 4000 4000", "x")?;
    println!("the pages that surviving keys keep resident are won back");
    Ok(())
}
