//! The data models: each joins a store to its front-end.

use std::sync::{Arc, OnceLock};

use api_types::rings::RingStatus;
use eventual_store::{Runner, Store, Stores};
use forwarding::Target;
use keyspaces::export::Exporter;
use keyspaces::{ETCD, EVENTUAL, EtcdModel, RunningGroup};
use member::{Context, Model, ReplicaStatus, Replication, Setup};
use redis_store::{RedisBackup, RedisModel, Shard};
use report::failure::{Failure, chain};
use service_kit::BackupMethod;
use serving::routes::Pending;
use serving::{Listener, Tasks};
use tokio::sync::Mutex;
use znode_store::ZookeeperModel;

use crate::exporters::{EtcdExporter, EventualExporter};

const STARTED: &str = "a model is started before it is used";

/// The models for one member.
pub fn models() -> Vec<Arc<dyn Model>> {
    vec![
        Arc::new(Etcd),
        Arc::new(Redis::default()),
        Arc::new(Zookeeper::default()),
        Arc::new(Eventual::default()),
    ]
}

/// The groups for which `sizes` gives a size and a quota.
fn replicas(context: &Context, sizes: impl Fn(&RunningGroup) -> Option<(u64, u64)>) -> Vec<ReplicaStatus> {
    let status = |group: &Arc<RunningGroup>| {
        let (size_bytes, quota_bytes) = sizes(group)?;
        Some(ReplicaStatus { keyspace: group.keyspace.clone(), shard: group.shard, size_bytes, quota_bytes })
    };
    context.keyspaces.groups().iter().filter_map(status).collect()
}

struct Etcd;

impl Model for Etcd {
    fn name(&self) -> &'static str {
        ETCD
    }

    fn replication(&self, _: u64) -> Replication {
        Replication::Consensus(Arc::new(EtcdModel))
    }

    fn serve(&self, context: &Context, keyspace: &str, listeners: Vec<Listener>, tasks: &mut Tasks) {
        context
            .etcd_ports()
            .expect("the client port serves before any keyspace's")
            .serve(keyspace, listeners, tasks);
    }

    fn status(&self, context: &Context) -> Vec<ReplicaStatus> {
        let catalog = context.keyspaces.catalog();
        replicas(context, |group| {
            let own = catalog.keyspace(&group.keyspace).and_then(keyspaces::quota_bytes);
            Some((group.kv()?.status().size_bytes, own.unwrap_or(context.config.api.quota_bytes)))
        })
    }

    fn backup(&self, _: &Context) -> BackupMethod {
        BackupMethod::ByClient
    }

    fn exporter(&self) -> Option<Arc<dyn Exporter>> {
        Some(Arc::new(EtcdExporter))
    }
}

#[derive(Default)]
struct Redis(OnceLock<Arc<resp::Ports>>);

impl Model for Redis {
    fn name(&self) -> &'static str {
        redis_store::MODEL
    }

    fn settings(&self) -> &'static [keyspaces::Setting] {
        RedisModel::SETTINGS
    }

    fn replication(&self, default_quota_bytes: u64) -> Replication {
        Replication::Consensus(Arc::new(RedisModel { default_quota_bytes }))
    }

    fn default_keyspace(&self) -> Option<&'static str> {
        Some("redis")
    }

    fn start(&self, context: &Context, setup: &mut Setup) {
        let Context { host, keyspaces, acceptor, .. } = context;
        let ports =
            self.0.get_or_init(|| resp::Ports::new(host.clone(), keyspaces.clone(), acceptor.clone()));
        setup.collectors.push(ports.clone());
        redis_store::start(host, keyspaces);
        setup.routes.extend(
            Arc::new(admin::ReshardRoutes { host: host.clone(), keyspaces: keyspaces.clone() }).routes(),
        );
        setup
            .routes
            .extend(Arc::new(admin::RdbRoutes { host: host.clone(), keyspaces: keyspaces.clone() }).routes());
    }

    fn serve(&self, _: &Context, keyspace: &str, listeners: Vec<Listener>, tasks: &mut Tasks) {
        self.0.get().expect(STARTED).serve(keyspace, listeners, tasks);
    }

    fn status(&self, context: &Context) -> Vec<ReplicaStatus> {
        replicas(context, |group| {
            group.machine::<Shard>().map(|shard| (shard.reader().used_memory(), shard.quota_bytes()))
        })
    }

    fn backup(&self, Context { host, keyspaces, .. }: &Context) -> BackupMethod {
        BackupMethod::Streams(Arc::new(RedisBackup { host: host.clone(), keyspaces: keyspaces.clone() }))
    }

    fn exporter(&self) -> Option<Arc<dyn Exporter>> {
        Some(Arc::new(redis_store::RdbExporter))
    }
}

#[derive(Default)]
struct Zookeeper(OnceLock<Arc<zookeeper::Ports>>);

impl Zookeeper {
    fn api(Context { host, keyspaces, config, .. }: &Context) -> Arc<zookeeper::Api> {
        Arc::new(zookeeper::Api {
            allows_anonymous_backups: config.allows_anonymous_backups,
            host: host.clone(),
            keyspaces: keyspaces.clone(),
        })
    }
}

impl Model for Zookeeper {
    fn name(&self) -> &'static str {
        znode_store::MODEL
    }

    fn replication(&self, default_quota_bytes: u64) -> Replication {
        Replication::Consensus(Arc::new(ZookeeperModel { default_quota_bytes }))
    }

    fn default_keyspace(&self) -> Option<&'static str> {
        Some("zookeeper")
    }

    fn settings(&self) -> &'static [keyspaces::Setting] {
        znode_store::options::SETTINGS
    }

    fn start(&self, context: &Context, setup: &mut Setup) {
        let Context { host, keyspaces, forwarder, acceptor, .. } = context;
        let ports = self.0.get_or_init(|| {
            zookeeper::Ports::new(host.clone(), keyspaces.clone(), forwarder.clone(), acceptor.clone())
        });
        let routes = forwarder.to_hosts(Self::api(context).routes(), |request, _| {
            let rest = request.uri().path().strip_prefix(zookeeper::API_PATH)?;
            rest.split('/').next().map(Target::first_shard)
        });
        setup.add(routes, ports.clone());
    }

    fn serve(&self, _: &Context, keyspace: &str, listeners: Vec<Listener>, tasks: &mut Tasks) {
        self.0.get().expect(STARTED).serve(keyspace, listeners, tasks);
    }

    fn status(&self, context: &Context) -> Vec<ReplicaStatus> {
        replicas(context, |group| {
            let store = group.machine::<znode_store::Store>()?;
            Some((store.replica().statistics().size_bytes, store.quota_bytes().unwrap_or(0)))
        })
    }

    fn backup(&self, context: &Context) -> BackupMethod {
        BackupMethod::Streams(Self::api(context))
    }

    fn exporter(&self) -> Option<Arc<dyn Exporter>> {
        Some(Arc::new(znode_store::ImageExporter))
    }
}

#[derive(Default)]
struct Eventual {
    started: OnceLock<(Stores, resp::eventual::Ports)>,
    /// `None` once it has stopped.
    runner: Mutex<Option<Runner>>,
    /// Keeps the state open after the stop, as [`member::Stopped`] promises.
    stopped: OnceLock<Vec<Store>>,
}

impl Eventual {
    fn stores(&self) -> &Stores {
        &self.started.get().expect(STARTED).0
    }
}

impl Model for Eventual {
    fn name(&self) -> &'static str {
        EVENTUAL
    }

    fn settings(&self) -> &'static [keyspaces::Setting] {
        eventual_store::Options::SETTINGS
    }

    fn replication(&self, _: u64) -> Replication {
        Replication::Leaderless(eventual_store::Options::check)
    }

    fn start(&self, context: &Context, setup: &mut Setup) {
        let Context { config, host, keyspaces, acceptor, .. } = context;
        let runner = Runner::start(keyspaces.clone(), &config.data_dir, config.api.quota_bytes);
        let stores = runner.stores();
        *self.runner.try_lock().expect(STARTED) = Some(runner);
        let api = Arc::new(eventual::Api::new(host.users(), stores.clone()));
        setup.add(api.routes(), api);
        let ports =
            resp::eventual::Ports::new(host.users(), keyspaces.clone(), stores.clone(), acceptor.clone());
        self.started.get_or_init(|| (stores, ports));
    }

    fn serve(&self, _: &Context, keyspace: &str, listeners: Vec<Listener>, tasks: &mut Tasks) {
        self.started.get().expect(STARTED).1.serve(keyspace, listeners, tasks);
    }

    fn status(&self, _: &Context) -> Vec<ReplicaStatus> {
        let status = |store: &Store| {
            let status = store.status();
            ReplicaStatus {
                keyspace: store.name().to_owned(),
                shard: 0,
                size_bytes: status.core.bytes,
                quota_bytes: status.quota_bytes,
            }
        };
        self.stores().all().iter().map(status).collect()
    }

    fn backup(&self, _: &Context) -> BackupMethod {
        BackupMethod::Streams(Arc::new(eventual::EventualBackup(self.stores().clone())))
    }

    fn exporter(&self) -> Option<Arc<dyn Exporter>> {
        Some(Arc::new(EventualExporter(self.started.get().map(|(stores, _)| stores.clone()))))
    }

    fn rings(&self) -> Vec<RingStatus> {
        self.stores().all().iter().map(ring_status).collect()
    }

    fn wait_for<'a>(&'a self, keyspace: &'a str) -> Pending<'a, ()> {
        Box::pin(self.stores().wait_for(keyspace))
    }

    fn failed(&self) -> Pending<'_, Failure> {
        Box::pin(async {
            match &mut *self.runner.lock().await {
                Some(runner) => Failure::new(chain(&runner.failed().await)),
                None => std::future::pending().await,
            }
        })
    }

    fn stop(&self) -> Pending<'_, ()> {
        Box::pin(async {
            self.stopped.get_or_init(|| self.stores().all());
            if let Some(runner) = self.runner.lock().await.take() {
                runner.stop().await;
            }
        })
    }
}

fn ring_status(store: &Store) -> RingStatus {
    let (status, options) = (store.status(), store.options());
    RingStatus {
        keyspace: store.name().to_owned(),
        replicas: status.replicas.into(),
        members: status.members.len() as u64,
        member_ids: status.members.iter().map(|member| format!("{:x}", member.id.0)).collect(),
        quorum: options.quorums.r().max(options.quorums.w()).into(),
        is_sloppy: options.is_sloppy,
        is_joining: status.core.partitions_joining > 0 || status.core.is_rolled_back,
        members_down: status.members.iter().filter(|member| !member.is_alive).count() as u64,
        partitions_unavailable: status.unavailable_partitions as u64,
        hints: status.core.hints,
        size_bytes: status.core.bytes,
        quota_bytes: status.quota_bytes,
    }
}
