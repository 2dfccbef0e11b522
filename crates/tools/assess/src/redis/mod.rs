//! Redis and Valkey, alone or as a Redis Cluster.

mod commands;
mod compare;
mod connection;
mod keys;
mod node;
mod scripts;
mod settings;
mod traffic;
mod users;
mod weigh;

use std::time::Duration;

use migrate::Endpoint;
use redis_store::RedisModel;
use report::escape::shell_word;
use report::failure::Failure;
use report::output;

use crate::Options;
use crate::assessment::{Assessment, Finding, excerpt};
use crate::sizing::{Data, Needs, Storage, size_option};
use commands::Calls;
pub(crate) use compare::Sides;
use node::Node;

/// Part of every Redis 8 and of newer Valkeys, so that they say nothing about the clients.
const BUILT_IN_MODULES: [&str; 2] = ["vectorset", "lua"];

/// What a command takes besides its value.
const COMMAND_OVERHEAD_BYTES: u64 = 1024;

/// The largest value or command that was seen.
#[derive(Default)]
struct Largest {
    bytes: u64,
    /// The key or the command.
    name: Vec<u8>,
    /// Whether clients may have built it from smaller parts.
    may_be_appended: bool,
}

pub(crate) async fn examine(
    endpoint: &Endpoint,
    options: &Options,
    assessment: &mut Assessment,
) -> Result<(), Failure> {
    let mut seed = Node::open(endpoint).await?;
    describe(&seed, assessment);
    let primaries = seed.primaries().await?;
    let storage = primaries.as_ref().map_or(Storage::Memory, |it| Storage::Sharded(it.len() as u64));
    let endpoints =
        primaries.map_or_else(|| vec![endpoint.clone()], |it| it.into_iter().map(|it| it.endpoint).collect());
    let mut traffic = traffic::sample(&mut seed, &endpoints, options.watch, assessment).await?;

    // These are opened after the watch, so that their statistics include it.
    let mut nodes = Vec::new();
    for endpoint in &endpoints {
        match Node::open(endpoint).await {
            Ok(node) => nodes.push(node),
            Err(failure) => assessment.errors.push(failure),
        }
    }
    let calls = calls(&nodes, traffic.calls.take(), assessment);
    commands::check(&calls, storage != Storage::Memory, assessment);
    let Some(first) = nodes.first_mut() else { return Ok(()) };
    check_modules(first, assessment);
    let settings = settings::examine(first, endpoints.len() as u64, assessment).await?;
    users::examine(first, assessment).await?;
    scripts::examine(first, &calls, assessment).await?;

    let census = keys::examine(&mut nodes, storage != Storage::Memory, assessment).await?;
    let may_be_appended =
        ["append", "setbit", "setrange", "bitfield"].iter().any(|it| calls.contains_key(*it));
    let sizes = [Largest { may_be_appended, ..census.largest }, traffic.largest];
    let command_bytes = sizes.iter().filter_map(|largest| largest.check(assessment)).max();
    let needs = Needs::of(Data {
        noun: "key",
        items: census.keys,
        bytes: census.bytes,
        limit_bytes: settings.maxmemory,
        storage,
    });
    let keyspace = options.keyspace.as_deref().unwrap_or(redis_store::MODEL);
    let set = command_bytes.map(|bytes| (RedisModel::COMMAND_BYTES_OPTION, bytes));
    assessment.member_flags.push(format!("--listen {keyspace}=0.0.0.0:6379"));
    assessment.commands.push(needs.create_command(keyspace, redis_store::MODEL, set.as_slice()));
    assessment.commands.extend(settings.command());
    assessment.commands.push(format!("althing import --keyspace {keyspace} --follow {}", url(endpoint)));
    assessment.needs = Some(needs);
    Ok(())
}

fn describe(seed: &Node, assessment: &mut Assessment) {
    if seed.field("valkey_version").is_some() {
        assessment.system = "Valkey";
    }
    assessment.version = seed.field("valkey_version").or(seed.field("redis_version")).map(excerpt);
}

/// The commands that clients have sent, from the servers' statistics, or else from the watch.
fn calls(nodes: &[Node], watched: Option<Calls>, assessment: &mut Assessment) -> Calls {
    let mut calls = Calls::new();
    for node in nodes {
        let endpoint = &node.connection.endpoint;
        let counted = node.info.as_ref().map(commands::counted).map_err(String::clone);
        match counted.and_then(|it| it.ok_or_else(|| "INFO has no statistics of commands".to_owned())) {
            Ok(counted) => {
                counted.into_iter().for_each(|(name, count)| *calls.entry(name).or_default() += count)
            }
            Err(why) if watched.is_some() => {
                assessment.not_seen(format_args!("commands before the watch, and administrative ones: {why}"))
            }
            Err(why) => assessment.errors.push(
                Failure::new(format_args!(
                    "cannot tell which commands the clients of {endpoint} send: {why}"
                ))
                .next("allow INFO, or allow MONITOR and add --watch 60s"),
            ),
        }
        if node.is_before_7() {
            assessment.not_seen("subcommands, which Redis counts only from version 7 on");
        }
        if node.field("role") == Some("slave") {
            assessment.not_seen("most commands that clients send to this replica's primary: assess that too");
        } else if node.number("connected_slaves").is_some_and(|count| count > 0) {
            assessment.not_seen("commands that clients send to replicas");
        }
    }
    if let Some(seconds) = nodes.iter().filter_map(|node| node.number("uptime_in_seconds")).min() {
        let uptime = humantime::format_duration(Duration::from_secs(seconds));
        assessment.not_seen(format_args!(
            "commands that were last sent before the server's start {uptime} ago, or before CONFIG RESETSTAT"
        ));
    }
    for (name, count) in watched.into_iter().flatten() {
        calls.entry(name).or_insert(count);
    }
    calls
}

/// A module blocks only by its commands and keys, which are found elsewhere.
fn check_modules(node: &Node, assessment: &mut Assessment) {
    match &node.info {
        Ok(info) => {
            for name in info.modules.iter().filter(|name| !BUILT_IN_MODULES.contains(&name.as_str())) {
                let detail = "it is loaded, and Althing has no modules";
                assessment.warn(Finding::new("module", excerpt(name), detail));
            }
        }
        Err(why) => assessment.not_seen(format_args!("the version and the modules: {why}")),
    }
}

impl Largest {
    fn note(&mut self, bytes: u64, name: &[u8]) {
        if bytes > self.bytes {
            (self.bytes, self.name) = (bytes, name.to_vec());
        }
    }

    /// Returns the limit on commands that the keyspace needs, if that is above the default.
    fn check(&self, assessment: &mut Assessment) -> Option<u64> {
        let (needed, default) =
            (self.bytes + COMMAND_OVERHEAD_BYTES, redis_machine::limits::COMMAND_BYTES_MAX as u64);
        if needed <= default {
            return None;
        }
        let limit = size_option(RedisModel::COMMAND_BYTES_OPTION, needed);
        let finding = |detail: &str| {
            Finding::new("size", format_args!("value of {}", output::size(self.bytes)), detail).at(&self.name)
        };
        match limit {
            Some(_) => assessment.warn(finding("writing it needs the option command-bytes")),
            None if self.may_be_appended => assessment.warn(finding("it can be written only in parts")),
            None => assessment.block(finding("no command can be so large")),
        }
        limit
    }
}

/// With placeholders for the login.
fn url(endpoint: &Endpoint) -> String {
    let scheme = if endpoint.is_secure() { "rediss" } else { "redis" };
    let login = ["", ":PASSWORD@", "USER:PASSWORD@"][endpoint.login.len()];
    shell_word(format_args!("{scheme}://{login}{endpoint}"))
}
