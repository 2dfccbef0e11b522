//! The epoch row, which fences off earlier leaders and counts the current leader's writes.

use etcd_machine::{Compare, CompareResult, CompareTarget, Revision, TxnRequest};
use serde::{Deserialize, Serialize};
use service_kit::fork::{self, Fork};
use service_kit::{ApiError, Host, Store, ops};
use sim_hooks::planted;
use transaction_contract::xid::Attempt;
use transaction_recovery::Progress;

use crate::rows;

/// Limits [`Fence::earlier`], which enlarges every write of records.
const EARLIER_EPOCHS_MAX: usize = 4;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Fence {
    /// New after each fork: two clusters never claim the same branches.
    pub origin: u64,
    pub epoch: u64,
    cluster: u64,
    /// Random, so that two leaders never write the same row.
    holder: u64,
    pub writes: u64,
    /// The origins before each fork.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_origins: Vec<u64>,
    /// Names the last fork.
    #[serde(skip_serializing_if = "Option::is_none")]
    restored: Option<String>,
    /// Where the last epochs of this origin ended, the latest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<Progress>,
    /// The last fork, unless its row is unreadable or from before cluster version 5.
    #[serde(skip)]
    pub fork: Option<Fork>,
    #[serde(skip)]
    fork_revision: Revision,
}

impl Fence {
    /// Starts the next epoch. From then on, no earlier leader's write takes effect.
    pub async fn raise(host: &Host, store: &Store) -> Result<Fence, ApiError> {
        let row = store.get(rows::EPOCH).await?;
        let mut fence = Fence::first(host, store)?;
        match row.as_ref().map(rows::decode::<Fence>) {
            Some(Ok(last)) => fence.follow(last, store),
            Some(Err(error)) => {
                tracing::error!("{error}; earlier branches without a record are left to an operator");
                fence.origin = rand::random();
            }
            None => {}
        }
        let request = TxnRequest {
            compare: vec![
                ops::unchanged(rows::EPOCH, row.map_or(0, |row| row.mod_revision)),
                fence.no_later_fork(),
            ],
            success: vec![ops::put(rows::EPOCH, rows::encode(&fence))],
            failure: Vec::new(),
        };
        match store.txn(request).await?.1.succeeded {
            true => Ok(fence),
            false => Err(ApiError::unavailable("another leader wrote at the same time")),
        }
    }

    /// How far this epoch has written. Fails if this member has applied a fork, or the start of a later epoch. Rows that were read before
    /// the call may then be that leader's.
    pub fn check_current(&self, store: &Store) -> Result<Progress, ApiError> {
        match store.get_local(rows::EPOCH)?.as_ref().map(rows::decode::<Fence>).transpose()? {
            Some(stored) if stored.holder == self.holder && store.fork_revision()? == self.fork_revision => {
                Ok(stored.progress())
            }
            _ => Err(ApiError::unavailable("the leader is changing")),
        }
    }

    /// Holds until this epoch writes, a later one begins, or the cluster forks.
    pub fn unchanged(&self) -> Vec<Compare> {
        let is_this =
            ops::compare(rows::EPOCH, CompareResult::Equal, CompareTarget::Value(rows::encode(self)));
        vec![is_this, self.no_later_fork()]
    }

    /// A record that was written after a fork would not be held.
    pub fn no_later_fork(&self) -> Compare {
        ops::unchanged(fork::KEY, self.fork_revision)
    }

    pub fn has_forked(&self) -> bool {
        self.restored.is_some() || !self.former_origins.is_empty()
    }

    /// Whether a later leader of the same history has begun the attempt.
    pub fn is_before(&self, attempt: Attempt) -> bool {
        attempt.origin == self.origin && attempt.epoch > self.epoch
    }

    fn first(host: &Host, store: &Store) -> Result<Fence, ApiError> {
        let row = store.get_local(fork::KEY)?;
        // An unreadable row still counts as a fork, of an unknown time.
        let fork = row.as_ref().and_then(|row| Fork::from_value(&row.value).ok()?);
        let (origin, restored) = match &fork {
            Some(Fork { id, history: Some(history), .. }) if history.id.0 != 0 => {
                (history.id.0, Some(id.clone()))
            }
            _ => (rand::random(), row.as_ref().map(|row| String::from_utf8_lossy(&row.value).into_owned())),
        };
        Ok(Fence {
            origin,
            epoch: 1,
            cluster: host.cluster_id(),
            holder: rand::random(),
            writes: 0,
            former_origins: Vec::new(),
            restored,
            earlier: Vec::new(),
            fork,
            fork_revision: row.map_or(0, |row| row.mod_revision),
        })
    }

    fn follow(&mut self, last: Fence, store: &Store) {
        let ended_at = last.progress();
        (self.epoch, self.former_origins) = (last.epoch + 1, last.former_origins);
        let has_forked = last.restored != self.restored;
        planted!(RestorePresumesAbort => let has_forked = false);
        // A switchover changes the cluster's id, and loses nothing.
        if (last.cluster == self.cluster || store.was_mirrored()) && !has_forked {
            self.origin = last.origin;
            self.earlier = [ended_at].into_iter().chain(last.earlier).take(EARLIER_EPOCHS_MAX).collect();
            return;
        }
        self.former_origins.push(last.origin);
        // The rows have come to another cluster, and no fork says so yet.
        if !has_forked || self.former_origins.contains(&self.origin) {
            self.origin = rand::random();
        }
    }

    fn progress(&self) -> Progress {
        Progress { epoch: self.epoch, holder: self.holder, writes: self.writes }
    }
}
