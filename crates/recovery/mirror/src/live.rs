//! Calls the other cluster, through whichever of its members answers, and only where `--allow-outbound` allows.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{self, FuturesUnordered, StreamExt, TryStreamExt};
use http::{Request, StatusCode, header};
use keyspaces::fork::HistoryId;
use recovery_core::mirror::is_url;
use replica_reader::Cluster;
use serde::Deserialize;
use tokio::time::timeout;
use types::Wire;
use types::sync::lock;

use crate::error::{AnswerError, Error, PeerError};
use crate::protocol::{self, DIVERGED, Hello, Login, Messages, SILENCE_MAX, decode};
use crate::{Mirror, Result};

const ERROR_BYTES_MAX: usize = 4096;
/// When a member has been silent for this long, the next is asked as well.
const HEDGE_DELAY: Duration = Duration::from_secs(3);
/// The same for the calls that only ask for the role, and so cost nothing.
const QUICK_HEDGE_DELAY: Duration = Duration::from_secs(1);

/// The other cluster, while it runs.
pub(crate) struct Live {
    /// This one.
    cluster: Arc<Cluster>,
    urls: Mutex<Vec<String>>,
    /// The history that this cluster has followed.
    pub(crate) log: HistoryId,
    pub(crate) login: Login,
    /// The index of the URL that is tried first.
    preferred: AtomicUsize,
}

#[derive(Deserialize)]
struct ErrorBody {
    error: String,
    message: String,
}

impl Live {
    pub(crate) fn new(mirror: &Mirror, urls: &[String], login: Login) -> Live {
        Live {
            cluster: mirror.cluster.clone(),
            urls: urls.to_vec().into(),
            log: HistoryId::default(),
            login,
            preferred: AtomicUsize::new(0),
        }
    }

    /// The same cluster, called only at `url`.
    pub(crate) fn at(&self, url: &str) -> Live {
        Live {
            cluster: self.cluster.clone(),
            urls: vec![url.to_owned()].into(),
            log: self.log,
            login: self.login.clone(),
            preferred: AtomicUsize::new(0),
        }
    }

    pub(crate) fn set_urls(&self, urls: Vec<String>) {
        *lock(&self.urls) = urls;
    }

    /// Where the other cluster can call this one.
    pub(crate) fn own_urls(&self) -> Vec<String> {
        client_urls(&self.cluster)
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
        let first = self.preferred.load(Ordering::Relaxed);
        let urls = lock(&self.urls).clone();
        let attempts = (first..).take(urls.len()).map(|index| {
            let url = &urls[index % urls.len()];
            let body = body.clone();
            async move {
                // Now, since the caller may give up before this member's time is out.
                self.preferred.store(index + 1, Ordering::Relaxed);
                let answer =
                    timeout(SILENCE_MAX, self.ask(url, name, body)).await.unwrap_or(Err(PeerError::Silent));
                let messages = answer.map_err(|source| Error::Peer { url: url.clone(), source })?;
                self.preferred.store(index, Ordering::Relaxed);
                Ok(messages)
            }
            .boxed()
        });
        let is_quick = [protocol::HELLO, protocol::STANDING].contains(&name);
        first_success(attempts.collect(), if is_quick { QUICK_HEDGE_DELAY } else { HEDGE_DELAY }).await
    }

    fn prefer_next(&self) {
        self.preferred.fetch_add(1, Ordering::Relaxed);
    }

    async fn ask(&self, url: &str, name: &str, body: Bytes) -> Result<Messages, PeerError> {
        let mut request = Request::post(format!("{}{}{name}", url.trim_end_matches('/'), protocol::PATH));
        request = request.header(header::CONTENT_TYPE, protocol::MEDIA_TYPE);
        request = request.header(protocol::HISTORY_HEADER, self.log.to_string());
        if name == protocol::FETCH {
            request = request.header(protocol::URLS_HEADER, self.own_urls().join(","));
        }
        if let Login { user: Some(user), password } = &self.login {
            request = request.header(
                header::AUTHORIZATION,
                format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))),
            );
        }
        let request = request.body(body).map_err(PeerError::InvalidUrl)?;
        let response =
            self.cluster.host().outbound().http_streamed(request).await.map_err(PeerError::Unreachable)?;
        let status = response.status();
        let mut body = response.into_body();
        if !status.is_success() {
            let mut text = Vec::new();
            while text.len() < ERROR_BYTES_MAX
                && let Some(Ok(more)) = body.next().await
            {
                text.extend_from_slice(&more);
            }
            return Err(error_of(status, &text));
        }
        let bytes = stream::try_unfold(body, |mut body| async move {
            let next = timeout(SILENCE_MAX, body.try_next()).await.map_err(|_| AnswerError::Stalled)?;
            Ok(next.map_err(|error| AnswerError::BrokenOff(Some(error)))?.map(|bytes| (bytes, body)))
        });
        Ok(protocol::verified(bytes.boxed()))
    }
}

/// The client URLs of all members.
pub(crate) fn client_urls(cluster: &Cluster) -> Vec<String> {
    let urls = cluster.host().members().into_iter().flat_map(|member| member.client_urls);
    urls.filter(|url| is_url(url)).collect()
}

/// Begins the next attempt when one has failed, or after `hedge_delay`. If all fail, a refusal is returned rather than a silence.
async fn first_success<T>(attempts: Vec<BoxFuture<'_, Result<T>>>, hedge_delay: Duration) -> Result<T> {
    let mut attempts = attempts.into_iter();
    let mut pending = FuturesUnordered::new();
    let mut failure = Error::from(AnswerError::NoUrl);
    loop {
        pending.extend(attempts.next());
        match timeout(hedge_delay, pending.next()).await {
            Ok(None) => return Err(failure),
            Ok(Some(Ok(answer))) => return Ok(answer),
            Ok(Some(Err(error))) if error.is_divergence() || !failure.is_refusal() => failure = error,
            Ok(Some(Err(_))) | Err(_) => {}
        }
    }
}

fn error_of(status: StatusCode, body: &[u8]) -> PeerError {
    match serde_json::from_slice::<ErrorBody>(body) {
        Ok(body) if body.error == DIVERGED => PeerError::Diverged(body.message),
        Ok(body) if status.is_server_error() => PeerError::Unavailable(body.message),
        Ok(body) if status != StatusCode::NOT_FOUND => PeerError::Refused(body.message),
        _ => PeerError::Foreign(status),
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn a_silent_member_does_not_keep_the_others_from_being_asked() {
        let attempts = vec![pending().boxed(), failing(PeerError::Silent), ready(Ok(3)).boxed()];
        assert_eq!(first_success(attempts, Duration::from_millis(1)).await.unwrap(), 3);
    }

    #[tokio::test]
    async fn a_refusal_is_reported_rather_than_a_failure() {
        let errors = [PeerError::Silent, PeerError::Refused("wrong password".to_owned()), PeerError::Silent];
        let error = first_success(errors.map(failing).into(), HEDGE_DELAY).await.unwrap_err();
        assert_eq!(error.describe(), "http://east: wrong password");
    }

    fn failing(source: PeerError) -> BoxFuture<'static, Result<u8>> {
        ready(Err(Error::Peer { url: "http://east".to_owned(), source })).boxed()
    }
}
