//! A member's life: configured, started, serving, stopped.
//!
//! ```text
//!   sockets bound ─▶ node started ─▶ front-end serves ─▶ it has caught up: "ready"  ─▶ signal ─▶ drained, stopped
//!                                                                                  ├▶ damaged state: restart
//!                                                                                  ├▶ failed disk: exit 1
//!                                                                                  └▶ removed: exit 3
//! ```

use std::io;
use std::net::TcpListener as StdListener;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::Duration;

use etcd::{Listener, Server, ServerConfig};
use node::{Cluster, Node, NodeError, PeerTls, StartError, Storage};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tls::Tls;
use tls::rustls::ServerConfig as ServerTls;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use super::args::ServeArgs;
use super::config::Config;
use super::discovery::discover;
use super::settings::Settings;
use super::signals::shutdown_requested;
use super::tokens::JwtOptions;
use super::{notify, url::Url};
use crate::failure::{Failure, Outcome, chain};
use crate::logging;

/// How long clients have to take their last answers.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// What a process ends with whose member was removed: restarting it is of no use.
const EXIT_REMOVED: u8 = 3;
/// Threads for clients' connections, at most one per two cores: the core, the disk and the state have their own.
const CLIENT_THREADS_MAX: usize = 8;

/// Serves until it is told to stop.
///
/// # Errors
/// A configuration that cannot be served, or a failure while serving.
pub fn run(args: &ServeArgs) -> Outcome {
    let mut settings = Settings::gather(&args.given, args.config_file.as_deref(), std::env::vars())?;
    let mut config = Config::from_settings(&settings)?;
    if !config.data_dir.join("member").exists() {
        if discover(&mut settings, &config)? {
            config = Config::from_settings(&settings)?;
        }
        config.check_first_start(&settings)?;
    }
    logging::init(settings.text("log-level"), settings.text("log-format"))?;
    for warning in &settings.warnings {
        tracing::warn!("{warning}");
    }
    check_data_dir(&config)?;
    take_files();
    let listeners = bind(&config, &settings.cite("listen-client-urls"))?;
    let server_config = server_config(&config)?;
    let runtime = runtime()?;
    let node_config = node_config(&config)?;
    let node = Node::start(&node_config).map_err(|error| start_failure(&error, &config))?;
    tracing::info!(name = config.name, consensus = %node.handle().protocol(), "started");
    let shown_to_peers = node_config.peer_tls.map(|tls| ("peer", tls.accepting));
    let server_config = ServerConfig { certificates: shown_to_peers.into_iter().collect(), ..server_config };
    runtime.block_on(serve(node, (listeners, server_config), &config, args.stop_with_stdin))
}

async fn serve(
    node: Node,
    (listeners, server_config): (Vec<Bound>, ServerConfig),
    config: &Config,
    stop_with_stdin: bool,
) -> Outcome {
    let clients = config.listen_client.len();
    let listeners = listeners.into_iter().enumerate().map(|(index, (listener, tls))| {
        let socket = TcpListener::from_std(listener)?;
        let listener = match tls {
            Some(tls) => Listener::encrypted(socket, tls),
            None => socket.into(),
        };
        Ok(if index < clients { listener } else { listener.for_metrics() })
    });
    let listeners: io::Result<Vec<Listener>> = listeners.collect();
    let listeners =
        listeners.map_err(|error| Failure::new(format_args!("cannot listen for clients: {error}")))?;
    let server = Server::serve(node.handle(), listeners, server_config);
    let handle = node.handle();
    let announced = async {
        if handle.wait_ready().await {
            announce(config);
        }
        std::future::pending::<()>().await;
    };
    let why = tokio::select! {
        why = shutdown_requested(stop_with_stdin) => why,
        error = node.failed() => return Err(ended(server, error, config).await),
        () = announced => "never",
    };
    tracing::info!("{why}: stopping");
    notify::tell("STOPPING=1");
    handle.hand_over(config.election_timeout).await;
    server.stop(DRAIN_TIMEOUT).await;
    handle.hand_over(config.election_timeout).await; // it may have been elected again while it drained
    node.stop().await;
    std::mem::forget(handle); // closing the state would wait for the end of a merge, and everything is on the disk
    tracing::info!("stopped");
    Ok(ExitCode::SUCCESS)
}

async fn ended(server: Server, error: NodeError, config: &Config) -> Failure {
    match error {
        NodeError::Removed => {
            tracing::error!("{error}: stopping");
            server.stop(DRAIN_TIMEOUT).await;
            removed(&error, config)
        }
        NodeError::Rebuild { .. } => {
            tracing::warn!("restarting to rebuild the damaged state");
            Failure::new(format_args!("{error}, but this process cannot restart itself: {}", restart()))
                .next("start the member again")
        }
        other => Failure::new(other),
    }
}

/// Runs this command again in this process, so that a supervisor sees nothing. Returns only if that fails.
///
/// Starting another node instead would not do: a client's request may keep the old state open, and its tables are removed by path.
fn restart() -> io::Error {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    // An upgrade may have replaced the binary since the start.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    Command::new(program.unwrap_or_else(|| name.clone().into())).arg0(name).args(arguments).exec()
}

fn removed(error: &dyn std::fmt::Display, config: &Config) -> Failure {
    let (name, dir) = (&config.name, config.data_dir.display());
    let urls: Vec<_> = config.advertise_peer.iter().map(Url::to_string).collect();
    Failure::new(error).exit_code(EXIT_REMOVED).next(format_args!(
        "to let it come back as a new member: rm -r {dir}; althing members add {name} --peer-urls {}; \
         then start it with --initial-cluster-state existing",
        urls.join(",")
    ))
}

fn announce(config: &Config) {
    for url in &config.listen_client {
        tracing::info!(name = config.name, address = url.authority(), "ready to serve client requests");
    }
    notify::tell("READY=1");
}

/// What clients are served on.
///
/// # Errors
/// The system refuses a thread.
pub fn runtime() -> Result<Runtime, Failure> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads((cores / 2).clamp(1, CLIENT_THREADS_MAX))
        .thread_name("clients")
        .enable_all()
        .build()
        .map_err(|error| Failure::new(format_args!("cannot start the runtime: {error}")))
}

/// A socket, and the certificates for it, if it is encrypted.
type Bound = (StdListener, Option<Arc<Tls<ServerTls>>>);

/// Those for clients, then those for metrics.
fn bind(config: &Config, cite: &str) -> Result<Vec<Bound>, Failure> {
    let tls = match &config.certificates {
        Some(certificates) => {
            // gRPC's clients want to be told that HTTP/2 is spoken.
            let protocols = ["h2", "http/1.1"].map(str::to_owned).to_vec();
            let options = tls::Options { protocols, ..certificates.ready(&config.data_dir)? };
            Some(Arc::new(Tls::accepting(options).map_err(|error| Failure::new(chain(&error)))?))
        }
        None => None,
    };
    let mut listeners = Vec::new();
    for url in config.listen_client.iter().chain(&config.listen_metrics) {
        let listener = StdListener::bind(&url.resolve(cite)?[..]).and_then(|listener| {
            listener.set_nonblocking(true)?;
            Ok(listener)
        });
        let listener = listener.map_err(|error| {
            Failure::new(format_args!("cannot listen on {url}: {error}"))
                .next("an address of this machine and a port that is free")
        })?;
        listeners.push((listener, tls.clone().filter(|_| url.is_secure)));
    }
    Ok(listeners)
}

/// Every client takes a file descriptor, and a process begins with few of those that it may have.
fn take_files() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        tracing::debug!("there are no more file descriptors to be had: {error}");
    }
}

/// Refuses what is not ours to use before anything is written.
fn check_data_dir(config: &Config) -> Result<(), Failure> {
    let dir = config.data_dir.display();
    let member = config.data_dir.join("member");
    if member.join("wal").exists() || member.join("snap").exists() {
        return Err(Failure::new(format_args!(
            "{dir} holds the data of an etcd server, which cannot be read"
        ))
        .next(format_args!("another --data-dir; then althing import {}", member.join("snap/db").display())));
    }
    Ok(())
}

fn node_config(config: &Config) -> Result<node::Config, Failure> {
    let urls = |urls: &[Url]| urls.iter().map(Url::to_string).collect::<Vec<_>>();
    let lives_at = |(name, founded_at): (&String, &Vec<Url>)| match *name == config.name {
        true => (name.clone(), urls(&config.advertise_peer)), // it may have moved
        false => (name.clone(), urls(founded_at)),
    };
    let members = config.members.iter().map(lives_at).collect();
    let cluster = Cluster::new(members, &config.token).map_err(Failure::new)?;
    let mut node = node::Config::new(&config.name, cluster, Storage::Directory(config.data_dir.clone()));
    node.joins = !config.founding;
    node.consensus = config.consensus;
    node.listen_peers = urls(&config.listen_peer);
    if let Some(certificates) = &config.peer_certificates {
        let options = certificates.ready(&config.data_dir)?;
        let failed = |error| Failure::new(chain(&error));
        node.peer_tls = Some(PeerTls {
            accepting: Arc::new(Tls::accepting(options.clone()).map_err(failed)?),
            dialing: Arc::new(Tls::dialing(options).map_err(failed)?),
        });
    }
    node.client_urls = urls(&config.advertise_client);
    node.heartbeat_interval = config.heartbeat;
    node.election_timeout = config.election_timeout;
    node.leader_priority = config.leader_priority;
    node.quiesce_after = config.quiesce_after;
    node.checkpoint_entries = config.snapshot_count;
    Ok(node)
}

fn server_config(config: &Config) -> Result<ServerConfig, Failure> {
    Ok(ServerConfig {
        max_request_bytes: config.max_request_bytes,
        max_txn_ops: config.max_txn_ops,
        auto_compaction: config.auto_compaction,
        watch_progress_interval: config.watch_progress_interval,
        bcrypt_cost: config.bcrypt_cost,
        certificates_name_users: config.certificates_name_users,
        auth_token_ttl: config.auth_token_ttl,
        election_timeout: config.election_timeout,
        quota_bytes: config.quota_bytes.unwrap_or_default(),
        prefix_quotas: config.prefix_quotas.clone(),
        prefix_priorities: config.prefix_priorities.clone(),
        jwt: config.jwt.as_ref().map(JwtOptions::ready).transpose()?,
        origins: config.origins.clone(),
        hosts: config.hosts.clone(),
        enable_pprof: config.enable_pprof,
        ..ServerConfig::default()
    })
}

fn start_failure(error: &StartError, config: &Config) -> Failure {
    match error {
        StartError::Removed { .. } => removed(error, config),
        _ => Failure::new(chain(error)),
    }
}
