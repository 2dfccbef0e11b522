//! `althing agent`: represents an application machine, without being a member of the store.
//!
//! ```text
//!   gossip ──the members' client URLs──▶ Members ──HTTP──▶ a member
//!                                           ▲
//!   local HTTP and DNS clients ──▶ Registry: a copy of the catalog, and this machine's services and checks ◀── files, data directory
//! ```
//!
//! A member that is a node itself uses only [`Machine`], with its name and its files.

mod files;
mod http_port;
mod join;
mod machine;
mod members;
pub mod name;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use client::Credentials;
use gossip::{Gossip, Member};
use registry_service::{AgentSettings, DataDir, Registry};
use service_kit::Outbound;
use serving::Tasks;
use serving::lifecycle::DRAIN_TIMEOUT;
use tokio::net::{TcpListener, UdpSocket};

pub use files::{Files, Setting};
pub use machine::{Machine, reload_on_hangup};
use members::Members;
use registry_gossip::{GossipRoutes, Metadata};
use report::failure::Failure;

/// How long the first requests wait for the join. After that the agent serves its own node without the members.
const JOIN_WAIT: Duration = Duration::from_secs(3);
/// How often the agent looks whether it has had to refute a suspicion.
const ANNOUNCE_PAUSE: Duration = Duration::from_millis(500);

/// What an agent needs to know.
#[derive(Clone)]
pub struct Config {
    /// Its name, zone and files.
    pub machine: Machine,
    /// The gossip ports to join through, as `HOST:PORT`.
    pub join: Vec<String>,
    /// Where gossip listens.
    pub gossip: SocketAddr,
    /// Where other machines reach that port.
    pub advertised: SocketAddr,
    /// The file with the cluster's gossip key.
    pub gossip_key_file: Option<PathBuf>,
    /// Where the HTTP API listens.
    pub http: SocketAddr,
    /// Where DNS listens.
    pub dns: SocketAddr,
    /// Whether the agent has a user or a client certificate, whose rights its own clients must not get.
    pub has_login: bool,
    /// Where registrations are kept; `None` for `NAME.agent`, if that can be used.
    pub data_dir: Option<PathBuf>,
    /// Whether its node is removed when it stops.
    pub leaves_on_terminate: bool,
    /// What health checks may reach.
    pub outbound: Outbound,
}

/// The ports for local clients.
struct LocalPorts {
    http: TcpListener,
    dns_udp: UdpSocket,
    dns_tcp: TcpListener,
}

/// Runs until `stop` gives a reason. `credentials` is told whether the members use TLS.
///
/// # Errors
/// A flag or file is wrong, a port is taken, or another agent has the same name.
pub async fn run(
    config: &Config,
    credentials: impl FnOnce(bool) -> Result<Credentials, Failure>,
    stop: impl Future<Output = &'static str>,
) -> Result<(), Failure> {
    // Before gossip starts, so that an agent which cannot run never joins.
    config.machine.check_files()?;
    let ports = LocalPorts::bind(config).await?;
    let data_dir = open_data_dir(config)?;
    let gossip = start_gossip(config).await?;
    let members = Arc::new(Members::new(gossip.clone()));
    let (mut tasks, joined) = (Tasks::default(), tokio::sync::Notify::new());
    tasks.lifecycle().watch_for_pauses();
    let join = async {
        members.connect(credentials(join::wait(&gossip).await?)?);
        joined.notify_one();
        Ok(())
    };
    let work = async {
        tokio::time::timeout(JOIN_WAIT, joined.notified()).await.ok();
        let registry = start_registry(config, &members, data_dir, &tasks).await?;
        registry_gossip::share_ports(gossip.clone(), &registry);
        tasks.spawn(http_port::serve(
            ports.http,
            GossipRoutes::new(gossip.clone()),
            registry.clone(),
            tasks.shutdown(),
        ));
        tasks.spawn(registry_service::dns::serve(registry.clone(), ports.dns_udp, ports.dns_tcp));
        tracing::info!(name = %config.machine.name, gossip = %config.advertised, http = %config.http, dns = %config.dns, "agent is ready");
        tokio::try_join!(announce_results(config, &gossip, &registry), reload_on_hangup(&registry))
    };
    tokio::select! {
        Err(failure) = async { tokio::try_join!(join, work) } => return Err(failure),
        reason = stop => tracing::info!("{reason}: stopping"),
    }
    let leave = async {
        // An agent that is to return says nothing, as in Consul. Its node and sessions then last until gossip finds it dead.
        if config.leaves_on_terminate && gossip.name_conflict().is_none() {
            gossip.leave().await;
        }
    };
    tokio::join!(leave, tasks.stop(DRAIN_TIMEOUT));
    Ok(())
}

/// Lets the members count this node as alive whenever the catalog has its results: after the start, and again after each time that
/// gossip has suspected it. Otherwise a frozen agent would return with checks that have expired meanwhile.
async fn announce_results(config: &Config, gossip: &Gossip, registry: &Registry) -> Result<(), Failure> {
    let current = metadata(config, false);
    gossip.set_refutation_metadata(metadata(config, true)).map_err(Failure::new)?;
    registry.old_results_replaced().await;
    gossip.set_metadata(current.clone()).map_err(Failure::new)?;
    loop {
        tokio::time::sleep(ANNOUNCE_PAUSE).await;
        if gossip.me().metadata != current && registry.has_current_results().await {
            gossip.set_metadata(current.clone()).map_err(Failure::new)?;
        }
    }
}

fn open_data_dir(config: &Config) -> Result<DataDir, Failure> {
    let path = config.data_dir.clone().unwrap_or_else(|| format!("{}.agent", config.machine.name).into());
    os::watched(&path, DataDir::open).map_err(|error| {
        let advice = match error.kind() {
            io::ErrorKind::InvalidData => {
                "remove that file; the agent then takes its services from the catalog"
            }
            _ => "--data-dir with a writable directory of this agent's own",
        };
        Failure::new(format_args!("cannot use the data directory {}: {error}", path.display())).next(advice)
    })
}

fn metadata(config: &Config, is_starting: bool) -> bytes::Bytes {
    Metadata::Agent {
        zone: config.machine.zone.clone().unwrap_or_default(),
        is_starting,
        deregisters: config.leaves_on_terminate,
    }
    .encode()
}

async fn start_gossip(config: &Config) -> Result<Gossip, Failure> {
    let (local, advertised) = (config.gossip, config.advertised);
    let keyring = registry_gossip::keyring(config.gossip_key_file.as_deref(), local.ip())?;
    let me = Member::new(&config.machine.name, advertised, metadata(config, true)).map_err(Failure::new)?;
    let socket = UdpSocket::bind(local)
        .await
        .map_err(|error| cannot_listen(registry_gossip::LISTENER, local, &error))?;
    let gossip = Gossip::new(socket, me, &keyring, gossip::Config::LAN);
    serving::spawn(serving::supervise("gossip", gossip.clone(), Gossip::run));
    match TcpListener::bind(local).await {
        Ok(listener) => drop(serving::spawn(serving::report_panic(
            "gossip over TCP",
            Box::pin(gossip.clone().serve_tcp(listener)),
        ))),
        Err(error) => tracing::warn!(%local, %error, "gossip cannot fall back to TCP"),
    }
    let state = (gossip.clone(), config.join.clone());
    serving::spawn(serving::supervise("gossip seeds", state, |(gossip, seeds)| {
        join::follow_seeds(gossip, seeds)
    }));
    Ok(gossip)
}

async fn start_registry(
    config: &Config,
    members: &Arc<Members>,
    data_dir: DataDir,
    tasks: &Tasks,
) -> Result<Arc<Registry>, Failure> {
    let settings = AgentSettings {
        node: config.machine.node(config.advertised.ip()),
        data_dir: Some(data_dir),
        read_definitions: config.machine.reader(),
        client: members.clone(),
        has_login: config.has_login,
        outbound: config.outbound.clone(),
        shutdown: tasks.shutdown(),
    };
    Registry::for_agent(settings).await.map_err(Failure::new)
}

impl LocalPorts {
    async fn bind(config: &Config) -> Result<LocalPorts, Failure> {
        let (http, dns) = (config.http, config.dns);
        Ok(LocalPorts {
            http: TcpListener::bind(http).await.map_err(|error| cannot_listen("http", http, &error))?,
            dns_udp: UdpSocket::bind(dns).await.map_err(|error| cannot_listen("dns", dns, &error))?,
            dns_tcp: TcpListener::bind(dns).await.map_err(|error| cannot_listen("dns", dns, &error))?,
        })
    }
}

fn cannot_listen(name: &str, address: SocketAddr, error: &io::Error) -> Failure {
    Failure::new(format_args!("cannot listen for {name} on {address}: {error}"))
        .next(format_args!("--listen {name}=IP:PORT, with an address of this machine and a free port"))
}
