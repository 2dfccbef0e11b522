//! `--listen gossip=HOST:PORT`: this member joins the gossip group of members and agents.
//!
//! A member never announces that it leaves. Agents keep trying a dead member, and so find it again after a restart.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use gossip::{Gossip, Member};
use keyspaces::Keyspaces;
use member::Setup;
use registry_service::Registry;
use service_kit::Host;
use tokio::net::{TcpListener, UdpSocket};
use tokio::time::Instant;

use config::ports::BoundPort;
use config::url::Url;
use registry_gossip::reconcile::Reconciler;
use registry_gossip::{GossipHealth, GossipRoutes, LISTENER, Metadata};
use report::failure::Failure;

use crate::options::GossipConfig;

/// How often the member list is read for changed addresses.
const REFRESH_EVERY: Duration = Duration::from_millis(500);
/// How often unchanged names are looked up again.
const LOOK_UP_EVERY: Duration = Duration::from_secs(30);
/// An address that only the default route leads to (RFC 5737). Nothing is sent to it.
const ELSEWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), registry_gossip::PORT);

/// This member in the group. Cheap to clone.
#[derive(Clone)]
pub struct Joined {
    pub gossip: Gossip,
    node: Arc<OnceLock<(String, Arc<Registry>)>>,
}

impl Joined {
    /// Tells the group that this member's own node has started, so that its liveness check may pass.
    pub fn announce_node(&self, name: &str, registry: &Arc<Registry>) {
        self.node.get_or_init(|| (name.to_owned(), registry.clone()));
    }

    /// Refuting a suspicion withdraws the node, until the catalog has the results that its checks have now.
    async fn node_to_publish(&self) -> Option<String> {
        let (name, registry) = self.node.get()?;
        let is_published =
            matches!(Metadata::of(&self.gossip.me()), Some(Metadata::Member { node: Some(_), .. }));
        (is_published || registry.has_current_results().await).then(|| name.clone())
    }
}

/// Joins the group on `port` and the UDP port of the same number, and adds the routes and conditions that show it.
///
/// # Errors
/// The port cannot be bound, its advertised address is unusable, or there is no valid key.
pub fn start(
    settings: &GossipConfig,
    port: &BoundPort,
    host: &Host,
    keyspaces: &Keyspaces,
    registry: &Arc<Registry>,
    setup: &mut Setup,
) -> Result<Joined, Failure> {
    let unbound = |error| Failure::new(format_args!("cannot listen for {LISTENER} on UDP: {error}"));
    let listening = listening_address(port).map_err(unbound)?;
    let mut advertised = advertised_address(settings, listening)?;
    if advertised.ip().is_loopback() && listening.ip().is_unspecified() {
        advertised.set_ip(external_ip(settings, host, listening).unwrap_or(advertised.ip()));
    }
    let local = in_family_of(advertised, listening);
    let socket = bind(local).map_err(unbound)?;
    let keyring = registry_gossip::keyring(settings.key_file.as_deref(), local.ip())?;
    let name = registry_gossip::member_name(host.member_id());
    let me = Member::new(&name, advertised, metadata(host, None).encode()).map_err(Failure::new)?;
    let gossip = Gossip::new(socket, me, &keyring, gossip::Config::LAN);
    host.spawn(serving::supervise("gossip", gossip.clone(), Gossip::run));
    for (tcp, _) in &port.sockets {
        let listener = tcp.set_nonblocking(true).and_then(|()| TcpListener::from_std(tcp.try_clone()?));
        let listener = listener
            .map_err(|error| Failure::new(format_args!("cannot listen for {LISTENER} on TCP: {error}")))?;
        host.spawn(gossip.clone().serve_tcp(listener));
    }
    let joined = Joined { gossip: gossip.clone(), node: Arc::default() };
    let state = (joined.clone(), host.clone(), keyspaces.clone());
    host.spawn(serving::supervise("gossip seeds", state, |(joined, host, keyspaces)| {
        follow_members(joined, host, keyspaces)
    }));
    registry_gossip::share_ports(gossip.clone(), registry);
    let reconciler = Reconciler {
        gossip: gossip.clone(),
        host: host.clone(),
        keyspaces: keyspaces.clone(),
        registry: registry.clone(),
        deregister_after: settings.deregister_after,
    };
    host.spawn(serving::supervise("health of agents", reconciler, Reconciler::run));
    setup.collectors.push(Arc::new(GossipHealth::new(gossip.clone(), host.clone(), keyspaces.clone())));
    let routes = GossipRoutes::new(gossip);
    setup.add(routes.routes(), routes);
    Ok(joined)
}

/// The address from which this machine reaches the other members. Debian resolves a machine's own name to 127.0.1.1.
///
/// Without remote members, a member that advertises its machine's name may still have remote agents, and takes the default route.
fn external_ip(settings: &GossipConfig, host: &Host, listening: SocketAddr) -> Option<IpAddr> {
    let resolve = |url: Url| url.address.to_string().to_socket_addrs().ok()?.min_by_key(SocketAddr::is_ipv6);
    let stored = host.members().into_iter().flat_map(|member| member.peer_urls);
    let peers = stored.filter_map(|url| Url::parse(&url, "").ok()).chain(settings.initial_peers.clone());
    let names_loopback =
        settings.advertised.starts_with("localhost:") || settings.advertised.parse::<SocketAddr>().is_ok();
    peers
        .filter_map(resolve)
        .chain((!names_loopback).then_some(ELSEWHERE))
        .filter(|target| !target.ip().is_loopback() && (target.is_ipv4() || listening.is_ipv6()))
        .find_map(|target| registry_gossip::source_ip(target).ok())
}

fn advertised_address(settings: &GossipConfig, local: SocketAddr) -> Result<SocketAddr, Failure> {
    let unusable = |why: &dyn std::fmt::Display| {
        Failure::new(format_args!("cannot advertise {LISTENER} at {}: {why}", settings.advertised)).next(
            format_args!("--advertise {LISTENER}=IP:{}, with an address that agents reach", local.port()),
        )
    };
    let found = settings.advertised.to_socket_addrs().map_err(|error| unusable(&error))?;
    let is_served = |address: &SocketAddr| in_family_of(*address, local).is_ipv4() == address.is_ipv4();
    let usable = found.filter(|address| is_served(address) && !address.ip().is_unspecified());
    usable
        .min_by_key(|address| (address.is_ipv6(), address.ip().is_loopback()))
        .ok_or_else(|| unusable(&format_args!("it has no specific address of the same family as {local}")))
}

/// A group uses one address family: IPv4, if the port's host has both.
fn listening_address(port: &BoundPort) -> io::Result<SocketAddr> {
    let addresses: Vec<SocketAddr> =
        port.sockets.iter().map(|(tcp, _)| tcp.local_addr()).collect::<Result<_, _>>()?;
    addresses.into_iter().min_by_key(SocketAddr::is_ipv6).ok_or(io::ErrorKind::AddrNotAvailable.into())
}

/// The TCP socket for `0.0.0.0` is bound to `[::]`, which serves both families. Gossip keeps to that of its advertised address.
fn in_family_of(advertised: SocketAddr, listening: SocketAddr) -> SocketAddr {
    match advertised.is_ipv4() && listening.ip().is_unspecified() {
        true => (Ipv4Addr::UNSPECIFIED, listening.port()).into(),
        false => listening,
    }
}

fn bind(local: SocketAddr) -> io::Result<UdpSocket> {
    let socket = std::net::UdpSocket::bind(local)?;
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}

fn metadata(host: &Host, node: Option<String>) -> Metadata {
    let me = host.members().into_iter().find(|member| member.id.0 == host.member_id());
    let urls = me.into_iter().flat_map(|member| member.client_urls);
    Metadata::Member { client_urls: urls.filter(|url| url.starts_with("http")).collect(), node }
}

/// Publishes this member's client URLs and node, and joins through the gossip ports that the other members advertise.
async fn follow_members(joined: Joined, host: Host, keyspaces: Keyspaces) {
    let gossip = &joined.gossip;
    let (mut seeds, mut looked_up) = (Vec::new(), Instant::now());
    loop {
        let node = joined.node_to_publish().await;
        let published = gossip
            .set_metadata(metadata(&host, node).encode())
            .and_then(|()| gossip.set_refutation_metadata(metadata(&host, None).encode()));
        if let Err(error) = published {
            tracing::warn!(%error, "cannot publish this member's client URLs");
        }
        let current = seed_addresses(&keyspaces);
        if current != seeds || looked_up.elapsed() >= LOOK_UP_EVERY {
            (seeds, looked_up) = (current, Instant::now());
            registry_gossip::set_seeds(gossip, &seeds).await;
        }
        tokio::time::sleep(REFRESH_EVERY).await;
    }
}

fn seed_addresses(keyspaces: &Keyspaces) -> Vec<String> {
    let catalog = keyspaces.catalog();
    let ports = catalog.addresses().iter().filter(|port| port.listener == LISTENER);
    ports.map(|port| port.address.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn udp_address(listening: &str, advertised: &str) -> Option<String> {
        let config = GossipConfig {
            key_file: None,
            advertised: advertised.to_owned(),
            initial_peers: Vec::new(),
            deregister_after: Duration::ZERO,
        };
        let listening = listening.parse().unwrap();
        Some(in_family_of(advertised_address(&config, listening).ok()?, listening).to_string())
    }

    #[test]
    fn a_wildcard_takes_the_family_of_the_advertised_address() {
        assert_eq!(udp_address("[::]:8301", "10.0.0.1:8301").unwrap(), "0.0.0.0:8301");
        assert_eq!(udp_address("[::]:8301", "[fd00::1]:8301").unwrap(), "[::]:8301");
        assert_eq!(udp_address("[::1]:8301", "10.0.0.1:8301"), None);
    }
}
