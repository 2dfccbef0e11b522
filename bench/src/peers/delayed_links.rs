//! Delays the traffic between members, as between zones. Unlike `tc`, a relay needs no privileges and no kernel module.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use cluster::Cluster;

/// Each member advertises its peer port at this loopback address.
const RELAY_IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// Starts a planned cluster, with a relay before each peer port. The relays listen until the process ends.
pub fn start(mut cluster: Cluster, round_trip: Duration) -> anyhow::Result<Cluster> {
    for node in &mut cluster.nodes {
        node.peer_host = RELAY_IP.to_string();
        let listener = TcpListener::bind((RELAY_IP, node.peer_port))?;
        let member = SocketAddr::from((node.ip, node.peer_port));
        thread::spawn(move || {
            for peer in listener.incoming().flatten() {
                // The member may not listen yet, and its peer connects again.
                relay(peer, member, round_trip / 2).ok();
            }
        });
    }
    cluster.started()
}

fn relay(peer: TcpStream, member: SocketAddr, delay: Duration) -> io::Result<()> {
    let member = TcpStream::connect(member)?;
    forward(peer.try_clone()?, member.try_clone()?, delay)?;
    forward(member, peer, delay)
}

/// Reads on one thread and writes on another, so that the delays of messages overlap. Tokio's timers are too coarse for this.
fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, in_flight) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if sender.send((Instant::now() + delay, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in in_flight {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&bytes)?;
        }
        to.shutdown(Shutdown::Both)
    });
    Ok(())
}
