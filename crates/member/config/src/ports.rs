//! `--listen NAME=ADDRESS` and `--advertise NAME=ADDRESS`: the ports of keyspaces and built-in services.

mod of_catalog;
mod options;

use std::io;
use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::sync::Arc;

use keyspaces::ListenerAddress;
pub use keyspaces::ports::SENTINEL_SUFFIX;
use serving::login::{PortDemands, PortPolicy};
use tls::Tls;
use tls::rustls::ServerConfig as ServerTls;
use types::NodeId;

use super::settings::Settings;
use super::url::{Address, Url};
use super::{certificates, values};
use of_catalog::ClientHosts;
use options::PortOptions;
use report::failure::Failure;
use types::with_sources;

/// The flag that opens a port.
pub const LISTEN: &str = "listen";
/// The flag that says where clients reach it.
pub const ADVERTISE: &str = "advertise";

/// The port on which a member is a Consul node of its own. The dot leaves the name `consul` to keyspaces.
pub const CONSUL_NODE: &str = "consul.node";

/// The services that cannot listen on a Unix socket.
const TCP_ONLY: [&str; 4] = [CONSUL_NODE, "dns", "gateway", "gossip"];

/// The services that never inherit the client port's TLS. Resolvers and gossip speak none, and a gateway's clients are the public.
const OWN_RULES_FOR_TLS: [&str; 3] = ["dns", "gateway", "gossip"];

/// One `NAME=ADDRESS`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedAddress {
    /// A keyspace, a built-in service, or `KEYSPACE.sentinel`.
    pub name: String,
    /// A TCP address, or a Unix socket.
    pub url: Url,
    options: PortOptions,
}

/// The ports of a member.
#[derive(Clone, Debug, Default)]
pub struct Ports {
    /// Where it listens.
    pub listen: Vec<NamedAddress>,
    /// What clients are told.
    advertise: Vec<NamedAddress>,
    /// The client port's TLS flags.
    client_tls: tls::Options,
    /// Whether the gateway has certificates for its sites, and the client port has no TLS settings to lend it.
    gateway_has_own_tls: bool,
    client_hosts: ClientHosts,
}

/// All sockets of one name.
#[derive(Debug)]
pub struct BoundPort {
    /// The name in `--listen`.
    pub name: String,
    /// Each socket, with its certificates if it uses TLS.
    pub sockets: Vec<(TcpListener, Option<Arc<Tls<ServerTls>>>)>,
    /// Whether each socket uses TLS. The gateway's may do so without certificates of the port.
    pub are_secure: Vec<bool>,
    /// One for each socket.
    policies: Vec<PortPolicy>,
    unix_sockets: Vec<(UnixListener, PortPolicy)>,
}

impl Ports {
    /// Reads both flags. A name without `--advertise` is advertised where it listens, and a wildcard on the host of `client_urls`.
    /// An address without a scheme uses TLS if the client port, which listens on `client_listeners`, does.
    ///
    /// # Errors
    /// An element is malformed, or a name is advertised and not listened on.
    pub fn from_settings(
        settings: &Settings,
        client_listeners: &[Url],
        client_urls: &[Url],
    ) -> Result<Ports, Failure> {
        let listen = parse_list(settings, LISTEN, demands_tls(client_listeners))?;
        let mut advertise = parse_list(settings, ADVERTISE, false)?;
        for monitored in listen.iter().filter_map(|port| port.name.strip_suffix(SENTINEL_SUFFIX)) {
            if listen.iter().all(|port| port.name != monitored) {
                let what = format!(
                    "{} has a Sentinel of {monitored:?}, but no port for that keyspace",
                    settings.cite(LISTEN)
                );
                return Err(Failure::new(what).next(format_args!("add --{LISTEN} {monitored}=HOST:PORT")));
            }
        }
        for NamedAddress { name, url, options } in &mut advertise {
            if *options != PortOptions::default() {
                let what = format!("{} takes no options", settings.cite(ADVERTISE));
                return Err(Failure::new(what).next(format_args!("give them in --{LISTEN}")));
            }
            if is_unix(url) {
                return Err(Failure::new(format_args!("{} takes no Unix socket", settings.cite(ADVERTISE))));
            }
            let mut listeners = listen.iter().filter(|port| port.name == *name).peekable();
            if listeners.peek().is_none() {
                let what = format!("{} names {name:?}, which is not in --{LISTEN}", settings.cite(ADVERTISE));
                return Err(Failure::new(what).next(format_args!("--{LISTEN} {name}={}", url.address)));
            }
            url.is_secure |= listeners.all(|port| port.url.is_secure);
        }
        let unnamed = listen.iter().filter(|port| advertise.iter().all(|other| other.name != port.name));
        let implied: Vec<_> =
            unnamed.filter(|port| !is_unix(&port.url)).map(|port| reachable(port, client_urls)).collect();
        advertise.extend(implied);
        let client_tls = certificates::options(settings, &certificates::CLIENT)?;
        let lends_tls = client_tls.cert_file.is_some()
            || client_tls.requires_certificate
            || settings.is_on("auto-tls")?;
        let has_sites = ["gateway-cert-dir", "gateway-acme-directory"]
            .iter()
            .any(|flag| !settings.text(flag).trim().is_empty());
        let client_hosts = ClientHosts::new(client_listeners, client_urls);
        Ok(Ports {
            listen,
            advertise,
            client_tls,
            gateway_has_own_tls: has_sites && !lends_tls,
            client_hosts,
        })
    }

    /// The addresses that take their certificate, if they use TLS, from the client port.
    pub fn without_certificate(&self) -> impl Iterator<Item = Url> {
        let has_own = |port: &NamedAddress| {
            port.options.has_certificate() || (self.gateway_has_own_tls && port.name == "gateway")
        };
        self.listen.iter().filter(move |port| !has_own(port)).map(|port| port.url.clone())
    }

    /// Each address of `--listen`, with what it asks of its clients.
    pub fn demands(&self) -> impl Iterator<Item = (&NamedAddress, PortDemands)> {
        self.listen.iter().map(|port| {
            let NamedAddress { url, options, .. } = port;
            (port, options.demands(url.is_secure, url.is_local(), self.client_tls.requires_certificate))
        })
    }

    /// What a URL of the client port asks of its clients.
    pub fn demands_of_client_url(&self, url: &Url) -> PortDemands {
        PortOptions::default().demands(url.is_secure, url.is_local(), self.client_tls.requires_certificate)
    }

    /// What `member` publishes in the catalog.
    pub fn advertised(&self, member: NodeId) -> Vec<ListenerAddress> {
        let publish = |NamedAddress { name, url, .. }: &NamedAddress| ListenerAddress {
            member,
            listener: name.clone(),
            address: url.address.to_string(),
            is_tls: url.is_secure,
        };
        self.advertise.iter().map(publish).collect()
    }

    /// Where the port called `name` is advertised, if there is one.
    pub fn advertised_url(&self, name: &str) -> Option<&Url> {
        self.advertise.iter().find(|port| port.name == name).map(|port| &port.url)
    }

    /// The TLS settings of the ports that have a certificate of their own.
    pub(crate) fn own_certificates(&self) -> impl Iterator<Item = tls::Options> {
        self.listen.iter().filter_map(|port| port.options.tls(&self.client_tls))
    }

    /// Binds every port. `tls` is that of the client port.
    ///
    /// # Errors
    /// An address cannot be bound, or a certificate cannot be loaded.
    pub fn bind(
        &self,
        tls: Option<&Arc<Tls<ServerTls>>>,
        reuse_port: bool,
        mut bind_unix: impl FnMut(&Url) -> Result<UnixListener, Failure>,
    ) -> Result<Vec<BoundPort>, Failure> {
        let (unix, tcp): (Vec<_>, Vec<_>) = self.listen.iter().partition(|port| is_unix(&port.url));
        let authorities: Vec<_> = tcp.iter().map(|port| port.url.address.to_string()).collect();
        let sockets = node::bind_tcp(&authorities, reuse_port).map_err(|error| {
            let (name, address) = (&tcp[error.index].name, &authorities[error.index]);
            Failure::new(format_args!("cannot listen for {name} on {address}: {}", error.source))
                .next("use an address of this machine and a free port")
        })?;
        let mut ports: Vec<BoundPort> = Vec::new();
        let client_needs_certificate = tls.is_some() && self.client_tls.requires_certificate;
        for (NamedAddress { name, url, options }, sockets) in tcp.into_iter().zip(sockets) {
            let own = options.tls(&self.client_tls).map(Tls::accepting).transpose();
            let own = own
                .map_err(|error| Failure::new(format_args!("--{LISTEN} {name}: {}", with_sources(&error))))?;
            let tls = own.map(Arc::new).or_else(|| tls.filter(|_| url.is_secure).cloned());
            let policies = vec![options.policy(url.is_secure, client_needs_certificate); sockets.len()];
            let are_secure = vec![url.is_secure; sockets.len()];
            let sockets = sockets.into_iter().map(|socket| (socket, tls.clone()));
            match ports.iter_mut().find(|port| port.name == *name) {
                Some(port) => {
                    port.sockets.extend(sockets);
                    port.policies.extend(policies);
                    port.are_secure.extend(are_secure);
                }
                None => ports.push(BoundPort {
                    name: name.clone(),
                    sockets: sockets.collect(),
                    are_secure,
                    policies,
                    unix_sockets: Vec::new(),
                }),
            }
        }
        for NamedAddress { name, url, options } in unix {
            let socket = (bind_unix(url)?, options.policy(false, client_needs_certificate));
            match ports.iter_mut().find(|port| port.name == *name) {
                Some(port) => port.unix_sockets.push(socket),
                None => ports.push(BoundPort {
                    name: name.clone(),
                    sockets: Vec::new(),
                    are_secure: Vec::new(),
                    policies: Vec::new(),
                    unix_sockets: vec![socket],
                }),
            }
        }
        Ok(ports)
    }
}

impl BoundPort {
    /// The model whose protocol the port speaks while no keyspace has its name.
    pub fn default_model(&self) -> &'static str {
        if self.name.ends_with(SENTINEL_SUFFIX) { "redis" } else { keyspaces::ETCD }
    }

    /// A listener on each socket. The sockets stay open after these are dropped. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// The system refuses a descriptor.
    pub fn listeners(&self) -> Result<Vec<serving::Listener>, Failure> {
        let register = |(socket, tls): &(TcpListener, Option<Arc<Tls<ServerTls>>>)| -> io::Result<_> {
            let socket = tokio::net::TcpListener::from_std(socket.try_clone()?)?;
            Ok(match tls {
                Some(tls) => serving::Listener::encrypted(socket, tls.clone()),
                None => socket.into(),
            })
        };
        let unix = self.unix_sockets.iter().map(|(socket, policy)| {
            socket.set_nonblocking(true)?;
            Ok(serving::Listener::from(tokio::net::UnixListener::from_std(socket.try_clone()?)?)
                .with_policy(*policy))
        });
        let listeners: io::Result<_> = self
            .sockets
            .iter()
            .zip(&self.policies)
            .map(|(socket, policy)| Ok(register(socket)?.with_policy(*policy)))
            .chain(unix)
            .collect();
        listeners.map_err(|error| Failure::new(format_args!("cannot listen for {}: {error}", self.name)))
    }
}

fn is_unix(url: &Url) -> bool {
    matches!(url.address, Address::Unix(_))
}

/// Whether the client port uses TLS, and no other machine can reach it without. A plaintext URL on loopback is usual beside it.
fn demands_tls(client_listeners: &[Url]) -> bool {
    client_listeners.iter().any(|url| url.is_secure)
        && client_listeners.iter().all(|url| url.is_secure || url.is_local())
}

fn parse_list(
    settings: &Settings,
    flag: &'static str,
    inherits_tls: bool,
) -> Result<Vec<NamedAddress>, Failure> {
    let mut ports = Vec::new();
    for element in values::list(settings.text(flag)) {
        let port = parse(element, inherits_tls).map_err(|why| {
            Failure::new(format_args!("{}: {element:?}: {why}", settings.cite(flag)))
                .next(format_args!("--{flag} events=127.0.0.1:2479, or events=tls://127.0.0.1:2479"))
        })?;
        if !ports.contains(&port) {
            ports.push(port);
        }
    }
    Ok(ports)
}

fn parse(element: &str, inherits_tls: bool) -> Result<NamedAddress, String> {
    let (name, address) = element.split_once('=').ok_or("expected NAME=HOST:PORT")?;
    if name != CONSUL_NODE {
        keyspaces::check_name(name.strip_suffix(SENTINEL_SUFFIX).unwrap_or(name))
            .map_err(|rule| format!("invalid name: {rule}"))?;
    }
    let (address, options) =
        address.split_once('?').map_or((address, None), |(left, right)| (left, Some(right)));
    let (is_secure, authority) = match address.split_once("://") {
        None => (inherits_tls && !OWN_RULES_FOR_TLS.contains(&name), address),
        Some(("unix", _)) if TCP_ONLY.contains(&name) => return Err(format!("{name} needs HOST:PORT")),
        Some(("unix", "")) => return Err("expected unix://PATH".to_owned()),
        Some(("tcp" | "http" | "unix", authority)) => (false, authority),
        Some(("tls" | "https", authority)) => (true, authority),
        Some((scheme, _)) => return Err(format!("unknown scheme {scheme}://")),
    };
    let options =
        options.map(|text| PortOptions::parse(text, name, is_secure)).transpose()?.unwrap_or_default();
    let scheme = if address.starts_with("unix://") { "unix" } else { "http" };
    match Url::parse(&format!("{scheme}://{authority}"), "") {
        Ok(url) if !url.address.is_ephemeral() => {
            Ok(NamedAddress { name: name.to_owned(), url: Url { is_secure, ..url }, options })
        }
        _ => Err("expected HOST:PORT, with a port from 1 to 65535".to_owned()),
    }
}

/// Replaces a wildcard host by the one that clients reach this member on.
fn reachable(port: &NamedAddress, client_urls: &[Url]) -> NamedAddress {
    let client_host = client_urls.iter().find_map(|url| match &url.address {
        Address::Tcp { host, .. } if !url.is_wildcard() => Some(host),
        _ => None,
    });
    let mut reachable = port.clone();
    if let (true, Some(client_host), Address::Tcp { host, .. }) =
        (port.url.is_wildcard(), client_host, &mut reachable.url.address)
    {
        host.clone_from(client_host);
    }
    reachable
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advertised(listen: &str, advertise: &str) -> Result<Vec<String>, String> {
        let settings = Settings::of(&[(LISTEN, listen), (ADVERTISE, advertise)], &[], "").unwrap();
        let ports = Ports::from_settings(&settings, &[], &[Url::parse("http://db1:2379", "").unwrap()]);
        let addresses = ports.map_err(|failure| failure.to_string())?.advertised(NodeId(1));
        Ok(addresses.iter().map(|it| format!("{} {} {}", it.listener, it.address, it.is_tls)).collect())
    }

    #[test]
    fn a_port_is_advertised_where_clients_can_reach_it() {
        let found = advertised("a=0.0.0.0:1,b=tls://0.0.0.0:2,c=[::1]:3", "b=proxy:9").unwrap();
        assert_eq!(found, ["b proxy:9 true", "a db1:1 false", "c [::1]:3 false"]);
    }

    #[test]
    fn a_port_inherits_tls_and_client_certificates_unless_its_address_says_otherwise() {
        let listen =
            "redis=h:1,a=tcp://h:2,b=http://h:3,c=unix:///s,dns=h:4,gateway=h:5,gossip=h:6,d=tls://h:7";
        let flags = [(LISTEN, listen), ("cert-file", "c"), ("key-file", "k"), ("trusted-ca-file", "ca")];
        let settings = Settings::of(&flags, &[], "").unwrap();
        for (client_listeners, expected) in [
            ("https://0.0.0.0:2379", &["redis", "d"][..]),
            ("https://h:2379,http://127.0.0.1:2379", &["redis", "d"]),
            ("https://h:2379,http://h:2479", &["d"]),
            ("http://localhost:2379", &["d"]),
        ] {
            let urls = Url::parse_list(client_listeners, "").unwrap();
            let ports = Ports::from_settings(&settings, &urls, &urls).unwrap();
            let secured = ports.demands().filter(|(port, demands)| port.url.is_secure && demands.certificate);
            let names: Vec<_> = secured.map(|(port, _)| port.name.as_str()).collect();
            assert_eq!(names, expected, "{client_listeners}");
        }
    }

    #[test]
    fn a_sentinel_is_advertised_under_a_name_of_its_own() {
        let found = advertised("a=h:1,a.sentinel=0.0.0.0:2", "").unwrap();
        assert_eq!(found, ["a h:1 false", "a.sentinel db1:2 false"]);
    }

    #[test]
    fn a_malformed_port_is_refused_with_the_reason() {
        for (listen, advertise, reason) in [
            ("events", "", "expected NAME=HOST:PORT"),
            ("Events=h:1", "", "invalid name"),
            ("a=2479", "", "expected HOST:PORT"),
            ("a=h:0", "", "from 1 to 65535"),
            ("a=ftp://h:1", "", "unknown scheme"),
            ("dns=unix:///s", "", "needs HOST:PORT"),
            ("a=h:1", "b=h:1", "not in --listen"),
            ("a=h:1,a.guard=h:2", "", "invalid name"),
            ("a=h:1,b.sentinel=h:2", "", "no port for that keyspace"),
        ] {
            let why = advertised(listen, advertise).unwrap_err();
            assert!(why.contains(reason), "{why}");
        }
    }
}
