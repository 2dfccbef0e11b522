//! `althing status`: how each endpoint is doing.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, Subcommand};
use keyspaces::LISTED_GROUPS_MAX;
use serde_json::json;
use types::ColdSort;

use crate::failure::{self, Failure, Outcome};
use crate::output::{self, size};
use crate::table::{Cell, Table};
use api_types::groups::GroupStatus;
use api_types::member_status::MemberStatus;
use api_types::rings::RingStatus;
use client::Client;
use client::ServerStatus;
use client::members::known_members;
use client::{CallError, Cause};

/// A member's name is not worth a long wait.
const NAME_TIMEOUT: Duration = Duration::from_secs(2);

/// `althing status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Show every member of the cluster [default: those in --endpoints]
    #[arg(long, global = true)]
    cluster: bool,
}

/// etcdctl's `endpoint`.
#[derive(Debug, Subcommand)]
pub enum EndpointCommand {
    /// The same as `althing status`
    #[command(visible_alias = "health")]
    Status,
}

/// Prints a row for each endpoint. Succeeds only if all of them are well.
///
/// # Errors
/// Standard output cannot be written.
pub async fn run(client: &Client, args: &StatusArgs) -> Outcome {
    let mut rows = Table::new(&[
        "endpoint",
        "member",
        "role",
        "version",
        "consensus",
        "size",
        "term",
        "index",
        "revision",
        "name",
        "errors",
    ]);
    let mut group_rows = Vec::new();
    let mut notes = Vec::new();
    let mut all_well = true;
    let mut members = Vec::new();
    for (endpoint, alone) in endpoints(client, args).await? {
        let status = alone.try_status().await;
        all_well &= status.as_ref().is_ok_and(|status| status.leader != 0 && status.errors.is_empty());
        match status {
            Ok(status) => {
                let own = own_status(&alone).await.unwrap_or_else(|failure| {
                    output::warning(format_args!(
                        "cannot read the keyspaces and conditions of {endpoint}: {}",
                        failure.what()
                    ));
                    all_well = false;
                    MemberStatus::default()
                });
                let name = name_of(&alone, status.member).await;
                rows.add_row(row(&endpoint, &status, &own, name.as_deref()));
                let MemberStatus { groups, rings, .. } = &own;
                notes.extend(notes_of(&endpoint, &own));
                all_well &= !own.is_stalled;
                all_well &=
                    groups.iter().all(GroupStatus::is_serving) && rings.iter().all(RingStatus::is_serving);
                group_rows.extend(rows_of_groups(&endpoint, &own));
                group_rows.extend(rings.iter().map(|ring| ring_row(&endpoint, ring, &own)));
                let mut member = as_json(&endpoint, &status);
                (member["name"], member["release"]) = (json!(name), json!(own.release));
                if !groups.is_empty() {
                    member["keyspaces"] = json!(groups);
                }
                if !rings.is_empty() {
                    member["eventual_keyspaces"] = json!(rings);
                }
                if !own.models.is_empty() {
                    (member["models"], member["services"]) = (json!(own.models), json!(own.services));
                    member["conditions"] = json!(own.conditions);
                }
                members.push(member);
            }
            Err(error) => {
                let state = match error.cause {
                    Cause::Unreachable => "unreachable",
                    Cause::Unavailable | Cause::Refused => "not serving",
                    Cause::Tls => "TLS error",
                    Cause::Credentials => "access denied",
                };
                rows.add_row([Cell::new(&endpoint), Cell::new(""), Cell::verdict(state, false)]);
                // Advice to start a cluster would be wrong where only one member is down.
                let advice = error.advice.filter(|_| error.cause != Cause::Unreachable);
                let failure = Failure::from(CallError { advice, ..error });
                eprintln!("{}", report::escape::controls(format_args!("{endpoint}: {failure}")));
                members.push(json!({ "endpoint": endpoint, "error": failure.what() }));
            }
        }
    }
    if client.json {
        members.iter().try_for_each(|member| output::json(member).map(drop))?;
    } else {
        output::line(rows)?;
        print_groups(group_rows)?;
        if !notes.is_empty() {
            output::line(format_args!("\n{}", notes.join("\n")))?;
        }
    }
    failure::verdict(all_well)
}

async fn endpoints(client: &Client, args: &StatusArgs) -> Result<Vec<(String, Client)>, Failure> {
    if !args.cluster {
        return Ok(client.each());
    }
    let mut endpoints = Vec::new();
    for member in known_members(client).await? {
        match member.client_urls.first() {
            Some(url) => endpoints.extend(client.at(url)?.each()),
            None => output::warning(format_args!("member {:x} has not started", member.id)),
        }
    }
    if endpoints.is_empty() {
        return Err(Failure::new("no member has published a client URL").next("leave out --cluster"));
    }
    Ok(endpoints)
}

async fn name_of(member: &Client, id: u64) -> Option<String> {
    let members = tokio::time::timeout(NAME_TIMEOUT, known_members(member)).await.ok()?.ok()?;
    members.into_iter().find(|member| member.id == id).map(|member| member.name)
}

/// What the member says about all its parts; only its release if `--keyspace` asks for one part.
async fn own_status(member: &Client) -> Result<MemberStatus, Failure> {
    let status =
        crate::optional::unless_withheld(member, member.try_member_status().await).await?.unwrap_or_default();
    Ok(match member.keyspace() {
        Some(_) => MemberStatus { release: status.release, ..MemberStatus::default() },
        None => status,
    })
}

/// A member's services and conditions. One that has only `default` and is well keeps to its row.
fn notes_of(endpoint: &str, own: &MemberStatus) -> Vec<String> {
    let lists_services = !own.services.is_empty() && own.groups.len() + own.rings.len() > 0;
    let services = lists_services.then(|| format!("services at {endpoint}: {}", own.services.join(", ")));
    let conditions =
        own.conditions.iter().map(|it| format!("{} at {endpoint}: {}", it.severity.word(), it.cause));
    services.into_iter().chain(conditions).map(report::escape::controls).collect()
}

/// A row for each shard. A keyspace with many shards gets one for each role instead; `keyspace show` and `--json` list them all.
fn rows_of_groups(endpoint: &str, own: &MemberStatus) -> Vec<(String, [Cell; 7])> {
    let mut by_keyspace = BTreeMap::<_, Vec<_>>::new();
    own.groups.iter().for_each(|group| by_keyspace.entry(&group.keyspace).or_default().push(group));
    let mut rows = Vec::new();
    for (keyspace, mut shards) in by_keyspace {
        if shards.len() <= LISTED_GROUPS_MAX {
            rows.extend(shards.iter().map(|group| group_row(endpoint, group, own)));
            continue;
        }
        shards.cold_sort_by_key(|group| group.role());
        for alike in shards.chunk_by(|a, b| a.role() == b.role()) {
            let role = Cell::verdict(
                format!("{} ({} of {})", alike[0].role(), alike.len(), shards.len()),
                alike[0].is_serving(),
            );
            let size = Cell::new(size(alike.iter().map(|group| group.size_bytes).sum()));
            let (name, model) = (
                Cell::new(format_args!("{keyspace}/*")),
                Cell::new(own.model_of(keyspace).unwrap_or_default()),
            );
            rows.push((
                keyspace.clone(),
                [name, Cell::new(endpoint), role, size, Cell::new(""), Cell::new(""), model],
            ));
        }
    }
    rows
}

/// A row, with the name that it is sorted by.
fn group_row(endpoint: &str, group: &GroupStatus, own: &MemberStatus) -> (String, [Cell; 7]) {
    let role = Cell::verdict(group.role(), group.is_serving());
    let (name, size) = (Cell::new(group.name()), Cell::new(size(group.size_bytes)));
    let model = Cell::new(own.model_of(&group.keyspace).unwrap_or_default());
    (
        group.name(),
        [name, Cell::new(endpoint), role, size, Cell::new(group.term), Cell::new(group.index), model],
    )
}

/// An eventual keyspace has no leader, term or index.
fn ring_row(endpoint: &str, ring: &RingStatus, own: &MemberStatus) -> (String, [Cell; 7]) {
    let role =
        Cell::verdict(if ring.is_serving() { "leaderless" } else { "too few replicas" }, ring.is_serving());
    let (name, size) = (Cell::new(&ring.keyspace), Cell::new(size(ring.size_bytes)));
    let model = Cell::new(own.model_of(&ring.keyspace).unwrap_or_default());
    (ring.keyspace.clone(), [name, Cell::new(endpoint), role, size, Cell::new(""), Cell::new(""), model])
}

fn print_groups(mut rows: Vec<(String, [Cell; 7])>) -> Result<(), Failure> {
    if rows.is_empty() {
        return Ok(());
    }
    rows.cold_sort_by(|(a, _), (b, _)| a.cmp(b));
    let mut table = Table::new(&["keyspace", "endpoint", "role", "size", "term", "index", "model"]);
    rows.into_iter().for_each(|(_, row)| table.add_row(row));
    output::line(format_args!("\n{table}")).map(drop)
}

fn role(status: &ServerStatus) -> &'static str {
    match status.leader {
        0 => "no leader",
        leader if leader == status.member => "leader",
        _ => "follower",
    }
}

fn row(endpoint: &str, status: &ServerStatus, own: &MemberStatus, name: Option<&str>) -> Vec<Cell> {
    let role = role(status);
    vec![
        Cell::new(endpoint),
        Cell::new(format_args!("{:x}", status.member)),
        Cell::verdict(role, status.leader != 0),
        Cell::new(own.release.as_ref().unwrap_or(&status.version)),
        Cell::new(&status.consensus),
        Cell::new(size(status.size_bytes)),
        Cell::new(status.term),
        Cell::new(status.index),
        Cell::new(status.revision),
        Cell::new(name.unwrap_or("-")),
        Cell::verdict(status.errors.join(", "), false),
    ]
}

fn as_json(endpoint: &str, status: &ServerStatus) -> serde_json::Value {
    json!({
        "endpoint": endpoint,
        "member": format!("{:x}", status.member),
        "leader": format!("{:x}", status.leader),
        "role": role(status),
        "version": status.version,
        "consensus": status.consensus,
        "size_bytes": status.size_bytes,
        "term": status.term,
        "index": status.index,
        "applied": status.applied,
        "revision": status.revision,
        "errors": status.errors,
    })
}
