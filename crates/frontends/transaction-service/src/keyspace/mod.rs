//! The cluster's own etcd keyspaces as participants.
//!
//! ```text
//!   execute: reads are linearizable and remember their revision; writes are buffered here
//!   prepare: lock the keys here, then one replicated entry validates the reads and locks the keys in the keyspace
//!   finish:  one replicated entry writes and unlocks
//!   a lone branch does both in one entry
//! ```
//!
//! Serializability rests on the replicated step alone: when the last branch has voted, all reads are current and all keys are held.
//! The concurrency modes only choose when the locks in this process are taken, and so who waits and who aborts (`lock_table.rs`).
//! The coordinator need not have a replica of the keyspace (`client.rs`).

mod branch;
mod client;
mod errors;
mod lock_table;
mod locks;
mod request;
mod serve;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use atomic_commit::{Outcome, Protocol};
use etcd_machine::BranchId;
use http::StatusCode;
use service_kit::{ApiError, DEFAULT, Host};
use sim_hooks::{planted, reached};
use transaction_contract::operation::Action;
use transaction_contract::participant::{
    Answer, Branch, BranchError, BranchStart, Ending, ErrorKind, InDoubt, Ledger, Participant, Prepared,
    Trace,
};
use transaction_contract::xid::{TransactionId, Xid};
use types::sync::lock;

use self::branch::{KeyspaceBranch, ONE_PHASE};
use self::client::Client;
use self::errors::{of_api, of_store};
use self::locks::Locks;
use self::request::Waiting;
pub use self::serve::serve_peers;

/// All keyspaces, for one leader of the coordinator. They share a lock table, so deadlocks are found across them.
#[derive(Clone)]
pub struct Keyspaces {
    host: Host,
    locks: Arc<Locks>,
    /// Commits in one phase that may still be on their way. Until the next epoch, only the record of their rollback stops them.
    overtaken: Arc<Mutex<BTreeSet<Xid>>>,
    /// The prepared and ended branches of other histories, by keyspace. Nothing adds to them or forgets them.
    inherited: Arc<Mutex<BTreeMap<Arc<str>, Vec<Xid>>>>,
}

impl Keyspaces {
    /// The keyspaces of `host`, with no lock held.
    pub fn new(host: Host) -> Keyspaces {
        Keyspaces { host, locks: Arc::default(), overtaken: Arc::default(), inherited: Arc::default() }
    }

    /// The keyspaces that may hold prepared branches.
    pub fn names(&self) -> Vec<String> {
        self.host.keyspace_names()
    }

    /// One keyspace. The participant looks it up again at each use, so it may be kept.
    ///
    /// # Errors
    /// There is none of that name, or it is starting.
    pub fn participant(&self, name: &str) -> Result<Arc<dyn Participant>, ApiError> {
        Client::open(&self.host, name.into())?;
        Ok(self.named(name))
    }

    /// The same, whether or not the keyspace exists. A branch has to end even if its keyspace was deleted.
    pub fn named(&self, name: &str) -> Arc<dyn Participant> {
        Arc::new(Keyspace { all: self.clone(), name: name.into() })
    }
}

struct Keyspace {
    all: Keyspaces,
    name: Arc<str>,
}

impl Keyspace {
    fn client(&self) -> Result<Client, BranchError> {
        Client::open(&self.all.host, self.name.clone()).map_err(of_api)
    }

    async fn inherited(&self, id: &TransactionId, own_origin: u64) -> Result<BTreeSet<Xid>, BranchError> {
        if !lock(&self.all.inherited).contains_key(&self.name) {
            let prepared = self.prepared().await?;
            let ended = self.client()?.ended().await?;
            let all = prepared.into_iter().map(|branch| branch.xid).chain(ended.iter().filter_map(xid_of));
            lock(&self.all.inherited)
                .insert(self.name.clone(), all.filter(|xid| xid.attempt.origin != own_origin).collect());
        }
        Ok(lock(&self.all.inherited)[&self.name]
            .iter()
            .filter(|xid| id.covers(&xid.transaction))
            .cloned()
            .collect())
    }

    async fn is_deleted(&self) -> Result<bool, BranchError> {
        let host = &self.all.host;
        let is_missing = || {
            host.keyspace(&self.name).is_err_and(|error| error.status == StatusCode::NOT_FOUND)
                && self.all.names().iter().all(|name| **name != *self.name)
        };
        if !is_missing() {
            return Ok(false);
        }
        // This member may not have heard of a new keyspace yet.
        host.keyspace(DEFAULT).map_err(of_api)?.barrier().await.map_err(of_store)?;
        Ok(is_missing())
    }
}

impl Participant for Keyspace {
    fn admit(&self, action: &Action, protocol: Protocol) -> Result<(), BranchError> {
        let invalid = |message| Err(BranchError::new(ErrorKind::Invalid, message));
        match action {
            Action::Key(_) if protocol != Protocol::TwoPhase => {
                invalid("a keyspace has a single prepared state, so it cannot take part in 3PC: use 2PC")
            }
            Action::Key(action) => {
                let key = service_kit::ops::key_range(branch::key_of(action));
                etcd_machine::validate_range(&key).map_err(|refusal| of_store(refusal.into()))
            }
            _ => invalid("a keyspace takes only get, put, delete, check and guard"),
        }
    }

    fn begin<'a>(&'a self, start: &'a BranchStart) -> Answer<'a, Box<dyn Branch>> {
        Box::pin(async move {
            let client = self.client()?;
            let locks = self.all.locks.join(start, self.name.clone());
            Ok(Box::new(KeyspaceBranch::new(client, start.clone(), locks)) as Box<dyn Branch>)
        })
    }

    fn finish<'a>(&'a self, branch: &'a InDoubt, decision: Outcome) -> Answer<'a, Ending> {
        Box::pin(async move {
            let is_one_phase = branch.receipt.as_deref() == Some(ONE_PHASE);
            if is_one_phase {
                reached!("a keyspace is asked how a commit in one phase has ended");
                planted!(OnePhasePresumesAbort => return Ok(Ending::RolledBack));
                lock(&self.all.overtaken).insert(branch.xid.clone());
            }
            if self.is_deleted().await? {
                // A commit may have come too late, and then a restore of the keyspace would lack its writes.
                return Ok(if decision == Outcome::Commit || is_one_phase {
                    Ending::Unknown
                } else {
                    Ending::RolledBack
                });
            }
            branch::finish(&self.client()?, &branch.xid, decision, branch.was_prepared).await
        })
    }

    fn prepared(&self) -> Answer<'_, Vec<Prepared>> {
        Box::pin(async move {
            let listed = |Waiting { id, age_ms }| {
                Some(Prepared { xid: xid_of(&id)?, age: Some(Duration::from_millis(age_ms)), obstacle: None })
            };
            Ok(self.client()?.prepared().await?.into_iter().filter_map(listed).collect())
        })
    }

    fn clean_up<'a>(&'a self, ledger: &'a dyn Ledger) -> Answer<'a, ()> {
        Box::pin(async move {
            let client = self.client()?;
            let mut settled: Vec<Xid> = client.ended().await?.iter().filter_map(xid_of).collect();
            let is_earlier = |xid: &Xid| xid.attempt.epoch < ledger.epoch();
            settled.retain(|xid| {
                ledger.is_settled(xid) && (is_earlier(xid) || !lock(&self.all.overtaken).contains(xid))
            });
            if settled.iter().any(is_earlier) {
                client.fence(ledger.origin(), ledger.epoch()).await?;
            }
            client.forget(settled.iter().map(|xid| xid.to_string().into()).collect()).await
        })
    }

    fn traces<'a>(&'a self, id: &'a TransactionId, own_origin: u64) -> Answer<'a, Vec<Trace>> {
        Box::pin(async move {
            let mut traces = Vec::new();
            if self.is_deleted().await? {
                return Ok(traces);
            }
            for xid in self.inherited(id, own_origin).await? {
                let is_prepared = self.prepared().await?.iter().any(|branch| branch.xid == xid);
                // Finishing a branch that has ended only tells how.
                if is_prepared
                    || branch::finish(&self.client()?, &xid, Outcome::Abort, false).await?
                        == Ending::Committed
                {
                    traces.push(Trace { xid, has_committed: !is_prepared });
                }
            }
            Ok(traces)
        })
    }
}

fn xid_of(id: &BranchId) -> Option<Xid> {
    Xid::parse(str::from_utf8(id).ok()?)
}
