//! The buffers that a large request has grown are counted, and an idle connection gives them back.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use cluster::Cluster;
use cluster::tools::Althing;
use cluster::wait::{eventually, until};

/// Only reached if the check fails.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let cluster = Cluster::plan(althing, 1)?.with_ports(&["redis", "memcached", "zookeeper"])?.started()?;
    let value = "x".repeat(200_000);

    super::answers(&cluster, 0, "set a 1", "OK")?;
    let mut redis = cluster.redis("redis", 0)?;
    gives_back(&cluster, "Redis", &mut || {
        redis.expect(&format!("set a {value}"), "OK")?;
        redis.expect("get a", &value)
    })?;

    let set = format!("set a 0 0 {}\r\n{value}\r\n", value.len());
    let store = |stream: &mut TcpStream| {
        let reply = exchange(stream, set.as_bytes(), "STORED\r\n".len())?;
        anyhow::ensure!(reply == b"STORED\r\n", "memcached answered {}", reply.escape_ascii());
        Ok(())
    };
    let mut memcached = connect(&cluster, "memcached", &store)?;
    gives_back(&cluster, "memcached", &mut || store(&mut memcached))?;

    // The version and the last zxid, a time-out, no session, and a password.
    let handshake = [&[0; 12][..], &40_000_u32.to_be_bytes(), &[0; 8], &with_length(&[0; 16])].concat();
    // The xid, the opcode of `exists`, a path, and no watch. A longer packet's buffer would be freed at once.
    let path = with_length(format!("/{}", &value[..65_500]).as_bytes());
    let exists = [&1_u32.to_be_bytes()[..], &3_u32.to_be_bytes(), &path, &[0]].concat();
    let mut zookeeper = connect(&cluster, "zookeeper", &|stream| ask_zookeeper(stream, &handshake))?;
    gives_back(&cluster, "ZooKeeper", &mut || ask_zookeeper(&mut zookeeper, &exists))?;
    println!("buffers count by their capacity, and idle connections give them back");
    Ok(())
}

fn gives_back(
    cluster: &Cluster,
    port: &str,
    request: &mut dyn FnMut() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let holds_buffers =
        || anyhow::Ok(cluster.samples(0, "althing_memory_buffer_bytes")?.iter().any(|bytes| *bytes > 0.0));
    until(&format!("the empty buffers of {port} are counted"), || request().and_then(|()| holds_buffers()))?;
    until(&format!("{port} gives its buffers back"), || Ok(!holds_buffers()?))?;
    // It was not the connection's end that freed them.
    request()?;
    until(&format!("{port} gives them back again"), || Ok(!holds_buffers()?))
}

fn connect(
    cluster: &Cluster,
    port: &str,
    greet: &dyn Fn(&mut TcpStream) -> anyhow::Result<()>,
) -> anyhow::Result<TcpStream> {
    eventually(|| {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, cluster.port(port, 0)))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        greet(&mut stream)?;
        Ok(stream)
    })
}

fn exchange(stream: &mut TcpStream, request: &[u8], reply_bytes: usize) -> anyhow::Result<Vec<u8>> {
    stream.write_all(request)?;
    let mut reply = vec![0; reply_bytes];
    stream.read_exact(&mut reply)?;
    Ok(reply)
}

fn ask_zookeeper(stream: &mut TcpStream, packet: &[u8]) -> anyhow::Result<()> {
    let length = exchange(stream, &with_length(packet), size_of::<u32>())?;
    exchange(stream, &[], u32::from_be_bytes(length[..].try_into()?) as usize).map(drop)
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes()[..], bytes].concat()
}
