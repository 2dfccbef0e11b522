//! The gateway's threads, listeners and connections.
//!
//! Each worker thread has a single-threaded runtime, and serves a connection together with its connections to backends, so a
//! request wakes no other thread. One more thread follows the store, and another the certificates.

mod connection;
mod event_writer;
mod http1;
mod io;
mod listener;
mod monitor;

use std::num::NonZero;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use service_kit::{AllowList, Outbound};
use serving::report_panic;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

use self::listener::Acceptor;
pub use self::listener::{Listener, bind_one_family};
pub use self::monitor::{Monitor, RouteStatus, RouteTotals};
use crate::access_log::{AccessLog, AccessLogTarget};
use crate::cache::Cache;
use crate::files::{AllowedPaths, FileStore};
use crate::memory::Pool;
use crate::proxy::{KeyedRequests, Shared, idle_ticks};
use crate::read_limit::READ_BUFFERS_BYTES_MAX;
use crate::routing::{Follower, Placement, SharedTable, View};
use crate::socket::send_batches;
use crate::spool::SpoolSpace;
use crate::stats::Stats;
use crate::upstream::{Dialer, Prober};
use gateway_control::Link;
use gateway_control::SnapshotFile;
use gateway_control::{Acme, Certificates, Directory, Issuer};

/// The `nice` value of workers that share a process with consensus, so that a flood of requests delays no heartbeat.
const NICE: i32 = 5;
/// Short, because a member's port stays closed until its process has ended.
const DRAIN_CHECK_EVERY: Duration = Duration::from_millis(5);

/// How a gateway runs.
pub struct Config {
    /// Where clients connect.
    pub listeners: Vec<Listener>,
    /// The number of worker threads.
    pub threads: NonZero<usize>,
    /// Whether the workers give way to the process's other threads.
    pub low_priority: bool,
    /// The gateway's zone, whose instances it prefers.
    pub zone: Option<String>,
    /// Where it keeps its copy of the routes and instances.
    pub snapshot_file: SnapshotFile,
    /// Where backends may be.
    pub outbound: Outbound,
    /// The CAs that verify backends, and the certificate that is shown to them.
    pub backend_tls: tls::Options,
    /// Clients whose `Forwarded` and `X-Forwarded-*` headers are kept.
    pub trusted_proxies: AllowList,
    /// `None`: no access log.
    pub access_log: Option<AccessLogTarget>,
    /// Peers whose connections must begin with a PROXY protocol header.
    pub proxy_protocol: AllowList,
    /// Where the certificates of sites come from.
    pub sites: Sites,
    /// Its name, and what routes may use of its machine.
    pub web: WebOptions,
}

/// A gateway's settings as a web server.
#[derive(Clone, Debug)]
pub struct WebOptions {
    /// By this name, routes are bound to it.
    pub name: Option<String>,
    /// The directories whose files and Unix sockets routes may use.
    pub allowed_paths: Vec<PathBuf>,
    /// Where buffered bodies spill to; `None` for the system's temporary directory.
    pub buffer_dir: Option<PathBuf>,
    /// The most that they take there together.
    pub buffer_bytes: u64,
    /// How long a client's connection stays open without a request.
    pub client_idle_timeout: Duration,
    /// Whether a path that a host's own routes lack goes to the routes of its wildcards.
    pub wildcard_fallback: bool,
}

impl Default for WebOptions {
    fn default() -> WebOptions {
        WebOptions {
            name: None,
            allowed_paths: Vec::new(),
            buffer_dir: None,
            buffer_bytes: 4 << 30,
            client_idle_timeout: Duration::from_secs(60),
            wildcard_fallback: false,
        }
    }
}

/// The sources of the certificates that are chosen by SNI.
#[derive(Clone, Debug, Default)]
pub struct Sites {
    /// A directory of PEM files.
    pub cert_dir: Option<PathBuf>,
    /// `None`: this gateway orders no certificates. It still serves those that others have ordered.
    pub acme: Option<Acme>,
}

impl Sites {
    /// Whether there is a source, so that a TLS listener needs no certificate of its own.
    pub fn has_source(&self) -> bool {
        self.cert_dir.is_some() || self.acme.is_some()
    }
}

/// Why a gateway does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A certificate or key for backends is unusable.
    #[error(transparent)]
    Tls(#[from] tls::TlsError),
    /// The directory of certificates, or a file in it, is unusable.
    #[error("cannot load the certificates of sites: {0}")]
    Certificates(String),
    /// The access log cannot be opened.
    #[error("cannot open the access log")]
    AccessLog(#[source] std::io::Error),
    /// The operating system refuses a thread or a socket option.
    #[error("cannot start the gateway's threads")]
    Threads(#[from] std::io::Error),
}

/// A running gateway. Dropping it cuts all connections; [`stop`](Gateway::stop) drains them.
pub struct Gateway {
    shared: Arc<Shared>,
    draining: watch::Sender<bool>,
    /// Dropped to end the threads.
    running: watch::Sender<()>,
    /// Closes when the thread that follows the store has saved its snapshot.
    follower_ended: mpsc::Receiver<()>,
    /// Closes when no listener accepts any more.
    acceptors_ended: mpsc::Receiver<()>,
    /// The listeners, until [`accept`](Gateway::accept) starts them.
    unstarted: Vec<(Acceptor, Listener)>,
    /// The watch for pauses ends with it.
    _tasks: serving::Tasks,
}

impl Gateway {
    /// Starts serving, from the snapshot file until the store answers.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start(config: Config, link: Link) -> Result<Gateway, StartError> {
        let mut gateway = Gateway::prepare(config, link)?;
        gateway.accept()?;
        Ok(gateway)
    }

    /// Starts everything but the listeners.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn prepare(config: Config, link: Link) -> Result<Gateway, StartError> {
        let table = SharedTable::default();
        let stats = Arc::new(Stats::new());
        let certificates = Arc::new(Certificates::default());
        let web = config.web;
        let allowed = Arc::new(AllowedPaths::new(&web.allowed_paths));
        let placement = Placement {
            gateway: web.name,
            listeners: config.listeners.iter().map(Listener::names).collect::<Result<Vec<_>, _>>()?.concat(),
            wildcard_fallback: web.wildcard_fallback,
        };
        let tasks = serving::Tasks::default();
        let shared = Arc::new(Shared {
            lifecycle: tasks.lifecycle(),
            files: FileStore::new(allowed.clone()),
            spool_space: Arc::new(SpoolSpace::new(
                web.buffer_dir.unwrap_or_else(std::env::temp_dir),
                web.buffer_bytes,
            )),
            read_buffers: Pool::new(READ_BUFFERS_BYTES_MAX),
            logins: Default::default(),
            blank_site: Default::default(),
            idle_ticks: idle_ticks(web.client_idle_timeout),
            is_draining: AtomicBool::new(false),
            outbound: Outbound::with_tls(config.outbound.allowed().clone(), &config.backend_tls)?,
            certificates: certificates.clone(),
            proxy_protocol: config.proxy_protocol,
            table: table.clone(),
            link: link.clone(),
            keyed_requests: KeyedRequests::new(),
            dialer: Arc::new(Dialer::new(config.outbound, allowed, config.backend_tls)?),
            cache: Arc::new(Cache::new()),
            stats: stats.clone(),
            access_log: config
                .access_log
                .as_ref()
                .map(AccessLog::open)
                .transpose()
                .map_err(StartError::AccessLog)?,
            trusted_proxies: config.trusted_proxies,
        });
        let (draining, running) = (watch::Sender::new(false), watch::Sender::new(()));
        follow_certificates(config.sites, &shared, &running)?;
        let prober = Arc::new(Prober::new(shared.dialer.clone()));
        let view = View::new(config.zone, placement, table, certificates, config.threads.get(), prober);
        let follower = Follower::new(config.snapshot_file, view, stats);
        let (ended, follower_ended) = mpsc::channel(1);
        let stop = dropped(&running);
        spawn_thread("gateway-store".to_owned(), async move {
            follower.run(link, stop).await;
            drop(ended);
        })?;
        let worker = |lane: usize| {
            let (stop, low_priority) = (dropped(&running), config.low_priority);
            spawn_thread(format!("gateway-{lane}"), async move {
                if low_priority {
                    os::set_thread_nice(NICE);
                }
                tokio::spawn(report_panic("gateway writes", Box::pin(send_batches())));
                stop.await;
            })
        };
        let workers: Arc<[Handle]> = (0..config.threads.get()).map(worker).collect::<Result<_, _>>()?;
        let lifecycle = tasks.lifecycle();
        workers[0].spawn(async move { lifecycle.watch_for_pauses() });
        let (accepting, acceptors_ended) = mpsc::channel(1);
        let with_acceptor = |listener| {
            let (shared, workers, draining) = (shared.clone(), workers.clone(), draining.subscribe());
            (Acceptor { shared, workers, draining, _accepting: accepting.clone() }, listener)
        };
        let unstarted = config.listeners.into_iter().map(with_acceptor).collect();
        Ok(Gateway { shared, draining, running, follower_ended, acceptors_ended, unstarted, _tasks: tasks })
    }

    /// Begins to accept connections.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn accept(&mut self) -> Result<(), StartError> {
        for (index, (acceptor, listener)) in self.unstarted.drain(..).enumerate() {
            acceptor.start(index, listener)?;
        }
        Ok(())
    }

    /// Its metrics and readiness.
    pub fn monitor(&self) -> Monitor {
        Monitor { shared: self.shared.clone(), draining: self.draining.subscribe() }
    }

    /// Returns what to await before the store stops. It refuses new requests with an `Idempotency-Key`, and gives those that are
    /// under way up to `grace` to store their responses. All other requests are still served.
    pub fn finish_keyed_requests(&self, grace: Duration) -> impl Future<Output = ()> + Send + use<> {
        self.shared.keyed_requests.clone().finish(grace)
    }

    /// Stops accepting, and waits until all requests and tunnels have finished.
    pub async fn drain(&mut self) {
        self.shared.is_draining.store(true, Ordering::Relaxed);
        self.draining.send_replace(true);
        self.unstarted.clear();
        self.acceptors_ended.recv().await;
        while self.shared.stats.connections.get() > 0 {
            tokio::time::sleep(DRAIN_CHECK_EVERY).await;
        }
    }

    /// Drains for up to `grace`, and cuts the rest.
    pub async fn stop(mut self, grace: Duration) {
        let drained = tokio::time::timeout(grace, self.drain()).await;
        let Gateway { shared, running, mut follower_ended, .. } = self;
        if drained.is_err() {
            tracing::warn!(
                count = shared.stats.connections.get(),
                "the gateway cut connections after {grace:?}"
            );
        }
        drop(running);
        follower_ended.recv().await;
        if let Some(log) = &shared.access_log {
            log.clone().flush().await;
        }
    }
}

fn follow_certificates(
    sites: Sites,
    shared: &Arc<Shared>,
    running: &watch::Sender<()>,
) -> Result<(), StartError> {
    if !sites.has_source() {
        return Ok(());
    }
    let thread = spawn_thread("gateway-certs".to_owned(), dropped(running))?;
    if let Some(path) = sites.cert_dir {
        let directory =
            Directory::open(path, shared.certificates.clone()).map_err(StartError::Certificates)?;
        thread.spawn(report_panic("gateway certificate files", directory.follow()));
    }
    if let Some(acme) = sites.acme {
        let issuer = Issuer::new(acme, &shared.outbound, shared.link.clone(), shared.certificates.clone())?;
        let shared = shared.clone();
        let renewal = issuer.run(Box::new(move || {
            shared
                .table
                .load_full()
                .filter(|_| shared.stats.store_connected.get() == 1)
                .map(|table| table.acme_hosts())
        }));
        thread.spawn(report_panic("gateway ACME", renewal));
    }
    Ok(())
}

/// Completes when `running` is dropped.
fn dropped(running: &watch::Sender<()>) -> impl Future<Output = ()> + use<> {
    let mut running = running.subscribe();
    async move { while running.changed().await.is_ok() {} }
}

/// Runs `main`, and whatever is spawned on the returned handle, on a new thread until `main` ends.
fn spawn_thread(name: String, main: impl Future<Output = ()> + Send + 'static) -> std::io::Result<Handle> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    std::thread::Builder::new().name(name).spawn(move || runtime.block_on(main))?;
    Ok(handle)
}
