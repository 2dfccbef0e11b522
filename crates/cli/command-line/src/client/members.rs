//! `althing members [list|add|replace|remove|promote|update|drain|undrain|maintenance|can-stop]`: who belongs to the cluster, and who shall.

use std::time::Duration;

use clap::{Args, Subcommand};
use report::escape::shell_word;
use serde_json::{Value, json};

use super::can_stop::{self, CanStopArgs};
use super::drain;
use super::replace::{self, ReplaceArgs};
use crate::failure::{Failure, Outcome};
use crate::output;
use crate::table::Table;
use api_types::placement::{MemberLoad, Placement, Role};
use client::Client;
use client::members::{NamedMember, find_among, members, named_members};
use client::proto::pb;

/// `althing members`.
#[derive(Clone, Debug, Args)]
pub struct MembersArgs {
    /// What to do; lists the members if left out.
    #[command(subcommand)]
    command: Option<MembersCommand>,
}

/// `althing members …`.
#[derive(Clone, Debug, Subcommand)]
enum MembersCommand {
    /// List the members
    List,
    /// Add a member, and print the command that starts it
    Add {
        /// The new member's name
        name: String,
        /// The new member's peer URLs, such as http://10.0.0.4:2380
        #[arg(long, required = true, value_delimiter = ',')]
        peer_urls: Vec<String>,
        /// Add it as a learner, which does not vote until it is promoted
        #[arg(long)]
        learner: bool,
    },
    /// Replace a dead member by a new one of the same name, and wait until that has caught up; safe to repeat
    Replace(ReplaceArgs),
    /// Check that every keyspace keeps its quorum if a member stops, and that it can come back; exit with 1 if not
    CanStop(CanStopArgs),
    /// Remove a member permanently
    Remove {
        /// The member's name or id
        member: String,
    },
    /// Promote a learner to a voter
    Promote {
        /// The member's name or id
        member: String,
    },
    /// Change a member's peer URLs; do this before restarting it at the new address
    Update {
        /// The member's name or id
        member: String,
        /// The member's new peer URLs
        #[arg(long, required = true, value_delimiter = ',')]
        peer_urls: Vec<String>,
    },
    /// Move a member's placed replicas to the others, and wait until it has none
    Drain {
        /// The member's name or id
        member: String,
        /// Return once the drain has begun
        #[arg(long)]
        no_wait: bool,
    },
    /// Let a drained or draining member take replicas again
    Undrain {
        /// The member's name or id
        member: String,
    },
    /// Keep a member's replicas in place while it is down for planned work
    Maintenance {
        /// The member's name or id
        member: String,
        /// For how long from now, such as 2h; 0 ends the maintenance
        #[arg(long = "for", value_name = "DURATION", value_parser = crate::duration::parse)]
        time: Duration,
    },
}

/// Lists or changes the members.
///
/// # Errors
/// The cluster's refusal, or no answer.
pub async fn run(client: &Client, args: &MembersArgs) -> Outcome {
    match args.command.as_ref().unwrap_or(&MembersCommand::List) {
        MembersCommand::CanStop(args) => can_stop::run(client, args).await,
        MembersCommand::List => list(client).await,
        MembersCommand::Add { name, peer_urls, learner } => add(client, name, peer_urls, *learner).await,
        MembersCommand::Replace(args) => replace::run(client, args).await,
        MembersCommand::Remove { member } => remove(client, member).await,
        MembersCommand::Promote { member } => promote(client, member).await,
        MembersCommand::Update { member, peer_urls } => update(client, member, peer_urls).await,
        MembersCommand::Drain { member, no_wait } => {
            drain::drain(client, &find(client, member).await?, !no_wait).await
        }
        MembersCommand::Maintenance { member, time } => {
            drain::maintain(client, &find(client, member).await?, *time).await
        }
        MembersCommand::Undrain { member } => drain::undrain(client, &find(client, member).await?).await,
    }
}

async fn list(client: &Client) -> Outcome {
    let members = members(client).await?;
    // With `--keyspace`, the members are those of that keyspace's group.
    let placement = if client.keyspace().is_none() { client.try_known_placement().await } else { Ok(None) };
    let placement = crate::optional::or_warn(client, placement, "the members' zones and replicas").await;
    let placement = placement.filter(Placement::is_in_use);
    let load = |member: &pb::Member| placement.as_ref()?.member(member.id);
    if client.json {
        let with_load = |member: &pb::Member| {
            let mut object = as_json(member);
            if let Some(MemberLoad {
                zone, role, state, replicas, leaders, is_dead, maintenance_until, ..
            }) = load(member)
            {
                (object["zone"], object["role"], object["state"]) = (json!(zone), json!(role), json!(state));
                (object["replicas"], object["leaders"]) = (json!(replicas), json!(leaders));
                (object["is_dead"], object["maintenance_until"]) = (json!(is_dead), json!(maintenance_until));
            }
            object
        };
        return output::json(&json!({ "members": members.iter().map(with_load).collect::<Vec<_>>() }));
    }
    // The last two count only placed shards. Without any, they would say that no member holds anything.
    let more: &[&str] = match &placement {
        Some(placement) if placement.members.iter().any(|load| load.replicas > 0) => {
            &["zone", "state", "replicas", "leaders"]
        }
        Some(_) => &["zone", "state"],
        None => &[],
    };
    let mut rows = Table::new(&[&["id", "name", "role"], more, &["peers", "clients"]].concat());
    for member in &members {
        let name = if member.name.is_empty() { "(not started)" } else { &member.name };
        let role = if member.is_learner { Role::Learner } else { Role::Voter };
        let role = load(member).map_or(role, |load| load.role);
        let mut row = vec![id(member), name.to_owned(), role.word().to_owned()];
        row.extend(load(member).map(load_cells).unwrap_or_default().into_iter().take(more.len()));
        row.extend([member.peer_urls.join(","), member.client_urls.join(",")]);
        rows.add_row(row);
    }
    output::line(rows)
}

fn load_cells(load: &MemberLoad) -> [String; 4] {
    let zone = load.zone.as_deref().unwrap_or("-").to_owned();
    [zone, load.state_word().to_owned(), load.replicas.to_string(), load.leaders.to_string()]
}

async fn add(client: &Client, name: &str, peer_urls: &[String], is_learner: bool) -> Outcome {
    let answer = client::members::add(client, name, trimmed(peer_urls), is_learner).await?;
    let added = answer.member.unwrap_or_default();
    let cluster: Vec<String> = answer
        .members
        .iter()
        .flat_map(|member| {
            let name = if member.id == added.id { name } else { &member.name };
            member.peer_urls.iter().map(move |url| format!("{name}={url}"))
        })
        .filter(|member| !member.starts_with('=')) // whoever never started cannot be asked
        .collect();
    let cluster = cluster.join(",");
    if client.json {
        return output::json(&json!({ "member": as_json(&added), "initial_cluster": cluster }));
    }
    let [name, urls, cluster] = [name, &added.peer_urls.join(","), &cluster].map(shell_word);
    output::line(format_args!(
        "added {}; start it with an empty data directory, by its configuration file, as a pod, or with:\n  althing serve --name {name} --initial-cluster-state existing \
         --initial-advertise-peer-urls {urls} --listen-peer-urls {urls} --initial-cluster {cluster}",
        id(&added)
    ))
}

/// The member of this name or id. One that has not started has the name that it was added with, so it can make a name ambiguous.
async fn find(client: &Client, member: &str) -> Result<pb::Member, Failure> {
    let all = named_members(client).await?;
    let unstarted = all.iter().map(|it| &it.member).filter(|it| it.name.is_empty());
    let unstarted: Vec<_> = unstarted.map(|it| format!("{} at {}", id(it), it.peer_urls.join(","))).collect();
    let named = all.into_iter().map(|NamedMember { name, member }| pb::Member { name, ..member });
    find_among(named.collect(), member).map_err(|failure| match unstarted.is_empty() {
        true => failure,
        false => {
            failure.next(format_args!("use an id; these members have not started: {}", unstarted.join(", ")))
        }
    })
}

async fn remove(client: &Client, member: &str) -> Outcome {
    let request = pb::MemberRemoveRequest { id: find(client, member).await?.id };
    client.write(&request).await?;
    done(client, "removed", request.id)
}

async fn promote(client: &Client, member: &str) -> Outcome {
    let request = pb::MemberPromoteRequest { id: find(client, member).await?.id };
    client.write(&request).await?;
    done(client, "promoted", request.id)
}

async fn update(client: &Client, member: &str, peer_urls: &[String]) -> Outcome {
    let id = find(client, member).await?.id;
    let request = pb::MemberUpdateRequest { id, peer_urls: trimmed(peer_urls) };
    client.write(&request).await?;
    done(client, "updated", id)
}

/// A list as people type it, with spaces after the commas or a comma at the end.
fn trimmed(urls: &[String]) -> Vec<String> {
    urls.iter().map(|url| url.trim().to_owned()).filter(|url| !url.is_empty()).collect()
}

fn done(client: &Client, what: &str, id: u64) -> Outcome {
    match client.json {
        true => output::json(&json!({ what: format!("{id:x}") })),
        false => output::line(format_args!("{what} {id:x}")),
    }
}

fn id(member: &pb::Member) -> String {
    format!("{:x}", member.id)
}

fn as_json(member: &pb::Member) -> Value {
    json!({
        "id": id(member),
        "name": member.name,
        "peer_urls": member.peer_urls,
        "client_urls": member.client_urls,
        "learner": member.is_learner,
    })
}
