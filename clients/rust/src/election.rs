//! Leader election as in etcd: an exclusive lock, whose keys have the candidates as their values.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Deserialize;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::background::{BoxFuture, shielded};
use crate::client::Client;
use crate::error::{Error, Result};
use crate::etcd::Pair;
use crate::lock::{Acquire, Lock};
use crate::request::{FIRST_ANSWER_TIMEOUT, Timing};

/// Between an observer's reads.
const READ_INTERVAL: Duration = Duration::from_millis(500);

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
        let client = self.clone();
        let election = election.to_owned();
        shielded(async move { client.read_leader(&election, Timing::Standard).await }).await
    }

    /// Follows an election through any outage. It reads twice a second, so it can miss a shorter term.
    ///
    /// ```no_run
    /// # async fn example(client: althing_client::Client) -> althing_client::Result<()> {
    /// let mut leaders = client.observe("scheduler");
    /// loop {
    ///     match leaders.changed().await? {
    ///         Some(leader) => println!("{} leads", leader.candidate),
    ///         None => println!("nobody leads"),
    ///     }
    /// }
    /// # }
    /// ```
    pub fn observe(&self, election: impl Into<String>) -> Leaders {
        Leaders {
            client: self.untraced(),
            election: election.into(),
            reported: None,
            read_at: Instant::now(),
            reading: JoinSet::new(),
        }
    }

    async fn read_leader(&self, election: &str, timing: Timing) -> Result<Option<Leader>> {
        if election.is_empty() {
            return Err(Error::invalid("election", "its name is empty"));
        }
        // `0` is the character after the slash.
        let [key, range_end] = ['/', '0'].map(|last| BASE64_STANDARD.encode(format!("{election}{last}")));
        let oldest = json!({"key": key, "range_end": range_end, "sort_target": "CREATE", "sort_order": "ASCEND", "limit": 1});
        let Range { mut kvs } = self.call_etcd("kv/range", &oldest, timing, self.retry_for()).await?;
        Ok(kvs.pop().map(|it| Leader { candidate: it.value, fence: it.create_revision }))
    }
}

/// The successive leaders of an election, from [`Client::observe`].
#[derive(Debug)]
pub struct Leaders {
    client: Client,
    election: String,
    reported: Option<Leader>,
    read_at: Instant,
    /// At most one read. It outlives a cancelled call, which could otherwise be too short to pass a silent member.
    reading: JoinSet<Result<Option<Leader>>>,
}

impl Leaders {
    /// Waits for the first leader, and then for each change. `None` says that the last leader has no successor yet.
    ///
    /// It is cancel safe.
    ///
    /// # Errors
    /// As for [`Client::leader`], but [`Error::Unavailable`] only if no member has ever answered this client.
    pub async fn changed(&mut self) -> Result<Option<Leader>> {
        loop {
            let Some(Ok(read)) = self.reading.join_next().await else {
                sleep_until(self.read_at).await;
                self.start_read();
                continue;
            };
            let leader = match read {
                Err(Error::Unavailable { .. }) if self.client.has_been_answered() => continue,
                result => result?,
            };
            if leader != self.reported {
                self.reported.clone_from(&leader);
                return Ok(leader);
            }
        }
    }

    fn start_read(&mut self) {
        self.read_at = Instant::now() + READ_INTERVAL;
        let client = self.client.clone();
        let election = self.election.clone();
        let timing =
            if client.has_been_answered() { Timing::Hedged(FIRST_ANSWER_TIMEOUT) } else { Timing::Standard };
        self.reading.spawn(async move { client.read_leader(&election, timing).await });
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
