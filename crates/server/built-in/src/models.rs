//! The data models: each joins a store to its front-end.

use std::sync::{Arc, OnceLock, Weak};

use api_types::backup::EVENTUAL_MAGIC;
use etcd_port::{Inspector, ServerConfig};
use eventual_store::EventualModel;
use forwarding::Target;
use keyspaces::{EtcdModel, Model};
use member::{Context, Frontend, ServedModel, Setup};
use redis_store::{RedisImporter, RedisModel};
use service_kit::Identity;
use serving::routes::RouteMeters;
use zookeeper_store::ZookeeperModel;

use crate::etcd_exporter::EtcdExporter;
use crate::etcd_history::EtcdHistory;

/// Where the Redis front-end leaves its ports when it starts, for the dashboard.
pub(crate) type RedisPorts = Arc<OnceLock<Weak<redis_port::Ports>>>;

/// The models without their front-ends, for work on the files of a stopped member.
pub fn models() -> Vec<Arc<dyn Model>> {
    served(ServerConfig::default(), Inspector::default(), RedisPorts::default())
        .into_iter()
        .map(|served| served.model)
        .collect()
}

/// The models for one member.
pub(crate) fn served(
    etcd_options: ServerConfig,
    inspector: Inspector,
    redis: RedisPorts,
) -> Vec<ServedModel> {
    let etcd = EtcdModel { exporter: Some(Arc::new(EtcdExporter)), history: Some(Arc::new(EtcdHistory)) };
    let eventual = EventualModel::new(|rows| backup::with_checksum(&EVENTUAL_MAGIC, rows));
    vec![
        ServedModel::new(etcd, move |context, setup| start_etcd(etcd_options, inspector, context, setup)),
        ServedModel::new(RedisModel, move |context, setup| start_redis(&redis, context, setup)),
        ServedModel::new(ZookeeperModel, start_zookeeper),
        ServedModel::new(eventual.clone(), move |context, setup| start_eventual(&eventual, context, setup)),
    ]
}

fn start_etcd(options: ServerConfig, inspector: Inspector, context: &Context, setup: &mut Setup) -> Frontend {
    // This is the first front-end, so no port serves yet.
    mirror::defer_writes(&context.keyspaces);
    let unready = match context.config.awaits {
        Some(awaited) => tokio::sync::watch::channel(Some(awaited.to_owned())).1,
        None => context.unready(),
    };
    let config = ServerConfig {
        election_timeout: context.config.election_timeout,
        max_request_bytes: context.config.api.max_request_bytes,
        quota_bytes: context.config.api.quota_bytes,
        certificates: context.certificates.clone(),
        collectors: context.collectors.clone(),
        unready: Some(unready),
        keyspaces: Some(context.keyspaces.clone()),
        forwarder: Some(context.forwarder.clone()),
        users: Some(context.host.users().clone()),
        keyspace_guard: Some(context.keyspace_guard()),
        ..options
    };
    let api = etcd_port::Api::start(context.keyspaces.default_store().clone(), config, &mut setup.tasks);
    api.attach(&inspector);
    setup.collectors.push(Arc::new(inspector));
    setup.keyspace_api = Some(Arc::new(api));
    Frontend {
        serve_port: Box::new(|context, keyspace, listeners, tasks| {
            let port = context.client_port().expect("the client port serves before any etcd keyspace's");
            port.listen_for_keyspace(keyspace, listeners, tasks);
        }),
        importer: None,
    }
}

fn start_redis(shared: &RedisPorts, context: &Context, setup: &mut Setup) -> Frontend {
    let Context { host, keyspaces, acceptor, .. } = context;
    let ports = redis_port::Ports::new(host.clone(), keyspaces.clone(), acceptor.clone());
    shared.get_or_init(|| Arc::downgrade(&ports));
    setup.collectors.push(ports.clone());
    setup.tasks.spawn(redis_store::start(host, keyspaces).drain_at_stop());
    setup
        .routes
        .extend(Arc::new(admin::ReshardRoutes { host: host.clone(), keyspaces: keyspaces.clone() }).routes());
    setup
        .routes
        .extend(Arc::new(admin::RdbRoutes { host: host.clone(), keyspaces: keyspaces.clone() }).routes());
    let memcached = Arc::new(crate::memcached::OnDemand::default());
    setup.collectors.push(memcached.clone());
    Frontend {
        serve_port: Box::new(move |context, keyspace, listeners, tasks| match keyspace {
            memcached_port::KEYSPACE => memcached.serve(context, listeners, tasks),
            _ => ports.serve(keyspace, listeners, tasks),
        }),
        importer: Some(Arc::new(RedisImporter { host: host.clone(), keyspaces: keyspaces.clone() })),
    }
}

fn start_zookeeper(context: &Context, setup: &mut Setup) -> Frontend {
    let Context { config, host, keyspaces, forwarder, acceptor, .. } = context;
    let ports =
        zookeeper_port::Ports::new(host.clone(), keyspaces.clone(), forwarder.clone(), acceptor.clone());
    let api = Arc::new(zookeeper_port::Api {
        allows_anonymous_backups: config.allows_anonymous_backups,
        host: host.clone(),
        keyspaces: keyspaces.clone(),
    });
    let routes = forwarder.to_hosts(api.routes(), |request, _| {
        match request.uri().path().strip_prefix(zookeeper_port::API_PATH) {
            Some(rest) => rest.split('/').next().map(Target::first_shard),
            None => service_kit::json::query(request, "keyspace").map(Target::first_shard),
        }
    });
    setup.work_sources.push(zookeeper_port::WORK);
    setup.add(routes, ports.clone());
    Frontend {
        serve_port: Box::new(move |_, keyspace, listeners, tasks| ports.serve(keyspace, listeners, tasks)),
        importer: Some(api),
    }
}

fn start_eventual(model: &EventualModel, context: &Context, setup: &mut Setup) -> Frontend {
    let Context { host, keyspaces, acceptor, .. } = context;
    let stores = model.stores(keyspaces);
    let api = Arc::new(eventual_service::Api::new(host.users(), stores.clone()));
    let mut routes = api.routes();
    setup.collectors.push(RouteMeters::attach(&mut routes, "eventual", "eventual", Identity::name));
    setup.add(routes, api);
    let ports =
        redis_port::eventual::Ports::new(host.users(), keyspaces.clone(), stores.clone(), acceptor.clone());
    setup.collectors.push(Arc::new(ports.clone()));
    Frontend {
        serve_port: Box::new(move |_, keyspace, listeners, tasks| ports.serve(keyspace, listeners, tasks)),
        importer: Some(Arc::new(eventual_service::EventualImporter(stores))),
    }
}
