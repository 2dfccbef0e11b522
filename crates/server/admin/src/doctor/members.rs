//! What members answer to a client.

use std::time::{Duration, Instant, SystemTime};

use super::endpoints::{self, Identity};
use super::facts::{Facts, Finding, Machine, Member, State};
use super::problems::CONDITION;
use super::routes;
use api_types::member_status::MemberStatus;
use api_types::placement::Placement;
use api_types::upgrade::{self, UpgradeStatus};
use client::api::{ApiFailure, unless_not_found};
use client::proto::pb;
use client::{CallError, Cause, Client, ServerStatus, members};
use futures_util::future::join_all;
use report::failure::Failure;
use serde_json::Value;
use serving::health::Severity;
use types::ColdSort;

/// Answers that a round trip is the median of.
const ROUND_TRIPS: usize = 9;

/// Without a quorum a server holds a read for longer than anybody wants to wait for a diagnosis.
pub const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks every member of the cluster that the endpoints belong to.
///
/// # Errors
/// Why nobody can be asked who they are.
pub async fn examine(client: &Client) -> Result<Vec<Member>, CallError> {
    // One member's own list needs no quorum.
    let list = client.try_read(&pb::MemberListRequest { linearizable: false }).await?;
    let cluster = list.header.map_or(0, |header| header.cluster_id);
    let examine = async |member: pb::Member| {
        let pb::Member { id, name, is_learner, peer_urls, client_urls } = member;
        let listed = Identity { cluster, member: id };
        let state = match ask_any(client, &client_urls, listed).await {
            Err(error) if error.cause == Cause::Refused => ask_at_endpoint(client, listed, error).await,
            state => state,
        };
        let state = state.map(|state| State { peer_urls, ..state });
        let has_started = !name.is_empty();
        let name = if has_started { name } else { format!("{id:x}") };
        Member { id, name, is_learner, has_started, client_urls, state }
    };
    let calls: Vec<_> = list.members.into_iter().map(examine).collect();
    Ok(join_all(calls).await)
}

/// The members and their replicas, for a command that acts on them. It measures neither the machine nor the quorum.
///
/// # Errors
/// No endpoint tells who the members are or where the replicas are, or the endpoints belong to several clusters.
pub async fn look(client: &Client) -> Result<Facts, Failure> {
    let (endpoints, members) = tokio::join!(endpoints::identify(client), examine(client));
    endpoints::require_one_cluster(&endpoints)?;
    let members = members?;
    Ok(Facts {
        // A shard whose replicas have all failed shows only here.
        placement: placement(client, &members).await?,
        members: Ok(members),
        endpoints,
        peer_tests: Vec::new(),
        heartbeat_interval: Duration::ZERO,
        election_timeout: Duration::ZERO,
        machine: Machine::default(),
        has_quorum: false,
        unreached_are_up: false,
        upgrade: None,
        own_certificate: None,
    })
}

/// Whether the cluster answers a linearizable read.
pub async fn has_quorum(client: &Client) -> bool {
    members::members(&client.with_timeout(QUORUM_TIMEOUT)).await.is_ok()
}

/// `None` if the cluster has none to tell.
///
/// # Errors
/// It could not be asked.
pub async fn placement(client: &Client, members: &[Member]) -> Result<Option<Placement>, ApiFailure> {
    if is_althing(members) { client.try_known_placement().await } else { Ok(None) }
}

/// As [`placement`], for the versions.
pub async fn upgrade(client: &Client, members: &[Member]) -> Result<Option<UpgradeStatus>, ApiFailure> {
    if is_althing(members) { unless_not_found(client.api_get(upgrade::PATH).await) } else { Ok(None) }
}

/// Not if there are no members, or one answers as etcd does, which names no consensus protocol.
fn is_althing(members: &[Member]) -> bool {
    !members.is_empty()
        && members.iter().flat_map(|member| &member.state).all(|state| !state.consensus.is_empty())
}

/// The members that answer, but whose status could not be read. Their conditions are not known.
pub fn unread_statuses(facts: &Facts) -> impl Iterator<Item = Finding> {
    facts.answering().filter_map(|(member, state)| {
        let what = format!("the status of {}", member.name);
        Some(Finding::unasked("status", &what, state.status_failure.as_ref()?))
    })
}

/// Tells a blocked client port from a member that is down. The doctor in a member asks all others over the peer port.
///
/// Returns the conditions of the members that cannot be reached from here, if all of those are up. A condition may be why they cannot.
pub async fn ask_through_peers(client: &Client, members: &[Member]) -> Option<Vec<Finding>> {
    let is_any_silent =
        members.iter().flat_map(|member| &member.state).any(|state| !state.told.silent_members.is_empty());
    if is_any_silent || members.iter().all(|member| member.state.is_ok()) {
        return None;
    }
    // Without an answer, the members keep counting as down.
    let Ok(report) = client.with_timeout(QUORUM_TIMEOUT).api_get::<Value>(routes::PATH).await else {
        return None;
    };
    let findings = report["findings"].as_array()?;
    findings
        .iter()
        .all(|finding| finding["about"] != "member")
        .then(|| conditions_of_unreached(findings, members))
}

fn conditions_of_unreached(findings: &[Value], members: &[Member]) -> Vec<Finding> {
    let read = |finding: &Value| {
        let (what, condition) = (finding["finding"].as_str()?, finding["condition"].as_str()?);
        let (name, _) = what.split_once(": ")?;
        let member = members.iter().find(|member| member.name == name && member.state.is_err())?;
        let mut found =
            Finding::wrong(CONDITION, what, finding["remedy"].as_str()?).concerning_member(member);
        found.condition = Some(condition.to_owned());
        Some(if finding["severity"] == Severity::Critical.word() { found.critical() } else { found })
    };
    findings.iter().filter_map(read).collect()
}

/// Asks a member at the first of its URLs that works from here.
async fn ask_any(client: &Client, urls: &[String], listed: Identity) -> Result<State, CallError> {
    let mut state = Err(CallError::unreachable("it has never started"));
    for url in urls {
        state = match client.at(url) {
            Ok(alone) => ask(&alone).await.and_then(|state| check_identity(url, listed, state)),
            Err(failure) => Err(CallError::unreachable(failure.what())),
        };
        if let Ok(state) = &mut state {
            state.url.clone_from(url);
            state.other_urls = urls.iter().filter(|other| *other != url).cloned().collect();
            break;
        }
    }
    state
}

/// Members may all advertise one URL, such as a load balancer's or `localhost`. Only `--endpoints` then leads to each of them.
async fn ask_at_endpoint(client: &Client, listed: Identity, refusal: CallError) -> Result<State, CallError> {
    let endpoints = endpoints::identify(client).await;
    let Some(own) = endpoints.into_iter().find(|it| it.identity.as_ref().is_ok_and(|it| *it == listed))
    else {
        return Err(refusal);
    };
    let state = ask_any(client, &[own.address], listed).await?;
    Ok(State { misdirection: Some(refusal), ..state })
}

/// Another process at a member's URL must not pass for that member. A proxy of etcd's tells no ids.
fn check_identity(url: &str, listed: Identity, state: State) -> Result<State, CallError> {
    let Some(Identity { cluster, member }) = state.identity else { return Ok(state) };
    let differs = |one: u64, other: u64| one != other && one != 0 && other != 0;
    let (who, advice) = if differs(cluster, listed.cluster) {
        let advice = "save what clients wrote to that process, stop it, and use althing members replace";
        (format!("a member of another cluster, {cluster:x}"), advice)
    } else if differs(member, listed.member) {
        (format!("another member, {member:x}"), "give each member an --advertise-client-urls of its own")
    } else {
        return Ok(state);
    };
    Err(CallError::new(Cause::Refused, format_args!("its URL {url} is answered by {who}"), Some(advice)))
}

pub async fn ask(member: &Client) -> Result<State, CallError> {
    let status = member.try_status().await?;
    let mut round_trips = Vec::new();
    for _ in 0..ROUND_TRIPS {
        let started = Instant::now();
        member.try_status().await?;
        round_trips.push(started.elapsed());
    }
    round_trips.cold_sort();
    let (started, asked_at) = (Instant::now(), SystemTime::now());
    let (told, status_failure) = match member.try_member_status().await {
        Ok(told) => (told.unwrap_or_default(), None),
        Err(_) if status.consensus.is_empty() => (MemberStatus::default(), None), // etcd has no status
        Err(failure) => (MemberStatus::default(), Some(Failure::from(failure).what().to_owned())),
    };
    let asked = (asked_at, started.elapsed());
    Ok(State { status_failure, ..state(status, round_trips[ROUND_TRIPS / 2], told, asked) })
}

/// Joins a member's answer to etcd's `Status` with its own status, which was asked for at `asked_at` and took `told_after`.
pub fn state(
    status: ServerStatus,
    round_trip: Duration,
    told: MemberStatus,
    (asked_at, told_after): (SystemTime, Duration),
) -> State {
    State {
        identity: Some(Identity { cluster: status.cluster, member: status.member }),
        round_trip,
        leader: status.leader,
        committed: status.index,
        applied: status.applied,
        size_bytes: status.size_bytes,
        quota_bytes: status.quota_bytes,
        version: status.version,
        consensus: status.consensus,
        errors: status.errors,
        told,
        told_at: timing::unix_time(asked_at + told_after / 2).as_secs_f64(),
        told_after,
        ..State::default()
    }
}

#[cfg(test)]
mod tests {
    use serving::health::Condition;

    use super::*;
    use crate::doctor::facts::testing;

    #[test]
    fn a_member_that_turns_the_doctor_away_tells_why_through_its_peers() {
        let mut facts = testing::healthy();
        for id in [2, 3] {
            let short = Condition::critical("descriptors_short", "too many connections", "fix the client");
            testing::change(&mut facts, id, |state| state.told.conditions = vec![short]);
        }
        let report = Vec::from_iter(crate::doctor::findings(&facts).iter().map(Finding::to_json));
        testing::silence(&mut facts, 3, "connection error");
        let found = conditions_of_unreached(&report, &facts.members.unwrap());
        assert_eq!(testing::wrongs(&found), "condition: n3: too many connections => fix the client");
        assert_eq!(found[0].severity, Some(Severity::Critical));
    }

    #[test]
    fn a_url_that_another_process_answers_does_not_count_for_its_member() {
        let answered_by = |cluster, member| {
            let state = State { identity: Some(Identity { cluster, member }), ..State::default() };
            check_identity("u", Identity { cluster: 7, member: 3 }, state).err().map(|error| error.detail)
        };
        assert_eq!([answered_by(7, 3), answered_by(0, 0)], [None, None]);
        assert_eq!(answered_by(9, 3).unwrap(), "its URL u is answered by a member of another cluster, 9");
        assert_eq!(answered_by(7, 1).unwrap(), "its URL u is answered by another member, 1");
    }
}
