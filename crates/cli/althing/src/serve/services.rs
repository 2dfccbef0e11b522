//! Starts the services that run in a member beside etcd's API, and mounts their routes on the client port.

use std::sync::Arc;

use admin::{
    BackupRoutes, DoctorRoutes, KeyspaceRoutes, PlacementRoutes, RdbRoutes, ReshardRoutes, UpgradeRoutes,
};
use dashboard::Dashboard;
use etcd::{Inspector, Server, ServerConfig};
use eventual_store::Stores;
use forwarding::Forwarder;
use keyspaces::{ETCD, Keyspace, Keyspaces, Model, RESTORING_OPTION, SYSTEM};
use kv_store::Handle;
use monitor::Monitor;
use registry::Registry;
use service_kit::{AllowList, BackupMethod, Directory, Host, HostSettings, Outbound, Route, StoreLimits};
use serving::login::{Passwords, Tokens};
use serving::prometheus::Collector;
use serving::routes::with_openapi;
use serving::{Acceptor, Shutdown, Tasks};
use types::NodeId;

use super::built_in::{self, BuiltIn, Services};
use super::config::Config;
use super::encrypted_data::KeysInUse;
use super::forwarded;
use super::group_metrics::GroupMetrics;
use super::keyspace_port::{FrontEnds, create_needed};
use super::listen::Sockets;
use super::monitoring::Counters;
use crate::failure::Failure;

/// What the services add to the client port.
#[derive(Default)]
pub struct Mounted {
    /// In any order.
    pub routes: Vec<Route>,
    /// For `/metrics`.
    pub collectors: Vec<Arc<dyn Collector>>,
}

impl Mounted {
    /// Adds an API and its series.
    pub fn add(&mut self, routes: Vec<Route>, collector: Arc<dyn Collector>) {
        self.routes.extend(routes);
        self.collectors.push(collector);
    }
}

/// Starts every service's background work, and returns their routes.
fn start(host: &Host, forwarder: &Forwarder, config: &Config, registry: &Arc<Registry>) -> Mounted {
    let mut mounted = Mounted::default();
    let traces = traces::Traces::start(host, spans::recorder(), config.traces.export.clone());
    mounted.add(traces.routes(), traces);
    let locks = locks::Locks::new(host);
    mounted.add(forwarded::locks(forwarder, locks.routes()), locks);
    let coordinator = coordinator::Coordinator::start(host, config.transaction_retention);
    mounted.add(coordinator.routes(), coordinator);
    let dtm = dtm::Dtm::start(host);
    mounted.add(dtm.routes(), dtm);
    mounted.add(registry.routes(), registry.clone());
    mounted.routes.extend(gateway::Api::new(host.clone()).routes());
    mounted
}

/// The routes for operators.
fn admin_routes(host: &Host, keyspaces: &Keyspaces, forwarder: &Forwarder, rings: &Stores) -> Vec<Route> {
    let reserved = built_in::reserved_names();
    let redis = redis_store::RedisBackup { host: host.clone(), keyspaces: keyspaces.clone() };
    let znodes = zookeeper::Api { host: host.clone(), keyspaces: keyspaces.clone() };
    let models = [
        (ETCD, BackupMethod::ByClient),
        (redis_store::MODEL, BackupMethod::Streams(Arc::new(redis))),
        (znode_store::MODEL, BackupMethod::Streams(Arc::new(znodes))),
        (keyspaces::EVENTUAL, BackupMethod::Streams(Arc::new(eventual::EventualBackup(rings.clone())))),
    ];
    let models = models.map(|(name, method)| (name.to_owned(), method)).into();
    let apis = [
        Arc::new(KeyspaceRoutes { host: host.clone(), keyspaces: keyspaces.clone(), reserved }).routes(),
        Arc::new(ReshardRoutes { host: host.clone(), keyspaces: keyspaces.clone() }).routes(),
        Arc::new(RdbRoutes { host: host.clone(), keyspaces: keyspaces.clone() }).routes(),
        Arc::new(PlacementRoutes { host: host.clone(), keyspaces: keyspaces.clone() }).routes(),
        Arc::new(UpgradeRoutes { keyspaces: keyspaces.clone() }).routes(),
        Arc::new(BackupRoutes { keyspaces: keyspaces.clone(), forwarder: forwarder.clone(), models })
            .routes(),
    ];
    apis.into_iter().flatten().collect()
}

/// The data models that keyspaces can have besides etcd. `quota_bytes` is `--quota-backend-bytes`; 0 is none.
pub fn models(quota_bytes: u64) -> Vec<Arc<dyn Model>> {
    vec![
        Arc::new(redis_store::RedisModel { default_quota_bytes: quota_bytes }),
        Arc::new(znode_store::ZookeeperModel { default_quota_bytes: quota_bytes }),
    ]
}

/// Serves etcd's API, the services and every `--listen` port. Returns the tasks of the last two.
///
/// # Errors
/// A built-in service cannot start.
pub fn serve(
    keyspaces: Keyspaces,
    rings: Stores,
    sockets: Sockets,
    api: ServerConfig,
    config: &Config,
) -> Result<(Server, Tasks), Failure> {
    let tasks = Tasks::default();
    let host = host(&keyspaces, &api, &config.allow_outbound, tasks.shutdown());
    let acceptor = Acceptor {
        handshake_timeout: api.handshake_timeout,
        certificates_name_users: api.certificates_name_users,
        traffic: Arc::default(),
        shutdown: tasks.shutdown(),
    };
    let forwarder = Forwarder::start(host.clone(), keyspaces.clone());
    let registry = Registry::for_member(host.clone());
    let eventual =
        resp::eventual::Ports::new(host.users(), keyspaces.clone(), rings.clone(), acceptor.clone());
    let mut services = Services {
        redis: resp::Ports::new(host.clone(), keyspaces.clone(), acceptor.clone()),
        zookeeper: zookeeper::Ports::new(
            host.clone(),
            keyspaces.clone(),
            forwarder.clone(),
            acceptor.clone(),
        ),
        mounted: start(&host, &forwarder, config, &registry),
        host,
        registry,
        gateway: config.gateway.clone(),
        gateway_monitor: None,
        gossip: config.gossip.clone(),
        keyspaces,
        acceptor,
        tasks,
    };
    let mut keyspace_ports = Vec::new();
    for port in sockets.ports {
        match built_in::find(&port.name) {
            Some(BuiltIn { needs: (keyspace, model), start, .. }) => {
                services.host.spawn(create_needed(services.keyspaces.clone(), keyspace, model));
                start(&mut services, port)?;
            }
            None => keyspace_ports.push(port),
        }
    }
    let Services { host, keyspaces, redis, zookeeper, gateway_monitor, mut mounted, mut tasks, .. } =
        services;
    mounted.collectors.push(redis.clone());
    mounted.collectors.push(zookeeper.clone());
    let znodes = zookeeper::Api { host: host.clone(), keyspaces: keyspaces.clone() };
    mounted.routes.extend(forwarded::zookeeper(&forwarder, Arc::new(znodes).routes()));
    host.spawn(service_kit::compact_system(host.clone()));
    mounted
        .collectors
        .push(Arc::new(GroupMetrics { keyspaces: keyspaces.clone(), quota_bytes: api.quota_bytes }));
    if let Some(keys) = config.encryption.clone() {
        mounted.collectors.push(Arc::new(KeysInUse { data_dir: config.data_dir.clone(), keys }));
    }
    redis_store::start(&host, &keyspaces);
    mounted.routes.extend(admin_routes(&host, &keyspaces, &forwarder, &rings));
    let eventual_api = Arc::new(eventual::Api::new(host.users(), rings.clone()));
    mounted.add(eventual_api.routes(), eventual_api);
    let inspector = mount_dashboard(&mut mounted.routes, &host, &keyspaces, &forwarder, config);
    let monitor = Monitor::new(host.clone());
    mounted.add(monitor.routes(), monitor.clone());
    let api = ServerConfig {
        routes: host.route_table(with_openapi(mounted.routes)).map_err(Failure::new)?,
        collectors: mounted.collectors,
        keyspaces: Some(keyspaces.clone()),
        forwarder: Some(forwarder),
        users: Some(host.users().clone()),
        ..api
    };
    let server = Server::serve(keyspaces.default_store().clone(), sockets.listeners, api);
    server.attach(&inspector);
    monitor.start(Counters {
        keyspaces: keyspaces.clone(),
        requests: server.request_totals(),
        gateway: gateway_monitor,
    });
    let front_ends =
        FrontEnds { host, keyspaces, etcd: server.keyspace_ports(), redis, zookeeper, eventual, rings };
    for port in keyspace_ports {
        tasks.spawn(front_ends.clone().serve(port));
    }
    Ok((server, tasks))
}

/// Mounts the dashboard and the doctor that it shows. Both read this member through the inspector.
fn mount_dashboard(
    routes: &mut Vec<Route>,
    host: &Host,
    keyspaces: &Keyspaces,
    forwarder: &Forwarder,
    config: &Config,
) -> Inspector {
    let inspector = Inspector::default();
    let source = inspector.clone();
    let dashboard = Dashboard::start(host, keyspaces.clone(), Box::new(move || source.metrics()));
    routes.extend(forwarded::dashboard(forwarder, dashboard.routes()));
    let doctor = DoctorRoutes {
        host: host.clone(),
        keyspaces: keyspaces.clone(),
        inspector: inspector.clone(),
        heartbeat_interval: config.heartbeat,
        election_timeout: config.election_timeout,
    };
    routes.extend(doctor.start().routes());
    inspector
}

/// What the services get from this member.
fn host(keyspaces: &Keyspaces, api: &ServerConfig, allowed: &AllowList, shutdown: Shutdown) -> Host {
    let settings = HostSettings {
        limits: StoreLimits {
            timeout: api.request_timeout(),
            request_bytes_max: api.max_request_bytes,
            quota_bytes: api.quota_bytes,
            lease_ttl_min_seconds: api.lease_ttl_min_seconds(),
        },
        tokens: Tokens::new(api.auth_token_ttl, api.jwt.clone()),
        passwords: Passwords::new(api.bcrypt_cost),
        outbound: Outbound::new(allowed.clone()),
        rpc: keyspaces.rpc().clone(),
        shutdown,
    };
    Host::new(keyspaces.default_store().clone(), Arc::new(EtcdKeyspaces(keyspaces.clone())), settings)
}

/// The etcd keyspaces that run in this member.
struct EtcdKeyspaces(Keyspaces);

impl Directory for EtcdKeyspaces {
    fn find(&self, name: &str) -> Option<Handle> {
        match name {
            // Only the services use it here, with the server's rights, so it need not wait for a change of users.
            SYSTEM => {
                let open =
                    self.0.get(name).filter(|open| !open.keyspace.options.contains_key(RESTORING_OPTION))?;
                open.groups[0].kv().cloned()
            }
            _ => self.0.kv(name),
        }
    }

    fn names(&self) -> Vec<String> {
        let catalog = self.0.catalog();
        catalog
            .keyspaces()
            .iter()
            .filter(|keyspace| keyspace.model == ETCD)
            .map(|keyspace| keyspace.name.clone())
            .collect()
    }

    fn is_starting(&self, name: &str) -> bool {
        self.0.model_of(name).is_some_and(|model| model == ETCD)
    }

    fn hosts(&self, name: &str) -> Option<Vec<NodeId>> {
        let is_placed = |keyspace: &Keyspace| keyspace.model == ETCD && keyspace.is_placed();
        let Some(located) = self.0.locate(name) else {
            // It has no hosts until it is ready.
            return self.0.stored_catalog().ok()?.1.keyspace(name).is_some_and(is_placed).then(Vec::new);
        };
        let shard = located.shards.first().filter(|_| is_placed(&located.keyspace))?;
        let mut hosts = shard.hosts.clone();
        hosts.sort_by_cached_key(|&host| (!self.0.is_responsive(host), Some(host) != shard.leader));
        Some(hosts)
    }

    fn quota_bytes(&self, name: &str) -> Option<u64> {
        keyspaces::quota_bytes(self.0.catalog().keyspace(name)?)
    }
}
