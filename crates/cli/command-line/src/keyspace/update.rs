//! `althing keyspace update`.

use api_types::keyspace::{CHANGE_TIMEOUT, KeyspaceInfo, PATH, UpdateRequest};
use clap::Args;
use client::Client;
use client::placement::failure;
use http::Method;
use keyspaces::QUOTA_OPTION;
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
        options: args.reset.iter().map(|option| (option.clone(), None)).chain(set).collect(),
    };
    let moves = request.replicas.is_some() || request.leader_zone.is_some();
    if !moves && request.options.is_empty() {
        config.report();
        let KeyspaceInfo { settings, .. } = client.api_get(&path).await.map_err(failure)?;
        let options: String =
            settings.iter().map(|(option, values)| format!(", --set {option}=({values})")).collect();
        return Err(Failure::new("nothing to change")
            .next(format_args!("one of --quota, --replicas, --leader-zone{options}")));
    }
    let patient = client.with_timeout(CHANGE_TIMEOUT);
    let updated: KeyspaceInfo = patient.api_send(Method::PATCH, &path, &request).await.map_err(failure)?;
    let mut json = serde_json::json!(updated);
    if has_files {
        json["config"] = config.report();
    }
    if client.json {
        return output::json(&json);
    }
    let hint = if moves { "; `althing keyspace plan` shows the moves that are left" } else { "" };
    output::line(format_args!("updated keyspace {name}{hint}"))
}

pub(super) fn parse_option(text: &str) -> Result<(String, String), &'static str> {
    let (option, value) = text.split_once('=').ok_or("use OPTION=VALUE")?;
    Ok((option.to_owned(), value.to_owned()))
}
