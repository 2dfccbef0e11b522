//! `althing keyspace update`.

use api_types::keyspace::{CHANGE_TIMEOUT, KeyspaceInfo, PATH, UpdateRequest};
use clap::Args;
use client::Client;
use client::placement::failure;
use http::Method;
use keyspaces::QUOTA_OPTION;
use keyspaces::ports::{PORT_OPTION, SENTINEL_PORT_OPTION, is_port_option};
use migrate::ZookeeperConfig;

use super::command::{parse_name, parse_zone};
use crate::failure::{Failure, Outcome};
use crate::output;

/// `althing keyspace update`.
#[derive(Debug, Args)]
pub struct UpdateArgs {
    /// The keyspace
    #[arg(value_parser = parse_name)]
    name: String,
    /// Open this port for it on every member, in place of the one that it has; members that share a machine take the next numbers
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Close that port, and Sentinel's
    #[arg(long, conflicts_with_all = ["port", "sentinel_port"])]
    no_port: bool,
    /// For the model redis: open or move the port that is only a Sentinel
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    sentinel_port: Option<u16>,
    /// Close Sentinel's port
    #[arg(long, conflicts_with = "sentinel_port")]
    no_sentinel_port: bool,
    /// Its size limit, such as 512MiB
    #[arg(long, value_name = "SIZE", value_parser = report::size::parse)]
    quota: Option<u64>,
    /// Put each shard on N members, spread over the zones
    #[arg(long, value_name = "N")]
    replicas: Option<u32>,
    /// Keep its leaders in this zone while a replica there is up
    #[arg(long, value_name = "ZONE", value_parser = parse_zone)]
    leader_zone: Option<String>,
    /// Spread its leaders over all zones again
    #[arg(long, conflicts_with = "leader_zone")]
    no_leader_zone: bool,
    /// Set an option of its model, such as durability=disk; repeatable
    #[arg(long, value_name = "OPTION=VALUE", value_parser = parse_option)]
    set: Vec<(String, String)>,
    /// Reset an option, such as quota-bytes, to its default; repeatable
    #[arg(long, value_name = "OPTION")]
    reset: Vec<String>,
    /// For the model zookeeper: set the options that this zoo.cfg, java.env or JAAS file names; repeatable
    #[arg(long, value_name = "FILE")]
    from_config: Vec<std::path::PathBuf>,
}

pub async fn run(client: &Client, args: &UpdateArgs) -> Outcome {
    let (name, path) = (&args.name, format!("{PATH}/{}", args.name));
    let quota = args.quota.map(|bytes| (QUOTA_OPTION.to_owned(), bytes.to_string()));
    let has_files = !args.from_config.is_empty();
    if has_files
        && client.api_get::<KeyspaceInfo>(&path).await.map_err(failure)?.model != ZookeeperConfig::MODEL
    {
        return Err(Failure::new("--from-config updates only keyspaces of the model zookeeper"));
    }
    let config = ZookeeperConfig::read(&args.from_config)?;
    let ports = [
        (PORT_OPTION, args.port, args.no_port),
        (SENTINEL_PORT_OPTION, args.sentinel_port, args.no_sentinel_port),
    ];
    let ports = ports.into_iter().filter(|(_, number, closes)| number.is_some() || *closes);
    let ports = ports.map(|(option, number, _)| (option.to_owned(), number.map(|number| number.to_string())));
    let set = config
        .options
        .clone()
        .into_iter()
        .chain(args.set.clone())
        .chain(quota)
        .map(|(option, value)| (option, Some(value)));
    let request = UpdateRequest {
        replicas: args.replicas,
        leader_zone: args.leader_zone.clone().or(args.no_leader_zone.then(String::new)),
        options: args.reset.iter().map(|option| (option.clone(), None)).chain(set).chain(ports).collect(),
    };
    let moves = request.replicas.is_some() || request.leader_zone.is_some();
    if !moves && request.options.is_empty() {
        config.report();
        let KeyspaceInfo { settings, .. } = client.api_get(&path).await.map_err(failure)?;
        let options: String =
            settings.iter().map(|(option, values)| format!(", --set {option}=({values})")).collect();
        return Err(Failure::new("nothing to change")
            .next(format_args!("one of --port, --quota, --replicas, --leader-zone{options}")));
    }
    let patient = client.with_timeout(CHANGE_TIMEOUT);
    let updated: KeyspaceInfo = patient.api_send(Method::PATCH, &path, &request).await.map_err(failure)?;
    let mut json = serde_json::json!(updated);
    if has_files {
        json["config"] = config.report();
    }
    let hint = if moves { "; `althing keyspace plan` shows the moves that are left" } else { "" };
    match client.json {
        true => output::json(&json)?,
        false => output::line(format_args!("updated keyspace {name}{hint}"))?,
    }
    let closed = [(args.no_port, &updated.addresses), (args.no_sentinel_port, &updated.sentinel_addresses)];
    for port in closed.into_iter().filter(|(closes, _)| *closes).flat_map(|(_, ports)| ports) {
        let (member, address) = (port.member.label(), &port.address);
        output::warning(format_args!("{member} still has {address}: that is in its --listen, or it is down"));
    }
    let changes_ports = request.options.keys().any(|option| is_port_option(option));
    if changes_ports { client::ports::report(client, &updated) } else { Ok(()) }
}

pub(super) fn parse_option(text: &str) -> Result<(String, String), &'static str> {
    let (option, value) = text.split_once('=').ok_or("use OPTION=VALUE")?;
    Ok((option.to_owned(), value.to_owned()))
}
