//! Wakes the waiters that watch a deleted key, and no others. All waiters of a keyspace share one watch.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use etcd_machine::{EventKind, RevisionEvents};
use service_kit::{Store, Watch};
use tokio::sync::Notify;

/// How often a watch checks whether anybody still needs it.
const IDLE_CHECK_EVERY: Duration = Duration::from_secs(5);

/// The waiters of one keyspace, by the keys that they watch.
type Waiters = HashMap<Bytes, Vec<Arc<Notify>>>;

/// Has an entry for each keyspace whose watch runs.
#[derive(Clone, Default)]
pub(crate) struct Notifier(Arc<Mutex<HashMap<String, Waiters>>>);

/// One waiter's interest in some keys.
pub(crate) struct Subscription {
    notifier: Notifier,
    keyspace: String,
    keys: Vec<Bytes>,
    notify: Arc<Notify>,
}

impl Notifier {
    /// Watches for deletions from now on. Check afterwards that the keys are still there.
    pub(crate) fn subscribe(&self, keyspace: &str, store: &Store, keys: Vec<Bytes>) -> Subscription {
        let notify = Arc::new(Notify::new());
        let mut keyspaces = self.lock();
        let waiters = keyspaces.entry(keyspace.to_owned()).or_insert_with(|| {
            serving::spawn(self.clone().follow(keyspace.to_owned(), store.watch("", store.revision() + 1)));
            Waiters::new()
        });
        for key in &keys {
            waiters.entry(key.clone()).or_default().push(notify.clone());
        }
        Subscription { notifier: self.clone(), keyspace: keyspace.to_owned(), keys, notify }
    }

    async fn follow(self, keyspace: String, mut watch: Watch) {
        loop {
            let next =
                tokio::time::timeout(IDLE_CHECK_EVERY, serving::catch_panic("lock notifier", watch.next()));
            let changes = next.await.unwrap_or(Ok(Ok(Vec::new())));
            let mut keyspaces = self.lock();
            match (changes, keyspaces.get(&keyspace)) {
                (Ok(Ok(changes)), Some(waiters)) if !waiters.is_empty() => wake(waiters, &changes),
                // If the watch broke, everybody reads again and starts a new one.
                _ => {
                    let waiters = keyspaces.remove(&keyspace).unwrap_or_default();
                    return waiters.values().flatten().for_each(|waiter| waiter.notify_one());
                }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Waiters>> {
        self.0.lock().expect("nothing panics under this lock")
    }
}

fn wake(waiters: &Waiters, changes: &[RevisionEvents]) {
    let deletions =
        changes.iter().flat_map(|change| &change.events).filter(|event| event.kind == EventKind::Delete);
    deletions.filter_map(|event| waiters.get(&event.kv.key)).flatten().for_each(|waiter| waiter.notify_one());
}

impl Subscription {
    /// Waits until one of the keys may have been deleted.
    pub(crate) async fn woken(&self) {
        self.notify.notified().await;
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut keyspaces = self.notifier.lock();
        let Some(waiters) = keyspaces.get_mut(&self.keyspace) else { return };
        for key in &self.keys {
            let Some(watching) = waiters.get_mut(key) else { continue };
            watching.retain(|waiter| !Arc::ptr_eq(waiter, &self.notify));
            if watching.is_empty() {
                waiters.remove(key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use service_kit::testing::TestCluster;
    use service_kit::{DEFAULT, ops};

    use super::*;

    #[tokio::test]
    async fn a_deletion_wakes_only_who_watches_that_key() {
        let cluster = TestCluster::start().await;
        let store = cluster.host.keyspace(DEFAULT).unwrap();
        store.write(vec![ops::put("a", ""), ops::put("b", "")]).await.unwrap();
        let notifier = Notifier::default();
        let [first, second] = ["a", "b"].map(|key| notifier.subscribe(DEFAULT, &store, vec![key.into()]));

        store.write(vec![ops::put("b", "changed"), ops::delete("a")]).await.unwrap();
        first.woken().await;
        assert!(tokio::time::timeout(Duration::ZERO, second.woken()).await.is_err());

        drop((first, second));
        assert!(notifier.lock().values().all(Waiters::is_empty));
    }
}
