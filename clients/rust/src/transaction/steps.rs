//! Runs the steps before a commit. Each ends by the transaction's deadline, and one that does not succeed rules the commit out.

use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::branch::SqlFailure;
use super::outcome::{ending, step};
use crate::client::Client;
use crate::error::{AbortKind, Error, Result};
use crate::request::{Failure, Request};

pub(super) struct Steps {
    pub client: Client,
    pub id: String,
    /// Empty, or the query by which a service that has joined names its part.
    part: String,
    deadline: Instant,
    /// Also set while a step runs, so that it stays set if the step is cancelled.
    failure: Option<AbortKind>,
}

impl Steps {
    pub fn new(client: Client, id: String, part: String, deadline: Instant) -> Steps {
        Steps { client, id, part, deadline, failure: None }
    }

    pub fn request(&self, name: &str, body: &Value) -> Request {
        step(&self.id, &format!("{name}{}", self.part), body)
    }

    pub fn check(&self) -> Result<()> {
        match self.failure {
            Some(kind) => Err(Error::aborted(&self.id, kind, "an earlier step failed or was cancelled")),
            None if Instant::now() >= self.deadline => Err(self.timed_out()),
            None => Ok(()),
        }
    }

    pub async fn call<T: DeserializeOwned>(&mut self, request: Request) -> Result<T> {
        let client = self.client.clone();
        let explain = |id: &str, failure: Failure| match failure {
            // A transaction that is never asked to commit aborts.
            Failure::Unanswered(error @ Error::Unavailable { .. }) => {
                Error::aborted(id, AbortKind::Unavailable, error)
            }
            other => ending(id, &other).unwrap_or_else(|| other.into()),
        };
        self.run(client.call(&request), explain).await
    }

    pub async fn sql<T>(&mut self, step: impl Future<Output = Result<T, SqlFailure>>) -> Result<T> {
        self.run(step, |id, failure| Error::aborted(id, failure.kind, failure)).await
    }

    async fn run<T, E>(
        &mut self,
        step: impl Future<Output = Result<T, E>>,
        explain: fn(&str, E) -> Error,
    ) -> Result<T> {
        self.check()?;
        self.failure = Some(AbortKind::Rejected);
        let result = match timeout_at(self.deadline, step).await {
            Ok(result) => result.map_err(|it| explain(&self.id, it)),
            Err(_) => Err(self.timed_out()),
        };
        match &result {
            Ok(_) => self.failure = None,
            Err(Error::Aborted { kind, .. }) => self.failure = Some(*kind),
            Err(_) => {}
        }
        result
    }

    fn timed_out(&self) -> Error {
        Error::aborted(&self.id, AbortKind::Timeout, "its time-out has passed")
    }
}
