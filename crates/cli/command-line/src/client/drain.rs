//! `althing members drain`, `undrain` and `maintenance`: moving a member's replicas away, letting them come back, and keeping them.

use std::time::{Duration, Instant};

use http::Method;
use report::escape::shell_word;
use serde_json::{Value, json};

use crate::failure::{Failure, Outcome};
use crate::output;
use api_types::placement::{DrainState, Maintenance, MaintenanceRequest, Move, PATH, Placement};
use client::Client;
use client::placement;
use client::proto::pb;

/// The first change of the catalog waits for every member.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long the cluster may fail to tell the progress, for example during an election.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

/// After this long without progress, the user is told where to look.
const STALL_NOTICE_AFTER: Duration = Duration::from_secs(60);

/// Starts the drain, and follows it to its end if `waits`.
///
/// # Errors
/// The cluster refuses or stops answering, or somebody else ends the drain.
pub async fn drain(client: &Client, member: &pb::Member, waits: bool) -> Outcome {
    change(client, Method::PUT, member).await?;
    let label = label(member);
    if !waits {
        return done(client, member, "draining", "`althing keyspace plan` shows what is left");
    }
    follow(client, member.id).await.map_err(|failure| {
        failure.next(format_args!("to go on waiting: althing members drain {}", shell_word(&label)))
    })?;
    done(client, member, "drained", &format!("to remove it: althing members remove {}", shell_word(&label)))
}

/// Ends a drain, finished or not.
///
/// # Errors
/// The cluster refuses, or does not answer.
pub async fn undrain(client: &Client, member: &pb::Member) -> Outcome {
    change(client, Method::DELETE, member).await?;
    done(client, member, "undrained", "it takes replicas again")
}

/// Begins, extends or ends a maintenance.
///
/// # Errors
/// The cluster refuses, or does not answer.
pub async fn maintain(client: &Client, member: &pb::Member, time: Duration) -> Outcome {
    let request =
        MaintenanceRequest { seconds: time.as_secs().saturating_add((time.subsec_nanos() > 0).into()) };
    let path = format!("{PATH}/maintenance/{:x}", member.id);
    let answer: Maintenance = client
        .with_timeout(CHANGE_TIMEOUT)
        .api_send(Method::PUT, &path, &request)
        .await
        .map_err(placement::failure)?;
    let name = report::escape::controls(label(member));
    match answer.until {
        _ if client.json => output::json(&json!(answer)),
        Some(_) => output::line(format_args!(
            "{name} keeps its replicas for {}, even if it is down",
            humantime::format_duration(time)
        )),
        None => output::line(format_args!("the maintenance of {name} has ended")),
    }
}

async fn change(client: &Client, method: Method, member: &pb::Member) -> Result<(), Failure> {
    let path = format!("{PATH}/drains/{:x}", member.id);
    let changed = client.with_timeout(CHANGE_TIMEOUT).api_send::<Value>(method, &path, &()).await;
    changed.map(drop).map_err(placement::failure)
}

/// Prints a line whenever the next step changes.
async fn follow(client: &Client, id: u64) -> Result<(), Failure> {
    let (mut shown, mut notice_at) = (Value::Null, None);
    loop {
        let placement = patiently(client).await?;
        match placement.member(id).map(|load| load.state) {
            Some(DrainState::Drained) | None => return Ok(()),
            Some(DrainState::Active) => return Err(Failure::new("the drain was cancelled")),
            Some(DrainState::Draining) => {}
        }
        let is_own = |step: &&Move| step.from.as_ref().is_some_and(|from| from.is(id));
        let (left, current) = (placement.moves.iter().filter(is_own).count(), placement.moves.first());
        let progress = json!({ "moves_left": left, "current": current });
        if progress != shown {
            if client.json { output::json(&progress) } else { output::line(describe(left, current)) }?;
            (shown, notice_at) = (progress, Some(Instant::now() + STALL_NOTICE_AFTER));
        } else if notice_at.take_if(|at| *at < Instant::now()).is_some() {
            output::warning(
                "this step takes long: the replica is large, or a member is down (althing doctor)",
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn patiently(client: &Client) -> Result<Placement, Failure> {
    timing::retry_until(OUTAGE_MAX, POLL_INTERVAL, || client.placement(None), |_| true).await
}

fn describe(left: usize, current: Option<&Move>) -> String {
    let Some(step) = current else { return "waiting for it to hand over the rest of its data".to_owned() };
    let [from, to] = step.ends();
    format!("{left} left to move; now the {}: {from} -> {to}", step.subject())
}

fn done(client: &Client, member: &pb::Member, what: &str, hint: &str) -> Outcome {
    match client.json {
        true => output::json(&json!({ what: format!("{:x}", member.id) })),
        false => output::line(format_args!("{what} {}; {hint}", report::escape::controls(label(member)))),
    }
}

fn label(member: &pb::Member) -> String {
    if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.clone() }
}
