//! The command line of `althing gateway`. The crate `gateway-process` does the work.

use std::num::NonZero;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use built_in::options::gateway::{GatewayPort, THREADS_MAX, allowed_path, prepare_snapshot, snapshot_file};
use gateway_process::{Options, Sockets};
use gateway_proxy::{AccessLogTarget, Acme, Sites, WebOptions};
use process_kit::{logging, raise_file_limit};
use service_kit::{AllowList, Outbound};
use tls::Tls;
use tls::rustls::ServerConfig;

use crate::client::ClientArgs;
use crate::failure::{Failure, Outcome};
use crate::key_file::KeyFileArg;

/// `althing gateway`.
#[derive(Debug, clap::Args)]
pub struct GatewayArgs {
    /// Addresses for HTTP, gRPC and WebSocket clients: [NAME=]HOST:PORT or [NAME=]tls://HOST:PORT; 0.0.0.0:80/ipv4 takes no IPv6
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8080", value_delimiter = ',', value_parser = GatewayPort::http)]
    listen: Vec<GatewayPort>,
    /// Addresses whose connections go to a TCP route
    #[arg(long, value_name = "ROUTE=ADDRESS", value_delimiter = ',', value_parser = GatewayPort::tcp)]
    tcp: Vec<GatewayPort>,
    /// Address for /metrics, /readyz and /livez
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,
    /// Hosts and CIDR ranges that backends may have, comma-separated [default: none]
    #[arg(long, value_name = "RANGES")]
    allow_outbound: Option<AllowList>,
    /// Directories whose files and Unix sockets routes may use, comma-separated [default: none]
    #[arg(long, value_name = "DIRS", value_delimiter = ',', value_parser = allowed_path)]
    allow_paths: Vec<PathBuf>,
    /// The name by which routes are bound to this gateway
    #[arg(long, value_name = "NAME", value_parser = gateway_proxy::route::check_name)]
    name: Option<String>,
    /// Take over the sockets of the gateway that runs with this data directory, which then drains
    #[arg(long)]
    replace: bool,
    /// Directory for the buffered bodies that do not fit in memory [default: the data directory]
    #[arg(long, value_name = "DIR")]
    buffer_dir: Option<PathBuf>,
    /// The most that they take there together
    #[arg(long, value_name = "SIZE", default_value = "4GiB", value_parser = |text: &str| report::size::parse(text).map_err(|why| why.to_string()))]
    buffer_size: u64,
    /// Time for which a client's connection stays open without a request
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = crate::duration::parse)]
    client_idle_timeout: Duration,
    /// Send a path that a host's own routes lack to the routes of its wildcards
    #[arg(long)]
    wildcard_fallback: bool,
    /// Directory for cached routes and instances, used to start while the cluster is unavailable
    #[arg(long, value_name = "DIR", default_value = "althing-gateway")]
    data_dir: PathBuf,
    #[command(flatten)]
    key_file_at_rest: KeyFileArg,
    /// Prefer the instances in this zone
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,
    /// Number of worker threads [default: one per CPU]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(THREADS_MAX)))]
    threads: Option<u16>,
    /// Write a JSON line for each request to this file, or with - to standard output
    #[arg(long, value_name = "FILE")]
    access_log: Option<PathBuf>,
    /// CIDR ranges of proxies whose Forwarded and X-Forwarded-* headers are kept, comma-separated
    #[arg(long, value_name = "RANGES")]
    trusted_proxies: Option<AllowList>,
    /// CIDR ranges whose connections begin with a PROXY protocol header, comma-separated
    #[arg(long, value_name = "RANGES")]
    proxy_protocol: Option<AllowList>,
    /// Directory of site certificates (NAME.crt and NAME.key), chosen by SNI
    #[arg(long, value_name = "DIR")]
    cert_dir: Option<PathBuf>,
    /// Directory URL of the CA for routes with acme; giving it accepts the CA's terms
    #[arg(long, value_name = "URL", value_parser = gateway_proxy::route::check_url)]
    acme_directory: Option<http::Uri>,
    /// Contact address for the ACME account
    #[arg(long, value_name = "ADDRESS", requires = "acme_directory")]
    acme_email: Option<String>,
    /// CA certificates that verify the ACME server, in PEM [default: the system's]
    #[arg(long, value_name = "FILE", requires = "acme_directory")]
    acme_ca_file: Option<PathBuf>,
    /// Obey HTTPS_PROXY, HTTP_PROXY and NO_PROXY for ACME
    #[arg(long, requires = "acme_directory")]
    outbound_proxy_from_env: bool,
    /// Default certificate for tls:// addresses, in PEM
    #[arg(long, value_name = "FILE", requires = "key_file")]
    cert_file: Option<PathBuf>,
    /// Its private key, in PEM
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    key_file: Option<PathBuf>,
    /// CA certificates that verify backends, in PEM [default: the system's]
    #[arg(long, value_name = "FILE")]
    backend_ca_file: Option<PathBuf>,
    /// Client certificate for connections to backends, in PEM
    #[arg(long, value_name = "FILE", requires = "backend_key_file")]
    backend_cert_file: Option<PathBuf>,
    /// Its private key, in PEM
    #[arg(long, value_name = "FILE", requires = "backend_cert_file")]
    backend_key_file: Option<PathBuf>,
    /// Time that requests and tunnels get to finish after SIGTERM
    #[arg(long, value_name = "DURATION", default_value = "25s", value_parser = crate::duration::parse)]
    drain_timeout: Duration,
    /// Share of new traces to sample, from 0 to 1 [default: backends decide for themselves]
    #[arg(long, value_name = "RATIO")]
    trace_sample_ratio: Option<trace_spans::SampleRatio>,
    /// Log format: console or json
    #[arg(long, value_name = "FORMAT", default_value = "console")]
    log_format: String,
}

/// Serves until it is told to stop, or is replaced.
///
/// # Errors
/// An address cannot be bound, or a file cannot be used.
pub fn run(client: &ClientArgs, args: &GatewayArgs) -> Outcome {
    logging::init("info", &args.log_format)?;
    raise_file_limit();
    if let Some(ratio) = args.trace_sample_ratio {
        trace_spans::recorder().set_sample_ratio(ratio);
    }
    let options = Options {
        configure: &|inherited, own| args.config(inherited, own),
        addresses: args.listen.iter().chain(&args.tcp).map(|port| port.address.as_str()).collect(),
        admin: args.admin.as_deref(),
        data_dir: &args.data_dir,
        replace: args.replace,
        has_allow_list: args.allow_outbound.is_some(),
        drain_timeout: args.drain_timeout,
        trace_name: args.trace_name(),
    };
    gateway_process::run(&client.client()?, &options)
}

impl GatewayArgs {
    /// Names this gateway in traces.
    fn trace_name(&self) -> String {
        let name = self.name.as_ref().or(self.listen.first().map(|port| &port.address));
        name.map_or("gateway".to_owned(), |name| format!("gateway {name}"))
    }

    /// Takes its sockets out of `inherited` or binds them, and puts copies into `own`.
    fn config(&self, inherited: &mut Sockets, own: &mut Sockets) -> Result<gateway_proxy::Config, Failure> {
        let acme = |directory| Acme {
            directory,
            email: self.acme_email.clone(),
            ca_file: self.acme_ca_file.clone(),
        };
        let sites = Sites { cert_dir: self.cert_dir.clone(), acme: self.acme_directory.clone().map(acme) };
        let (tls, mut listeners) = (self.certificate()?, Vec::new());
        for port in self.listen.iter().chain(&self.tcp) {
            let bound = port.bind(
                tls.as_ref(),
                &sites,
                "--cert-file FILE --key-file FILE, --cert-dir DIR or --acme-directory URL",
                inherited.take(&port.address),
            )?;
            bound.iter().try_for_each(|listener| own.keep(&port.address, &listener.socket))?;
            listeners.extend(bound);
        }
        std::fs::create_dir_all(&self.data_dir).map_err(|error| {
            Failure::new(format_args!("cannot create {}: {error}", self.data_dir.display()))
                .next("use --data-dir with a writable directory")
        })?;
        let snapshot_file = snapshot_file(&self.data_dir, self.key_file_at_rest.keys()?);
        prepare_snapshot(&snapshot_file)?;
        let cpus = || std::thread::available_parallelism().unwrap_or(NonZero::<usize>::MIN);
        Ok(gateway_proxy::Config {
            listeners,
            threads: self.threads.and_then(|threads| NonZero::new(threads.into())).unwrap_or_else(cpus),
            low_priority: false,
            zone: self.zone.clone(),
            snapshot_file,
            outbound: Outbound::new(self.allow_outbound.clone().unwrap_or_default())
                .through(config::outbound_proxies(self.outbound_proxy_from_env)?),
            backend_tls: tls::Options {
                trusted_ca_file: self.backend_ca_file.clone(),
                cert_file: self.backend_cert_file.clone(),
                key_file: self.backend_key_file.clone(),
                ..tls::Options::default()
            },
            trusted_proxies: self.trusted_proxies.clone().unwrap_or_default(),
            access_log: self.access_log.clone().map(AccessLogTarget::new),
            proxy_protocol: self.proxy_protocol.clone().unwrap_or_default(),
            sites,
            web: WebOptions {
                name: self.name.clone(),
                allowed_paths: self.allow_paths.clone(),
                buffer_dir: Some(self.buffer_dir.as_ref().unwrap_or(&self.data_dir).clone()),
                buffer_bytes: self.buffer_size,
                client_idle_timeout: self.client_idle_timeout,
                wildcard_fallback: self.wildcard_fallback,
            },
        })
    }

    fn certificate(&self) -> Result<Option<Arc<Tls<ServerConfig>>>, Failure> {
        if self.cert_file.is_none() {
            return Ok(None);
        }
        if !self.listen.iter().chain(&self.tcp).any(|port| port.is_secure) {
            return Err(Failure::new("--cert-file is given, but no address uses TLS")
                .next("--listen tls://HOST:PORT"));
        }
        let options = tls::Options {
            cert_file: self.cert_file.clone(),
            key_file: self.key_file.clone(),
            ..tls::Options::default()
        };
        Ok(Some(Arc::new(
            Tls::accepting(options).map_err(|error| Failure::new(types::with_sources(&error)))?,
        )))
    }
}
