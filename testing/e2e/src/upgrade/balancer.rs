//! A load balancer between the workloads and two clusters, which moves all clients from one to the other at once.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use cluster::Cluster;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use workloads::net;

/// Which cluster gets the connections.
#[derive(Clone, Copy)]
enum Side {
    Source,
    Mirror,
}

/// One port of a member of the source, and the same port of its counterpart.
#[derive(Clone, Copy)]
struct Backends {
    source: SocketAddr,
    mirror: SocketAddr,
}

/// While it exists, it takes every connection that a workload makes to an address of the source.
pub struct Balancer {
    side: watch::Sender<Side>,
    /// Where it takes the connections to the members' client ports.
    pub endpoints: Vec<SocketAddr>,
    _runtime: Runtime,
}

impl Balancer {
    /// The clusters must have the same ports, and the same number of members.
    pub fn start(source: &Cluster, mirror: &Cluster) -> anyhow::Result<Balancer> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_io().build()?;
        let side = watch::Sender::new(Side::Source);
        let mut tunnels = BTreeMap::new();
        for port in source.port_names() {
            for (source, mirror) in source.addresses(port).into_iter().zip(mirror.addresses(port)) {
                let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
                tunnels.insert(source, listener.local_addr()?);
                runtime.spawn(serve(listener, Backends { source, mirror }, side.subscribe()));
            }
        }
        let endpoints = source.addresses("default").iter().map(|address| tunnels[address]).collect();
        net::set_tunnels(tunnels);
        Ok(Balancer { side, endpoints, _runtime: runtime })
    }

    /// Also closes the open connections, since what a client still read from the source would be stale.
    pub fn move_clients_to_mirror(&self) {
        self.side.send_replace(Side::Mirror);
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        net::set_tunnels(BTreeMap::new());
    }
}

async fn serve(listener: TcpListener, backends: Backends, side: watch::Receiver<Side>) {
    while let Ok((client, _)) = listener.accept().await {
        let mut side = side.clone();
        let backend = match *side.borrow_and_update() {
            Side::Source => backends.source,
            Side::Mirror => backends.mirror,
        };
        tokio::spawn(async move {
            // However the connection ends, its client sees it close.
            tokio::select! {
                biased;
                _ = side.changed() => {}
                _ = relay(client, backend) => {}
            }
        });
    }
}

async fn relay(mut client: TcpStream, backend: SocketAddr) -> io::Result<()> {
    let mut member = TcpStream::connect(backend).await?;
    client.set_nodelay(true)?;
    member.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut member).await.map(drop)
}
