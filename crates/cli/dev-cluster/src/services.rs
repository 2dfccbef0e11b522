//! The ports that `althing dev` opens for the built-in models and services, and how to try each.

/// Every built-in name.
pub const BUILT_IN: &[BuiltIn] = &[
    BuiltIn {
        name: "redis",
        dev_port: 6379,
        protocol: "Redis (RESP2 and RESP3), over TCP",
        try_line: |port| format!("redis-cli -p {port} set greeting hello"),
    },
    BuiltIn {
        name: "memcached",
        dev_port: 11211,
        protocol: "memcached, over TCP",
        try_line: |port| format!("printf 'stats\\r\\nquit\\r\\n' | nc 127.0.0.1 {port}"),
    },
    BuiltIn {
        name: "zookeeper",
        dev_port: 2181,
        protocol: "ZooKeeper, over TCP",
        try_line: |port| format!("zkCli.sh -server 127.0.0.1:{port} create /greeting hello"),
    },
    BuiltIn {
        name: "dns",
        dev_port: 8600,
        protocol: "DNS for the registry, over UDP and TCP",
        try_line: |port| format!("dig @127.0.0.1 -p {port} consul.service.consul SRV"),
    },
    BuiltIn {
        name: built_in::options::gateway::NAME,
        dev_port: 8080,
        protocol: "HTTP, gRPC and WebSocket, over TCP",
        try_line: |port| format!("althing route list    # the gateway serves these at 127.0.0.1:{port}"),
    },
    BuiltIn {
        name: registry_gossip::LISTENER,
        dev_port: registry_gossip::PORT,
        protocol: "Gossip between members and agents, over UDP and TCP",
        // The cluster has the agent's default ports for gossip and DNS.
        try_line: |port| {
            let (gossip, dns) = (port.saturating_add(100), port.saturating_add(399));
            format!(
                "althing agent --join 127.0.0.1:{port} --listen gossip=127.0.0.1:{gossip},dns=127.0.0.1:{dns}"
            )
        },
    },
];

/// A name in `--listen` that needs no `keyspace create`.
pub struct BuiltIn {
    /// The name.
    pub name: &'static str,
    /// Its port on the first node.
    pub dev_port: u16,
    /// What the port speaks.
    pub protocol: &'static str,
    /// A command to suggest, given the port.
    pub try_line: fn(u16) -> String,
}

/// The built-in service called `name`.
pub fn find(name: &str) -> Option<&'static BuiltIn> {
    BUILT_IN.iter().find(|built_in| built_in.name == name)
}
