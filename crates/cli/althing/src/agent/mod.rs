//! `althing agent`: represents an application machine, without being a member of the store.
//!
//! ```text
//!   gossip ──the members' client URLs──▶ Members ──HTTP──▶ a member
//!                                           ▲
//!   local HTTP and DNS clients ──▶ Registry: a copy of the catalog, and this machine's health checks
//! ```

mod args;
mod http_port;
mod join;
mod members;

use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

pub use args::AgentArgs;
use gossip::{Gossip, Member};
use registry::{AgentSettings, Registry};
use service_catalog::Node;
use service_kit::Outbound;
use serving::Tasks;
use tokio::net::{TcpListener, UdpSocket};

use crate::client::ClientArgs;
use crate::failure::{Failure, Outcome};
use crate::logging;
use crate::membership::{self, GossipRoutes, Metadata};
use crate::serve::shutdown_requested;
use members::Members;

/// How long requests in flight have to finish.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// The ports for local clients.
struct LocalPorts {
    http: TcpListener,
    dns_udp: UdpSocket,
    dns_tcp: TcpListener,
}

/// Runs until it is told to stop.
///
/// # Errors
/// A flag is wrong, a port is taken, or another agent has the same name.
pub fn run(client: &ClientArgs, args: &AgentArgs) -> Outcome {
    logging::init(&args.log_level, &args.log_format)?;
    client::runtime()?.block_on(async {
        let gossip = start_gossip(args).await?;
        let ports = LocalPorts::bind(args).await?;
        let stop = shutdown_requested(false);
        tokio::pin!(stop);
        // A second agent of the same name must not touch the first one's node, so nothing is served before the join.
        let members_use_tls = tokio::select! {
            joined = join::wait(&gossip) => joined?,
            _ = &mut stop => return Ok(ExitCode::SUCCESS),
        };
        let members = Members::new(gossip.clone(), client.credentials.read(members_use_tls)?);
        let tasks = serve(args, &gossip, members, ports);
        tracing::info!("{}: leaving the gossip group", stop.await);
        tokio::join!(gossip.leave(), tasks.stop(DRAIN_TIMEOUT));
        Ok(ExitCode::SUCCESS)
    })
}

async fn start_gossip(args: &AgentArgs) -> Result<Gossip, Failure> {
    let (local, advertised) = args.gossip_addresses().await?;
    let keyring = membership::keyring(args.gossip_key_file.as_deref(), local.ip())?;
    let metadata = Metadata::Agent { zone: args.zone.clone().unwrap_or_default() }.encode();
    let me = Member::new(&args.node_name()?, advertised, metadata).map_err(Failure::new)?;
    let socket =
        UdpSocket::bind(local).await.map_err(|error| cannot_listen(membership::LISTENER, local, &error))?;
    let gossip = Gossip::new(socket, me, &keyring, gossip::Config::LAN);
    tokio::spawn(gossip.clone().run());
    tokio::spawn(join::follow_seeds(gossip.clone(), args.join.clone()));
    Ok(gossip)
}

fn serve(args: &AgentArgs, gossip: &Gossip, members: Members, ports: LocalPorts) -> Tasks {
    let mut tasks = Tasks::default();
    let Member { name, address, .. } = gossip.me();
    let node = Node {
        name: name.to_string(),
        address: address.ip().to_string(),
        meta: args.zone.iter().map(|zone| ("zone".to_owned(), zone.clone())).collect(),
        ..Node::default()
    };
    let registry = Registry::for_agent(AgentSettings {
        node,
        client: Arc::new(members),
        outbound: Outbound::new(args.allow_outbound.clone().unwrap_or_default()),
        shutdown: tasks.shutdown(),
    });
    let shutdown = tasks.shutdown();
    tasks.spawn(http_port::serve(ports.http, GossipRoutes::new(gossip.clone()), registry.clone(), shutdown));
    tasks.spawn(registry::dns::serve(registry, ports.dns_udp, ports.dns_tcp));
    tracing::info!(%name, gossip = %address, http = %args.http_address(), dns = %args.dns_address(), "agent is ready");
    tasks
}

impl LocalPorts {
    async fn bind(args: &AgentArgs) -> Result<LocalPorts, Failure> {
        let (http, dns) = (args.http_address(), args.dns_address());
        if !http.ip().is_loopback() {
            tracing::warn!(%http, "the agent's HTTP API has no login: whoever reaches it has the agent's rights");
        }
        Ok(LocalPorts {
            http: TcpListener::bind(http).await.map_err(|error| cannot_listen("http", http, &error))?,
            dns_udp: UdpSocket::bind(dns).await.map_err(|error| cannot_listen("dns", dns, &error))?,
            dns_tcp: TcpListener::bind(dns).await.map_err(|error| cannot_listen("dns", dns, &error))?,
        })
    }
}

fn cannot_listen(name: &str, address: SocketAddr, error: &std::io::Error) -> Failure {
    Failure::new(format_args!("cannot listen for {name} on {address}: {error}"))
        .next(format_args!("--listen {name}=IP:PORT, with an address of this machine and a free port"))
}
