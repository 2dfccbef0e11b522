//! `althing keyspace`: create, list, show and delete, and the subcommands that have files of their own.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};

use clap::{Args, Subcommand};
use consensus_dispatch::ProtocolName;
use http::Method;
use keyspaces::ports::{PORT_OPTION, SENTINEL_PORT_OPTION, is_port_option};
use keyspaces::{EVENTUAL, QUOTA_OPTION};
use migrate::{RedisConfig, ZookeeperConfig};
use redis_store::RedisModel;

use super::hot::{self, HotArgs};
use super::plan::{self, PlanArgs};
use super::repair::{self, RepairArgs};
use super::replica::{self, MoveArgs, RebuildArgs, ShardArgs};
use super::reshard::{self, ReshardArgs, Shards};
use super::roles;
use super::update::{self, UpdateArgs};
use crate::eventual::{EventualOptions, Target};
use crate::failure::{Failure, Outcome};
use crate::table::{Cell, Table};
use crate::{output, protocol};
use api_types::keyspace::{CHANGE_TIMEOUT, CreateRequest, KeyspaceInfo, KeyspaceList, PATH};
use api_types::placement::MemberName;
use client::Client;
use client::placement::failure;

/// `althing keyspace`.
#[derive(Debug, Subcommand)]
pub enum KeyspaceCommand {
    /// Create a keyspace
    Create(CreateArgs),
    /// List the keyspaces
    List,
    /// Show a keyspace's settings, groups and ports
    Show {
        /// The keyspace
        #[arg(value_parser = parse_name)]
        name: String,
    },
    /// Change a keyspace's ports, quota, replicas, leader zone or options
    Update(UpdateArgs),
    /// Show pending moves with their reasons, or those that a drain would cause, and the load of each shard
    Plan(PlanArgs),
    /// Move one replica of a shard to another member
    Move(MoveArgs),
    /// Replace one replica of a shard by a new copy
    Rebuild(RebuildArgs),
    /// Give up the move of a shard's replica
    CancelMove(ShardArgs),
    /// List the busiest keys, prefixes and slots
    Hot(HotArgs),
    /// Change the number of shards of a Redis keyspace without stopping its clients
    Reshard(ReshardArgs),
    /// Recover shards that have lost their quorum, from their most up-to-date replicas
    Repair(RepairArgs),
    /// Open a Redis keyspace for writes when the source of `import --follow` is gone
    Promote {
        /// The keyspace
        #[arg(value_parser = parse_name)]
        name: String,
    },
    /// Delete a keyspace and all its data
    Delete {
        /// The keyspace
        #[arg(value_parser = parse_name)]
        name: String,
        /// Do not ask for confirmation on a terminal
        #[arg(long)]
        yes: bool,
        /// Delete it even if transactions are prepared in it, which then commit only in part
        #[arg(long)]
        force: bool,
    },
}

/// `althing keyspace create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Its name: lowercase letters, digits, '-' and '_'
    #[arg(value_parser = parse_name)]
    name: String,
    /// Its data model: etcd, redis, zookeeper or eventual [default: etcd]
    #[arg(long)]
    model: Option<String>,
    /// Open this port for it on every member, with the client port's hosts, TLS and logins; members that share a machine take the next numbers
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// For the model redis: also open a port that is only a Sentinel, for the clients that need one
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    sentinel_port: Option<u16>,
    /// Its consensus protocol [default: the cluster's; zab for the model zookeeper]
    #[arg(long, value_name = "PROTOCOL", value_parser = protocol::parser())]
    consensus: Option<ProtocolName>,
    /// The number of consensus groups that its keys are spread over, if its model allows several; `auto` follows the load [default: 1]
    #[arg(long, value_name = "N", value_parser = reshard::parse_shards)]
    shards: Option<Shards>,
    /// Put each shard, or each key of the model eventual, on N members, spread over the zones [default: on every member; 3 for eventual and for --durability none]
    #[arg(long, value_name = "N")]
    replicas: Option<u32>,
    /// Keep its leaders in this zone while a replica there is up [default: spread over the members]
    #[arg(long, value_name = "ZONE", value_parser = parse_zone)]
    leader_zone: Option<String>,
    /// Its size limit, such as 512MiB [default: each member's --quota-backend-bytes]
    #[arg(long, value_name = "SIZE", value_parser = report::size::parse)]
    quota: Option<u64>,
    /// For the model redis: `memory` acknowledges writes without waiting for a sync, and can lose them in a power failure; `none` keeps nothing on disk, and is emptied if most replicas restart [default: disk]
    #[arg(long, value_name = "MODE", value_parser = ["disk", "memory", "none"])]
    durability: Option<String>,
    /// For the model redis: `quorum` confirms every read with a majority, and so assumes nothing about clocks [default: lease]
    #[arg(long, value_name = "MODE", value_parser = ["lease", "quorum"])]
    reads: Option<String>,
    /// Set an option of its model, such as max-session-timeout-ms=120000; repeatable
    #[arg(long, value_name = "OPTION=VALUE", value_parser = update::parse_option)]
    set: Vec<(String, String)>,
    /// Take the settings of this redis.conf or zoo.cfg, and list what is left out; repeat it for ZooKeeper's java.env and JAAS file
    #[arg(long, value_name = "FILE")]
    from_config: Vec<std::path::PathBuf>,
    #[command(flatten)]
    eventual: EventualOptions,
}

/// What `--from-config` has read.
enum Config {
    Redis(RedisConfig),
    Zookeeper(ZookeeperConfig),
}

impl CreateArgs {
    /// The model, and the files. Without `--model`, the files decide it.
    fn config(&self) -> Result<Option<(&str, Config)>, Failure> {
        let is_zookeeper = self.name == ZookeeperConfig::MODEL
            || self.from_config.iter().any(|path| ZookeeperConfig::matches(path));
        let model = self.model.as_deref().unwrap_or(if is_zookeeper {
            ZookeeperConfig::MODEL
        } else {
            redis_store::MODEL
        });
        let config = match (model, &self.from_config[..]) {
            (_, []) => return Ok(None),
            (ZookeeperConfig::MODEL, paths) => Config::Zookeeper(ZookeeperConfig::read(paths)?),
            (redis_store::MODEL, [path]) => Config::Redis(RedisConfig::read(path)?),
            (redis_store::MODEL, _) => return Err(Failure::new("--from-config takes one redis.conf")),
            _ => return Err(Failure::new("--from-config is only for the models redis and zookeeper")),
        };
        Ok(Some((model, config)))
    }
}

/// Runs one subcommand.
///
/// # Errors
/// The cluster refuses, or does not answer.
pub async fn run(client: &Client, command: &KeyspaceCommand) -> Outcome {
    match command {
        KeyspaceCommand::Create(args) => create(client, args).await,
        KeyspaceCommand::List => list(client).await,
        KeyspaceCommand::Show { name } => show(client, name).await,
        KeyspaceCommand::Update(args) => update::run(client, args).await,
        KeyspaceCommand::Plan(args) => plan::run(client, args).await,
        KeyspaceCommand::Hot(args) => hot::run(client, args).await,
        KeyspaceCommand::Move(args) => replica::run_move(client, args).await,
        KeyspaceCommand::Rebuild(args) => replica::run_rebuild(client, args).await,
        KeyspaceCommand::CancelMove(args) => replica::run_cancel(client, args).await,
        KeyspaceCommand::Repair(args) => repair::run(client, args).await,
        KeyspaceCommand::Promote { name } => migrate::promote(&client.in_keyspace(name)).await,
        KeyspaceCommand::Reshard(args) => reshard::run(client, args).await,
        KeyspaceCommand::Delete { name, yes, force } => delete(client, name, *yes, *force).await,
    }
}

async fn create(client: &Client, args: &CreateArgs) -> Outcome {
    let (model, config) = args.config()?.unzip();
    let options = [
        (QUOTA_OPTION, args.quota.map(|bytes| bytes.to_string())),
        (PORT_OPTION, args.port.map(|number| number.to_string())),
        (SENTINEL_PORT_OPTION, args.sentinel_port.map(|number| number.to_string())),
        (RedisModel::DURABILITY_OPTION, args.durability.clone()),
        (RedisModel::READS_OPTION, args.reads.clone()),
        (RedisModel::SHARDS_OPTION, (args.shards == Some(Shards::Auto)).then(|| "auto".to_owned())),
    ];
    let options = options.into_iter().chain(args.eventual.options());
    let options = options.filter_map(|(name, value)| Some((name.to_owned(), value?)));
    let from_files = if let Some(Config::Zookeeper(config)) = &config {
        config.options.clone()
    } else {
        Default::default()
    };
    let request = CreateRequest {
        name: args.name.clone(),
        model: args.model.clone().or(model.map(str::to_owned)),
        consensus: args.consensus.map(|protocol| protocol.to_string()),
        shards: args.shards.map(|shards| {
            if let Shards::Fixed(count) = shards { count } else { RedisModel::AUTO_SHARDS_MIN }
        }),
        replicas: args.replicas,
        leader_zone: args.leader_zone.clone(),
        options: from_files.into_iter().chain(args.set.clone()).chain(options).collect(),
    };
    if let Some(Config::Redis(config)) = &config {
        config.check_cluster(client).await?;
    }
    // The member waits a tenth of a second longer for each shard.
    let patient = client
        .with_timeout(CHANGE_TIMEOUT + std::time::Duration::from_millis(100) * request.shards.unwrap_or(1));
    let created: KeyspaceInfo = patient.api_send(Method::POST, PATH, &request).await.map_err(failure)?;
    let mut json = serde_json::json!(created);
    if let Some(Config::Zookeeper(config)) = &config {
        json["config"] = config.report();
    } else if let Some(Config::Redis(config)) = config {
        let advice = "the keyspace exists without its settings; delete it and try again";
        config.apply(&client.in_keyspace(&args.name)).await.map_err(|failure| failure.next(advice))?;
        json["config"] = serde_json::json!(config);
    }
    let KeyspaceInfo { name, model, consensus, .. } = &created;
    match client.json {
        true => output::json(&json)?,
        false => {
            output::line(format_args!("created keyspace {name} (model {model}, consensus {consensus})"))?
        }
    }
    roles::warn_of_grants(client, name, &format!("these roles already have rights in keyspace {name}")).await;
    let has_ports = request.options.keys().any(|option| is_port_option(option));
    if has_ports { client::ports::report(client, &created) } else { Ok(()) }
}

async fn list(client: &Client) -> Outcome {
    let list: KeyspaceList = client.api_get(PATH).await.map_err(failure)?;
    if client.json {
        return output::json(&serde_json::json!(list));
    }
    let mut table = Table::new(&["name", "model", "consensus", "shards", "replicas", "state", "leaders"]);
    for keyspace in &list.keyspaces {
        let leaders: BTreeSet<_> =
            keyspace.groups.iter().map(|group| leader(group.leader.as_ref())).collect();
        table.add_row([
            Cell::new(&keyspace.name),
            Cell::new(&keyspace.model),
            Cell::new(&keyspace.consensus),
            Cell::new(keyspace.groups.len()),
            Cell::new(keyspace.replicas.map_or("all".to_owned(), |replicas| replicas.to_string())),
            Cell::verdict(&keyspace.state, keyspace.state == "ready"),
            Cell::new(Vec::from_iter(leaders).join(", ")),
        ]);
    }
    output::line(table)
}

async fn show(client: &Client, name: &str) -> Outcome {
    let keyspace: KeyspaceInfo = client.api_get(&format!("{PATH}/{name}")).await.map_err(failure)?;
    if client.json {
        return output::json(&serde_json::json!(keyspace));
    }
    let KeyspaceInfo {
        name, model, consensus, state, replicas, leader_zone, options, groups, addresses, ..
    } = &keyspace;
    let mut lines = vec![format!("keyspace {name}: model {model}, consensus {consensus}, {state}")];
    lines.extend(replicas.map(|replicas| format!("replicas: {replicas}")));
    lines.extend(leader_zone.as_ref().map(|zone| format!("leader zone: {zone}")));
    lines.extend(options.iter().map(|(name, value)| format!("{name}: {value}")));
    for (kind, addresses) in [("port", addresses), ("Sentinel's port", &keyspace.sentinel_addresses)] {
        for port in addresses {
            let scheme = if port.tls { "tls://" } else { "" };
            lines.push(format!("{kind} on {}: {scheme}{}", port.member.label(), port.address));
        }
    }
    lines.extend(keyspace.unopened_ports.iter().map(client::ports::describe));
    if model == EVENTUAL {
        let ring = Target::open(&client.in_keyspace(name)).await;
        let members =
            ring.map_or_else(|failure| failure.what().to_owned(), |ring| ring.members_table().to_string());
        return output::line(format_args!("{}\n{members}", lines.join("\n")));
    }
    let placement = client.try_known_placement().await;
    let placement =
        crate::optional::or_warn(client, placement, "the members' zones").await.unwrap_or_default();
    let labels = |members: &[MemberName]| {
        members.iter().map(|member| placement.label_with_zone(member)).collect::<Vec<_>>().join(", ")
    };
    let mut table = Table::new(&["shard", "group", "leader", "voters", "learners"]);
    for (shard, group) in groups.iter().enumerate() {
        table.add_row([
            Cell::new(shard),
            Cell::new(group.id),
            Cell::verdict(leader(group.leader.as_ref()), group.leader.is_some()),
            Cell::new(labels(&group.voters)),
            Cell::new(labels(&group.learners)),
        ]);
    }
    output::line(format_args!("{}\n{table}", lines.join("\n")))
}

async fn delete(client: &Client, name: &str, is_confirmed: bool, is_forced: bool) -> Outcome {
    if !is_confirmed && io::stdin().is_terminal() {
        confirm(name)?;
    }
    let patient = client.with_timeout(CHANGE_TIMEOUT);
    let path = format!("{PATH}/{name}{}", if is_forced { "?force=true" } else { "" });
    let answer: serde_json::Value = patient.api_send(Method::DELETE, &path, &()).await.map_err(failure)?;
    restore::warn_of_cut_off(client, name).await;
    // A member of the last release revokes nothing.
    let lead = format!("these roles keep their rights, which will hold in a new keyspace {name}");
    roles::warn_of_grants(client, name, &lead).await;
    if client.json {
        return output::json(&answer);
    }
    let names = |field: &str| {
        let all = answer[field].as_array().into_iter().flatten();
        Vec::from_iter(all.filter_map(serde_json::Value::as_str)).join(", ").escape_debug().to_string()
    };
    match names("deleted_users").as_str() {
        "" => output::line(format_args!("deleted keyspace {name}"))?,
        users => output::line(format_args!("deleted keyspace {name} and its users {users}"))?,
    }
    match names("revoked_from_roles").as_str() {
        "" => Ok(()),
        roles => output::line(format_args!("revoked the rights in it from these roles: {roles}")),
    }
}

fn confirm(name: &str) -> Result<(), Failure> {
    eprint!("This deletes all data in keyspace {name}. Type its name to confirm: ");
    let mut typed = String::new();
    io::stdin().read_line(&mut typed).map_err(Failure::new)?;
    if typed.trim() == name { Ok(()) } else { Err(Failure::new("not confirmed: nothing was deleted")) }
}

fn leader(leader: Option<&MemberName>) -> &str {
    leader.map_or("none", MemberName::label)
}

pub(super) fn parse_name(name: &str) -> Result<String, &'static str> {
    keyspaces::check_name(name).map(|()| name.to_owned())
}

/// Checks the name of a zone in an argument.
///
/// # Errors
/// The rule that it breaks.
pub fn parse_zone(zone: &str) -> Result<String, &'static str> {
    keyspaces::check_zone(zone).map(|()| zone.to_owned())
}
