//! The services, and what they share within a member.

use std::sync::{Arc, OnceLock};

use admin::{CredentialRoutes, DoctorRoutes, KeyspaceRoutes, PlacementRoutes, UpgradeRoutes};
use config::ports::{BoundPort, CONSUL_NODE};
use dashboard::Dashboard;
use forwarding::Target;
use keyspaces::{ETCD, SYSTEM};
use member::{Context, NeededKeyspace, Service, Setup};
use memcached_port::Memcached;
use registry_service::Registry;
use report::failure::Failure;
use service_kit::fork::OpenWork;
use service_kit::json;
use serving::routes::handler;

use crate::models::RedisPorts;
use crate::monitoring::Counters;
use crate::options::gateway::prepare_snapshot;
use crate::options::{self, Options};
use crate::{consul_node, dns, gateway_port, gossip_port, held_renewals};

const IN_SYSTEM: NeededKeyspace = NeededKeyspace { name: SYSTEM, model: ETCD };

/// See [`Service::on_fork`].
type OnFork = fn(&Shared) -> Option<Arc<dyn OpenWork>>;

/// It tells no other system of an outcome. Fences and indexes are revisions, which rise with their keyspace.
const NO_OPEN_WORK: OnFork = |_| None;

const SERVICES: [(&str, OnFork, Start); 14] = [
    ("admin", NO_OPEN_WORK, Start::Always(admin)),
    (
        "backup",
        NO_OPEN_WORK,
        Start::Fallible(|_, context, setup| {
            archive::start(context, setup).map(|cluster| mirror::start(context, setup, cluster))
        }),
    ),
    (
        "traces",
        NO_OPEN_WORK,
        Start::Always(|shared, Context { host, config, .. }, setup| {
            let recorder = trace_spans::recorder();
            let keys = config.encryption.clone();
            trace_service::keep_errors_on_disk(&mut setup.tasks, recorder, &config.data_dir, keys);
            let traces = trace_service::Traces::start(host, recorder, shared.options.traces.export.clone());
            setup.add(traces.routes(), traces);
        }),
    ),
    (
        "locks",
        NO_OPEN_WORK,
        Start::Always(|_, Context { host, forwarder, .. }, setup| {
            let locks = lock_service::Locks::new(host);
            let routes = forwarder.to_hosts(locks.routes(), |request, _| {
                json::query(request, "keyspace").map(Target::first_shard)
            });
            setup.add(routes, locks);
            setup.work_sources.push(lock_service::WORK);
        }),
    ),
    (
        "transactions",
        |shared| shared.transactions.get().cloned(),
        Start::Always(|shared, context, setup| {
            let (Context { host, keyspaces, .. }, registry) = (context, shared.registry(context).clone());
            let topics =
                Arc::new(saga_service::TopicOutlet::new(host.clone(), Arc::new(move || registry.catalog())));
            setup.collectors.push(topics.collector());
            let outlets = transaction_service::Outlets {
                topics,
                redis: Arc::new(transaction_service::RedisOutlet::new(host.clone(), keyspaces.clone())),
            };
            let coordinator =
                transaction_service::Coordinator::start(host, shared.options.transaction_retention, outlets);
            shared.transactions.get_or_init(|| coordinator.clone());
            setup.add(coordinator.routes(), coordinator);
            setup.work_sources.extend(transaction_service::WORK);
        }),
    ),
    (
        "sagas",
        |shared| shared.sagas.get().cloned(),
        Start::Always(|shared, context, setup| {
            let registry = shared.registry(context).clone();
            let dtm = saga_service::Dtm::start(
                &context.host,
                shared.options.sagas,
                Arc::new(move || registry.catalog()),
                transaction_service::stored_backlog,
            );
            shared.sagas.get_or_init(|| dtm.clone());
            setup.add(dtm.routes(), dtm);
            setup.work_sources.push(saga_service::WORK);
        }),
    ),
    (
        "registry",
        |shared| shared.acme_orders.get().cloned(),
        Start::Fallible(|shared, context, setup| {
            prepare_snapshot(&shared.options.gateway.snapshot_file)?;
            let registry = shared.registry(context);
            setup.add(registry.routes(), registry.clone());
            let own_node = shared.options.consul_node.as_ref().map(|machine| machine.name.clone());
            if own_node.is_none() {
                consul_node::encrypt_unused(&context.config);
            }
            registry.tidy_member_nodes(own_node);
            shared.acme_orders.get_or_init(|| Arc::new(gateway_proxy::AcmeOrders(context.host.clone())));
            setup.routes.push(registry.work_route());
            setup.routes.push(held_renewals::WORK.route(handler(&context.host, held_renewals::answer)));
            setup.work_sources.extend([registry_service::WORK, held_renewals::WORK]);
            setup.routes.extend(gateway_proxy::Api::new(context.host.clone()).routes());
            Ok(())
        }),
    ),
    ("dashboard", NO_OPEN_WORK, Start::Always(dashboard)),
    (
        memcached_port::KEYSPACE,
        NO_OPEN_WORK,
        Start::OnPort(
            NeededKeyspace { name: memcached_port::KEYSPACE, model: redis_store::MODEL },
            memcached,
        ),
    ),
    (
        "dns",
        NO_OPEN_WORK,
        Start::OnPort(IN_SYSTEM, |shared, context, setup, port| {
            dns::start(shared.registry(context), &mut setup.tasks, port)
        }),
    ),
    (
        options::gateway::NAME,
        NO_OPEN_WORK,
        Start::OnPort(IN_SYSTEM, |shared, context, setup, port| {
            let monitor = gateway_port::start(&shared.options.gateway, context, setup, port)?;
            shared.gateway.get_or_init(|| monitor);
            Ok(())
        }),
    ),
    (
        registry_gossip::LISTENER,
        NO_OPEN_WORK,
        Start::OnPort(IN_SYSTEM, |shared, context, setup, port| {
            let Context { host, keyspaces, .. } = context;
            let joined = gossip_port::start(
                &shared.options.gossip,
                &port,
                host,
                keyspaces,
                shared.registry(context),
                setup,
            )?;
            shared.gossip.get_or_init(|| joined);
            Ok(())
        }),
    ),
    (
        CONSUL_NODE,
        NO_OPEN_WORK,
        Start::OnPort(IN_SYSTEM, |shared, context, setup, port| {
            let machine = shared.options.consul_node.clone().expect("the options have seen this port");
            let joined = shared.gossip.get().cloned().expect("the options demand gossip, which starts first");
            consul_node::start(machine, joined, shared.registry(context).clone(), context, setup, &port)
        }),
    ),
    (
        "anomalies",
        NO_OPEN_WORK,
        Start::Always(|shared, context, setup| {
            let monitor = anomaly_service::Monitor::new(
                context.host.clone(),
                &context.config.data_dir,
                context.config.encryption.clone(),
            );
            monitor.start(shared.counters(context));
            setup.add(monitor.routes(), monitor);
        }),
    ),
];

#[derive(Clone, Copy)]
enum Start {
    Always(fn(&Shared, &Context, &mut Setup)),
    Fallible(fn(&Shared, &Context, &mut Setup) -> Result<(), Failure>),
    OnPort(NeededKeyspace, fn(&Shared, &Context, &mut Setup, BoundPort) -> Result<(), Failure>),
}

struct Shared {
    options: Options,
    inspector: etcd_port::Inspector,
    redis: RedisPorts,
    registry: OnceLock<Arc<Registry>>,
    gossip: OnceLock<gossip_port::Joined>,
    transactions: OnceLock<Arc<dyn OpenWork>>,
    sagas: OnceLock<Arc<dyn OpenWork>>,
    acme_orders: OnceLock<Arc<dyn OpenWork>>,
    gateway: Arc<OnceLock<gateway_proxy::Monitor>>,
}

struct BuiltIn {
    name: &'static str,
    on_fork: OnFork,
    start: Start,
    shared: Arc<Shared>,
}

/// The services for one member.
pub fn services(
    options: Options,
    inspector: etcd_port::Inspector,
    redis: RedisPorts,
) -> Vec<Arc<dyn Service>> {
    let shared = Arc::new(Shared {
        options,
        inspector,
        redis,
        registry: OnceLock::new(),
        gossip: OnceLock::new(),
        transactions: OnceLock::new(),
        sagas: OnceLock::new(),
        acme_orders: OnceLock::new(),
        gateway: Arc::default(),
    });
    SERVICES
        .map(|(name, on_fork, start)| {
            Arc::new(BuiltIn { name, on_fork, start, shared: shared.clone() }) as Arc<dyn Service>
        })
        .into()
}

impl Service for BuiltIn {
    fn name(&self) -> &'static str {
        self.name
    }

    fn on_fork(&self) -> Option<Arc<dyn OpenWork>> {
        (self.on_fork)(&self.shared)
    }

    fn port_needs(&self) -> Option<NeededKeyspace> {
        match self.start {
            Start::Always(_) | Start::Fallible(_) => None,
            Start::OnPort(needed, _) => Some(needed),
        }
    }

    fn start(&self, context: &Context, setup: &mut Setup, port: Option<BoundPort>) -> Result<(), Failure> {
        match self.start {
            Start::Always(start) => {
                start(&self.shared, context, setup);
                Ok(())
            }
            Start::Fallible(start) => start(&self.shared, context, setup),
            Start::OnPort(_, start) => port.map_or(Ok(()), |port| start(&self.shared, context, setup, port)),
        }
    }
}

impl Shared {
    fn registry(&self, context: &Context) -> &Arc<Registry> {
        self.registry
            .get_or_init(|| Registry::for_member(context.host.clone(), self.options.registry_names.clone()))
    }

    fn counters(&self, context: &Context) -> Counters {
        Counters {
            context: context.clone(),
            inspector: self.inspector.clone(),
            gateway: self.gateway.clone(),
            redis: self.redis.clone(),
        }
    }
}

fn admin(shared: &Shared, context: &Context, setup: &mut Setup) {
    let Context { config, host, keyspaces, forwarder, .. } = context;
    let reserved = context.reserved_names();
    let member = context.clone();
    let doctor = DoctorRoutes {
        status: Arc::new(move || member.status()),
        host: host.clone(),
        keyspaces: keyspaces.clone(),
        inspector: shared.inspector.clone(),
        heartbeat_interval: config.heartbeat,
        election_timeout: config.election_timeout,
    };
    let apis = [
        Arc::new(CredentialRoutes {
            host: host.clone(),
            keyspaces: keyspaces.clone(),
            forwarder: forwarder.clone(),
        })
        .routes(),
        Arc::new(KeyspaceRoutes { host: host.clone(), keyspaces: keyspaces.clone(), reserved }).routes(),
        Arc::new(PlacementRoutes { host: host.clone(), keyspaces: keyspaces.clone() }).routes(),
        Arc::new(admin::LoadRoutes { host: host.clone(), keyspaces: keyspaces.clone() }).routes(),
        Arc::new(UpgradeRoutes { keyspaces: keyspaces.clone() }).routes(),
        doctor.start().routes(),
    ];
    setup.collectors.push(Arc::new(admin::PermissionReview::new(keyspaces.clone())));
    setup.routes.extend(apis.into_iter().flatten());
}

fn dashboard(shared: &Shared, context: &Context, setup: &mut Setup) {
    let counters = shared.counters(context);
    let registry = shared.registry(context).clone();
    let dashboard =
        Dashboard::start(&context.host, context.keyspaces.clone(), counters, move || registry.catalog());
    setup.routes.extend(context.forwarder.to_hosts(dashboard.routes(), |request, catalog| {
        dashboard::browsed_shard(request, catalog).map(|(keyspace, shard)| Target { keyspace, shard })
    }));
}

fn memcached(_: &Shared, context: &Context, setup: &mut Setup, port: BoundPort) -> Result<(), Failure> {
    let memcached = Memcached::start(&context.host, &context.keyspaces);
    for listener in port.listeners()? {
        let acceptor = serving::Acceptor { traffic: memcached.traffic(), ..context.acceptor.clone() };
        setup.tasks.spawn(acceptor.run(listener, memcached.clone()));
    }
    setup.collectors.push(Arc::new(memcached));
    Ok(())
}
