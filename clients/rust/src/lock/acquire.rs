//! Joins a lock's queue, and waits for the grant.

use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, timeout};

use super::candidate;
use super::entry::{self, Entry, GONE};
use super::held::Lock;
use crate::background::{BoxFuture, Cleanup, shielded};
use crate::client::Client;
use crate::error::{Error, Result};
use crate::request::{ANSWER_TIMEOUT, Failure, Refusal, random_id, whole_seconds};

/// The cluster's limit for a TTL and for a least holding time.
const DURATION_MAX: Duration = Duration::from_secs(86_400);

impl Client {
    /// Waits for a lock. It is not re-entrant: a second request waits for the first, even in the same task.
    ///
    /// The lock's queue is the keys below `NAME/`, so keep data elsewhere.
    ///
    /// ```no_run
    /// # async fn example(client: althing_client::Client) -> althing_client::Result<()> {
    /// use std::time::Duration;
    /// use althing_client::LockKind;
    ///
    /// let permit = client
    ///     .lock("downloads")
    ///     .kind(LockKind::Semaphore { permits: 4 })
    ///     .timeout(Duration::from_secs(30))
    ///     .await?;
    /// # permit.release().await }
    /// ```
    ///
    /// # Errors
    /// [`Error::Invalid`] for a duration out of range, [`Error::LockNotGranted`], [`Error::Refused`] or [`Error::Unavailable`].
    pub fn lock(&self, name: impl Into<String>) -> Acquire {
        Acquire {
            client: self.clone(),
            name: name.into(),
            kind: LockKind::default(),
            ttl: Duration::from_secs(10),
            timeout: Duration::MAX,
            min_hold: None,
            label: None,
        }
    }
}

/// Who may hold a lock together, and what happens while it is taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockKind {
    /// One holder; the others wait in order. This is the lock of `etcdctl lock`.
    #[default]
    Consensus,
    /// One holder; the others are refused at once.
    Token,
    /// One holder; the others wait in the order of their ticket numbers, which are their fences.
    Ticket,
    /// Shared with other readers.
    Read,
    /// One holder, in one queue with the readers, so that writers do not starve.
    Write,
    /// Several holders; the others wait in order.
    Semaphore {
        /// How many may hold it at once.
        permits: u32,
    },
}

/// A request for a [`Lock`], from [`Client::lock`]. Set its options, and await it.
#[derive(Clone, Debug)]
#[must_use = "nothing is requested until this is awaited"]
pub struct Acquire {
    client: Client,
    name: String,
    kind: LockKind,
    ttl: Duration,
    timeout: Duration,
    min_hold: Option<Duration>,
    label: Option<String>,
}

impl Acquire {
    /// Chooses another kind than [`LockKind::Consensus`].
    pub fn kind(self, kind: LockKind) -> Acquire {
        Acquire { kind, ..self }
    }

    /// How long the lock outlives a dead holder; by default, 10 seconds. It is rounded up to seconds.
    pub fn ttl(self, ttl: Duration) -> Acquire {
        Acquire { ttl, ..self }
    }

    /// Stops waiting for other holders after this long. Zero takes only a free lock. By default there is no limit.
    ///
    /// A failover can add some seconds. For a strict deadline, use [`tokio::time::timeout()`].
    pub fn timeout(self, timeout: Duration) -> Acquire {
        Acquire { timeout, ..self }
    }

    /// Keeps the lock from others for this long after the grant, even if it is released sooner. It is rounded up to seconds.
    pub fn min_hold(self, min_hold: Duration) -> Acquire {
        Acquire { min_hold: Some(min_hold), ..self }
    }

    /// Names the holder in `althing locks`.
    pub fn label(self, label: impl Into<String>) -> Acquire {
        Acquire { label: Some(label.into()), ..self }
    }

    /// With a candidate, only the name, the TTL and the time-out apply.
    pub(crate) async fn acquire(self, candidate: Option<String>) -> Result<Lock> {
        if self.ttl.is_zero() || self.ttl > DURATION_MAX {
            return Err(Error::invalid("ttl", "it must be above zero, and at most a day"));
        }
        if self.min_hold > Some(DURATION_MAX) {
            return Err(Error::invalid("min_hold", "it must be at most a day"));
        }
        let started = Instant::now();
        let (mut entry, release) =
            shielded(self.clone().join_queue(candidate)).await.map_err(|it| self.error(it))?;
        while !entry.is_granted() {
            let Ok(answer) = timeout(self.timeout.saturating_sub(started.elapsed()), entry.wait()).await
            else {
                let source = format!("it is still taken after {:?}", self.timeout).into();
                return Err(Error::LockNotGranted { name: self.name, source });
            };
            answer.map_err(|it| self.error(it))?;
        }
        // A grant that was long on its way may have expired.
        if Instant::now() > entry.renewal_due() {
            entry.renew().await.map_err(|it| self.error(it))?;
        }
        Ok(Lock::keep(entry, release))
    }

    async fn join_queue(self, candidate: Option<String>) -> Result<(Entry, Cleanup), Failure> {
        let Acquire { client, name, .. } = self;
        let retry_for = client.retry_for().min(self.timeout.max(ANSWER_TIMEOUT));
        if let Some(candidate) = candidate {
            return candidate::join_queue(client, name, &candidate, self.ttl, retry_for).await;
        }
        let (kind, permits) = match self.kind {
            LockKind::Consensus => ("consensus", None),
            LockKind::Token => ("token", None),
            LockKind::Ticket => ("ticket", None),
            LockKind::Read => ("read", None),
            LockKind::Write => ("write", None),
            LockKind::Semaphore { permits } => ("semaphore", Some(permits)),
        };
        let id = random_id();
        let mut body = json!({
            "name": name, "request_id": id, "kind": kind, "permits": permits,
            "ttl_seconds": whole_seconds(self.ttl), "label": self.label, "wait": false,
        });
        if let Some(min_hold) = self.min_hold {
            body["min_hold_seconds"] = whole_seconds(min_hold).into();
        }
        let mut acquire = entry::request(&client, "acquire", &body);
        acquire.retry_for = Some(retry_for);
        // The request id also releases an entry whose answer never came.
        let release = Cleanup::new(
            &client,
            entry::request(&client, "release", &json!({"name": name, "request_id": id})),
        );
        match client.call_timed(&acquire).await {
            Ok((standing, asked_at)) => Ok((Entry { client, name, standing, asked_at }, release)),
            Err(failure @ Failure::Refused(Refusal { is_of_repeat: false, .. })) => {
                release.disarm();
                Err(failure)
            }
            Err(failure) => Err(failure),
        }
    }

    fn error(&self, failure: Failure) -> Error {
        match Error::from(failure) {
            refusal @ Error::Refused { status: 409 | GONE, .. } => {
                Error::LockNotGranted { name: self.name.clone(), source: refusal.into() }
            }
            other => other,
        }
    }
}

impl IntoFuture for Acquire {
    type Output = Result<Lock>;
    type IntoFuture = BoxFuture<'static, Result<Lock>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.acquire(None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_error_names_the_duration_that_is_out_of_range() {
        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let lock = Client::builder()
            .endpoints([port.local_addr().unwrap().to_string()])
            .build()
            .unwrap()
            .lock("jobs");
        for ttl in [Duration::ZERO, Duration::MAX] {
            assert_eq!(lock.clone().ttl(ttl).await.unwrap_err().to_string(), "invalid ttl");
        }
        assert_eq!(lock.min_hold(Duration::MAX).await.unwrap_err().to_string(), "invalid min_hold");
    }
}
