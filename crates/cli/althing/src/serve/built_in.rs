//! The names in `--listen NAME=ADDRESS` that stand for a service instead of a keyspace.

use std::sync::Arc;

use keyspaces::{ETCD, Keyspaces, SYSTEM};
use memcached::Memcached;
use registry::Registry;
use service_kit::Host;
use serving::{Acceptor, Tasks};

use super::dns;
use super::gateway::{self, GatewaySettings};
use super::gossip_port::GossipConfig;
use super::ports::BoundPort;
use super::services::Mounted;
use crate::failure::Failure;
use crate::membership;

/// Every built-in name.
pub const BUILT_IN: &[BuiltIn] = &[
    BuiltIn {
        name: "redis",
        needs: ("redis", redis_store::MODEL),
        dev_port: 6379,
        try_line: |port| format!("redis-cli -p {port} set greeting hello"),
        start: |services, port| {
            services.redis.serve(&port.name, port.listeners()?, &mut services.tasks);
            Ok(())
        },
    },
    BuiltIn {
        name: memcached::KEYSPACE,
        needs: (memcached::KEYSPACE, redis_store::MODEL),
        dev_port: 11211,
        try_line: |port| format!("printf 'stats\\r\\nquit\\r\\n' | nc 127.0.0.1 {port}"),
        start: |services, port| {
            let memcached = Memcached::start(&services.host, &services.keyspaces);
            for listener in port.listeners()? {
                services.tasks.spawn(services.acceptor.clone().run(listener, memcached.clone()));
            }
            services.mounted.collectors.push(Arc::new(memcached));
            Ok(())
        },
    },
    BuiltIn {
        name: "zookeeper",
        needs: ("zookeeper", znode_store::MODEL),
        dev_port: 2181,
        try_line: |port| format!("zkCli.sh -server 127.0.0.1:{port} create /greeting hello"),
        start: |services, port| {
            services.zookeeper.serve(&port.name, port.listeners()?, &mut services.tasks);
            Ok(())
        },
    },
    BuiltIn {
        name: "dns",
        needs: (SYSTEM, ETCD),
        dev_port: 8600,
        try_line: |port| format!("dig @127.0.0.1 -p {port} web.service.consul SRV"),
        start: |services, port| dns::start(&services.registry, &mut services.tasks, port),
    },
    BuiltIn {
        name: gateway::NAME,
        needs: (SYSTEM, ETCD),
        dev_port: 8080,
        try_line: |port| format!("curl -H 'Host: web.test' 127.0.0.1:{port}"),
        start: |services, port| {
            let Services { gateway, host, mounted, tasks, .. } = services;
            services.gateway_monitor = Some(gateway.start(host, mounted, tasks, port)?);
            Ok(())
        },
    },
    BuiltIn {
        name: membership::LISTENER,
        needs: (SYSTEM, ETCD),
        dev_port: membership::PORT,
        // The cluster has the agent's default ports for gossip and DNS.
        try_line: |port| {
            let (gossip, dns) = (port.saturating_add(100), port.saturating_add(399));
            format!(
                "althing agent --join 127.0.0.1:{port} --listen gossip=127.0.0.1:{gossip},dns=127.0.0.1:{dns}"
            )
        },
        start: |services, port| {
            let Services { gossip, host, keyspaces, registry, mounted, .. } = services;
            let gossip = gossip.start(&port, host, keyspaces, registry)?;
            mounted.add(gossip.routes(), gossip);
            Ok(())
        },
    },
];

/// A service with a port of its own.
pub struct BuiltIn {
    /// Its name in `--listen`.
    pub name: &'static str,
    /// The name and model of the keyspace that it needs. `serve` creates that if it is missing.
    pub needs: (&'static str, &'static str),
    /// Its port on the first node of `althing dev`.
    pub dev_port: u16,
    /// A command that `althing dev` suggests, given the port.
    pub try_line: fn(u16) -> String,
    /// Starts serving. The keyspace may not exist yet.
    pub start: fn(&mut Services, BoundPort) -> Result<(), Failure>,
}

/// What a service is started with.
pub struct Services {
    /// Etcd keyspaces, users and outbound connections.
    pub host: Host,
    /// The service registry.
    pub registry: Arc<Registry>,
    /// Serves Redis keyspaces.
    pub redis: Arc<resp::Ports>,
    /// Serves ZooKeeper keyspaces.
    pub zookeeper: Arc<zookeeper::Ports>,
    /// The `--gateway-*` flags.
    pub gateway: GatewaySettings,
    /// The gateway's counters, once it runs.
    pub gateway_monitor: Option<::gateway::Monitor>,
    /// The flags of the gossip port.
    pub gossip: GossipConfig,
    /// Keyspaces of any model.
    pub keyspaces: Keyspaces,
    /// The APIs on the client port.
    pub mounted: Mounted,
    /// Accepts connections and does the TLS handshake: `tasks.spawn(acceptor.clone().run(listener, handler))`.
    pub acceptor: Acceptor,
    /// Waited for when the member stops.
    pub tasks: Tasks,
}

/// The built-in service called `name`.
pub fn find(name: &str) -> Option<&'static BuiltIn> {
    BUILT_IN.iter().find(|built_in| built_in.name == name)
}

/// The names that a keyspace can have only with the given model, or not at all.
pub fn reserved_names() -> Vec<(&'static str, Option<&'static str>)> {
    let reserved = |BuiltIn { name, needs: (keyspace, model), .. }: &BuiltIn| {
        (*name, (keyspace == name).then_some(*model))
    };
    BUILT_IN.iter().map(reserved).collect()
}
