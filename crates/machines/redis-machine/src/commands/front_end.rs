//! The commands that concern one connection or one member. They are listed here, and the front-end runs them.

use crate::spec::Spec;
use crate::spec::flag::{ADMIN, FAST};

pub(super) const CONNECTION: &[Spec] = &[
    Spec::front_end("auth", -2, FAST),
    Spec::front_end("hello", -1, FAST),
    Spec::front_end("quit", -1, FAST),
    Spec::front_end("reset", 1, FAST),
    Spec::subcommands("client"),
    Spec::front_end("client|id", 2, 0),
    Spec::front_end("client|info", 2, 0),
    Spec::front_end("client|getname", 2, 0),
    Spec::front_end("client|setname", 3, 0),
    Spec::front_end("client|setinfo", 4, 0),
    Spec::front_end("client|reply", 3, 0),
    Spec::front_end("client|tracking", -3, 0),
    Spec::front_end("client|trackinginfo", 2, 0),
    Spec::front_end("client|caching", 3, 0),
    Spec::front_end("client|getredir", 2, 0),
    Spec::front_end("client|list", -2, ADMIN),
    Spec::front_end("client|kill", -3, ADMIN),
    Spec::front_end("client|unblock", -3, ADMIN),
    Spec::front_end("client|pause", -3, ADMIN),
    Spec::front_end("client|unpause", 2, ADMIN),
    Spec::front_end("client|no-evict", 3, ADMIN),
    Spec::front_end("client|help", 2, 0),
];

pub(super) const SERVER: &[Spec] = &[
    Spec::front_end("info", -1, 0),
    Spec::front_end("role", 1, FAST),
    Spec::front_end("wait", 3, 0),
    Spec::front_end("monitor", 1, ADMIN),
    Spec::front_end("save", 1, ADMIN),
    Spec::front_end("bgsave", -1, ADMIN),
    Spec::front_end("bgrewriteaof", 1, ADMIN),
    Spec::front_end("lastsave", 1, FAST),
    Spec::front_end("config|rewrite", 2, ADMIN),
    Spec::front_end("config|help", 2, 0),
    Spec::front_end("command", -1, 0),
    Spec::front_end("command|count", 2, 0),
    Spec::front_end("command|info", -2, 0),
    Spec::front_end("command|list", -2, 0),
    Spec::front_end("command|getkeys", -3, 0),
    Spec::front_end("command|help", 2, 0),
    Spec::subcommands("slowlog"),
    Spec::front_end("slowlog|get", -2, ADMIN),
    Spec::front_end("slowlog|len", 2, ADMIN),
    Spec::front_end("slowlog|reset", 2, ADMIN),
    Spec::front_end("slowlog|help", 2, 0),
    Spec::subcommands("latency"),
    Spec::front_end("latency|histogram", -2, ADMIN),
    Spec::front_end("latency|latest", 2, ADMIN),
    Spec::front_end("latency|history", 3, ADMIN),
    Spec::front_end("latency|reset", -2, ADMIN),
    Spec::front_end("latency|doctor", 2, ADMIN),
    Spec::front_end("latency|help", 2, 0),
    Spec::subcommands("acl"),
    Spec::front_end("acl|cat", -2, 0),
    Spec::front_end("acl|users", 2, ADMIN),
    Spec::front_end("acl|whoami", 2, 0),
    Spec::front_end("acl|help", 2, 0),
];

pub(super) const CURRENT_CONNECTION: &[Spec] = &[Spec::front_end("client|capa", -3, 0)];

pub(super) const CURRENT_SERVER: &[Spec] = &[
    Spec::front_end("waitaof", 4, 0),
    Spec::front_end("replconf", -1, ADMIN),
    Spec::front_end("sync", 1, ADMIN),
];

pub(super) const CONNECTION_7_4: &[Spec] = &[Spec::front_end("client|no-touch", 3, 0)];

pub(super) const SERVER_7_4: &[Spec] = &[
    Spec::front_end("acl|setuser", -3, ADMIN),
    Spec::front_end("acl|getuser", 3, ADMIN),
    Spec::front_end("acl|deluser", -3, ADMIN),
    Spec::front_end("acl|list", 2, ADMIN),
    Spec::front_end("acl|dryrun", -4, ADMIN),
    Spec::front_end("acl|genpass", -2, 0),
    Spec::front_end("acl|log", -2, ADMIN),
    Spec::front_end("acl|load", 2, ADMIN),
    Spec::front_end("acl|save", 2, ADMIN),
];

pub(super) const FOLLOWERS: &[Spec] = &[Spec::front_end("psync", -3, ADMIN)];

pub(super) const UNLOGGED_SERVER: &[Spec] = &[
    Spec::subcommands("module"),
    Spec::front_end("module|list", 2, ADMIN),
    Spec::front_end("module|help", 2, 0),
    Spec::front_end("memory|stats", 2, 0),
    Spec::front_end("memory|doctor", 2, 0),
    // It takes the place of the shard's own, which knows only the settings that are stored.
    Spec::front_end("config|get", -3, 0),
];

pub(super) const UNLOGGED_CLUSTER: &[Spec] =
    &[Spec::front_end("cluster|replicas", 3, 0), Spec::front_end("cluster|slaves", 3, 0)];

pub(super) const UNLOGGED_SENTINEL: &[Spec] = &[
    Spec::front_end("sentinel|ckquorum", 3, 0),
    Spec::front_end("sentinel|myid", 2, 0),
    Spec::front_end("sentinel|get-primary-addr-by-name", 3, 0),
    Spec::front_end("sentinel|primaries", 2, 0),
    Spec::front_end("sentinel|primary", 3, 0),
];

pub(super) const CLUSTER: &[Spec] = &[
    Spec::front_end("asking", 1, FAST),
    Spec::front_end("readonly", 1, FAST),
    Spec::front_end("readwrite", 1, FAST),
    Spec::subcommands("cluster"),
    Spec::front_end("cluster|info", 2, 0),
    Spec::front_end("cluster|myid", 2, 0),
    Spec::front_end("cluster|keyslot", 3, 0),
    Spec::front_end("cluster|slots", 2, 0),
    Spec::front_end("cluster|shards", 2, 0),
    Spec::front_end("cluster|nodes", 2, 0),
    Spec::front_end("cluster|help", 2, 0),
];

pub(super) const SENTINEL: &[Spec] = &[
    Spec::subcommands("sentinel"),
    Spec::front_end("sentinel|get-master-addr-by-name", 3, 0),
    Spec::front_end("sentinel|masters", 2, 0),
    Spec::front_end("sentinel|master", 3, 0),
    Spec::front_end("sentinel|replicas", 3, 0),
    Spec::front_end("sentinel|slaves", 3, 0),
    Spec::front_end("sentinel|sentinels", 3, 0),
    Spec::front_end("sentinel|help", 2, 0),
];
