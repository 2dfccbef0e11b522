//! Whether a keyspace is full. All members give one answer: it is, while most of those that answer are above the quota.
//!
//! A member stores what the others accept, so refusing its own clients alone would save no space. Nor may one member stop all writes:
//! it may only have missed the deletes. Members compare their sizes when a client writes, and only while one of them is above the quota.

use std::future::ready;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use rpc::{Codec, Method, Registration};
use sim_hooks::{planted, reached};
use tokio::sync::Mutex;

use crate::store::Store;

/// The caller and the callee each say whether they are above the quota.
const COMPARE: Method<bool, bool> = Method::new("ring.quota", Codec::JSON, Codec::JSON);

/// How long a comparison holds, unless this member crosses the quota.
const COMPARED_FOR: Duration = Duration::from_millis(250);

/// One write waits this long for a member that hangs, until gossip has found it down.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(1);

/// What this member knows of the others' sizes.
#[derive(Default)]
pub(crate) struct Quota {
    is_exceeded_elsewhere: AtomicBool,
    /// The result of the last comparison.
    is_full: AtomicBool,
    /// Held during a comparison.
    last: Mutex<Option<Comparison>>,
}

#[derive(Clone, Copy)]
struct Comparison {
    ended_at: Instant,
    was_exceeded_here: bool,
}

impl Store {
    /// Whether updates that add data must be refused.
    pub(crate) async fn is_full(&self) -> bool {
        let (quota, is_exceeded_here) = (&self.0.quota, self.exceeds_quota());
        planted!(QuotaIsJudgedAlone => return is_exceeded_here);
        if !is_exceeded_here && !quota.is_exceeded_elsewhere.load(Relaxed) {
            return false;
        }
        // The other writes go by the last result meanwhile, so a member that hangs holds up only one.
        if let Ok(mut last) = quota.last.try_lock() {
            let holds = |it: Comparison| {
                it.was_exceeded_here == is_exceeded_here && it.ended_at.elapsed() < COMPARED_FOR
            };
            if !last.is_some_and(holds) {
                Box::pin(self.compare(is_exceeded_here)).await;
                *last = Some(Comparison { ended_at: Instant::now(), was_exceeded_here: is_exceeded_here });
            }
        }
        quota.is_full.load(Relaxed)
    }

    /// Answers the other members' comparisons, until the result is dropped.
    pub(crate) fn serve_comparisons(&self) -> Registration {
        let store = self.clone();
        self.0.links.rpc().serve(&COMPARE, move |is_exceeded_there| {
            store.0.quota.is_exceeded_elsewhere.fetch_or(is_exceeded_there, Relaxed);
            ready(Ok(store.exceeds_quota()))
        })
    }

    async fn compare(&self, is_exceeded_here: bool) {
        let others: Vec<_> = {
            let published = self.0.published.borrow();
            let members = published.ring.members().iter().copied();
            members.filter(|id| *id != self.0.cluster.id() && !published.down.contains(id)).collect()
        };
        let calls = others
            .iter()
            .map(|id| self.0.links.rpc().call(*id, &COMPARE, &is_exceeded_here, COMPARE_TIMEOUT));
        // A member that is silent, or of the last release, counts for neither side.
        let answers: Vec<bool> = join_all(calls).await.into_iter().flatten().collect();
        let exceeded_elsewhere = answers.iter().filter(|is_exceeded| **is_exceeded).count();
        let is_full = 2 * (exceeded_elsewhere + usize::from(is_exceeded_here)) > answers.len() + 1;
        reached!("a member above an eventual keyspace's quota accepts a write", if is_exceeded_here && !is_full);
        self.0.quota.is_exceeded_elsewhere.store(exceeded_elsewhere > 0, Relaxed);
        self.0.quota.is_full.store(is_full, Relaxed);
    }

    fn exceeds_quota(&self) -> bool {
        let visible_bytes = self.0.published.borrow().core.visible_bytes();
        (1..visible_bytes).contains(&self.quota_bytes())
    }
}
