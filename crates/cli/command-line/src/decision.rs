//! The two commands that end the wait of an empty cluster beside its backups: `begin-anew`, and a restore.

use std::time::Duration;

use api_types::decision::{BEGIN_ANEW_PATH, DecisionStatus, PATH};
use client::Client;
use client::api::{ApiFailure, unless_not_found};
use futures_util::future::join_all;
use http::Method;
use report::failure::{Failure, Outcome};
use report::output;
use serde_json::json;
use tokio::time::{Instant, sleep};

/// Covers the restart of members that hold much restored data.
const RESTART_MAX: Duration = Duration::from_secs(120);
/// Once one endpoint serves, another that takes this much longer is down for a reason of its own.
const STRAGGLER_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// `althing begin-anew`.
///
/// # Errors
/// The cluster holds an unfinished restore, or does not come to serve.
pub async fn begin_anew(client: &Client) -> Outcome {
    let operator = client.as_operator();
    let answer = operator.api_send::<DecisionStatus>(Method::POST, BEGIN_ANEW_PATH, &()).await;
    // Release 0.8.0 lacks the route, and never waits.
    let was_awaited = unless_not_found(answer)?.is_some_and(|status| status.is_awaited);
    if was_awaited {
        await_serving(client).await?;
    }
    match was_awaited {
        _ if client.json => output::json(&json!({ "was_waiting": was_awaited })),
        true => output::line("the cluster has begun anew, and serves clients; the earlier backups are kept"),
        false => output::line("the cluster does not wait for a decision; nothing was changed"),
    }
}

/// Runs `restore`. If that is for a whole cluster, and the cluster waits, `restore` gets an [operator's client](Client::as_operator),
/// and this returns once the members serve.
///
/// # Errors
/// Those of `restore`, or the cluster does not come to serve.
pub async fn restoring(client: &Client, restore: impl AsyncFnOnce(&Client) -> Outcome) -> Outcome {
    let operator = client.as_operator();
    // If the cluster cannot be asked, the restore meets the same obstacle and reports it. A waiting cluster would refuse it.
    if client.keyspace().is_some() || !matches!(is_awaited(&operator).await, Ok(true)) {
        return restore(client).await;
    }
    restore(&operator).await?;
    await_serving(client).await
}

async fn is_awaited(operator: &Client) -> Result<bool, ApiFailure> {
    Ok(operator.without_login().api_get::<DecisionStatus>(PATH).await?.is_awaited)
}

/// The members restart after the decision. A restore may have changed the passwords, so this does not log in.
async fn await_serving(client: &Client) -> Result<(), Failure> {
    let members = Vec::from_iter(client.each().into_iter().map(|(_, member)| member.without_login()));
    let mut deadline = Instant::now() + RESTART_MAX;
    loop {
        let probes =
            members.iter().map(|member| member.api_stream(Method::GET, "/readyz", Default::default()));
        let mut failures = Vec::from_iter(join_all(probes).await.into_iter().filter_map(Result::err));
        let is_any_ready = failures.len() < members.len();
        let Some(failure) = failures.pop() else { return Ok(()) };
        if is_any_ready {
            deadline = deadline.min(Instant::now() + STRAGGLER_MAX);
        }
        if Instant::now() >= deadline {
            let cause = Failure::from(failure);
            if is_any_ready {
                output::warning(format_args!("not every member serves yet: {}", cause.what()));
                return Ok(());
            }
            let what = format!("the decision is made, but no member serves yet: {}", cause.what());
            return Err(Failure::new(what).next("althing doctor"));
        }
        sleep(POLL_INTERVAL).await;
    }
}
