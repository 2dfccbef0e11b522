//! The two safe ways to repeat a transaction: after it has aborted, or under the same id.

use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::open::{Begin, Transaction};
use super::outcome::ending;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::request::{Failure, Refusal, Request, random};

const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

impl Begin {
    /// Runs `work` in a transaction, and commits. After a [retryable](Error::is_retryable) failure, it runs `work` again in a
    /// new transaction, for the client's [`retry_for`](crate::Builder::retry_for). So `work` must have no other effects.
    ///
    /// ```no_run
    /// # async fn example(client: althing_client::Client) -> althing_client::Result<()> {
    /// let is_booked = client.begin().transact(async |tx| {
    ///     let is_free = tx.get("seats/12A").await?.is_none();
    ///     if is_free {
    ///         tx.put("seats/12A", "Ada");
    ///     }
    ///     Ok::<_, althing_client::Error>(is_free)
    /// }).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The last error of `work` or of [`Transaction::commit`]. It never repeats after [`Error::OutcomeUnknown`].
    pub async fn transact<T, E: From<Error>>(
        self,
        work: impl AsyncFnOnce(&mut Transaction) -> Result<T, E> + Clone,
    ) -> Result<T, E> {
        let started = Instant::now();
        let mut backoff = BACKOFF_MIN;
        loop {
            match self.clone().attempt(work.clone()).await {
                Err(Failed { is_retryable: true, .. }) if started.elapsed() < self.client.retry_for() => {}
                result => return result.map_err(|it| it.error),
            }
            sleep(backoff * u32::from(u8::from_le_bytes(random())) / u32::from(u8::MAX)).await;
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
    }

    async fn attempt<T, E: From<Error>>(
        self,
        work: impl AsyncFnOnce(&mut Transaction) -> Result<T, E>,
    ) -> Result<T, Failed<E>> {
        let mut tx = self.await?;
        // The application's error is opaque, but the transaction knows whether one of its steps has failed.
        let value = work(&mut tx).await.map_err(|error| Failed {
            is_retryable: tx.steps.check().is_err_and(|it| it.is_retryable()),
            error,
        })?;
        tx.commit().await?;
        Ok(value)
    }
}

struct Failed<E> {
    is_retryable: bool,
    error: E,
}

impl<E: From<Error>> From<Error> for Failed<E> {
    fn from(error: Error) -> Failed<E> {
        Failed { is_retryable: error.is_retryable(), error: error.into() }
    }
}

impl Client {
    /// Runs a one-shot transaction at most once under the caller's own `id`. The JSON is that of `POST /althing/v1/transactions`.
    ///
    /// ```no_run
    /// # async fn example(client: althing_client::Client) -> althing_client::Result<()> {
    /// let debit = serde_json::json!({"operations": [{"resource": "bank", "sql": "UPDATE account SET sum = sum - 10"}]});
    /// client.submit("debit-17", &debit).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As for [`Transaction::commit`]. After [`Error::OutcomeUnknown`], submit it again with the same id, which returns the first
    /// outcome. After [`Error::Aborted`], another try needs a new id.
    pub async fn submit(&self, id: &str, transaction: &Value) -> Result<Value> {
        let mut body = transaction
            .as_object()
            .ok_or_else(|| Error::invalid("transaction", "it is no JSON object"))?
            .clone();
        body.insert("id".to_owned(), id.into());
        self.call(&Request::post("transactions", &body.into())).await.map_err(|failure| match failure {
            Failure::Unanswered(Error::Invalid { .. })
            | Failure::Refused(Refusal { status: 400 | 403 | 404 | 413 | 422, .. }) => failure.into(),
            // Any other refusal may follow a try that went through.
            _ => ending(id, &failure).unwrap_or_else(|| Error::unknown(id, Error::from(failure))),
        })
    }
}
