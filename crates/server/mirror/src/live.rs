//! Calls the other cluster, through whichever of its members answers, and only where `--allow-outbound` allows.

use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use http::{Request, StatusCode, header};
use serde::Deserialize;
use service_kit::{ApiError, Outbound};
use tokio::time::timeout;
use types::Wire;

use crate::protocol::{self, DIVERGED, Hello, Login, Messages, SILENCE_MAX, decode};
use crate::{Mirror, Result, unavailable};

const ERROR_BYTES_MAX: usize = 4096;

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

    /// Asks each member at most once. If none accepts the call, a refusal is returned rather than a silence.
    pub(crate) async fn stream(&self, name: &str, body: Bytes) -> Result<Messages> {
        let (mut failure, first) =
            (unavailable("the other cluster has no URL"), self.preferred.load(Ordering::Relaxed));
        for index in (first..).take(self.urls.len()) {
            let url = &self.urls[index % self.urls.len()];
            // Now, since the caller may give up before this member's time is out.
            self.preferred.store(index + 1, Ordering::Relaxed);
            match timeout(SILENCE_MAX, self.ask(url, name, body.clone()))
                .await
                .unwrap_or_else(|_| Err(unavailable("no answer")))
            {
                Ok(messages) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(messages);
                }
                Err(error) if failure.status.is_client_error() && error.code != DIVERGED => {}
                Err(error) => failure = ApiError { message: format!("{url}: {error}"), ..error },
            }
        }
        Err(failure)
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
        Ok(protocol::unframed(bytes.boxed(), 0))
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
