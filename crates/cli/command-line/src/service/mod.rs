//! `althing service`: register, drain, deregister and list the instances of services.

mod drain;
mod lookup;

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use client::api::ApiFailure;
use http::{Method, StatusCode};
use report::escape;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::failure::{Failure, Outcome};
use crate::output;
use crate::table::{Cell, Table};
use client::Client;

const PATH: &str = "/althing/v1/registry/instances";

/// `althing service`.
#[derive(Debug, Subcommand)]
pub enum ServiceCommand {
    /// Register an instance of a service, or replace the one with the same id
    Register(Box<RegisterArgs>),
    /// Remove an instance and its checks
    Deregister {
        /// The instance's id, as `althing service list` shows it; or the service's name, if one instance was registered without an id
        id: String,
        /// Its node. A running agent restores what is removed elsewhere, so make that agent the endpoint instead [default: the endpoint's]
        #[arg(long)]
        node: Option<String>,
    },
    /// Give an instance no new clients, and let it keep the sticky sessions that it has
    Drain {
        /// The instance's id, or the service's name as for `deregister`. If an agent has registered it, make that agent the endpoint
        id: String,
        /// Give it new clients again
        #[arg(long)]
        undo: bool,
    },
    /// List instances and their health
    List {
        /// Only this service
        name: Option<String>,
    },
}

/// `althing service register`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("check").args(["ttl", "http", "tcp", "grpc"])))]
pub struct RegisterArgs {
    /// The service's name
    name: String,
    /// The instance's id, which must differ for each instance [default: NAME-ADDRESS-PORT; at an agent, the service's name]
    #[arg(long)]
    id: Option<String>,
    /// Its IP address or host name [default: the address that this command connects from]
    #[arg(long, value_name = "HOST")]
    address: Option<String>,
    /// Its port
    #[arg(long)]
    port: Option<u16>,
    /// A tag; may be repeated
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,
    /// Metadata; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    meta: Vec<(String, String)>,
    /// Its zone
    #[arg(long)]
    zone: Option<String>,
    /// Its relative share of the traffic
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    weight: u16,
    /// Check: the instance reports its own health at least this often
    #[arg(long, value_name = "DURATION", value_parser = parse_period)]
    ttl: Option<Duration>,
    /// Check: GET this URL and expect a 2xx status
    #[arg(long, value_name = "URL")]
    http: Option<String>,
    /// Check: open a TCP connection
    #[arg(long, value_name = "HOST:PORT")]
    tcp: Option<String>,
    /// Check: call the gRPC health service
    #[arg(long, value_name = "HOST:PORT[/SERVICE]")]
    grpc: Option<String>,
    /// The time between probes; at least 1s
    #[arg(long, value_name = "DURATION", value_parser = parse_period, default_value = "10s", requires = "check", conflicts_with = "ttl")]
    interval: Duration,
    /// Remove the instance once its check has failed for this long; at least 1m
    #[arg(long, value_name = "DURATION", value_parser = parse_period, requires = "check")]
    deregister_after: Option<Duration>,
}

#[derive(Deserialize)]
struct Listing {
    instances: Vec<Instance>,
}

#[derive(Deserialize)]
struct Instance {
    service: String,
    id: String,
    node: String,
    address: String,
    port: u16,
    zone: String,
    weight: u16,
    tags: Vec<String>,
    status: String,
    #[serde(default)]
    draining: bool,
}

/// Runs one subcommand.
///
/// # Errors
/// The cluster refuses, or does not answer.
pub async fn run(client: &Client, command: &ServiceCommand) -> Outcome {
    match command {
        ServiceCommand::Register(args) => {
            // Only the endpoint knows whether it is one machine's node, and which address this command connects from.
            let path = if args.id.is_none() { format!("{PATH}?derive-id") } else { PATH.to_owned() };
            let answer: Value = client.api_send(Method::POST, &path, &args.definition()).await?;
            if let Some(address) = answer["replaced"].as_str() {
                output::warning(format_args!(
                    "this replaces the instance at {}, which had the same id; to keep both, give each its own --id",
                    escape::controls(address)
                ));
            }
            confirm(client, "registered", &answer)
        }
        ServiceCommand::Deregister { id, node } => deregister(client, id, node.as_ref()).await,
        ServiceCommand::Drain { id, undo } => drain::run(client, id, !undo).await,
        ServiceCommand::List { name } => list(client, name.as_ref()).await,
    }
}

impl RegisterArgs {
    /// The service definition, in Consul's form.
    fn definition(&self) -> Value {
        let text = |duration: Duration| humantime::format_duration(duration).to_string();
        let is_probed = self.http.is_some() || self.tcp.is_some() || self.grpc.is_some();
        let meta: Map<String, Value> =
            self.meta.iter().map(|(key, value)| (key.clone(), json!(value))).collect();
        json!({
            "Name": self.name,
            "ID": self.id,
            "Address": self.address,
            "Port": self.port,
            "Tags": self.tags,
            "Meta": meta,
            "Locality": { "Zone": self.zone },
            "Weights": { "Passing": self.weight, "Warning": 1 },
            "Check": {
                "TTL": self.ttl.map(text),
                "HTTP": self.http,
                "TCP": self.tcp,
                "GRPC": self.grpc,
                "Interval": is_probed.then(|| text(self.interval)),
                "DeregisterCriticalServiceAfter": self.deregister_after.map(text),
            },
        })
    }
}

async fn deregister(client: &Client, id: &String, node: Option<&String>) -> Outcome {
    let delete = async |id: &String| {
        client.api_send(Method::DELETE, &with_query(&[("id", Some(id)), ("node", node)]), &()).await
    };
    let answer: Value = match delete(id).await {
        Err(unknown @ ApiFailure::Refused { status: StatusCode::NOT_FOUND, .. }) => {
            let listing: Value = client.api_get(&with_query(&[("service", Some(id))])).await?;
            delete(&lookup::derived_id(&listing, id)?.ok_or(unknown)?.to_owned()).await?
        }
        answer => answer?,
    };
    confirm(client, "deregistered", &answer)
}

async fn list(client: &Client, service: Option<&String>) -> Outcome {
    let answer: Value = client.api_get(&with_query(&[("service", service)])).await?;
    if client.json {
        return output::json(&answer);
    }
    let Listing { instances } = serde_json::from_value(answer).map_err(Failure::new)?;
    let mut table = Table::new(&["service", "id", "node", "address", "status", "weight", "zone", "tags"]);
    for Instance { service, id, node, address, port, zone, weight, tags, status, draining } in instances {
        let host = if address.contains(':') { format!("[{address}]") } else { address };
        table.add_row([
            Cell::new(escape::controls(service)),
            Cell::new(escape::controls(id)),
            Cell::new(escape::controls(node)),
            Cell::new(escape::controls(if port == 0 { host } else { format!("{host}:{port}") })),
            Cell::verdict(if draining { "draining" } else { status.as_str() }, status == "passing"),
            Cell::new(weight),
            Cell::new(escape::controls(zone)),
            Cell::new(escape::controls(tags.join(", "))),
        ]);
    }
    output::line(table)
}

fn confirm(client: &Client, verb: &str, answer: &Value) -> Outcome {
    if client.json {
        return output::json(answer);
    }
    let field = |name: &str| escape::controls(answer[name].as_str().unwrap_or_default());
    output::line(format_args!("{verb} {} on node {}", field("id"), field("node")))
}

fn with_query(parameters: &[(&str, Option<&String>)]) -> String {
    let given = parameters.iter().filter_map(|(name, value)| Some((name, (*value)?)));
    format!("{PATH}?{}", form_urlencoded::Serializer::new(String::new()).extend_pairs(given).finish())
}

fn parse_pair(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

fn parse_period(text: &str) -> Result<Duration, &'static str> {
    let period = crate::duration::parse(text).ok().filter(|period| !period.is_zero());
    period.ok_or("expected a duration above zero, such as 10s")
}
