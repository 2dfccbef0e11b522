//! Locks through `/althing/v1/locks`. Every call carries a request id or a fence, so it can be repeated at another endpoint.

use std::time::Duration;

use http::{Method, StatusCode};
use lock_service::api::{Acquire, Kind, Lease, Member, Release, Released, Renew, Standing, State};
use process_kit::shutdown_requested;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::args::LockArgs;
use super::holder::{self, Held, lost};
use crate::failure::{Failure, Outcome};
use crate::output;
use client::Cause;
use client::Client;
use client::api::ApiFailure;
use client::session::Renewal;

/// The lock is held by others; sysexits' `EX_TEMPFAIL`.
const NOT_GRANTED: u8 = 75;
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Of an acquire and a release whose outcome is unknown.
const ATTEMPTS: u32 = 3;

/// The path of a route, in the client's keyspace. It ends in a query.
pub fn path(client: &Client, route: &str) -> String {
    format!("{}{route}?keyspace={}", lock_service::PATH, client.keyspace().unwrap_or(service_kit::DEFAULT))
}

pub async fn post<T: DeserializeOwned>(
    client: &Client,
    route: &str,
    body: &impl Serialize,
) -> Result<T, ApiFailure> {
    client.api_send(Method::POST, &path(client, route), body).await
}

/// Explains a failed call.
pub fn explain(failure: ApiFailure) -> Failure {
    match failure {
        ApiFailure::Refused { code, message, .. } if matches!(code.as_str(), "busy" | "deadlock") => {
            Failure::new(message).next("althing locks").exit_code(NOT_GRANTED)
        }
        ApiFailure::Refused { code, .. } if code.is_empty() => Failure::new(
            "this endpoint has no lock API: it is etcd, an older Althing, or the port of one keyspace",
        )
        .next("use a client port, with --keyspace if need be; or althing lock NAME with no option but --ttl"),
        other => other.into(),
    }
}

pub async fn run(client: &Client, args: &LockArgs, job: Option<Command>) -> Outcome {
    let request_id = format!("{:032x}", rand::random::<u128>());
    let request = Acquire {
        name: args.name.clone(),
        kind: args.kind,
        permits: args.permits,
        lease: args.lease.map(Lease),
        ttl_seconds: args.lease.is_none().then(|| u32::try_from(args.ttl).unwrap_or(u32::MAX)),
        timeout_ms: args.timeout.filter(Duration::is_zero).map(|_| 0),
        wait: Some(false),
        request_id: Some(request_id.clone()),
        lock_delay_seconds: args.lock_delay,
        min_hold_seconds: args.min_hold,
        label: args.label.clone(),
    };
    let sent = Instant::now();
    let standing = post_until_known(client, "/acquire", &request).await.map_err(explain)?;
    let outcome = hold(client, args, job, standing, sent).await;

    let release =
        Release { name: request.name, lease: request.lease, fence: None, request_id: Some(request_id) };
    match post_until_known::<Released>(client, "/release", &release).await {
        Ok(_) | Err(ApiFailure::Refused { status: StatusCode::GONE, .. }) => {}
        Err(failure) => output::warning(format_args!(
            "the lock is released only when its lease expires: {}",
            explain(failure)
        )),
    }
    outcome
}

async fn hold(
    client: &Client,
    args: &LockArgs,
    job: Option<Command>,
    standing: Standing,
    sent: Instant,
) -> Outcome {
    let name = &args.name;
    let mut stop = shutdown_requested(false);
    let time_left = args.timeout.map_or(Duration::MAX, |timeout| timeout.saturating_sub(sent.elapsed()));
    let (Standing { member, ttl_seconds }, sent) = tokio::select! {
        biased;
        why = &mut stop => return Err(Failure::new(format_args!("{why} while waiting for {name}"))),
        granted = wait(client, args, standing, sent) => granted?,
        () = sleep(time_left) => {
            return Err(Failure::new(format_args!("timed out waiting for {name}")).next("althing locks").exit_code(NOT_GRANTED));
        }
    };
    let (renewer, request) = (client.clone(), renew_request(name, &member));
    let renewal = Renewal::start(ttl_seconds, sent, async move || {
        match post::<Standing>(&renewer, "/renew", &request).await {
            Ok(standing) => Ok(standing.ttl_seconds),
            Err(ApiFailure::Refused { status: StatusCode::GONE, .. }) => Ok(0),
            Err(failure) => Err(failure.into()),
        }
    });
    let held = Held {
        name,
        key: member.key.clone(),
        revision: member.fence,
        lease: member.lease.0,
        renewal: &renewal,
    };
    let code = holder::hold(client, &held, job, stop).await?;
    // It may have been broken since the last renewal.
    if code == std::process::ExitCode::SUCCESS
        && let Err(ApiFailure::Refused { status: StatusCode::GONE, .. }) =
            post::<Standing>(client, "/renew", &renew_request(name, &member)).await
    {
        return Err(lost(name));
    }
    Ok(code)
}

/// Returns the grant, and when the request was sent that last renewed its lease.
async fn wait(
    client: &Client,
    args: &LockArgs,
    mut standing: Standing,
    mut sent: Instant,
) -> Result<(Standing, Instant), Failure> {
    let mut request = renew_request(&args.name, &standing.member);
    let mut shown = None;
    // A grant that comes late, after a pause or an election, may have no time left: ask again.
    while standing.member.state != State::Held
        || sent.elapsed() > Duration::from_secs(standing.ttl_seconds.unsigned_abs()) / 2
    {
        if args.kind == Kind::Ticket && standing.member.place > 0 && shown != Some(standing.member.place) {
            shown = Some(standing.member.place);
            // Further back, a place would be outdated by every hand-over, and each would cost a request.
            request.place = shown.filter(|place| *place <= lock_service::PLACES_ANNOUNCED);
            show_place(client, &standing.member);
        }
        let sending = Instant::now();
        match post(client, "/wait", &request).await {
            Ok(answer) => (standing, sent) = (answer, sending),
            Err(ApiFailure::Refused { status: StatusCode::GONE, .. }) => return Err(lost(&args.name)),
            Err(ApiFailure::Unserved(error)) if error.cause != Cause::Credentials => sleep(RETRY_DELAY).await,
            Err(failure) if is_unknown(&failure) => sleep(RETRY_DELAY).await,
            Err(failure) => return Err(explain(failure)),
        }
    }
    Ok((standing, sent))
}

/// On standard error, because standard output is the command's.
fn show_place(client: &Client, Member { fence, place, .. }: &Member) {
    if client.json {
        eprintln!("{}", json!({ "ticket": fence, "place": place }));
    } else {
        eprintln!("ticket {fence}: place {place} in the queue");
    }
}

fn renew_request(name: &str, member: &Member) -> Renew {
    Renew { name: name.to_owned(), lease: member.lease, fence: member.fence, place: None }
}

async fn post_until_known<T: DeserializeOwned>(
    client: &Client,
    route: &str,
    body: &impl Serialize,
) -> Result<T, ApiFailure> {
    for _ in 1..ATTEMPTS {
        match post(client, route, body).await {
            Err(failure) if is_unknown(&failure) => sleep(RETRY_DELAY).await,
            result => return result,
        }
    }
    post(client, route, body).await
}

fn is_unknown(failure: &ApiFailure) -> bool {
    matches!(failure, ApiFailure::Lost(_) | ApiFailure::Refused { status: StatusCode::GATEWAY_TIMEOUT, .. })
}
