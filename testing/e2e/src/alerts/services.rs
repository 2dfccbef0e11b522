//! The dashboard's rows of the services, on one member that runs them all.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use cluster::tools::{self, Althing};
use cluster::{Cluster, free_ports, http};
use serde_json::Value;
use tls::testing::{Authority, Wish};

use super::dashboard;
use super::prometheus::Prometheus;

/// The names for `--listen`, the gateway and ZooKeeper first.
const SERVICES: [&str; 6] = ["gateway", "zookeeper", "redis", "memcached", "dns", "gossip"];

/// Returns how many queries `panels` have.
///
/// # Errors
/// One returns no data.
pub fn check(althing: &Althing, binaries: &Path, panels: &[Value]) -> anyhow::Result<usize> {
    let ports = free_ports(1 + SERVICES.len())?;
    let listen = SERVICES.iter().zip(&ports[1..]).map(|(name, (port, _))| {
        // The port would inherit the cluster's TLS, which `write_to_zookeeper` does not speak.
        let scheme = if *name == "zookeeper" { "tcp://" } else { "" };
        format!("--listen={name}={scheme}127.0.0.1:{port}")
    });
    let flags: Vec<_> = listen.chain(["--allow-outbound=127.0.0.1".to_owned()]).collect();
    let (gateway_port, dead_port) = ports[1];
    let authority = Arc::new(Authority::new());
    let cluster = Cluster::plan_at(althing, &ports[..1])?
        .with_flags(&flags)
        .secured(Some(authority.clone()))
        .started()?;
    let shown = authority.options("watcher", Wish::default());
    let prometheus = Prometheus::start(binaries, &cluster, &shown)?;

    let commands = [
        format!("service register web --address=127.0.0.1 --port={dead_port}"),
        "route add web --service=web".to_owned(),
        "tx run --put greeting=hello".to_owned(),
        "keyspace create carts --model=eventual --replicas=1".to_owned(),
        "subscription add orders retrying service://web/".to_owned(),
        "subscription add orders giving-up service://web/other --set-aside-after=1".to_owned(),
        "tx run --publish orders=1".to_owned(),
    ];
    // Each of these fails until the keyspace `system` exists, and adding the route fails from the second time on.
    dashboard::check(&prometheus, panels, || {
        for line in &commands {
            let mut command = Command::new(&althing.binary);
            command.args(line.split(' ')).args(["--endpoints", &cluster.endpoints()]);
            tools::run(command.envs(tools::etcdctl_certificates(&shown))).ok();
        }
        http::get(("127.0.0.1", gateway_port), "/").ok();
        write_to_zookeeper(ports[2].0).ok();
    })
}

/// Opens a session, and deletes a znode that does not exist.
fn write_to_zookeeper(port: u16) -> io::Result<()> {
    let words = |words: &[i32]| words.iter().flat_map(|word| word.to_be_bytes()).collect::<Vec<_>>();
    // Version, last zxid, timeout, session id, and an empty password of 16 bytes.
    let connect = words(&[0, 0, 0, 30_000, 0, 0, 16, 0, 0, 0, 0]);
    // Xid, operation, path and any version.
    let delete = [words(&[1, 2, 2]), b"/x".to_vec(), words(&[-1])].concat();
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    for packet in [connect, delete] {
        stream.write_all(&[&(packet.len() as u32).to_be_bytes()[..], &packet].concat())?;
        let mut length = [0; 4];
        stream.read_exact(&mut length)?;
        stream.read_exact(&mut vec![0; u32::from_be_bytes(length) as usize])?;
    }
    Ok(())
}
