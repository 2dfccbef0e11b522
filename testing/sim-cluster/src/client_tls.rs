//! Runs in which the workloads connect over TLS.
//!
//! ```text
//!   workload ──plain──▶ tunnel on its own machine ──TLS──▶ a second port of the member
//! ```
//!
//! So every workload's checker judges the TLS ports. Those of keyspaces require a client certificate, and the client port does not.
//! The plaintext ports stay open for the operator, the dialogues and the gateway's clients.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::ensure;
use cluster::{Client, Cluster};
use operator::Machines;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use sim_env::CONTROLLER_IP;
use tls::Tls;
use tls::rustls::{ClientConfig, ClientConnection, StreamOwned};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use workloads::{Target, Workload, net};

use crate::site::Site;

/// The Redis keyspace at whose port the handshakes are tried.
pub const KEYSPACE: &str = "secured";

/// These serve no keyspace, and have other rules for TLS.
const PLAINTEXT_ONLY: [&str; 3] = ["dns", "gateway", "gossip"];

/// From a plaintext port to its TLS port. The sum is below the ephemeral ports.
const PORT_OFFSET: u16 = 10_000;

const CA_FILE: &str = "ca.pem";
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(8);
const PAUSE: Duration = Duration::from_secs(1);

/// The connections that tunnels have made.
static TUNNELED: AtomicU64 = AtomicU64::new(0);

/// Issues the certificates, gives the members their TLS ports, and opens the tunnels. No member may have started.
pub fn install(site: &mut Site) -> anyhow::Result<()> {
    let (trusted, other) = (authority("trusted")?, authority("other")?);
    std::fs::write(CA_FILE, trusted.pem())?;
    issue(&trusted, "member", site.cluster.nodes.iter().map(|node| node.ip).collect())?;
    issue(&trusted, "client", Vec::new())?;
    issue(&other, "stranger", Vec::new())?;

    let names = Vec::from_iter(
        site.cluster.port_names().filter(|it| !PLAINTEXT_ONLY.contains(it)).map(str::to_owned),
    );
    let (connector, runtime) = (TlsConnector::from(client_config(Some("client"))?), site.runtime().clone());
    let mut tunnels = BTreeMap::new();
    for node in &mut site.cluster.nodes {
        node.flags.extend(["--cert-file=member.pem", "--key-file=member.key"].map(str::to_owned));
        for name in &names {
            let (plain, secure) = (node.address(name), tls_address(node.address(name)));
            node.flags.push(match name.as_str() {
                // The last one counts.
                "default" => format!("--listen-client-urls=http://{plain},https://{secure}"),
                _ => format!("--listen={name}=tls://{secure}?cert-file=member.pem&key-file=member.key&trusted-ca-file={CA_FILE}"),
            });
            let listener = runtime.block_on(TcpListener::bind((CONTROLLER_IP, 0)))?;
            tunnels.insert(plain, listener.local_addr()?);
            runtime.spawn(tunnel(listener, secure, connector.clone()));
        }
    }
    net::set_tunnels(tunnels);
    Ok(())
}

/// Clients with and without a valid certificate, and the command line over TLS.
pub struct Handshakes {
    valid: Arc<ClientConfig>,
    /// Each with a description. `None` speaks plain text.
    invalid: [(&'static str, Option<Arc<ClientConfig>>); 3],
    /// By the member's address for [`KEYSPACE`].
    commands: BTreeMap<SocketAddr, Client>,
}

/// What the clients saw.
#[derive(Default)]
pub struct History {
    refused: u64,
    /// The clients that were answered, and should not have been.
    served: Vec<String>,
    tunneled: u64,
}

impl Handshakes {
    /// Needs the files of [`install`].
    pub fn new(cluster: &Cluster) -> anyhow::Result<Handshakes> {
        let command =
            |member| Client::new(cluster.program().to_owned(), format!("https://{}", tls_address(member)));
        let commands = cluster.addresses("default").into_iter().map(command);
        Ok(Handshakes {
            valid: client_config(Some("client"))?,
            invalid: [
                ("without TLS", None),
                ("without a certificate", Some(client_config(None)?)),
                ("with a certificate of another CA", Some(client_config(Some("stranger"))?)),
            ],
            commands: cluster.addresses(KEYSPACE).into_iter().zip(commands).collect(),
        })
    }
}

impl Workload for Handshakes {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let mut history = History::default();
        cluster.client(KEYSPACE, PAUSE, Ok, |&mut member| {
            // Otherwise a port that is down would count as one that refuses.
            ping(member, Some(&self.valid))?;
            for (description, config) in &self.invalid {
                match ping(member, config.as_ref()) {
                    Ok(()) => {
                        history.served.push(format!("{} served a client {description}", tls_address(member)))
                    }
                    Err(_) => history.refused += 1,
                }
            }
            self.commands[&member].run(&format!("put over-tls yes --cacert {CA_FILE}")).map(drop)
        });
        Ok(History { tunneled: TUNNELED.load(Ordering::Relaxed), ..history })
    }

    fn check(History { refused, served, tunneled }: &History) -> anyhow::Result<String> {
        ensure!(served.is_empty(), "{}", served.join("\n"));
        ensure!(*refused > 0, "no client without a valid certificate has tried");
        ensure!(*tunneled > 0, "no workload has used TLS");
        Ok(format!(
            "the workloads made {tunneled} connections over TLS, and {refused} without a valid certificate were refused"
        ))
    }
}

/// Succeeds if Redis' protocol answers at the TLS port that belongs to `member`, even if it only asks for a login.
fn ping(member: SocketAddr, config: Option<&Arc<ClientConfig>>) -> anyhow::Result<()> {
    fn exchange(mut stream: impl Read + Write) -> anyhow::Result<()> {
        let mut reply = [0; 5];
        stream.write_all(b"PING\r\n")?;
        stream.read_exact(&mut reply)?;
        ensure!([b"+PONG", b"-NOAU"].contains(&&reply), "PING was answered with {}", reply.escape_ascii());
        Ok(())
    }
    let stream = net::connect(tls_address(member))?;
    match config {
        Some(config) => {
            exchange(StreamOwned::new(ClientConnection::new(config.clone(), member.ip().into())?, stream))
        }
        None => exchange(stream),
    }
}

async fn tunnel(listener: TcpListener, member: SocketAddr, connector: TlsConnector) {
    while let Ok((client, _)) = listener.accept().await {
        // After an error the client finds its connection closed.
        tokio::spawn(relay(client, member, connector.clone()));
    }
}

async fn relay(mut client: TcpStream, member: SocketAddr, connector: TlsConnector) -> io::Result<()> {
    let connect = async {
        let stream = TcpStream::connect(member).await?;
        stream.set_nodelay(true)?;
        connector.connect(member.ip().into(), stream).await
    };
    let mut secure = tokio::time::timeout(HANDSHAKE_TIMEOUT, connect).await??;
    TUNNELED.fetch_add(1, Ordering::Relaxed);
    client.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut secure).await.map(drop)
}

fn tls_address(plain: SocketAddr) -> SocketAddr {
    SocketAddr::new(plain.ip(), plain.port() + PORT_OFFSET)
}

/// It verifies the members, and presents the certificate with this name.
fn client_config(name: Option<&str>) -> anyhow::Result<Arc<ClientConfig>> {
    let file = |extension: &str| name.map(|name| format!("{name}.{extension}").into());
    let options = tls::Options {
        cert_file: file("pem"),
        key_file: file("key"),
        trusted_ca_file: Some(CA_FILE.into()),
        ..tls::Options::default()
    };
    Ok(Tls::dialing(options)?.latest())
}

fn authority(name: &str) -> anyhow::Result<CertifiedIssuer<'static, KeyPair>> {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    Ok(CertifiedIssuer::self_signed(params, KeyPair::generate()?)?)
}

/// Writes `NAME.pem` and `NAME.key`. The certificate is valid for centuries, so no clock fault makes it expire.
fn issue(issuer: &CertifiedIssuer<'_, KeyPair>, name: &str, hosts: Vec<Ipv4Addr>) -> anyhow::Result<()> {
    let mut params = CertificateParams::new(Vec::from_iter(hosts.iter().map(Ipv4Addr::to_string)))?;
    params.distinguished_name.push(DnType::CommonName, name);
    let key = KeyPair::generate()?;
    std::fs::write(format!("{name}.pem"), params.signed_by(&key, issuer)?.pem())?;
    Ok(std::fs::write(format!("{name}.key"), key.serialize_pem())?)
}
