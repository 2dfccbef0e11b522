//! Plaintext ports that lead to a cluster's TLS ports, so that the same clients train both.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use cluster::Cluster;
use tls::Tls;
use tls::testing::{Authority, Wish};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio_rustls::TlsConnector;

/// Dropping it closes the tunnels.
pub struct Tunnels {
    addresses: BTreeMap<String, Vec<SocketAddr>>,
    _runtime: Runtime,
}

impl Tunnels {
    /// Opens one for each port of each member.
    pub fn open(cluster: &Cluster, authority: &Authority) -> anyhow::Result<Tunnels> {
        let connector =
            TlsConnector::from(Tls::dialing(authority.options("client", Wish::default()))?.latest());
        let (runtime, mut addresses) = (Runtime::new()?, BTreeMap::<_, Vec<_>>::new());
        for port in cluster.port_names() {
            for member in cluster.addresses(port) {
                let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
                addresses.entry(port.to_owned()).or_default().push(listener.local_addr()?);
                runtime.spawn(serve(listener, member, connector.clone()));
            }
        }
        Ok(Tunnels { addresses, _runtime: runtime })
    }

    /// What clients use instead of [`Cluster::addresses`].
    pub fn addresses(&self, port: &str) -> Vec<SocketAddr> {
        self.addresses[port].clone()
    }
}

async fn serve(listener: TcpListener, member: SocketAddr, connector: TlsConnector) {
    while let Ok((client, _)) = listener.accept().await {
        // If it fails, the client sees its connection close.
        tokio::spawn(relay(client, member, connector.clone()));
    }
}

async fn relay(mut client: TcpStream, member: SocketAddr, connector: TlsConnector) -> io::Result<()> {
    let stream = TcpStream::connect(member).await?;
    client.set_nodelay(true)?;
    stream.set_nodelay(true)?;
    let mut secured = connector.connect(member.ip().into(), stream).await?;
    tokio::io::copy_bidirectional(&mut client, &mut secured).await.map(drop)
}
