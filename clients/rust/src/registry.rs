//! Registers a service instance through Consul's API, and sends its heartbeats.

use std::collections::BTreeMap;
use std::time::Duration;

use hyper::Method;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::background::{BoxFuture, join, tracked};
use crate::client::{Client, RETRY_DELAY};
use crate::error::{Error, Result};
use crate::request::{Failure, Refusal, Request, Timing, escape, hedge_delay, random_id, whole_seconds};

impl Client {
    /// Registers this process as a healthy instance of a service. Call it once `port` accepts connections.
    ///
    /// ```no_run
    /// # async fn serve_until_shutdown() {}
    /// # async fn example(client: althing_client::Client) -> althing_client::Result<()> {
    /// let registration = client.register("orders", 8000).tag("v2").await?;
    /// serve_until_shutdown().await;
    /// registration.deregister().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::Invalid`] for a TTL of zero, [`Error::Refused`] or [`Error::Unavailable`].
    pub fn register(&self, service: impl Into<String>, port: u16) -> Register {
        let service = service.into();
        Register {
            client: self.untraced(),
            id: format!("{service}-{}", random_id()),
            check_id: format!("heartbeat:{}", random_id()),
            service,
            port,
            address: String::new(),
            tags: Vec::new(),
            meta: BTreeMap::new(),
            ttl: Duration::from_secs(10),
        }
    }
}

/// A request for a [`Registration`], from [`Client::register`]. Set its options, and await it.
#[derive(Debug)]
#[must_use = "nothing is registered until this is awaited"]
pub struct Register {
    client: Client,
    id: String,
    /// Unique to this registration. A replacement removes this check, which is how this process learns of it.
    check_id: String,
    service: String,
    port: u16,
    address: String,
    tags: Vec<String>,
    meta: BTreeMap<String, String>,
    ttl: Duration,
}

impl Register {
    /// The instance's id, which replaces any instance with the same id. By default it is random.
    pub fn id(self, id: impl Into<String>) -> Register {
        Register { id: id.into(), ..self }
    }

    /// The instance's host name or IP address. By default it is the address that the cluster sees this client at.
    pub fn address(self, address: impl Into<String>) -> Register {
        Register { address: address.into(), ..self }
    }

    /// Adds a tag.
    pub fn tag(mut self, tag: impl Into<String>) -> Register {
        self.tags.push(tag.into());
        self
    }

    /// Adds a pair of metadata.
    pub fn meta(mut self, key: impl Into<String>, value: impl Into<String>) -> Register {
        self.meta.insert(key.into(), value.into());
        self
    }

    /// How long a silent instance counts as healthy; by default, 10 seconds. It is rounded up to seconds.
    pub fn ttl(self, ttl: Duration) -> Register {
        Register { ttl: Duration::from_secs(whole_seconds(ttl)), ..self }
    }

    async fn start(self) -> Result<Registration> {
        if self.ttl.is_zero() || self.id.is_empty() {
            return Err(Error::invalid("registration", "it needs an id, and a TTL above zero"));
        }
        let (confirm, confirmed) = watch::channel(Some(self.send(self.definition()).await?));
        let (stop, stopped) = oneshot::channel();
        let close_guard = self.client.close_guard();
        Ok(Registration {
            id: self.id.clone(),
            ttl: self.ttl,
            confirmed,
            stop,
            task: tokio::spawn(self.keep(confirm, stopped, close_guard)),
        })
    }

    /// One task sends all requests, so that registering again cannot overtake the deregistration.
    async fn keep(
        self,
        confirm: watch::Sender<Option<Instant>>,
        mut stopped: oneshot::Receiver<()>,
        _close_guard: watch::Receiver<bool>,
    ) -> Result<()> {
        let mut sent = Instant::now();
        while timeout((self.ttl / 3).saturating_sub(sent.elapsed()), &mut stopped).await.is_err() {
            sent = Instant::now();
            match self.heartbeat().await {
                Ok(at) => confirm.send_modify(|confirmed| *confirmed = at),
                Err(error) => tracing::warn!(instance = self.id, ?error, "cannot send a heartbeat"),
            }
        }
        Ok(self.deregister().await?)
    }

    /// Returns when the new TTL started, or `None` if no member answers for a TTL, or a replacement has the id.
    async fn heartbeat(&self) -> Result<Option<Instant>, Failure> {
        let pass = Request { timing: Timing::Hedged(hedge_delay(self.ttl)), ..self.pass() };
        let Ok(passed) = timeout(self.ttl, self.send(pass)).await else {
            tracing::warn!(instance = self.id, "no member has answered a heartbeat");
            return Ok(None);
        };
        if let Some(sent) = found(passed)? {
            return Ok(Some(sent));
        }
        let lookup = Request::new(Method::GET, format!("/v1/agent/service/{}", escape(&self.id)), None);
        match found(self.send(lookup).await)? {
            Some(_) => Ok(None),
            None => self.send(self.definition()).await.map(Some),
        }
    }

    /// The API has no conditional removal, so each try first checks that the instance has not been replaced.
    async fn deregister(&self) -> Result<(), Failure> {
        let started = Instant::now();
        while found(self.send(self.pass()).await)?.is_some() {
            let remove = put(&format!("service/deregister/{}", escape(&self.id)), None);
            match found(self.send(Request { retry_for: Some(Duration::ZERO), ..remove }).await) {
                Err(Failure::Unanswered(_)) if started.elapsed() < self.client.retry_for() => {
                    sleep(RETRY_DELAY).await
                }
                result => return result.map(drop),
            }
        }
        Ok(())
    }

    fn pass(&self) -> Request {
        put(&format!("check/pass/{}", self.check_id), None)
    }

    fn definition(&self) -> Request {
        let ttl = format!("{}s", self.ttl.as_secs());
        let body = json!({
            "ID": self.id, "Name": self.service, "Address": self.address, "Port": self.port, "Tags": self.tags, "Meta": self.meta,
            "Check": {"CheckID": self.check_id, "TTL": ttl, "Status": "passing", "DeregisterCriticalServiceAfter": "1m"},
        });
        put("service/register?replace-existing-checks=true", Some(&body))
    }

    /// Returns when the successful try was sent.
    async fn send(&self, request: Request) -> Result<Instant, Failure> {
        self.client.call_timed::<IgnoredAny>(&request).await.map(|(_, sent)| sent)
    }
}

impl IntoFuture for Register {
    type Output = Result<Registration>;
    type IntoFuture = BoxFuture<'static, Result<Registration>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(tracked(self.client.clone(), self.start()))
    }
}

/// A registered instance. A task sends its heartbeats, and dropping it deregisters the instance.
///
/// Without heartbeats, the instance turns critical after its TTL, and is removed a minute later. If the task finds that the
/// instance has been removed, it registers it again. It leaves a replacement with the same id alone.
#[derive(Debug)]
#[must_use = "dropping a registration deregisters the instance"]
pub struct Registration {
    id: String,
    ttl: Duration,
    /// When the last confirmed TTL started, unless it has run out or the instance is replaced.
    confirmed: watch::Receiver<Option<Instant>>,
    /// Dropping it ends the heartbeats.
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<()>>,
}

impl Registration {
    /// The instance's id in the registry.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// False if no heartbeat has been accepted for a TTL, or if the last one found the instance replaced.
    pub fn is_alive(&self) -> bool {
        self.confirmed.borrow().is_some_and(|at| at.elapsed() < self.ttl)
    }

    /// Removes the instance unless it has been replaced, and waits for the cluster to confirm that.
    ///
    /// The check and the removal are two requests. A replacement that registers between them is absent until its next heartbeat.
    ///
    /// # Errors
    /// [`Error::Refused`] or [`Error::Unavailable`]. The instance then turns critical after its TTL.
    pub async fn deregister(self) -> Result<()> {
        drop(self.stop);
        join(self.task).await
    }
}

fn found<T>(result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match result {
        Err(Failure::Refused(Refusal { status: 404, .. })) => Ok(None),
        other => other.map(Some),
    }
}

fn put(path: &str, body: Option<&Value>) -> Request {
    Request::new(Method::PUT, format!("/v1/agent/{path}"), body)
}
