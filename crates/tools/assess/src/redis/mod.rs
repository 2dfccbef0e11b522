//! Redis and Valkey, alone or as a Redis Cluster.

mod advice;
mod baseline;
mod commands;
mod compare;
mod connection;
mod keys;
mod modules;
mod node;
mod scripts;
mod sentinels;
mod settings;
mod traffic;
mod users;
mod weigh;

use std::time::Duration;

use migrate::{Endpoint, RedisPlan};
use report::failure::Failure;

use crate::Options;
use crate::assessment::{Assessment, Finding, excerpt};
use crate::guard::Guard;
use crate::sizing::{Data, Needs, Storage};
pub use baseline::Baseline;
use commands::Calls;
pub(crate) use compare::Sides;
use keys::Census;
use node::Node;
use sentinels::Sentinels;

/// The keyspace for a Redis Cluster. A member would create `redis` with one shard.
const CLUSTER_KEYSPACE: &str = "redis-cluster";

/// Reads the plan for a move, and judges it.
pub(crate) async fn examine(
    endpoint: &Endpoint,
    options: &Options,
    assessment: &mut Assessment,
) -> Result<RedisPlan, Failure> {
    let mut seed = Node::open(endpoint).await?;
    describe(&seed, assessment);
    modules::check_json_and_search(&mut seed, assessment).await?;
    let primaries = seed.primaries().await?;
    let storage = primaries.as_ref().map_or(Storage::Memory, |it| Storage::Sharded(it.len() as u64));
    let endpoints =
        primaries.map_or_else(|| vec![endpoint.clone()], |it| it.into_iter().map(|it| it.endpoint).collect());
    let watched = traffic::sample(&mut seed, &endpoints, options.watch, assessment).await?;

    // These are opened after the watch, so that their statistics include it.
    let mut nodes = Vec::new();
    for endpoint in &endpoints {
        match Node::open(endpoint).await {
            Ok(node) => nodes.push(node),
            Err(failure) => {
                assessment.not_seen_for_plan(format_args!("the primary {endpoint}"));
                assessment.errors.push(failure);
            }
        }
    }
    let calls = calls(&nodes, watched, assessment);
    commands::check(&calls, storage != Storage::Memory, assessment);
    let first = nodes.first_mut().ok_or_else(|| Failure::new("no primary answers"))?;
    modules::check_loaded(first, assessment);
    let mut plan = RedisPlan::default();
    let mut settings = settings::examine(first, endpoints.len() as u64, assessment).await?;
    users::read(first, &mut plan, assessment).await?;
    users::check(&plan, &calls, assessment);
    scripts::examine(first, &calls, assessment).await?;
    let sentinels = Sentinels::find(&mut first.connection, assessment).await?;

    let source_bytes: u64 = nodes.iter().map(Node::limited_bytes).sum();
    let census = match keys::examine(&mut nodes, assessment).await {
        Ok(census) => census,
        Err(failure) => {
            assessment.not_seen_for_plan(
                "the sizes of the keys, which are taken to be half as large again as at the source",
            );
            assessment.errors.push(failure);
            Census { bytes: source_bytes / 2 * 3, ..Census::default() }
        }
    };
    settings.scale_maxmemory(source_bytes, census.bytes);
    let needs = Needs::of(Data {
        noun: "key",
        items: census.keys,
        bytes: census.bytes,
        limit_bytes: settings.maxmemory,
        storage,
    });
    let plan = RedisPlan {
        shards: needs.shards as u32,
        replicas: needs.replicas(),
        quota_bytes: needs.quota_bytes,
        quota_bytes_min: needs.data_bytes.max(settings.maxmemory),
        settings: settings.changed,
        ..plan
    };
    assessment.needs = Some(needs);

    let keyspace = options.keyspace.as_deref().unwrap_or_else(|| usual_keyspace(&sentinels, storage));
    sentinels.check(keyspace, assessment);
    let transport = Guard::of_transport(Some(endpoint), &options.credentials);
    let guard = Guard { requires_login: plan.requires_login, is_local: settings.is_local, ..transport };
    if guard.requires_login {
        Guard { requires_login: true, ..Guard::default() }.plan_client_port(assessment);
    } else if guard.requires_certificate {
        transport.plan_client_port(assessment);
    }
    assessment.member_flags.push(guard.redis_listen_flag(keyspace));
    if !assessment.precedes_import {
        if guard.requires_login {
            let detail =
                "the import needs the cluster's authentication on, so its other clients need logins too";
            assessment.warn(Finding::new("login", "password", detail));
        }
        advice::give(endpoint, keyspace, &plan, assessment).await;
    }
    Ok(plan)
}

fn usual_keyspace(sentinels: &Sentinels, storage: Storage) -> &str {
    let is_free = |name: &&str| {
        keyspaces::check_name(name).is_ok() && ![keyspaces::DEFAULT, keyspaces::SYSTEM].contains(name)
    };
    let usual = if storage == Storage::Memory { redis_store::MODEL } else { CLUSTER_KEYSPACE };
    sentinels.master.as_deref().filter(is_free).unwrap_or(usual)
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
