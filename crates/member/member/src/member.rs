//! A member from start to stop.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use config::ports::BoundPort;
use config::{Config, JwtOptions};
use etcd_store::{Node, NodeError, StartError};
use forwarding::Forwarder;
use keyspaces::{ETCD, GroupFailure, LocalReplica, Runner, RunningGroup};
use report::failure::Failure;
use serving::Tasks;
use serving::lifecycle::DRAIN_TIMEOUT;
use types::with_sources;

use crate::budgets::Budgets;
use crate::encrypted_data::{KeysInUse, check_keys};
use crate::failed_replicas::FailedReplicas;
use crate::group_metrics::GroupMetrics;
use crate::health::{self, Health, Rehearsal};
use crate::host::{host, outbound};
use crate::keyspace_guard::{self, Guard};
use crate::keyspace_port::{self, create_needed};
use crate::listen::{self, SocketFiles};
use crate::missing_replicas::MissingReplicas;
use crate::node_config::node_config;
use crate::outside::Outside;
use crate::tls_files::TlsFiles;
use crate::{Context, ServedModel, Service, Setup, catalog_ports, client_port, operations, status};

/// A running member.
pub struct Member {
    tasks: Tasks,
    last_tasks: Tasks,
    groups: Runner,
    node: Node,
    context: Context,
    _socket_files: SocketFiles,
}

/// Why a member cannot start, or cannot go on.
#[derive(Debug)]
pub enum Fault {
    /// It was removed from the cluster, so starting it again is of no use.
    Removed(String),
    /// Its state is damaged. A new process rebuilds it.
    Rebuild(String),
    /// Its disk is an old copy. A new process repairs it.
    OldDisk(String),
    /// Its disk has run out of room where it cannot wait for more. A new process removes the unfinished files, and tries again.
    DiskFull(String),
    /// Anything else.
    Failed(Failure),
}

/// Keeps a stopped member's state open. Dropping it waits for the storage engines, which a process that exits need not do.
pub struct Stopped {
    _groups: Vec<Arc<RunningGroup>>,
    _replicas: Vec<LocalReplica>,
    _context: Context,
}

impl Member {
    /// Opens the data, and serves. Blocks until a new cluster has bootstrapped, so call it from a thread that has entered a tokio
    /// runtime and is not one of its workers.
    ///
    /// # Errors
    /// No model is etcd, a port is taken, the data cannot be opened, two routes clash, or a service cannot start.
    pub fn start(
        config: Config,
        models: Vec<ServedModel>,
        services: Vec<Arc<dyn Service>>,
    ) -> Result<Member, Fault> {
        if models.iter().all(|served| served.model.name() != ETCD) {
            return Err(without_etcd().into());
        }
        check_keys(&config.data_dir, config.encryption.as_ref())?;
        let (sockets, socket_files) = listen::bind(&config)?;
        let outbound = outbound(&config)?;
        let jwt = config.jwt.as_ref().map(JwtOptions::ready).transpose()?;
        let node_config = node_config(&config, &models)?;
        health::distrust_own_clock();
        let node = Node::start(&node_config).map_err(|error| match error {
            StartError::Removed { .. } => Fault::Removed(error.to_string()),
            _ => Failure::new(with_sources(&error)).into(),
        })?;
        Budgets::configure(&config);
        let data_dir = config.data_dir.display();
        tracing::info!(name = config.members.name, consensus = %node.handle().protocol(), %data_dir, "started");
        let peer_tls = node_config.peer_tls.as_ref().map(|tls| ("peer", tls.accepting.clone()));
        let client_tls =
            sockets.listeners.iter().find_map(|(listener, _)| Some(("client", listener.tls()?.clone())));

        let settings = keyspaces::Settings {
            models: models.iter().map(|served| served.model.clone()).collect(),
            addresses: keyspace_guard::published(&config.ports, node.handle().id()),
            listened: catalog_ports::listened(&config),
            zone: config.zone.clone(),
            default_quota_bytes: config.api.quota_bytes,
            replace_dead_after: config.replace_dead_after,
        };
        let groups = Runner::start(node.handle(), node_config, settings);
        let (keyspaces, mut setup) = (groups.keyspaces(), Setup::default());
        let lifecycle = setup.tasks.lifecycle();
        lifecycle.set_starting(true);
        lifecycle.watch_for_pauses();
        node.handle().watch_pauses(move || lifecycle.was_just_paused());
        let host = host(&keyspaces, &config, jwt, outbound, setup.tasks.shutdown());
        let health = Health::new(&config.data_dir);
        let context = Context {
            guard: Guard::new(&config, &keyspaces, host.users()),
            forwarder: Forwarder::start(host.clone(), keyspaces.clone()),
            acceptor: config.api.port.acceptor(setup.tasks.shutdown()),
            undecided: tokio::sync::watch::Sender::new(config.undecided.clone()),
            config: Arc::new(config),
            collectors: Default::default(),
            certificates: peer_tls.into_iter().chain(client_tls).collect(),
            frontends: Arc::default(),
            services: services.into(),
            client_port: Arc::default(),
            catalog_ports: Arc::default(),
            started_services: Arc::default(),
            health,
            keyspaces,
            host,
        };
        // First, since the replicas serve nothing until the clocks are compared.
        health::start_asking_peers(&context);
        let keyspace_ports = start_parts(&context, &mut setup, models, sockets.ports)?;

        let Setup { routes, keyspace_api, collectors, mut tasks, last_tasks, .. } = setup;
        context.collectors.set(collectors);
        client_port::start(
            &context,
            routes,
            keyspace_api.ok_or_else(without_etcd)?,
            sockets.listeners,
            &mut tasks,
        )?;
        for port in keyspace_ports {
            tasks.spawn(keyspace_port::serve(context.clone(), port));
        }
        tasks.spawn(catalog_ports::follow(context.clone()));
        let starting = context.clone();
        context.host.spawn(async move {
            if starting.ready().await {
                starting.host.shutdown().lifecycle().set_starting(false);
            }
        });
        Ok(Member { tasks, last_tasks, groups, node, context, _socket_files: socket_files })
    }

    /// What its models and services see.
    pub fn context(&self) -> &Context {
        &self.context
    }

    /// From now on it reports when `rehearsal` fails. Only the first call has an effect.
    pub fn rehearse_restarts_with(&self, rehearsal: Rehearsal) {
        self.context.health.rehearsal.get_or_init(|| rehearsal);
    }

    /// Waits until it cannot go on. Cancel safe.
    pub async fn failed(&mut self) -> Fault {
        tokio::select! {
            error = self.node.failed() => match error {
                NodeError::Removed => Fault::Removed(error.to_string()),
                NodeError::Rebuild { .. } => Fault::Rebuild(error.to_string()),
                NodeError::OldDisk { .. } => Fault::OldDisk(error.to_string()),
                _ if error.is_disk_full() => Fault::DiskFull(error.to_string()),
                other => Failure::new(other).into(),
            },
            failure = self.groups.failed() => match failure {
                GroupFailure::NeedsRestart(_) => Fault::Rebuild(failure.to_string()),
                other => Failure::new(with_sources(&other)).into(),
            },
        }
    }

    /// After a fault, lets the clients take their last answers.
    pub async fn drain(self) {
        self.report_stopping();
        tokio::join!(self.tasks.stop(DRAIN_TIMEOUT), self.last_tasks.stop(DRAIN_TIMEOUT));
    }

    /// Reports "not ready" from now on. It still serves.
    pub fn report_stopping(&self) {
        self.context.health.set_stopping();
    }

    /// Reports "not ready", hands its leaderships over, sends its clients elsewhere, drains its ports, and stops every replica.
    /// What needs no replica serves until then.
    pub async fn stop(mut self) -> Stopped {
        self.report_stopping();
        self.node.stop_waiting_for_room();
        self.context.host.depart().await;
        self.groups.hand_over().await;
        self.tasks.lifecycle().redirect_clients().await;
        self.tasks.stop(DRAIN_TIMEOUT).await;
        self.groups.hand_over().await; // it may have been elected again while it drained
        let (groups, replicas) = (self.context.keyspaces.groups(), self.context.keyspaces.replicas());
        self.groups.stop().await;
        self.node.stop().await;
        self.last_tasks.stop(DRAIN_TIMEOUT).await;
        Stopped { _groups: groups, _replicas: replicas, _context: self.context }
    }
}

fn without_etcd() -> Failure {
    Failure::new(format_args!("a member needs the model {ETCD}, for the keyspace default"))
}

/// Starts the front-ends and services. Returns the ports that none of them claims, which follow their keyspace's model.
fn start_parts(
    context: &Context,
    setup: &mut Setup,
    models: Vec<ServedModel>,
    mut ports: Vec<BoundPort>,
) -> Result<Vec<BoundPort>, Failure> {
    let mut claim = |listener: &str, keyspace: &'static str, model: &'static str| {
        let port = ports.remove(ports.iter().position(|port| port.name == listener)?);
        let awaited = context.health.await_keyspace(keyspace);
        context.host.spawn(create_needed(context.clone(), keyspace, model, awaited));
        Some(port)
    };
    let mut frontends = BTreeMap::new();
    for ServedModel { model, start_frontend } in models {
        let frontend = start_frontend(context, setup);
        if let Some(port) = model.default_keyspace().and_then(|name| claim(name, name, model.name())) {
            (frontend.serve_port)(context, &port.name, port.listeners()?, &mut setup.tasks);
        }
        frontends.insert(model.name(), frontend);
    }
    context.frontends.get_or_init(|| frontends);
    let mut services = Vec::new();
    let mut open_work = Vec::new();
    for service in &*context.services {
        let port = service.port_needs().map(|needed| claim(service.name(), needed.name, needed.model));
        if !matches!(port, Some(None)) {
            let first_route = setup.routes.len();
            service.start(context, setup, port.flatten())?;
            // One with a port counts that port's requests itself.
            if service.port_needs().is_none() {
                operations::record_routes(setup, first_route, service.name());
            }
            services.push(service.name());
            open_work.extend(service.on_fork());
        }
    }
    context.started_services.get_or_init(|| services);
    setup.routes.push(status::route(context));
    setup.routes.push(crate::commit_test::route(&context.keyspaces));
    setup.routes.push(crate::peer_test::route(context));
    crate::fork::start(&context.host, open_work, setup);
    crate::decision::start(context, setup);
    crate::work::start(context, setup);
    operations::start(context, setup);
    setup.routes.extend(crate::added::routes(&context.keyspaces));
    health::start(context, setup);
    context.host.spawn(serving::supervise(
        "following the mirror's mode",
        context.clone(),
        crate::mirror_mode::follow,
    ));
    context.host.spawn(serving::supervise(
        "compacting system",
        context.host.clone(),
        service_kit::compact_system,
    ));
    setup.collectors.push(Arc::new(service_kit::SystemShares::start(&context.host)));
    setup.collectors.push(Arc::new(Budgets::start(context)));
    crate::disks::start(context);
    crate::withdrawal::start(context);
    setup.collectors.push(Arc::new(MissingReplicas(context.keyspaces.clone())));
    setup.collectors.push(Arc::new(FailedReplicas(context.clone())));
    setup.collectors.push(Arc::new(TlsFiles(context.clone())));
    setup.collectors.push(Arc::new(Outside));
    setup.collectors.push(context.catalog_ports.clone());
    setup.collectors.push(Arc::new(GroupMetrics(context.clone())));
    if let Some(keys) = context.config.encryption.clone() {
        setup.collectors.push(Arc::new(KeysInUse { data_dir: context.config.data_dir.clone(), keys }));
    }
    Ok(ports)
}

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Fault {
        Fault::Failed(failure)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Removed(why) | Fault::Rebuild(why) | Fault::OldDisk(why) | Fault::DiskFull(why) => {
                f.write_str(why)
            }
            Fault::Failed(failure) => failure.fmt(f),
        }
    }
}
