//! The safe ways to repeat a transaction: after it has aborted, or under the same id.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::nesting;
use super::open::{Begin, Transaction};
use super::outcome::ending;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::request::{Failure, Refusal, Request, random};

const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The cluster's limit for a stored result, as JSON.
const RESULT_BYTES_MAX: usize = 65_536;

impl Begin {
    /// Runs `work` in a transaction, and commits. After a [retryable](Error::is_retryable) failure, it runs `work` again in a
    /// new transaction, for the client's [`retry_for`](crate::Builder::retry_for). So `work` must have no other effects.
    /// To repeat it after a serialization failure of your own SQL too, pass that error to `Transaction::sql_error`.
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
        self.repeat(work, |_, value| Ok(value)).await.map_err(|it| it.error)
    }

    /// As [`transact`](Self::transact) under an [id](Self::id). It also stores what `work` returns, as JSON, and returns that to this
    /// call and to each repetition.
    ///
    /// ```no_run
    /// # async fn example(client: althing_client::Client) -> althing_client::Result<()> {
    /// let seat: String = client.begin().once("booking-17", async |tx| {
    ///     tx.put("seats/12A", "Ada");
    ///     Ok::<_, althing_client::Error>("12A".to_owned())
    /// }).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As for `transact`. [`Error::AlreadyCommitted`] only if the id has committed, but the cluster has no result that is a `T`.
    /// [`Error::Invalid`] for a result of more than 64 KiB, which aborts.
    pub async fn once<T: Serialize + DeserializeOwned, E: From<Error>>(
        self,
        id: impl Into<String>,
        work: impl AsyncFnOnce(&mut Transaction) -> Result<T, E> + Clone,
    ) -> Result<T, E> {
        let Failed { earlier_result, error, .. } = match self.id(id).repeat(work, keep_result).await {
            Ok(value) => return Ok(value),
            Err(failed) => failed,
        };
        earlier_result.and_then(|it| serde_json::from_value(*it).ok()).ok_or(error)
    }

    /// `conclude` runs between the work and the commit.
    async fn repeat<T, E: From<Error>>(
        self,
        work: impl AsyncFnOnce(&mut Transaction) -> Result<T, E> + Clone,
        conclude: fn(&mut Transaction, T) -> Result<T>,
    ) -> Result<T, Failed<E>> {
        let started = Instant::now();
        let mut backoff = BACKOFF_MIN;
        loop {
            match self.clone().attempt(work.clone(), conclude).await {
                Err(Failed { is_retryable: true, .. }) if started.elapsed() < self.client.retry_for() => {}
                result => return result,
            }
            sleep(backoff * u32::from(u8::from_le_bytes(random())) / u32::from(u8::MAX)).await;
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
    }

    async fn attempt<T, E: From<Error>>(
        self,
        work: impl AsyncFnOnce(&mut Transaction) -> Result<T, E>,
        conclude: fn(&mut Transaction, T) -> Result<T>,
    ) -> Result<T, Failed<E>> {
        let mut tx = self.await?;
        // The application's error is opaque, but the transaction knows whether one of its steps has failed.
        let worked = nesting::inside(work(&mut tx)).await;
        let value = worked.map_err(|error| Failed::after(tx.steps.check().err().as_ref(), error))?;
        let value = conclude(&mut tx, value)?;
        tx.commit().await?;
        Ok(value)
    }
}

/// Returns the value as a repetition will get it. The wrapper tells `null` from no result.
fn keep_result<T: Serialize + DeserializeOwned>(tx: &mut Transaction, value: T) -> Result<T> {
    let value = serde_json::to_value(value).map_err(|it| Error::invalid("result", it))?;
    let stored = json!({"value": value});
    let size = stored.to_string().len();
    if size > RESULT_BYTES_MAX {
        return Err(Error::invalid(
            "result",
            format!("it takes {size} bytes as JSON, and the limit is {RESULT_BYTES_MAX}"),
        ));
    }
    tx.result = Some(stored);
    serde_json::from_value(value).map_err(|it| Error::invalid("result", it))
}

struct Failed<E> {
    is_retryable: bool,
    earlier_result: Option<Box<Value>>,
    error: E,
}

impl<E> Failed<E> {
    fn after(cause: Option<&Error>, error: E) -> Failed<E> {
        let earlier_result = match cause {
            Some(Error::AlreadyCommitted { result, .. }) => result.clone(),
            _ => None,
        };
        Failed { is_retryable: cause.is_some_and(Error::is_retryable), earlier_result, error }
    }
}

impl<E: From<Error>> From<Error> for Failed<E> {
    fn from(error: Error) -> Failed<E> {
        let Failed { is_retryable, earlier_result, .. } = Failed::after(Some(&error), ());
        Failed { is_retryable, earlier_result, error: error.into() }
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
    /// outcome. After [`Error::Aborted`], another try needs a new id. [`Error::AlreadyCommitted`] says that the id has
    /// committed, but the cluster has lost that outcome's results.
    pub async fn submit(&self, id: &str, transaction: &Value) -> Result<Value> {
        nesting::check_is_outside()?;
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
