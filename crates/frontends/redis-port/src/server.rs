//! Serves a keyspace's port, whether or not the keyspace exists yet.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use keyspaces::Keyspaces;
use redis_machine::{Error, Output};
use redis_store::{FALLBACK_LINK, FallbackQuery, Fallbacks, ORPHANED_FOLLOWERS, layout_of};
use rpc::Declined;
use service_kit::Host;
use serving::health::{ErrorKind, Report};
use serving::prometheus::{Collector, Text, quoted};
use serving::routes::Pending;
use serving::{Acceptor, ConnectionDriver, Handler, Listener, Peer, Shutdown, Stream, Tasks, Traffic};
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;
use types::sync::lock;

use crate::access::{PROTECTED_MODE, follow_auth_option, is_kept_out, requires_login};
use crate::connection::Connection;
use crate::followers::Orphans;
use crate::hub::Hub;
use crate::past_leaders::{self, PAST_LEADERS};
use crate::sentinel::handover::{
    IS_DRAINING, NAMED_LEADER, PAUSE_WRITES, is_draining, named_leader, pause_writes,
};
use crate::sentinel::port::SENTINEL_SUFFIX;
use crate::session::Session;
use crate::summary::Summary;
use crate::{housekeeping, redirect};

/// How long a new connection to a member that is ready waits for a keyspace that is being created. No other member could serve it.
const CREATION_WAIT: Duration = Duration::from_secs(10);

/// How long the port stays closed until the leader is known, and how often it looks. Its Sentinel would name its own member meanwhile.
const LEADER_WAIT: Duration = Duration::from_secs(1);
const LEADER_INTERVAL: Duration = Duration::from_millis(10);

/// The families that have a twin with a series for each shard, and the twin's help text.
const BY_SHARD: [(&str, &str); 5] = [
    ("althing_redis_keys", "Keys in all databases of one shard."),
    ("althing_redis_memory_bytes", "The estimated size of one shard."),
    ("althing_redis_memory_limit_bytes", "One shard's part of maxmemory; 0 is none."),
    ("althing_redis_expired_keys_total", "Keys of one shard that expired."),
    ("althing_redis_evicted_keys_total", "Keys of one shard that were evicted."),
];

/// How long the port stays closed for shards other than the first. After that, only the commands that need one wait.
const OTHER_SHARDS_WAIT: Duration = Duration::from_secs(10);

/// How long the followers of a deleted keyspace may take to notice. Each looks once a second.
const DETACH_WAIT: Duration = Duration::from_secs(2);

/// Client libraries know this error by its whole text.
pub(crate) const TOO_MANY_CLIENTS: &str = "-ERR max number of clients reached\r\n";

/// Serves one port's connections.
#[derive(Clone)]
struct Server {
    name: Arc<str>,
    is_sentinel: bool,
    hub: watch::Receiver<Option<Arc<Hub>>>,
    orphans: Arc<Orphans>,
    shutdown: Shutdown,
    opened: Instant,
}

/// All Redis ports of a member.
pub struct Ports {
    host: Host,
    keyspaces: Keyspaces,
    acceptor: Acceptor,
    hubs: Mutex<Vec<Weak<Hub>>>,
    orphans: Arc<Orphans>,
    /// By keyspace, the hub that its port and Sentinel's port use.
    current: Mutex<BTreeMap<String, watch::Sender<Option<Arc<Hub>>>>>,
}

impl Ports {
    /// No port is served yet.
    pub fn new(host: Host, keyspaces: Keyspaces, acceptor: Acceptor) -> Arc<Ports> {
        let ports = Arc::new(Ports {
            host,
            keyspaces,
            acceptor,
            hubs: Mutex::default(),
            orphans: Arc::default(),
            current: Mutex::default(),
        });
        let weak = Arc::downgrade(&ports);
        ports.host.serve_peers(&FALLBACK_LINK, move |FallbackQuery { keyspace, is_urgent }| {
            let hub = open_hub(&weak, &keyspace);
            async move { hub?.measure_fallback(is_urgent).await }
        });
        let weak = Arc::downgrade(&ports);
        ports.host.serve_peers(&ORPHANED_FOLLOWERS, move |keyspace: String| {
            let ports = weak.upgrade().ok_or(Declined::new("it is stopping"));
            async move { Ok(ports?.orphans_of(&keyspace).await) }
        });
        let weak = Arc::downgrade(&ports);
        ports.host.serve_peers(&PAST_LEADERS, move |keyspace| {
            std::future::ready(open_hub(&weak, &keyspace).map(|hub| hub.past_leaders.export(Instant::now())))
        });
        let weak = Arc::downgrade(&ports);
        ports.host.serve_peers(&NAMED_LEADER, move |keyspace| {
            std::future::ready(open_hub(&weak, &keyspace).map(|hub| named_leader(&hub)))
        });
        let weak = Arc::downgrade(&ports);
        ports.host.serve_peers(&PAUSE_WRITES, move |keyspace| {
            let hub = open_hub(&weak, &keyspace);
            async move {
                pause_writes(&*hub?).await;
                Ok(())
            }
        });
        let weak = Arc::downgrade(&ports);
        ports.host.serve_peers(&IS_DRAINING, move |keyspace| {
            std::future::ready(open_hub(&weak, &keyspace).map(|hub| is_draining(&hub)))
        });
        ports
    }

    /// Serves the port `name` on `listeners` until `tasks` are stopped. That is a keyspace's name, or that of its Sentinel's port.
    pub fn serve(self: &Arc<Self>, name: &str, listeners: Vec<Listener>, tasks: &mut Tasks) {
        let monitored = name.strip_suffix(SENTINEL_SUFFIX);
        let name = monitored.unwrap_or(name);
        let current = lock(&self.current).entry(name.to_owned()).or_default().clone();
        let acceptor =
            Acceptor { traffic: Arc::default(), shutdown: tasks.shutdown(), ..self.acceptor.clone() };
        let server = Server {
            name: name.into(),
            is_sentinel: monitored.is_some(),
            hub: current.subscribe(),
            orphans: self.orphans.clone(),
            shutdown: tasks.shutdown(),
            opened: Instant::now(),
        };
        for listener in listeners {
            tasks.spawn(acceptor.clone().run(listener, server.clone()));
        }
        if server.is_sentinel {
            return; // its clients belong to the hub of the keyspace's port, and end with it
        }
        let ports = self.clone();
        tasks.spawn(async move {
            let finished = async {
                server.shutdown.requested().await;
                let hub = current.borrow().clone();
                if let Some(hub) = hub {
                    redirect::finish(&hub).await;
                }
            };
            tokio::select! {
                () = ports.follow(&server.name, &acceptor.traffic, &current) => {}
                () = finished => {}
            }
            current.send_replace(None).inspect(|hub| hub.close());
        });
    }

    fn open_hubs(&self) -> Vec<Arc<Hub>> {
        lock(&self.hubs).iter().filter_map(Weak::upgrade).filter(|hub| !hub.is_closed()).collect()
    }

    /// The followers that the deletion of `keyspace` has cut off at this member.
    async fn orphans_of(&self, keyspace: &str) -> Vec<String> {
        let hubs = Vec::from_iter(lock(&self.hubs).iter().filter_map(Weak::upgrade));
        for hub in hubs.iter().filter(|hub| hub.name == keyspace) {
            tokio::time::timeout(DETACH_WAIT, hub.followers.detached()).await.ok(); // `doctor` names a late one
        }
        self.orphans.addresses(keyspace)
    }

    /// Keeps a hub for as long as the keyspace exists.
    async fn follow(&self, name: &str, traffic: &Arc<Traffic>, current: &watch::Sender<Option<Arc<Hub>>>) {
        // Until then this member may not know that authentication is on.
        self.keyspaces.default_store().wait_ready().await;
        loop {
            let hub = self.wait_for_keyspace(name, traffic).await;
            tokio::select! {
                () = self.open(&hub, current) => {}
                () = housekeeping::follow_catalog(&hub) => {}
                () = follow_auth_option(&hub) => {}
            }
            current.send_replace(None);
            hub.close();
        }
    }

    async fn wait_for_keyspace(&self, name: &str, traffic: &Arc<Traffic>) -> Arc<Hub> {
        let mut changes = self.keyspaces.changes();
        loop {
            let catalog = changes.next().await;
            if let Some(keyspace) = catalog.keyspace(name).filter(|keyspace| keyspace.is_ready())
                && let Some(layout) = layout_of(keyspace)
            {
                return Hub::new(
                    self.host.clone(),
                    self.keyspaces.clone(),
                    keyspace,
                    layout,
                    traffic.clone(),
                    self.orphans.clone(),
                );
            }
        }
    }

    /// One for each keyspace whose port is open.
    pub fn summaries(&self) -> Vec<Summary> {
        self.open_hubs().iter().map(|hub| hub.summary_for_operators()).collect()
    }

    /// Lets clients in once the shards answer, and does the hub's background work. Never returns.
    async fn open(&self, hub: &Arc<Hub>, current: &watch::Sender<Option<Arc<Hub>>>) {
        let links = hub.shards().links.clone();
        links[0].link.attached().await;
        let deadline = tokio::time::Instant::now() + OTHER_SHARDS_WAIT;
        for shard in links {
            tokio::time::timeout_at(deadline, shard.link.attached()).await.ok();
        }
        let deadline = tokio::time::Instant::now() + LEADER_WAIT;
        let lacks_master = || hub.shards().count() == 1 && hub.shards().link(0).leader().is_none();
        while lacks_master() && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(LEADER_INTERVAL).await;
        }
        past_leaders::copy_from_peers(hub).await;
        hub.refresh_settings().await;
        hub.refresh_replacement().await;
        lock(&self.hubs).retain(|other| other.strong_count() > 0);
        lock(&self.hubs).push(Arc::downgrade(hub));
        self.orphans.forget(&hub.name);
        current.send_replace(Some(hub.clone()));
        let _housekeeping = housekeeping::start(hub);
        redirect::run(hub, self.host.shutdown().lifecycle().redirect()).await
    }
}

fn open_hub(ports: &Weak<Ports>, keyspace: &str) -> Result<Arc<Hub>, Declined> {
    let hub =
        ports.upgrade().and_then(|ports| ports.open_hubs().into_iter().find(|hub| hub.name == keyspace));
    hub.ok_or(Declined::new("it serves no port for the keyspace"))
}

impl Collector for Ports {
    fn report_health(&self, report: &mut Report) {
        self.open_hubs().iter().for_each(|hub| hub.report_health(report));
        self.orphans.report(report);
        match Fallbacks(&self.keyspaces).cut_off() {
            Ok(conditions) => report.conditions.extend(conditions),
            Err(error) => tracing::debug!(%error, "cannot tell whether a fallback is cut off"),
        }
    }

    fn write_metrics(&self, text: &mut Text) {
        type Measure = fn(&Hub, &[redis_machine::Statistics]) -> u64;
        let families: [(&str, &str, &str, Measure); 11] = [
            (
                "althing_redis_followers",
                "gauge",
                "Servers and tools that follow at this member.",
                |hub, _| hub.followers.count() as u64,
            ),
            ("althing_redis_clients", "gauge", "Open connections.", |hub, _| hub.clients().len() as u64),
            (
                "althing_redis_commands_total",
                "counter",
                "Commands that clients of this member ran.",
                |hub, _| hub.statistics.commands.since_start().calls(),
            ),
            ("althing_redis_errors_total", "counter", "Error replies.", |hub, _| {
                hub.statistics.commands.since_start().error_replies()
            }),
            (
                "althing_redis_oom_errors_total",
                "counter",
                "Commands refused for maxmemory or the quota.",
                |hub, _| hub.statistics.commands.since_start().errors_with("OOM"),
            ),
            (
                "althing_redis_rejected_connections_total",
                "counter",
                "Connections refused for maxclients.",
                |hub, _| hub.statistics.rejected_connections.get(),
            ),
            (
                "althing_redis_keys",
                "gauge",
                "Keys in all databases of the shards on this member.",
                |_, shards| shards.iter().flat_map(|shard| shard.keys).map(|(keys, _)| keys as u64).sum(),
            ),
            (
                "althing_redis_memory_bytes",
                "gauge",
                "The estimated size of the shards on this member.",
                |_, shards| shards.iter().map(|shard| shard.used_memory).sum(),
            ),
            (
                "althing_redis_memory_limit_bytes",
                "gauge",
                "maxmemory of the shards on this member together; 0 is none.",
                |hub, shards| {
                    let is_shared = hub
                        .keyspaces
                        .catalog()
                        .keyspace(&hub.name)
                        .is_some_and(redis_store::RedisModel::shares_maxmemory);
                    let limit =
                        hub.settings().number("maxmemory").unsigned_abs().saturating_mul(shards.len() as u64);
                    if is_shared { limit / hub.shards().count() as u64 } else { limit }
                },
            ),
            ("althing_redis_expired_keys_total", "counter", "Keys that expired.", |_, shards| {
                shards.iter().map(|shard| shard.counters.expired).sum()
            }),
            ("althing_redis_evicted_keys_total", "counter", "Keys that were evicted.", |_, shards| {
                shards.iter().map(|shard| shard.counters.evicted).sum()
            }),
        ];
        let hubs = self.open_hubs();
        let measured = hubs.iter().map(|hub| (hub, lock(&hub.recent_statistics).iter().cloned().unzip()));
        let measured: Vec<(_, (Vec<usize>, Vec<_>))> = measured.collect();
        for (name, kind, help, measure) in families {
            text.family(name, kind, help);
            for (hub, (_, shards)) in &measured {
                text.sample(name, &format!("keyspace={}", quoted(&hub.name)), measure(hub, shards));
            }
        }
        // Members hold different shards of a placed keyspace, so only these series add up to the whole.
        for (name, kind, _, measure) in families {
            let Some((_, help)) = BY_SHARD.iter().find(|(known, _)| *known == name) else { continue };
            let name = name.replace("althing_redis_", "althing_redis_shard_");
            text.family(&name, kind, help);
            for (hub, (indexes, shards)) in &measured {
                for (index, shard) in indexes.iter().zip(shards.chunks(1)) {
                    let labels = format!("keyspace={},shard=\"{index}\"", quoted(&hub.name));
                    text.sample(&name, &labels, measure(hub, shard));
                }
            }
        }
        let name = "althing_redis_fallback_current";
        text.family(name, "gauge", "Whether the keyspace's fallback server confirms every write in time.");
        for hub in &hubs {
            if let Some(is_current) = hub.is_fallback_current() {
                text.sample(name, &format!("keyspace={}", quoted(&hub.name)), u64::from(is_current));
            }
        }
    }
}

impl Server {
    async fn serve_client(mut self, stream: Box<dyn Stream>, peer: Peer) {
        // Clients ask one Sentinel after the other, and some hold all commands meanwhile.
        let wait = if self.shutdown.lifecycle().is_starting() { Duration::ZERO } else { CREATION_WAIT };
        let started = tokio::time::timeout(wait, self.hub.wait_for(Option::is_some));
        let hub = tokio::select! {
            biased;
            hub = started => hub.ok().and_then(|hub| hub.ok()?.clone()),
            () = self.shutdown.requested() => return,
        };
        if hub
            .as_ref()
            .is_some_and(|hub| !requires_login(hub) && is_kept_out(hub.host.users().accounts(), &peer))
        {
            return refuse(stream, &PROTECTED_MODE).await;
        }
        let refusal = match hub.map(|hub| (hub.connect(peer.address), hub)) {
            Some((Some(client), hub)) => {
                let driver = ConnectionDriver::new(stream, &[], &peer, self.shutdown.lifecycle());
                let mut session = Session::new(hub.clone(), client, peer);
                session.sentinel = self.is_sentinel.then(Box::default);
                session.client.profile().is_at_sentinel_port = self.is_sentinel;
                return Connection::new(driver.with_share(&hub.share), session).serve().await;
            }
            Some((None, _)) => {
                serving::refusals::note(redis_store::MODEL, "the limit maxclients", ErrorKind::Connection);
                Error::new("max number of clients reached")
            }
            None => {
                self.orphans.note_attempt(&self.name, peer.address.ip());
                // Refusals are a part of every restart, and say nothing about the member's health unless they last.
                if self.opened.elapsed() >= CREATION_WAIT {
                    serving::refusals::note_failure("Redis connections", crate::failures::NOT_SERVED);
                }
                Error::with_code(
                    "LOADING",
                    format_args!(
                        "the keyspace '{}' is starting, has no quorum, or does not exist",
                        self.name
                    ),
                )
            }
        };
        refuse(stream, &refusal).await;
    }
}

/// Sends an error in place of any reply, and closes the connection.
pub(crate) async fn refuse(mut stream: Box<dyn Stream>, refusal: &Error) {
    let mut out = Output::new(false);
    out.error(refusal);
    if stream.write_all(&out.bytes).await.is_ok() {
        serving::lifecycle::close(stream).await;
    }
}

impl Handler for Server {
    fn refusal(&self, _cause: &str) -> String {
        TOO_MANY_CLIENTS.to_owned()
    }

    fn serve(self, stream: Box<dyn Stream>, peer: Peer) -> Pending<'static, ()> {
        Box::pin(self.serve_client(stream, peer))
    }
}
