//! `althing gateway`: a gateway in a process of its own, which follows the cluster at `--endpoints`.

use std::num::NonZero;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use gateway::{AccessLogTarget, Acme, Gateway, Link, Sites, SpanSender};
use service_kit::{AllowList, Outbound};
use tls::Tls;
use tls::rustls::ServerConfig;

use super::transport::Members;
use crate::client::ClientArgs;
use crate::failure::{Failure, Outcome, chain};
use crate::key_file::KeyFileArg;
use crate::logging;
use crate::serve::{raise_file_limit, shutdown_requested};
use built_in::options::gateway::{GatewayPort, THREADS_MAX, prepare_snapshot, snapshot_file};
use client::Client;

/// `althing gateway`.
#[derive(Debug, clap::Args)]
pub struct GatewayArgs {
    /// Addresses for HTTP, gRPC and WebSocket clients: HOST:PORT or tls://HOST:PORT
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
    #[arg(long, value_name = "URL", value_parser = gateway::route::check_url)]
    acme_directory: Option<http::Uri>,
    /// Contact address for the ACME account
    #[arg(long, value_name = "ADDRESS", requires = "acme_directory")]
    acme_email: Option<String>,
    /// CA certificates that verify the ACME server, in PEM [default: the system's]
    #[arg(long, value_name = "FILE", requires = "acme_directory")]
    acme_ca_file: Option<PathBuf>,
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
    trace_sample_ratio: Option<spans::SampleRatio>,
    /// Log format: console or json
    #[arg(long, value_name = "FORMAT", default_value = "console")]
    log_format: String,
}

/// Serves until it is told to stop.
///
/// # Errors
/// An address cannot be bound, or a file cannot be used.
pub fn run(client: &ClientArgs, args: &GatewayArgs) -> Outcome {
    logging::init("info", &args.log_format)?;
    raise_file_limit();
    if let Some(ratio) = args.trace_sample_ratio {
        spans::recorder().set_sample_ratio(ratio);
    }
    client.run(async |client| serve(client, args).await)
}

async fn serve(client: &Client, args: &GatewayArgs) -> Outcome {
    let config = args.config()?;
    let admin = match &args.admin {
        Some(address) => Some(tokio::net::TcpListener::bind(address).await.map_err(|error| {
            Failure::new(format_args!("cannot listen on {address}: {error}")).next("--admin 127.0.0.1:9080")
        })?),
        None => None,
    };
    if args.allow_outbound.is_none() {
        tracing::warn!("no backend can be reached without --allow-outbound");
    }
    let link = Link::remote(Arc::new(Members::new(client)));
    let gateway = Gateway::start(config, link).map_err(|error| Failure::new(chain(&error)))?;
    // On connections of its own, so that a failure to send spans never disturbs the calls that requests wait for.
    let span_sender = SpanSender::new(Arc::new(Members::new(client)), args.name());
    tokio::spawn(span_sender.clone().run());
    if let Some(admin) = admin {
        tokio::spawn(gateway.monitor().serve(admin));
    }
    for port in args.listen.iter().chain(&args.tcp) {
        tracing::info!(address = port.address, "the gateway is listening");
    }
    let why = shutdown_requested(false).await;
    tracing::info!("{why}: draining");
    let stop = async {
        gateway.stop(args.drain_timeout).await;
        span_sender.send().await;
    };
    tokio::select! {
        () = stop => tracing::info!("stopped"),
        why = shutdown_requested(false) => tracing::warn!("{why} again: cutting the remaining connections"),
    }
    Ok(ExitCode::SUCCESS)
}

impl GatewayArgs {
    /// Names this gateway in traces.
    fn name(&self) -> String {
        self.listen.first().map_or("gateway".to_owned(), |port| format!("gateway {}", port.address))
    }

    fn config(&self) -> Result<gateway::Config, Failure> {
        let acme = |directory| Acme {
            directory,
            email: self.acme_email.clone(),
            ca_file: self.acme_ca_file.clone(),
        };
        let sites = Sites { cert_dir: self.cert_dir.clone(), acme: self.acme_directory.clone().map(acme) };
        let (tls, mut listeners) = (self.certificate()?, Vec::new());
        for port in self.listen.iter().chain(&self.tcp) {
            listeners.extend(port.bind(
                tls.as_ref(),
                &sites,
                "--cert-file FILE --key-file FILE, --cert-dir DIR or --acme-directory URL",
            )?);
        }
        std::fs::create_dir_all(&self.data_dir).map_err(|error| {
            Failure::new(format_args!("cannot create {}: {error}", self.data_dir.display()))
                .next("use --data-dir with a writable directory")
        })?;
        let snapshot_file = snapshot_file(&self.data_dir, self.key_file_at_rest.keys()?);
        prepare_snapshot(&snapshot_file)?;
        let cpus = || std::thread::available_parallelism().unwrap_or(NonZero::<usize>::MIN);
        Ok(gateway::Config {
            listeners,
            threads: self.threads.and_then(|threads| NonZero::new(threads.into())).unwrap_or_else(cpus),
            low_priority: false,
            zone: self.zone.clone(),
            snapshot_file,
            outbound: Outbound::new(self.allow_outbound.clone().unwrap_or_default()),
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
        Ok(Some(Arc::new(Tls::accepting(options).map_err(|error| Failure::new(chain(&error)))?)))
    }
}
