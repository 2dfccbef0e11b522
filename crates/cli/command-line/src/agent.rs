//! `althing agent`: its flags, and the addresses and name that follow from them.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use process_kit::logging;
use process_kit::shutdown_requested;
use registry_agent::name::{host_name, is_name_character, parse_label, parse_name};
use registry_agent::{Files, Machine, Setting};
use service_kit::{AllowList, Outbound};

use crate::client::ClientArgs;
use crate::failure::{Failure, Outcome};
use registry_gossip::{LISTENER, PORT};

const HTTP: &str = "http";
const DNS: &str = "dns";
/// Consul's ports, where its clients look by default.
const HTTP_PORT: u16 = 8500;
const DNS_PORT: u16 = 8600;

/// `althing agent`.
#[derive(Clone, Debug, clap::Args)]
pub struct AgentArgs {
    /// The gossip port of a member or another agent [default port: 8301]; repeatable
    #[arg(long, value_name = "HOST[:PORT]", required_unless_present = "config_dir", value_delimiter = ',', value_parser = parse_seed)]
    pub join: Vec<String>,
    /// This machine's name in the registry, unique in the cluster [default: its host name]
    #[arg(long, value_parser = parse_name)]
    name: Option<String>,
    /// Directory that keeps this machine's registrations [default: NAME.agent]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Consul configuration with services and checks: a JSON or HCL file, or a directory of them; repeatable. SIGHUP reloads it
    #[arg(long, visible_alias = "config-file", value_name = "PATH")]
    config_dir: Vec<PathBuf>,
    /// Run the script checks in --config-dir; the API never accepts any
    #[arg(long)]
    enable_local_script_checks: bool,
    /// Remove this machine's node when the agent stops; false keeps it, and a quick restart keeps its sessions [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    leave_on_terminate: Option<bool>,
    /// The zone of this machine's instances, unless they name their own
    #[arg(long, value_parser = parse_label)]
    pub zone: Option<String>,
    /// Where to listen; repeatable [default: http=127.0.0.1:8500, dns=127.0.0.1:8600, and gossip on port 8301 of the
    /// address that leads to --join]
    #[arg(long, value_name = "NAME=IP:PORT", value_delimiter = ',', value_parser = parse_listener)]
    listen: Vec<(String, SocketAddr)>,
    /// Where other machines reach this one's gossip port. Its IP is also the default address of instances [default: where
    /// it listens]
    #[arg(long, value_name = "gossip=IP:PORT", value_parser = parse_advertised)]
    advertise: Option<SocketAddr>,
    /// File with the cluster's gossip key; needed unless gossip stays on loopback
    #[arg(long, value_name = "FILE")]
    pub gossip_key_file: Option<PathBuf>,
    /// Hosts and CIDR ranges that health checks may reach, comma-separated [default: none]
    #[arg(long, value_name = "LIST")]
    pub allow_outbound: Option<AllowList>,
    /// Has no effect: a client without a token is always anonymous
    #[arg(long = "require-token", hide = true)]
    _require_token: bool,
    /// CA certificates that verify health checks [default: the system's]
    #[arg(long, value_name = "FILE")]
    outbound_ca_file: Option<PathBuf>,
    /// Client certificate for health checks
    #[arg(long, value_name = "FILE", requires = "outbound_key_file")]
    outbound_cert_file: Option<PathBuf>,
    /// Private key of that certificate
    #[arg(long, value_name = "FILE", requires = "outbound_cert_file")]
    outbound_key_file: Option<PathBuf>,
    /// Log level: debug, info, warn or error
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    pub log_level: String,
    /// Log format: console or json
    #[arg(long, value_name = "FORMAT", default_value = "console")]
    pub log_format: String,
}

/// Runs until it is told to stop.
///
/// # Errors
/// A flag is wrong, a port is taken, or another agent has the same name.
pub fn run(client: &ClientArgs, args: &AgentArgs) -> Outcome {
    logging::init(&args.log_level, &args.log_format)?;
    let args = &args.clone().with_settings_from_files().map_err(Failure::new)?;
    process_kit::block_on(Box::pin(async {
        let (gossip, advertised) = args.gossip_addresses().await?;
        let config = registry_agent::Config {
            machine: Machine {
                name: args.node_name()?,
                zone: args.zone.clone(),
                files: args.config_dir.clone(),
                allows_scripts: args.enable_local_script_checks,
            },
            join: args.join.clone(),
            gossip,
            advertised,
            gossip_key_file: args.gossip_key_file.clone(),
            http: args.http_address(),
            dns: args.dns_address(),
            has_login: client.credentials.has_login(),
            data_dir: args.data_dir.clone(),
            leaves_on_terminate: args.leave_on_terminate.unwrap_or(true),
            outbound: args.outbound()?,
        };
        registry_agent::run(
            &config,
            |is_secure| client.credentials.read(is_secure),
            shutdown_requested(false),
        )
        .await?;
        Ok(())
    }))
}

impl AgentArgs {
    /// Where the HTTP API listens.
    pub fn http_address(&self) -> SocketAddr {
        self.listener(HTTP).unwrap_or((Ipv4Addr::LOCALHOST, HTTP_PORT).into())
    }

    /// Where DNS listens.
    pub fn dns_address(&self) -> SocketAddr {
        self.listener(DNS).unwrap_or((Ipv4Addr::LOCALHOST, DNS_PORT).into())
    }

    /// Where gossip listens, and the address that it advertises.
    ///
    /// # Errors
    /// They depend on the route to `--join`, and there is none.
    pub async fn gossip_addresses(&self) -> Result<(SocketAddr, SocketAddr), Failure> {
        let local = match self.listener(LISTENER) {
            Some(local) => local,
            None => (self.ip_towards_seeds().await?, PORT).into(),
        };
        let advertised = match self.advertise {
            Some(advertised) => advertised,
            None if local.ip().is_unspecified() => (self.ip_towards_seeds().await?, local.port()).into(),
            None => local,
        };
        Ok((local, advertised))
    }

    /// `--name`, or the host name.
    ///
    /// # Errors
    /// The host name is needed, and is unknown or no valid name.
    pub fn node_name(&self) -> Result<String, Failure> {
        if let Some(name) = &self.name {
            return Ok(name.clone());
        }
        host_name().map_err(|why| Failure::new(why).next("--name NAME"))
    }

    /// Flags take precedence.
    fn with_settings_from_files(mut self) -> Result<AgentArgs, String> {
        let files = Files::read(&self.config_dir)?;
        let parse = |Setting { text, origin }, parse: fn(&str) -> Result<String, String>| {
            parse(&text).map_err(|why| format!("{origin}: {why}"))
        };
        if self.name.is_none() {
            self.name = files.node_name.map(|name| parse(name, parse_name)).transpose()?;
        }
        if self.join.is_empty() {
            self.join =
                files.join.into_iter().map(|seed| parse(seed, parse_seed)).collect::<Result<_, _>>()?;
        }
        self.data_dir = self.data_dir.or(files.data_dir.map(|dir| dir.text.into()));
        self.leave_on_terminate = self.leave_on_terminate.or(files.leave_on_terminate);
        if self.join.is_empty() {
            Err("--join is required, or retry_join in --config-dir".to_owned())
        } else {
            Ok(self)
        }
    }

    fn outbound(&self) -> Result<Outbound, Failure> {
        let tls = tls::Options {
            trusted_ca_file: self.outbound_ca_file.clone(),
            cert_file: self.outbound_cert_file.clone(),
            key_file: self.outbound_key_file.clone(),
            ..tls::Options::default()
        };
        Outbound::with_tls(self.allow_outbound.clone().unwrap_or_default(), &tls)
            .map_err(|error| Failure::new(types::with_sources(&error)))
    }

    fn listener(&self, wanted: &str) -> Option<SocketAddr> {
        self.listen.iter().rfind(|(name, _)| name == wanted).map(|(_, address)| *address)
    }

    async fn ip_towards_seeds(&self) -> Result<IpAddr, Failure> {
        let mut errors = Vec::new();
        let mut loopback = None;
        for seed in &self.join {
            match ip_towards(seed).await {
                // The seed may be this machine's own name, while the others are remote.
                Ok(ip) if ip.is_loopback() => loopback = loopback.or(Some(ip)),
                Ok(ip) => return Ok(ip),
                Err(error) => errors.push(format!("{seed}: {error}")),
            }
        }
        loopback.ok_or_else(|| {
            Failure::new(format_args!("cannot find a route to --join {}", errors.join("; "))).next(
                format_args!(
                    "correct --join, or name this machine's address with --listen {LISTENER}=IP:{PORT}"
                ),
            )
        })
    }
}

/// The source address of this machine's route to `seed`.
async fn ip_towards(seed: &str) -> io::Result<IpAddr> {
    let target = tokio::net::lookup_host(seed)
        .await?
        .min_by_key(SocketAddr::is_ipv6)
        .ok_or(io::ErrorKind::NotFound)?;
    registry_gossip::source_ip(target)
}

/// Returns `HOST:PORT`.
fn parse_seed(text: &str) -> Result<String, String> {
    let text = text.trim();
    if let Ok(ip) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, PORT).to_string());
    }
    let (host, port) =
        text.rsplit_once(':').map_or((text, Some(PORT)), |(host, port)| (host, port.parse().ok()));
    let is_host =
        text.parse::<SocketAddr>().is_ok() || (!host.is_empty() && host.chars().all(is_name_character));
    match port {
        Some(port @ 1..) if is_host => Ok(format!("{host}:{port}")),
        _ => Err("expected HOST or HOST:PORT, without a scheme".to_owned()),
    }
}

fn parse_listener(text: &str) -> Result<(String, SocketAddr), String> {
    let (name, address) = text.trim().split_once('=').ok_or("expected NAME=IP:PORT")?;
    if ![HTTP, DNS, LISTENER].contains(&name) {
        return Err(format!("an agent listens for {HTTP}, {DNS} and {LISTENER}, not for {name:?}"));
    }
    let address = address.parse().ok().filter(|address: &SocketAddr| address.port() > 0);
    Ok((name.to_owned(), address.ok_or("expected NAME=IP:PORT, with a port from 1 to 65535")?))
}

fn parse_advertised(text: &str) -> Result<SocketAddr, String> {
    match parse_listener(text)? {
        (name, address) if name == LISTENER && !address.ip().is_unspecified() => Ok(address),
        _ => Err(format!("expected {LISTENER}=IP:PORT, with an address that other machines reach")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_gets_the_usual_port() {
        for (text, seed) in
            [("db1", "db1:8301"), ("db1:9", "db1:9"), ("::1", "[::1]:8301"), ("[::1]:9", "[::1]:9")]
        {
            assert_eq!(parse_seed(text).as_deref(), Ok(seed));
        }
        for text in ["", ":9", "db1:0", "db1:99999", "http://db1:2379", "db 1"] {
            assert!(parse_seed(text).is_err(), "{text}");
        }
    }
}
