//! 100 MiB are read through a member without a replica: nobody is elected, and that member does not hold the data.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::redis::{Connection, Reply};
use cluster::tools::Althing;
use cluster::wait::{PATIENCE, eventually};
use cluster::{Cluster, http};
use etcd_proto::etcdserverpb::KvClient;
use etcd_proto::etcdserverpb::{PutRequest, RangeRequest};
use rand::distr::{Alphanumeric, SampleString};
use tonic::transport::Endpoint;

use super::{EVENTS, SECOND};

const MIB: usize = 1 << 20;
const KEYS: usize = 400;
const VALUE_BYTES: usize = 256 << 10;

/// How much the forwarding member's resident memory may grow. Holding the data would take more than twice as much.
const GROWTH_BYTES_MAX: usize = 40 * MIB;

/// How much of it may arrive on group 0's connections, which go on with heartbeats.
const CONSENSUS_BYTES_MAX: usize = MIB;

/// A slow client stops once for longer than a silent member is waited for, and pauses after every read.
const STALL: Duration = Duration::from_secs(7);
const READ_BYTES: usize = 64 << 10;
const READ_PAUSE: Duration = Duration::from_millis(2);

/// Reads everything from a port, and checks it against the value of every key.
type Scan = fn(u16, &str) -> anyhow::Result<()>;

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let value = Alphanumeric.sample_string(&mut rand::rng(), VALUE_BYTES);
    // A cluster for each, so that the forwarding member has no freed memory of a replica to reuse.
    for check in [check_etcd, check_redis] {
        let cluster = super::start(althing, &["a", "b", "c", "d"], &[], None)?;
        cluster.explain(check(&cluster, &value))?;
    }
    Ok(())
}

fn check_etcd(cluster: &Cluster, value: &str) -> anyhow::Result<()> {
    let outsider = eventually(|| {
        cluster.althing(0).output("keyspace create events --replicas 3")?;
        cluster.etcdctl(EVENTS, 0)?.run("get key")?;
        cluster.outsider(EVENTS)
    })?;
    let (runtime, host) = (tokio::runtime::Runtime::new()?, cluster.port(EVENTS, (outsider + 1) % 4));
    let mut kv = runtime.block_on(connect(host))?;
    for index in 0..KEYS {
        let (key, value) = (format!("key{index}").into(), value.to_owned().into());
        let put = PutRequest { key, value, ..PutRequest::default() };
        eventually(|| Ok(runtime.block_on(kv.put(put.clone()))?))?;
    }
    measure(cluster, outsider, "one etcd range", (cluster.port(EVENTS, outsider), range), value, 0)
}

fn check_redis(cluster: &Cluster, value: &str) -> anyhow::Result<()> {
    let outsider = eventually(|| {
        cluster.althing(0).output("keyspace create second --model redis --replicas 3")?;
        Connection::open(cluster.port(SECOND, 0))?.call("set key0 first")?;
        cluster.outsider(SECOND)
    })?;
    let host = cluster.port(SECOND, (outsider + 1) % 4);
    for index in 0..KEYS {
        eventually(|| {
            let mut redis = Connection::open(host)?;
            redis.send([vec!["set", &format!("key{index}"), value]])?;
            redis.read_text()
        })?;
    }
    measure(
        cluster,
        outsider,
        "Redis SCAN and MGET",
        (cluster.port(SECOND, outsider), scan_and_get),
        value,
        0,
    )?;
    measure(cluster, outsider, "one RDB file", (cluster.port("default", outsider), download), value, 0)?;
    measure(
        cluster,
        outsider,
        "one MGET",
        (cluster.port(SECOND, outsider), get_all),
        value,
        KEYS * VALUE_BYTES,
    )
}

/// Runs a scan through `member`, at full speed and then slowly. The member may hold `held_bytes` of it.
fn measure(
    cluster: &Cluster,
    member: usize,
    what: &str,
    (port, scan): (u16, Scan),
    value: &str,
    held_bytes: usize,
) -> anyhow::Result<()> {
    let pid = cluster.pid(member).context("the member does not run")?;
    let resident = resident_bytes(pid)?;
    for (client, port) in [("fast", port), ("slow", slow_relay(port)?)] {
        let (elections, received) = (leader_changes(cluster)?, consensus_bytes(cluster, member)?);
        let (started, mut peak) = (Instant::now(), resident);
        thread::scope(|scope| {
            let scanning = scope.spawn(|| scan(port, value));
            while !scanning.is_finished() {
                peak = peak.max(resident_bytes(pid)?);
                sleep(Duration::from_millis(5));
            }
            scanning.join().ok().context("the client panicked")?
        })
        .with_context(|| format!("{what}, {client} client"))?;
        let (seconds, growth) = (started.elapsed().as_secs_f64(), peak - resident);
        let (elections, received) =
            (leader_changes(cluster)? - elections, consensus_bytes(cluster, member)? - received);
        println!(
            "placement: {what}, {client} client: {} MiB forwarded in {seconds:.1} s, {elections} changes of leader, memory +{} MiB, \
             {} KiB on group 0's connections",
            KEYS * VALUE_BYTES / MIB,
            growth.div_ceil(MIB),
            received >> 10,
        );
        ensure!(elections == 0, "the scan caused an election");
        ensure!(growth <= held_bytes + GROWTH_BYTES_MAX, "the forwarding member held too much of the data");
        ensure!(received <= CONSENSUS_BYTES_MAX, "the data travelled with group 0's heartbeats");
    }
    Ok(())
}

async fn connect(port: u16) -> anyhow::Result<KvClient> {
    // The client's windows must not be what holds the server back.
    let endpoint = Endpoint::from_shared(format!("http://127.0.0.1:{port}"))?
        .initial_stream_window_size(1 << 30)
        .initial_connection_window_size(1 << 30);
    Ok(KvClient::new(endpoint.connect().await?).max_decoding_message_size(usize::MAX))
}

fn range(port: u16, value: &str) -> anyhow::Result<()> {
    let request = RangeRequest { key: "key".into(), range_end: "kez".into(), ..RangeRequest::default() };
    let read = async { anyhow::Ok(connect(port).await?.range(request).await?.into_inner().kvs) };
    let pairs = tokio::runtime::Runtime::new()?.block_on(read)?;
    ensure!(
        pairs.len() == KEYS && pairs.iter().all(|pair| pair.value == value.as_bytes()),
        "values are missing"
    );
    Ok(())
}

fn scan_and_get(port: u16, value: &str) -> anyhow::Result<()> {
    let (mut redis, mut cursor, mut count) = (Connection::open(port)?, "0".to_owned(), 0);
    loop {
        let page = redis.call(&format!("scan {cursor} count 8"))?;
        let (next, keys) = page.split_once(' ').context("no cursor")?;
        if !keys.is_empty() {
            redis.send_lines(&[format!("mget {keys}")])?;
            let Reply::List(values) = redis.read()? else { anyhow::bail!("MGET failed") };
            count +=
                values.iter().filter(|found| matches!(found, Reply::Text(text) if text == value)).count();
        }
        if next == "0" {
            return (count == KEYS)
                .then_some(())
                .with_context(|| format!("{count} of {KEYS} values arrived"));
        }
        cursor = next.to_owned();
    }
}

fn get_all(port: u16, value: &str) -> anyhow::Result<()> {
    let mut redis = Connection::open(port)?;
    redis.send_lines(&[(0..KEYS).fold("mget".to_owned(), |line, index| format!("{line} key{index}"))])?;
    let Reply::List(values) = redis.read()? else { anyhow::bail!("MGET failed") };
    let count = values.iter().filter(|found| matches!(found, Reply::Text(text) if text == value)).count();
    ensure!(count == KEYS, "{count} of {KEYS} values arrived");
    Ok(())
}

fn download(port: u16, _: &str) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(PATIENCE))?;
    write!(
        stream,
        "GET /althing/v1/redis/second/rdb HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
    )?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    let is_whole = answer.len() > KEYS * VALUE_BYTES && answer.ends_with(b"\r\n0\r\n\r\n");
    ensure!(is_whole, "the file ended after {} bytes", answer.len());
    Ok(())
}

/// A port that leads to `port` for one connection, and reads the server's bytes slowly.
fn slow_relay(port: u16) -> anyhow::Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let relay_port = listener.local_addr()?.port();
    thread::spawn(move || -> io::Result<()> {
        let (mut client, mut server) = (listener.accept()?.0, TcpStream::connect(("127.0.0.1", port))?);
        let (mut from_client, mut to_server) = (client.try_clone()?, server.try_clone()?);
        thread::spawn(move || io::copy(&mut from_client, &mut to_server));
        let (mut buffer, mut total) = (vec![0; READ_BYTES], 0);
        while let Ok(len @ 1..) = server.read(&mut buffer) {
            client.write_all(&buffer[..len])?;
            sleep(if total < MIB && total + len >= MIB { STALL } else { READ_PAUSE });
            total += len;
        }
        client.shutdown(std::net::Shutdown::Both)
    });
    Ok(relay_port)
}

fn resident_bytes(pid: u32) -> anyhow::Result<usize> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS")?;
    Ok(line.trim_end_matches("kB").trim().parse::<usize>()? << 10)
}

/// Of all groups, as all members have seen them.
fn leader_changes(cluster: &Cluster) -> anyhow::Result<usize> {
    let names = ["etcd_server_leader_changes_seen_total", "althing_group_leader_changes_total"];
    cluster.all().into_iter().flat_map(|member| names.map(|name| total(cluster, member, name))).sum()
}

fn consensus_bytes(cluster: &Cluster, member: usize) -> anyhow::Result<usize> {
    total(cluster, member, "etcd_network_peer_received_bytes_total")
}

/// The sum of a metric's samples.
fn total(cluster: &Cluster, member: usize, name: &str) -> anyhow::Result<usize> {
    let page = eventually(|| http::get(("127.0.0.1", cluster.port("default", member)), "/metrics"))?;
    let samples = page.lines().filter(|line| line.starts_with(name));
    let values: Vec<f64> = samples.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).collect();
    ensure!(!values.is_empty(), "there is no metric {name}");
    Ok(values.iter().sum::<f64>() as usize)
}
