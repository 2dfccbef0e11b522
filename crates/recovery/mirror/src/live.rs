//! Calls the other cluster, through whichever of its members answers, and only where `--allow-outbound` allows.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{self, FuturesUnordered, StreamExt, TryStreamExt};
use http::{Request, StatusCode, header};
use serde::Deserialize;
use service_kit::{ApiError, Outbound};
use tokio::time::timeout;
use types::Wire;

use crate::protocol::{self, DIVERGED, Hello, Login, Messages, SILENCE_MAX, decode};
use crate::{Mirror, Result, unavailable};

const ERROR_BYTES_MAX: usize = 4096;
/// When a member has been silent for this long, the next is asked as well. A hello is part of other calls, and costs nothing.
const CALL_PATIENCE: Duration = Duration::from_secs(3);
const HELLO_PATIENCE: Duration = Duration::from_secs(1);

pub(crate) struct Live {
    outbound: Outbound,
    urls: Vec<String>,
    pub(crate) login: Login,
    /// The index of the URL that is tried first.
    preferred: AtomicUsize,
}

#[derive(Deserialize)]
struct Refusal {
    error: String,
    message: String,
}

impl Live {
    pub(crate) fn new(mirror: &Mirror, urls: &[String], login: Login) -> Live {
        Live {
            outbound: mirror.cluster.host().outbound().clone(),
            urls: urls.to_vec(),
            login,
            preferred: AtomicUsize::new(0),
        }
    }

    /// With `will_follow`, the other cluster checks that this one may read it, and gets an identity if it has none.
    pub(crate) async fn hello(&self, will_follow: bool) -> Result<Hello> {
        self.call(protocol::HELLO, &will_follow).await
    }

    pub(crate) async fn call<R: Wire>(&self, name: &str, request: &impl Wire) -> Result<R> {
        let messages = self.stream(name, request.to_bytes()).await?.try_collect::<Vec<_>>().await;
        decode(messages.inspect_err(|_| self.prefer_next())?.pop().unwrap_or_default())
    }

    /// Asks each member at most once, and takes the first answer.
    pub(crate) async fn stream(&self, name: &str, body: Bytes) -> Result<Messages> {
        let (first, count) = (self.preferred.load(Ordering::Relaxed), self.urls.len());
        let attempts = (first..).take(count).map(|index| {
            let (url, body) = (&self.urls[index % count], body.clone());
            async move {
                // Now, since the caller may give up before this member's time is out.
                self.preferred.store(index + 1, Ordering::Relaxed);
                let answer = timeout(SILENCE_MAX, self.ask(url, name, body)).await;
                let messages = answer
                    .unwrap_or_else(|_| Err(unavailable("no answer")))
                    .map_err(|error| ApiError { message: format!("{url}: {error}"), ..error })?;
                self.preferred.store(index, Ordering::Relaxed);
                Ok(messages)
            }
            .boxed()
        });
        let patience = if name == protocol::HELLO { HELLO_PATIENCE } else { CALL_PATIENCE };
        first_success(attempts.collect(), patience).await
    }

    fn prefer_next(&self) {
        self.preferred.fetch_add(1, Ordering::Relaxed);
    }

    async fn ask(&self, url: &str, name: &str, body: Bytes) -> Result<Messages> {
        let mut request = Request::post(format!("{}{}{name}", url.trim_end_matches('/'), protocol::PATH));
        request = request.header(header::CONTENT_TYPE, protocol::MEDIA_TYPE);
        if let Login { user: Some(user), password } = &self.login {
            request = request.header(
                header::AUTHORIZATION,
                format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))),
            );
        }
        let response = self
            .outbound
            .http_streamed(request.body(body).map_err(ApiError::invalid)?)
            .await
            .map_err(unavailable)?;
        let (status, mut body) = (response.status(), response.into_body());
        if !status.is_success() {
            let mut text = Vec::new();
            while text.len() < ERROR_BYTES_MAX
                && let Some(Ok(more)) = body.next().await
            {
                text.extend_from_slice(&more);
            }
            return Err(refusal(status, &text));
        }
        let bytes = stream::try_unfold(body, |mut body| async move {
            let next = timeout(SILENCE_MAX, body.try_next())
                .await
                .map_err(|_| unavailable("the other cluster has stopped sending"))?;
            Ok(next.map_err(unavailable)?.map(|bytes| (bytes, body)))
        });
        Ok(protocol::verified(bytes.boxed()))
    }
}

/// Begins the next attempt when one has failed, or after `patience`. If all fail, a refusal is returned rather than a silence.
async fn first_success<T>(attempts: Vec<BoxFuture<'_, Result<T>>>, patience: Duration) -> Result<T> {
    let (mut attempts, mut pending) = (attempts.into_iter(), FuturesUnordered::new());
    let mut failure = unavailable("the other cluster has no URL");
    loop {
        pending.extend(attempts.next());
        match timeout(patience, pending.next()).await {
            Ok(None) => return Err(failure),
            Ok(Some(Ok(answer))) => return Ok(answer),
            Ok(Some(Err(error))) if error.code == DIVERGED || !failure.status.is_client_error() => {
                failure = error
            }
            Ok(Some(Err(_))) | Err(_) => {}
        }
    }
}

/// The other cluster's 401 or 403 must not reach an operator as if this one had refused the login.
fn refusal(status: StatusCode, body: &[u8]) -> ApiError {
    match serde_json::from_slice::<Refusal>(body) {
        Ok(refusal) if refusal.error == DIVERGED => protocol::diverged(refusal.message),
        Ok(refusal) if status.is_server_error() => unavailable(refusal.message),
        Ok(refusal) if status != StatusCode::NOT_FOUND => ApiError::conflict(refusal.message),
        _ => ApiError::conflict(format_args!(
            "it answers with status {}: it is no Althing cluster, or an older one",
            status.as_u16()
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn a_silent_member_does_not_keep_the_others_from_being_asked() {
        let attempts = vec![pending().boxed(), ready(Err(unavailable("down"))).boxed(), ready(Ok(3)).boxed()];
        assert_eq!(first_success(attempts, Duration::from_millis(1)).await.unwrap(), 3);
    }

    #[tokio::test]
    async fn a_refusal_is_reported_rather_than_a_failure() {
        let errors = [unavailable("down"), ApiError::conflict("wrong password"), unavailable("down")];
        let attempts = errors.map(|error| ready(Err::<(), _>(error)).boxed());
        assert_eq!(
            first_success(attempts.into(), CALL_PATIENCE).await.unwrap_err().message,
            "wrong password"
        );
    }
}
