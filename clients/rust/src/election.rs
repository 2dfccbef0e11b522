//! Leader election: an exclusive lock, labelled with the candidate.

use serde::Deserialize;

use crate::background::shielded;
use crate::client::Client;
use crate::error::Result;
use crate::lock::Acquire;
use crate::request::{Request, escape};

/// The winner of an election, from [`Client::leader`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// What it gave to [`Client::campaign`], such as its address.
    pub candidate: String,
    /// The number of its term, which grows from leader to leader.
    pub fence: u64,
}

impl Client {
    /// Waits until `candidate` leads. Leadership is a [`Lock`](crate::Lock): guard writes with it, and release it to resign.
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
    pub fn campaign(&self, election: impl Into<String>, candidate: impl Into<String>) -> Acquire {
        self.lock(election).label(candidate)
    }

    /// Reads who leads an election now, if anyone does. The read is linearizable.
    ///
    /// # Errors
    /// [`Refused`](crate::Error::Refused) or [`Unavailable`](crate::Error::Unavailable).
    pub async fn leader(&self, election: &str) -> Result<Option<Leader>> {
        let request =
            Request::get(&format!("locks?keyspace={}&name={}", escape(self.keyspace()), escape(election)));
        let client = self.clone();
        let listing: Listing = shielded(async move { client.call(&request).await }).await?;
        let holder = listing.locks.into_iter().flat_map(|queue| queue.holders).find(|it| it.state == "held");
        Ok(holder.map(|it| Leader { candidate: it.label.unwrap_or_default(), fence: it.fence }))
    }
}

#[derive(Deserialize)]
struct Listing {
    locks: Vec<Queue>,
}

#[derive(Deserialize)]
struct Queue {
    holders: Vec<Holder>,
}

#[derive(Deserialize)]
struct Holder {
    state: String,
    label: Option<String>,
    fence: u64,
}
