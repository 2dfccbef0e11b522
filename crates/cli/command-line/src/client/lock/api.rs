//! Locks through `/althing/v1/locks`. Every call carries a request id or a fence, so it can be repeated at another endpoint.

use std::time::Duration;

use http::{Method, StatusCode};
use lock_service::api::{Acquire, Kind, Lease, Member, Release, Released, Renew, Standing, State};
use process_kit::shutdown_requested;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::process::Command;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::args::LockArgs;
use super::hedging::{Answer, HedgedClient, RETRY_DELAY, Schedule, TryError, poll_time, seconds};
use super::holder::{self, Held, lost, removed};
use super::owner;
use crate::failure::{Failure, Outcome};
use crate::output;
use client::Cause;
use client::Client;
use client::api::ApiFailure;
use client::session::Renewal;

/// The lock is held by others; sysexits' `EX_TEMPFAIL`.
const NOT_GRANTED: u8 = 75;
/// An acquire is hedged late, because a try that arrives after the release would take the lock for a TTL.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(10);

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
    let client = HedgedClient::connect(client).await?;
    let mut request = LockRequest { client, args, started: Instant::now(), id: None };
    let outcome = request.hold(job).await;
    request.release().await;
    outcome
}

struct LockRequest<'a> {
    client: HedgedClient,
    args: &'a LockArgs,
    started: Instant,
    /// Of the acquire that may be in the queue.
    id: Option<String>,
}

impl LockRequest<'_> {
    async fn hold(&mut self, job: Option<Command>) -> Outcome {
        let name = &self.args.name;
        let mut stop = shutdown_requested(false);
        let explanation = owner::explain_wait(self.client.current(), name);
        let Answer { value: Standing { member, ttl_seconds }, sent } = tokio::select! {
            biased;
            why = &mut stop => return Err(Failure::new(format_args!("{why} while waiting for {name}"))),
            granted = self.acquire() => granted?,
            never = explanation => match never {},
        };
        let client = self.client.clone();
        let request = renew_request(name, &member);
        let renewal = Renewal::start(ttl_seconds, sent, async move || {
            let answer = renew(&client, Schedule::of_renewal(seconds(ttl_seconds)), &request).await?;
            Ok(answer.map_or(0, |answer| answer.value.ttl_seconds))
        });
        let held =
            Held { name, key: member.key.clone(), revision: member.fence, lease: member.lease.0, renewal };
        holder::hold(&self.client, &held, job, stop).await?;
        // It may have been broken since the last renewal.
        if let Ok(None) = renew(&self.client, Schedule::CLEANUP, &renew_request(name, &member)).await {
            return Err(lost(name));
        }
        Ok(())
    }

    async fn acquire(&mut self) -> Result<Answer<Standing>, Failure> {
        loop {
            let joined = self.join_queue().await.map_err(explain)?;
            // Even without time to wait, a late grant gets the time for its renewal.
            let grace =
                if joined.value.member.state == State::Held { ACQUIRE_TIMEOUT } else { Duration::ZERO };
            let granted = tokio::select! {
                biased;
                granted = self.wait(joined) => granted?,
                () = sleep(self.time_left().max(grace)) => {
                    let failure = Failure::new(format_args!("timed out waiting for {}", self.args.name));
                    return Err(failure.next("althing locks").exit_code(NOT_GRANTED));
                }
            };
            if let Some(granted) = granted {
                return Ok(granted);
            }
        }
    }

    async fn join_queue(&mut self) -> Result<Answer<Standing>, ApiFailure> {
        let args = self.args;
        self.id = Some(format!("{:032x}", rand::random::<u128>()));
        let request = Acquire {
            name: args.name.clone(),
            kind: args.kind,
            permits: args.permits,
            resize: args.resize,
            lease: args.lease.map(Lease),
            ttl_seconds: args.lease.is_none().then(|| u32::try_from(args.ttl).unwrap_or(u32::MAX)),
            timeout_ms: args.timeout.filter(Duration::is_zero).map(|_| 0),
            wait: Some(false),
            request_id: self.id.clone(),
            lock_delay_seconds: args.lock_delay,
            min_hold_seconds: args.min_hold,
            label: Some(args.label.clone().unwrap_or_else(owner::label)),
        };
        let time_left = if args.kind == Kind::Token { Duration::ZERO } else { self.time_left() };
        let schedule =
            Schedule { hedge_after: ACQUIRE_TIMEOUT, retry_for: time_left.max(2 * ACQUIRE_TIMEOUT) };
        let result = self.client.ask(schedule, async |it| post_acquire(it, &request).await).await;
        if result.as_ref().is_err_and(|it| matches!(it.cause(), Cause::Refused | Cause::Credentials)) {
            self.id = None;
        }
        result
    }

    /// Returns the grant, or `None` if the entry has expired.
    async fn wait(&self, mut last: Answer<Standing>) -> Result<Option<Answer<Standing>>, Failure> {
        let LockArgs { name, kind, .. } = self.args;
        let ttl = seconds(last.value.ttl_seconds);
        let mut request = renew_request(name, &last.value.member);
        let mut shown = None;
        while last.value.member.state != State::Held || !last.is_fresh(ttl) {
            let member = &last.value.member;
            if *kind == Kind::Ticket && member.place > 0 && shown != Some(member.place) {
                shown = Some(member.place);
                // Further back, a place would be outdated by every hand-over, and each would cost a request.
                request.place = shown.filter(|place| *place <= lock_service::PLACES_ANNOUNCED);
                show_place(&self.client.current(), member);
            }
            last = match self.poll(&request, ttl).await.map_err(explain)? {
                Some(answer) => answer,
                None if last.sent.elapsed() < ttl => return Err(removed(name)),
                None => return Ok(None),
            };
        }
        Ok(Some(last))
    }

    /// After a failure it renews, since a healthy member answers a renewal at once.
    async fn poll(&self, request: &Renew, ttl: Duration) -> Result<Option<Answer<Standing>>, ApiFailure> {
        let schedule = Schedule::of_renewal(ttl);
        let limit = poll_time(ttl) + schedule.hedge_after;
        let sent = Instant::now();
        if let Ok(Ok(value)) = timeout(limit, post(&self.client.current(), "/wait", request)).await {
            return Ok(Some(Answer { value, sent }));
        }
        self.client.move_on();
        sleep_until(sent + RETRY_DELAY).await;
        renew(&self.client, schedule, request).await
    }

    async fn release(self) {
        let LockRequest { client, args, id: request_id @ Some(_), .. } = self else { return };
        let release =
            Release { name: args.name.clone(), lease: args.lease.map(Lease), fence: None, request_id };
        match client.ask(Schedule::CLEANUP, async |it| post::<Released>(it, "/release", &release).await).await
        {
            Ok(_) | Err(ApiFailure::Refused { status: StatusCode::GONE, .. }) => {}
            Err(failure) => output::warning(format_args!(
                "the lock is released only when its lease expires: {}",
                explain(failure)
            )),
        }
    }

    fn time_left(&self) -> Duration {
        self.args.timeout.map_or(Duration::MAX, |timeout| timeout.saturating_sub(self.started.elapsed()))
    }
}

/// etcd 3.4 resets a request that is not gRPC, which must not count as an outage. Only Althing accepts a keyspace.
async fn post_acquire(client: &Client, request: &Acquire) -> Result<Standing, ApiFailure> {
    let result = post(client, "/acquire", request).await;
    if matches!(result, Err(ApiFailure::Lost(_)))
        && let Err(error) = client.in_keyspace(service_kit::DEFAULT).live_channel().await
        && error.cause == Cause::Refused
    {
        let status = StatusCode::NOT_FOUND;
        return Err(ApiFailure::Refused { status, code: String::new(), message: error.detail });
    }
    result
}

/// Returns `None` if the entry is gone.
async fn renew(
    client: &HedgedClient,
    schedule: Schedule,
    request: &Renew,
) -> Result<Option<Answer<Standing>>, ApiFailure> {
    match client.ask(schedule, async |it| post(it, "/renew", request).await).await {
        Err(ApiFailure::Refused { status: StatusCode::GONE, .. }) => Ok(None),
        result => result.map(Some),
    }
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
