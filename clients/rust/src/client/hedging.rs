//! Hedged requests, for renewals and observers.
//!
//! A try that stays unanswered is kept, since its member may only be slow. The next try goes to the next endpoint.

use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::{Client, RETRY_DELAY, interpret};
use crate::error::Error;
use crate::request::{Failure, Refusal, Request};

const TRY_TIMEOUT: Duration = Duration::from_secs(10);

impl Client {
    /// Tries until a member answers or refuses, however long that takes.
    pub(super) async fn call_hedged<T: DeserializeOwned>(
        &self,
        request: &Request,
        hedge_after: Duration,
    ) -> Result<(T, Instant), Failure> {
        let endpoints = &self.shared.endpoints;
        let started = Instant::now();
        let mut member = endpoints.current();
        let mut tries = JoinSet::new();
        let mut has_warned = false;
        loop {
            let last_sent = Instant::now();
            let client = self.clone();
            let copy = request.clone();
            tries
                .spawn(async move { (client.exchange(member, &copy, TRY_TIMEOUT).await, member, last_sent) });
            let mut next_at = last_sent + hedge_after;
            loop {
                let (response, asked, sent) = tokio::select! {
                    biased;
                    Some(Ok(ended)) = tries.join_next() => ended,
                    () = sleep_until(next_at) => break,
                };
                let error = match interpret(response) {
                    Ok(Ok(answer)) => {
                        endpoints.replace(member, asked);
                        return Ok((answer, sent));
                    }
                    Ok(Err(busy @ Refusal { status: 429, .. })) => Error::from(Failure::Refused(busy)).into(),
                    Ok(Err(refusal)) => return Err(Failure::Refused(refusal)),
                    Err(error) => error,
                };
                if !has_warned && started.elapsed() >= TRY_TIMEOUT {
                    has_warned = true;
                    tracing::warn!(path = request.path, ?error, "no member serves a request; still trying");
                }
                if sent == last_sent {
                    next_at = sent + RETRY_DELAY;
                }
            }
            self.leave(member);
            member = (member + 1) % endpoints.urls.len();
        }
    }
}
