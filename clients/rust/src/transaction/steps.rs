//! Runs the steps before a commit. Each ends by the transaction's deadline, and one that does not succeed rules the commit out.

use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use super::branch::{Script, SqlFailure};
use super::outcome::{ending, step};
use crate::client::Client;
use crate::error::{AbortKind, Error, Result};
use crate::request::{Failure, Request};

pub(super) struct Steps {
    pub client: Client,
    pub id: String,
    /// From [`Begin::id`](super::Begin::id).
    pub own_id: Option<String>,
    /// The scripts that the cluster has sent in advance, and that have no branch yet.
    pub offers: Vec<Script>,
    /// Empty, or the query by which a service that has joined names its part.
    part: String,
    deadline: Instant,
    /// Also set while a step runs, so that it stays set if the step is cancelled.
    failure: Option<AbortKind>,
    earlier: Option<Earlier>,
}

/// What a step has found out about an earlier transaction with the same id.
enum Earlier {
    Committed { result: Option<Box<Value>> },
    Unknown,
}

impl Steps {
    pub fn new(client: Client, id: String, part: String, deadline: Instant) -> Steps {
        Steps { client, id, own_id: None, offers: Vec::new(), part, deadline, failure: None, earlier: None }
    }

    pub fn request(&self, name: &str, body: &Value) -> Request {
        step(&self.id, &format!("{name}{}", self.part), body)
    }

    pub fn unused(&self) -> Vec<&str> {
        self.offers.iter().map(|it| it.xid.as_str()).collect()
    }

    pub fn abort_request(&self) -> Request {
        let unused = self.unused();
        self.request("abort", &if unused.is_empty() { json!({}) } else { json!({"unused": unused}) })
    }

    /// The error for a failure that tells how the transaction ended.
    pub fn ending(&self, failure: &Failure) -> Option<Error> {
        match ending(&self.id, failure)? {
            Error::AlreadyCommitted { result, .. } => Some(self.already_committed(result)),
            other => Some(other),
        }
    }

    pub fn check(&self) -> Result<()> {
        match &self.earlier {
            Some(Earlier::Committed { result }) => return Err(self.already_committed(result.clone())),
            Some(Earlier::Unknown) => {
                return Err(Error::unknown(self.name(), "a database has refused the key of its id"));
            }
            None => {}
        }
        match self.failure {
            Some(kind) => Err(Error::aborted(&self.id, kind, "an earlier step failed or was cancelled")),
            None if Instant::now() >= self.deadline => Err(self.timed_out()),
            None => Ok(()),
        }
    }

    pub async fn call<T: DeserializeOwned>(&mut self, request: Request) -> Result<T> {
        let client = self.client.clone();
        let explain = |steps: &Steps, failure: Failure| match failure {
            // A transaction that is never asked to commit aborts.
            Failure::Unanswered(error @ Error::Unavailable { .. }) => {
                Error::aborted(&steps.id, AbortKind::Unavailable, error)
            }
            other => steps.ending(&other).unwrap_or_else(|| other.into()),
        };
        self.run(client.call(&request), explain).await
    }

    /// Runs the coordinator's SQL, which inserts the key of the transaction's id.
    pub async fn sql<T>(&mut self, step: impl Future<Output = Result<T, SqlFailure>>) -> Result<T> {
        let result = self.run(step, |steps, failure| Error::aborted(&steps.id, failure.kind, failure)).await;
        let is_key_taken = matches!(&result, Err(Error::Aborted { source, .. }) if source.downcast_ref::<SqlFailure>().is_some_and(|it| it.is_key_taken));
        if is_key_taken && (self.own_id.is_some() || !self.part.is_empty()) {
            self.abort_duplicate().await?;
        }
        result
    }

    /// Rules the commit out, and returns the error that says so.
    #[cfg(any(feature = "postgres", feature = "mysql"))]
    pub fn fail(&mut self, kind: AbortKind, source: sqlx::Error) -> Error {
        self.failure.get_or_insert(kind);
        Error::aborted(&self.id, kind, source)
    }

    /// Aborts, and has the cluster look whether an earlier transaction with this id has committed.
    async fn abort_duplicate(&mut self) -> Result<()> {
        let abort = self.request("abort", &json!({"unused": self.unused(), "duplicate": true}));
        let Err(failure) = self.client.call::<IgnoredAny>(&abort).await else { return Ok(()) };
        match self.ending(&failure) {
            Some(Error::AlreadyCommitted { result, .. }) => {
                self.earlier = Some(Earlier::Committed { result });
                self.check()
            }
            Some(damage @ Error::HeuristicDamage { .. }) => Err(damage),
            _ if self.own_id.is_some() => {
                self.earlier = Some(Earlier::Unknown);
                Err(Error::unknown(self.name(), Error::from(failure)))
            }
            // The service that began the transaction finds out about its id.
            _ => Ok(()),
        }
    }

    fn name(&self) -> &str {
        self.own_id.as_deref().unwrap_or(&self.id)
    }

    fn already_committed(&self, result: Option<Box<Value>>) -> Error {
        Error::AlreadyCommitted { id: self.name().to_owned(), result }
    }

    async fn run<T, E>(
        &mut self,
        step: impl Future<Output = Result<T, E>>,
        explain: fn(&Steps, E) -> Error,
    ) -> Result<T> {
        self.check()?;
        self.failure = Some(AbortKind::Rejected);
        let result = match timeout_at(self.deadline, step).await {
            Ok(result) => result.map_err(|it| explain(self, it)),
            Err(_) => Err(self.timed_out()),
        };
        match &result {
            Ok(_) => self.failure = None,
            Err(Error::Aborted { kind, .. }) => self.failure = Some(*kind),
            Err(Error::AlreadyCommitted { result, .. }) => {
                self.earlier = Some(Earlier::Committed { result: result.clone() })
            }
            Err(_) => {}
        }
        result
    }

    fn timed_out(&self) -> Error {
        Error::aborted(&self.id, AbortKind::Timeout, "its time-out has passed")
    }
}
