//! Data goes from a real Redis into Althing, and from a backup of Althing into a real Redis. Redis' own digest must be the same.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use cluster::process::Process;
use cluster::redis::Connection;
use cluster::tools::Althing;
use cluster::wait::eventually;
use cluster::{Cluster, free_ports};

use crate::redis::members;
use crate::redis::members::SECOND;
use crate::redis::programs;

const LIBRARY: &str = "#!lua name=lib\nredis.register_function('answer', function() return 42 end)";

/// Every type, in its packed and its plain encoding. `large` needs several requests.
const FILL: &str = "
    for i = 1, 600 do
        redis.call('rpush', 'list', 'item' .. i, i)
        redis.call('sadd', 'set', 'member' .. i)
        redis.call('hset', 'hash', 'field' .. i, i)
        redis.call('zadd', 'sorted', i / 7, 'member' .. i)
        redis.call('xadd', 'stream', i .. '-1', 'field' .. i % 3, i)
        redis.call('set', 'string' .. i, string.rep('ab', i), 'px', 3600000 + i)
        redis.call('pfadd', 'visitors', i)
        for j = 1, 5 do redis.call('rpush', 'large', string.rep(redis.sha1hex(i .. ':' .. j), 25)) end
    end
    redis.call('sadd', 'integers', 1, -70000, 5000000000)
    redis.call('hset', 'small hash', 'a', 1, '\\0\\255', '')
    redis.call('zadd', 'small sorted', '-inf', 'a', 1.5, 'b')
    redis.call('xdel', 'stream', '2-1')
    redis.call('xgroup', 'create', 'stream', 'group', 0)
    return redis.call('xreadgroup', 'group', 'group', 'ann', 'count', 3, 'streams', 'stream', '>')";

/// What a digest does not cover.
const DETAILS: [&str; 4] =
    ["pexpiretime string7", "xpending stream group", "xinfo groups stream", "fcall answer 0"];

/// A real Redis. Dropping it kills it.
struct Redis {
    port: u16,
    connection: Connection,
    _process: Process,
}

/// Runs the suite.
///
/// # Errors
/// If data differs, or Redis cannot be installed.
pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let cluster = members::start(althing, 1)?;
    let directory = cluster.dir();
    let mut source = Redis::start(directory, "source.rdb")?;
    source.connection.send([vec!["eval", FILL, "0"], vec!["function", "load", LIBRARY]])?;
    source.connection.read_text().and_then(|_| source.connection.read_text())?;
    let one_database = source.fingerprint()?;
    for line in ["select 3", "set elsewhere 1", "select 0", "config set requirepass p@ss"] {
        source.connection.call(line)?;
    }

    let url = format!("redis://:p%40ss@127.0.0.1:{}", source.port);
    refuses(&cluster, &format!("import {}", url.replace("%40", "a")), "WRONGPASS")?;
    refuses(&cluster, &format!("import {url}"), "authentication is off")?;
    println!("{}", cluster.admin().run(&format!("import --skip-plan {url}"))?);
    refuses(&cluster, &format!("import {url}"), "is not empty")?;
    ensure!(
        fingerprint_of_backup(&cluster, "redis")? == source.fingerprint()?,
        "the data changed on its way"
    );
    println!("a running Redis was imported, and Redis loads the backup with the same digest");

    cluster.admin().run(&format!("keyspace create {SECOND} --model redis --shards 3"))?;
    refuses(
        &cluster,
        &format!("--keyspace {SECOND} import {}", directory.join("redis.rdb").display()),
        "only database 0",
    )?;
    // Compression would make `large` small.
    for line in ["config set rdbcompression no", "select 3", "flushdb", "select 0", "save"] {
        source.connection.call(line)?;
    }
    let (file, damaged) = (directory.join("source.rdb"), directory.join("damaged.rdb"));
    let mut bytes = fs::read(&file)?;
    *bytes.iter_mut().rev().nth(100).context("the file is short")? ^= 1;
    fs::write(&damaged, bytes)?;
    refuses(&cluster, &format!("--keyspace {SECOND} import {}", damaged.display()), "checksum")?;
    cluster.admin().run(&format!("--keyspace {SECOND} import {}", file.display()))?;
    ensure!(
        fingerprint_of_backup(&cluster, SECOND)? == one_database,
        "the data changed on its way through shards"
    );
    println!(
        "a damaged file imports nothing; a sound one is spread over three shards, and comes back the same"
    );

    let backup = directory.join("all");
    logged_in(&cluster)?.call("config set maxmemory 1gb")?;
    cluster.admin().run(&format!("snapshot save --all {}", backup.display()))?;
    let restored = members::start(althing, 1)?;
    restored.admin().run(&format!("snapshot restore {}", backup.display()))?;
    logged_in(&restored)?.expect("config get maxmemory", "maxmemory 1073741824")?;
    ensure!(fingerprint_of_backup(&restored, SECOND)? == one_database, "the data changed in a restore");
    println!("a backup of all keyspaces restores their shards, keys and settings");
    Ok(())
}

/// The keyspace demands the source's password.
fn logged_in(cluster: &Cluster) -> anyhow::Result<Connection> {
    let mut connection = cluster.redis("redis", 0)?;
    ensure!(connection.call("dbsize").is_err(), "the port is open");
    connection.call("auth p@ss")?;
    Ok(connection)
}

fn refuses(cluster: &Cluster, line: &str, expected: &str) -> anyhow::Result<()> {
    let error = cluster.admin().run(line).err().with_context(|| format!("`{line}` succeeded"))?;
    ensure!(error.to_string().contains(expected), "{error}");
    Ok(())
}

fn fingerprint_of_backup(cluster: &Cluster, keyspace: &str) -> anyhow::Result<Vec<String>> {
    let (directory, file) = (cluster.dir(), format!("{keyspace}.rdb"));
    cluster
        .admin()
        .run(&format!("--keyspace {keyspace} snapshot save {}", directory.join(&file).display()))?;
    Redis::start(directory, &file)?.fingerprint()
}

impl Redis {
    /// Loads `file` if it exists.
    fn start(directory: &Path, file: &str) -> anyhow::Result<Redis> {
        let port = free_ports(1)?[0].0;
        let mut command = Command::new(programs::server()?);
        command.args([
            "--bind",
            "127.0.0.1",
            "--port",
            &port.to_string(),
            "--dbfilename",
            file,
            "--save",
            "",
        ]);
        command.args(["--enable-debug-command", "local"]).current_dir(directory).stdout(Stdio::null());
        let process = Process::start(&mut command)?;
        let connection = eventually(|| {
            let mut connection = Connection::open(port)?;
            connection.call("dbsize").map(|_| connection)
        })?;
        Ok(Redis { port, connection, _process: process })
    }

    fn fingerprint(&mut self) -> anyhow::Result<Vec<String>> {
        ["debug digest"].iter().chain(&DETAILS).map(|line| self.connection.call(line)).collect()
    }
}
