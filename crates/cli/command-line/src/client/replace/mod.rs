//! `althing members replace`: puts a new member in the place of a dead one.
//!
//! ```text
//!   read the members ─▶ show the plan ─▶ remove ─▶ add ─▶ the new member starts ─▶ it has caught up everywhere
//! ```
//!
//! Invariants:
//! - `OnlyTheDead`: a member that answers a client or a peer is never removed. So a repeat leaves the new member alone.
//! - `SamePlan`: the member that is removed has the id that the plan has shown.
//!
//! The removal comes first, so that the new member can have the old address.

mod plan;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use admin::doctor::{running_members, shortfall_of_member};
use api_types::placement::Role;
use clap::Args;
use client::members::{self, NamedMember};
use client::proto::pb;
use client::{Client, EncodedRequest};
use config::url::Url;
use report::escape::{controls, shell_word};
use serde_json::json;
use tonic::{Code, Status};

use crate::failure::{Failure, Outcome};
use crate::output;
use plan::{Plan, Present, Wanted};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A removal is answered only after it has reached every keyspace, or has waited for that.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(90);

/// The cluster refuses a change while the last one, or an election, has not reached every keyspace. A refusal that lasts longer is final.
const REFUSAL_TIME: Duration = Duration::from_secs(10);

/// `althing members replace`.
#[derive(Clone, Debug, Args)]
pub struct ReplaceArgs {
    /// The name of the dead member, which the new one keeps
    name: String,
    /// The new member's peer URLs, which may be the old ones
    #[arg(long, required = true, value_delimiter = ',')]
    peer_urls: Vec<String>,
    /// The new member is a learner
    #[arg(long)]
    learner: bool,
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// How long to wait in all, until the new member has started and caught up
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = crate::duration::parse)]
    wait: Duration,
    /// Return once the new member is added; repeat the command later to check it
    #[arg(long)]
    no_wait: bool,
}

/// Takes the steps that are left.
///
/// # Errors
/// The plan or the cluster refuses, or the new member is not ready in time.
pub async fn run(client: &Client, args: &ReplaceArgs) -> Outcome {
    if client.keyspace().is_some() {
        return Err(Failure::new("a member is replaced in every keyspace").next("unset ALTHING_KEYSPACE"));
    }
    let wanted = wanted(args)?;
    let present = present(client).await?;
    let plan = Plan::of(&wanted, &present)?;
    let steps = plan.steps(&wanted);
    let lines: Vec<_> = steps.iter().map(|step| format!("plan: {}", controls(step))).collect();
    print(client, json!({ "plan": steps }), &lines.join("\n"))?;
    if args.dry_run {
        return Ok(());
    }

    let mut progress = Progress { started: Instant::now(), limit: args.wait, shown: String::new() };
    if let Plan::Replace(old) = &plan {
        remove(client, old.id, &mut progress).await?;
        let id = format!("{:x}", old.id);
        print(client, json!({ "removed": id }), &format!("removed {id}"))?;
    }
    let (id, is_running) = match &plan {
        Plan::Keep(new) => (new.id, new.running.is_some()),
        Plan::Replace(_) | Plan::Add => (add(client, &wanted, &mut progress).await?, false),
    };
    if !is_running {
        members::store_name(client, id, &wanted.name).await?;
        print_start_command(client, id, &wanted, &present)?;
    }
    if args.no_wait {
        return Ok(());
    }

    loop {
        let reason = match shortfall_of_member(client, id).await {
            Ok(None) => break,
            Ok(Some(shortfall)) => shortfall,
            // An election, or the new member's start, may fail a look.
            Err(failure) => failure.what().to_owned(),
        };
        progress.pause(format!("{}: {reason}", wanted.name)).await?;
    }
    let line = format!("{} is ready: it has caught up in every keyspace", controls(&wanted.name));
    print(client, json!({ "ready": format!("{id:x}") }), &line)
}

/// Everything that would make the addition fail is checked here, before the removal.
fn wanted(args: &ReplaceArgs) -> Result<Wanted, Failure> {
    members::check_name(&args.name)?;
    let urls = Url::parse_list(&args.peer_urls.join(","), "--peer-urls")?;
    urls.iter().try_for_each(|url| url.check_for_peers("--peer-urls"))?;
    let peer_urls: BTreeSet<_> = urls.iter().map(Url::to_string).collect();
    Ok(Wanted {
        name: args.name.clone(),
        peer_urls: peer_urls.into_iter().collect(),
        is_learner: args.learner,
    })
}

async fn present(client: &Client) -> Result<Vec<Present>, Failure> {
    let mut running = running_members(client).await?;
    let named = members::named_members(client).await?;
    // etcd's list shows a standby as a learner.
    let placement = match named.iter().any(|it| it.member.is_learner) {
        true => client.try_known_placement().await?,
        false => None,
    };
    let is_standby =
        |id| placement.as_ref().and_then(|it| it.member(id)).is_some_and(|it| it.role == Role::Standby);
    let present = |NamedMember { name, member }: NamedMember| Present {
        id: member.id,
        name,
        is_learner: member.is_learner && !is_standby(member.id),
        has_started: !member.name.is_empty(),
        running: running.remove(&member.id),
        peer_urls: member.peer_urls,
    };
    Ok(named.into_iter().map(present).collect())
}

async fn remove(client: &Client, id: u64, progress: &mut Progress) -> Result<(), Failure> {
    let request = EncodedRequest::of(&pb::MemberRemoveRequest { id });
    let is_done = |members: &[pb::Member]| members.iter().all(|member| member.id != id).then_some(());
    change(client, &request, "the removal", &is_done, progress).await
}

async fn add(client: &Client, wanted: &Wanted, progress: &mut Progress) -> Result<u64, Failure> {
    let request = pb::MemberAddRequest { peer_urls: wanted.peer_urls.clone(), is_learner: wanted.is_learner };
    let find = |members: &[pb::Member]| Some(members.iter().find(|it| it.peer_urls == wanted.peer_urls)?.id);
    change(client, &EncodedRequest::of(&request), "the addition", &find, progress).await
}

/// Sends `request` until `result` finds its effect among the members. An answer can be lost, so only the list decides.
async fn change<T>(
    client: &Client,
    request: &EncodedRequest,
    what: &str,
    result: &(dyn Fn(&[pb::Member]) -> Option<T> + Sync),
    progress: &mut Progress,
) -> Result<T, Failure> {
    let patient = client.with_timeout(CHANGE_TIMEOUT);
    let started = Instant::now();
    let may_pass = |status: &Status| {
        client::is_outage(status)
            || status.code() == Code::FailedPrecondition && started.elapsed() < REFUSAL_TIME
    };
    loop {
        let answer = patient.attempt(request).await;
        let listed = members::members(client).await;
        let reason = match (listed.map(|members| result(&members)), answer) {
            (Ok(Some(result)), _) => return Ok(result),
            (Ok(None), Err(status)) if !may_pass(&status) => return Err(client::refused(&status)),
            (Ok(None), Err(status)) => client::refused(&status).what().to_owned(),
            (Ok(None), Ok(_)) => "it is accepted, and not finished".to_owned(),
            (Err(failure), _) => failure.what().to_owned(),
        };
        progress.pause(format!("{what}: {reason}")).await?;
    }
}

fn print_start_command(client: &Client, id: u64, wanted: &Wanted, present: &[Present]) -> Outcome {
    let running = present.iter().filter(|member| member.running.is_some());
    let contacts: BTreeSet<&str> = running.flat_map(|member| &member.peer_urls).map(String::as_str).collect();
    let contacts = Vec::from_iter(contacts).join(",");
    let [name, urls, join] = [&wanted.name, &wanted.peer_urls.join(","), &contacts].map(shell_word);
    let lines = format!(
        "added {id:x}; start it with an empty data directory, by its configuration file, as a pod, or with:\n  \
         althing serve --name {name} --listen-peer-urls {urls} --join {join}"
    );
    print(client, json!({ "added": format!("{id:x}"), "join": contacts }), &lines)
}

fn print(client: &Client, object: serde_json::Value, text: &str) -> Outcome {
    if client.json { output::json(&object) } else { output::line(text) }
}

/// The time limit that all steps share.
struct Progress {
    started: Instant,
    limit: Duration,
    shown: String,
}

impl Progress {
    /// Waits before the next attempt, and says for what whenever that changes.
    async fn pause(&mut self, reason: String) -> Result<(), Failure> {
        if self.started.elapsed() >= self.limit {
            return Err(Failure::new(format_args!("the replacement is not finished; it waits for {reason}"))
                .next("repeat the command: it goes on from here"));
        }
        if self.shown != reason {
            eprintln!("waiting for {}", controls(&reason));
            self.shown = reason;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }
}
