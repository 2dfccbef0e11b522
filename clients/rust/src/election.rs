//! Leader election as in etcd: an exclusive lock, whose keys have the candidates as their values.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Deserialize;
use serde_json::json;

use crate::background::{BoxFuture, shielded};
use crate::client::Client;
use crate::error::{Error, Result};
use crate::etcd::Pair;
use crate::lock::{Acquire, Lock};

/// The winner of an election, from [`Client::leader`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// What it gave to [`Client::campaign`], such as its address. Invalid UTF-8 from another client is replaced.
    pub candidate: String,
    /// The number of its term, which grows from leader to leader.
    pub fence: u64,
}

impl Client {
    /// Waits until `candidate` leads. Leadership is a [`Lock`]: guard writes with it, and release it to resign.
    ///
    /// `althing elect` and `etcdctl elect` take part in the same elections.
    ///
    /// ```no_run
    /// # async fn schedule_jobs(_: &althing_client::Lock) {}
    /// # async fn example(client: althing_client::Client) -> althing_client::Result<()> {
    /// loop {
    ///     let term = client.campaign("scheduler", "10.0.0.7:8000").await?;
    ///     tokio::select! {
    ///         () = schedule_jobs(&term) => return term.release().await,
    ///         () = term.lost() => eprintln!("no longer the leader"),
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`lock`](Self::lock).
    pub fn campaign(&self, election: impl Into<String>, candidate: impl Into<String>) -> Campaign {
        Campaign { lock: self.lock(election), candidate: candidate.into() }
    }

    /// Reads who leads an election now, if anyone does. The read is linearizable.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an empty name, [`Error::Refused`] or [`Error::Unavailable`].
    pub async fn leader(&self, election: &str) -> Result<Option<Leader>> {
        if election.is_empty() {
            return Err(Error::invalid("election", "its name is empty"));
        }
        // `0` is the character after the slash.
        let [key, range_end] = ['/', '0'].map(|last| BASE64_STANDARD.encode(format!("{election}{last}")));
        let oldest = json!({"key": key, "range_end": range_end, "sort_target": "CREATE", "sort_order": "ASCEND", "limit": 1});
        let client = self.clone();
        let Range { mut kvs } =
            shielded(async move { client.call_etcd("kv/range", &oldest, client.retry_for()).await }).await?;
        Ok(kvs.pop().map(|it| Leader { candidate: it.value, fence: it.create_revision }))
    }
}

/// A request for leadership, from [`Client::campaign`]. Set its options, and await it.
#[derive(Clone, Debug)]
#[must_use = "nothing is requested until this is awaited"]
pub struct Campaign {
    lock: Acquire,
    candidate: String,
}

impl Campaign {
    /// How long the term outlives a dead leader, as in [`Acquire::ttl`].
    pub fn ttl(self, ttl: Duration) -> Campaign {
        Campaign { lock: self.lock.ttl(ttl), ..self }
    }

    /// Stops waiting for other leaders after this long, as in [`Acquire::timeout`].
    pub fn timeout(self, timeout: Duration) -> Campaign {
        Campaign { lock: self.lock.timeout(timeout), ..self }
    }
}

impl IntoFuture for Campaign {
    type Output = Result<Lock>;
    type IntoFuture = BoxFuture<'static, Result<Lock>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.lock.acquire(Some(self.candidate)))
    }
}

#[derive(Deserialize)]
struct Range {
    #[serde(default)]
    kvs: Vec<Pair>,
}
