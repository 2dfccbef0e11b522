//! Finds the locks that have several leases, again and again, without reading every leased key each time.
//!
//! A lock gains a lease only by a put. So the last search and the puts since then name them all. A scan of the leases is
//! used when it is cheaper than reading that history, or the history is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_machine::{EventsError, KeyRange, ReadLimit, Revision, WatchedRange};
use lock_queue::{Queue, entry};
use service_kit::{Store, StoreError};
use sim_hooks::{knob, planted, reached};
use tokio::time::Instant;

use crate::error::LockError;
use crate::listing::{self, LOCKS_MAX};
use crate::table::Keyspace;

/// A rough guess at the time that it takes to read a revision from history.
const REVISION_COST: Duration = Duration::from_micros(20);
const REVISION_LIMIT: ReadLimit = ReadLimit { bytes: 4 << 20, ..ReadLimit::NONE };

knob! {
    /// One page is read however quick the last scan was.
    const PAGE_EVENTS: usize = 128, simulated: 1..=4096;
}

/// What the last search of a keyspace has found.
#[derive(Clone, Default)]
pub(crate) struct Candidates {
    pub revision: Revision,
    /// `None` before the first search, and if there were too many.
    names: Option<BTreeSet<String>>,
    scan_took: Duration,
}

impl Candidates {
    /// Visits the busiest locks with several leases, and the held locks among `followed`, which the last search has visited.
    pub(crate) fn search<T>(
        &self,
        keyspace: &Keyspace,
        followed: &BTreeMap<String, T>,
        mut visit: impl FnMut(&str, &Queue),
    ) -> Result<Candidates, LockError> {
        let is_wanted = |name: &str, leases: usize| leases > 1 || followed.contains_key(name);
        let revision = keyspace.store.revision();
        let mut scan_took = self.scan_took;
        let candidates = match self.read_history(&keyspace.store, revision)? {
            Some(names) => names,
            None => {
                let began = Instant::now();
                let mut names = listing::names(&keyspace.store, "")?;
                scan_took = began.elapsed();
                names.retain(|name, leases| is_wanted(name, *leases));
                listing::busiest(names).collect()
            }
        };
        let is_complete = candidates.len() < LOCKS_MAX;
        let mut names = BTreeSet::new();
        for name in candidates {
            let Some(queue) = listing::load(keyspace, &name)? else { continue };
            let own =
                queue.entries().iter().filter(|it| entry::lock_of(&it.key, it.lease) == Some(name.as_str()));
            if is_wanted(&name, own.count()) {
                visit(&name, &queue);
                names.insert(name);
            }
        }
        Ok(Candidates { revision, names: is_complete.then_some(names), scan_took })
    }

    /// The known locks and those that were joined up to `revision`; `None` if a scan is needed, or would be quicker.
    fn read_history(
        &self,
        store: &Store,
        revision: Revision,
    ) -> Result<Option<BTreeSet<String>>, StoreError> {
        let is_cheap = u32::try_from(revision - self.revision)
            .is_ok_and(|count| count as usize <= PAGE_EVENTS.get() || REVISION_COST * count < self.scan_took);
        let Some(mut names) = self.names.clone().filter(|_| is_cheap) else { return Ok(None) };
        planted!(SampleMissesNewLocks => return Ok(Some(names)));
        let reader = store.reader().within(REVISION_LIMIT);
        let all_keys = [WatchedRange { keys: KeyRange::From("\0".into()), prev_kv: false }];
        let deadline = Instant::now() + self.scan_took;
        let mut from = self.revision + 1;
        loop {
            let page = match reader.events_of(&all_keys, from, revision, PAGE_EVENTS.get()) {
                Ok(page) => page,
                Err(EventsError::Compacted { .. }) => return Ok(None),
                Err(EventsError::Read(error)) => return Err(error.into()),
            };
            let events = page.events.iter().flat_map(|change| &change.events);
            names.extend(events.filter_map(|it| entry::lock_of(&it.kv.key, it.kv.lease)).map(str::to_owned));
            if page.next > revision {
                reached!("a sample finds a lock in history", if self.names.as_ref() != Some(&names));
                return Ok((names.len() < LOCKS_MAX).then_some(names));
            }
            if page.too_large_at.is_some() || page.next == from || Instant::now() >= deadline {
                return Ok(None);
            }
            from = page.next;
        }
    }
}

#[cfg(test)]
mod tests {
    use service_kit::testing::TestCluster;
    use service_kit::{DEFAULT, ops};

    use super::*;

    #[sim_test::test]
    async fn history_names_the_locks_that_a_scan_finds() {
        const SLOW_SCAN: Duration = Duration::from_secs(3600);
        let cluster = TestCluster::start().await;
        let keyspace = Keyspace { name: DEFAULT.to_owned(), store: cluster.host.keyspace(DEFAULT).unwrap() };
        let store = &keyspace.store;
        let search = |last: &Candidates| last.search::<()>(&keyspace, &BTreeMap::new(), |_, _| ()).unwrap();
        let (one, _) = store.grant_lease(3600).await.unwrap();
        let (two, _) = store.grant_lease(3600).await.unwrap();
        let join = |name, lease| ops::put_leased(entry::key(name, lease), "", lease);
        let data = (0..2 * PAGE_EVENTS.get()).map(|it| ops::put_leased(format!("data/{it}"), "", one));

        let mut last = Candidates { scan_took: SLOW_SCAN, ..search(&Candidates::default()) };
        for (writes, expected) in [
            (vec![join("a", one), join("b", one), ops::put("b/foreign", "")], vec![]),
            (vec![join("a", two)], vec!["a"]),
            (data.chain([join("b", two)]).collect(), vec!["a", "b"]),
            (vec![ops::delete(entry::key("a", one))], vec!["b"]),
        ] {
            for batch in writes.chunks(64) {
                store.write(batch.to_vec()).await.unwrap();
            }
            last = search(&last);
            assert_eq!(last.scan_took, SLOW_SCAN, "it has scanned");
            assert_eq!(Vec::from_iter(last.names.clone().unwrap()), expected);
            assert_eq!(search(&Candidates::default()).names, last.names);
        }
    }
}
