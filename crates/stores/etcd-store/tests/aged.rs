//! Whole jobs cost the same on a store that has aged: with updates, deletions and compactions whose tombstones are on disk.
//!
//! A seed chooses the history. Work is counted in lookups, seeks, rows and tombstones of the real engine.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use etcd_machine::{
    Command, Content, DeleteRangeRequest, Kv, Measured, PutRequest, RangeRequest, RangeResponse, RequestOp,
    Revision, TxnRequest,
};
use node::{StateEngine, StateView};
use state_machine::Version;
use storage::{Engine, EngineError, RowsAndTombstones, Scan, Space, View, WriteBatch};
use types::{Batch, Epoch, Rng, SessionId, WallTime, Wire};

const KEYS: u64 = 1_500;
const PAGE: i64 = 15;
const ROUNDS: u64 = 5;

/// A key leaves at most a row or a tombstone for each round, and one in `LATEST`. A job may pass them three times: to count, to read, and
/// to find that more follows. Passing them for every page would take ten times as much.
const JOB_WORK_MAX: u64 = 3 * (ROUNDS + 2) * KEYS;

#[test]
fn a_listing_a_count_and_a_resumed_watch_cost_no_more_than_the_rows_that_they_cover() {
    for seed in 0..6 {
        let (mut rng, mut store) = (Rng::new(seed), Store::new());
        store.put(0..KEYS);
        let mut moments = vec![store.moment()];
        for round in 0..ROUNDS {
            let from = rng.below(2) * rng.below(KEYS / 2);
            let numbers = from..KEYS - rng.below(2) * rng.below(KEYS / 4);
            match rng.below(3) {
                0 => store.delete(numbers),
                _ => store.put(numbers),
            }
            moments.push(store.moment());
            if rng.below(3) == 0 {
                moments.drain(..rng.below(moments.len() as u64) as usize);
                store.compact(moments[0].revision);
            }
            if rng.below(4) > 0 {
                store.engine.persist().unwrap();
            }
            let context = format!("seed {seed}, round {round}");
            store.check_jobs(rng.pick(&moments).unwrap(), &context);
            store.check_jobs(moments.last().unwrap(), &context);
            store.check_jobs(&Moment { revision: 0, keys: store.living.clone() }, &context);
            let (from, current) = (moments[0].revision, store.kv.revision());
            store.within_limit(&format!("a watch, {context}"), || {
                let mut next = from;
                while next <= current {
                    next = store.kv.reader().events(&key(KEYS / 2), b"", next, current, 1).unwrap().next;
                }
            });
        }
    }
}

#[test]
fn a_listing_at_a_recent_revision_does_not_pay_for_old_versions() {
    let mut store = Store::new();
    let work = [1, 10].map(|updates| {
        (0..updates).for_each(|_| store.put(0..KEYS));
        let moment = store.moment();
        for early in [7, 700, KEYS - 4] {
            store.delete(early..early + 2);
            store.put(early + 1..early + 3);
        }
        store.delete(KEYS - 1..KEYS);
        let (revision, before) = (moment.revision, store.engine.work.load(Ordering::Relaxed));
        let all = store.read(&RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            revision,
            ..Default::default()
        });
        assert!(all.kvs.iter().map(|kv| kv.key.clone()).eq(moment.keys.into_iter().map(key)));
        assert!(all.kvs.iter().all(|kv| kv.mod_revision == revision));
        store.engine.work.load(Ordering::Relaxed) - before
    });
    assert!(work.iter().all(|work| *work < KEYS + 200), "{work:?}");
}

/// The keys that existed at a revision.
struct Moment {
    revision: Revision,
    keys: BTreeSet<u64>,
}

struct Store {
    kv: Kv,
    engine: Counting<StateEngine>,
    living: BTreeSet<u64>,
    _directory: tempfile::TempDir,
}

impl Store {
    fn new() -> Store {
        let directory = tempfile::tempdir().unwrap();
        let engine = Counting { inner: StateEngine::open(directory.path()).unwrap(), work: Arc::default() };
        let kv = Kv::open(engine.clone()).unwrap();
        let mut store = Store { kv, engine, living: BTreeSet::new(), _directory: directory };
        store.apply(Bytes::new());
        store.apply(Version::SUPPORTED.to_command());
        store
    }

    fn apply(&mut self, body: Bytes) {
        let slot = self.kv.applied().0;
        let commands = vec![types::Command { session: SessionId(1), number: slot.0, acked_below: 1, body }];
        let entry = Content::Commands(Batch { wall: WallTime(0), commands }.to_bytes());
        self.kv.apply(slot.next(), &[(Epoch::of(1), entry)]).unwrap();
    }

    fn put(&mut self, numbers: std::ops::Range<u64>) {
        let put = |number| RequestOp::Put(PutRequest { key: key(number), ..PutRequest::default() });
        let success = numbers.clone().map(put).collect();
        self.apply(Command::Txn(TxnRequest { success, ..TxnRequest::default() }).to_bytes());
        self.living.extend(numbers);
    }

    fn delete(&mut self, numbers: std::ops::Range<u64>) {
        let delete =
            DeleteRangeRequest { key: key(numbers.start), range_end: key(numbers.end), prev_kv: false };
        self.apply(Command::DeleteRange(delete).to_bytes());
        self.living.retain(|number| !numbers.contains(number));
    }

    fn compact(&mut self, revision: Revision) {
        self.apply(Command::Compact { revision }.to_bytes());
        while self.kv.is_sweep_due() {
            self.kv.sweep(1_000).unwrap();
        }
    }

    /// The present, which another client's write then makes the past.
    fn moment(&mut self) -> Moment {
        let moment = Moment { revision: self.kv.revision(), keys: self.living.clone() };
        self.apply(Command::Put(PutRequest { key: "other".into(), ..PutRequest::default() }).to_bytes());
        moment
    }

    fn check_jobs(&self, moment: &Moment, context: &str) {
        let all = RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            revision: moment.revision,
            ..Default::default()
        };
        self.within_limit(&format!("a listing at {}, {context}", moment.revision), || {
            let (mut request, mut listed) = (RangeRequest { limit: PAGE, ..all.clone() }, Vec::new());
            loop {
                let page = self.read(&request);
                assert_eq!(page.count as usize, moment.keys.len() - listed.len(), "{context}");
                listed.extend(page.kvs.into_iter().map(|kv| kv.key));
                if !page.more {
                    break;
                }
                request.key = [&listed[listed.len() - 1][..], b"\0"].concat().into();
            }
            assert!(listed.into_iter().eq(moment.keys.iter().copied().map(key)), "{context}");
        });
        self.within_limit(&format!("a count at {}, {context}", moment.revision), || {
            let count = self.read(&RangeRequest { count_only: true, ..all.clone() }).count;
            assert_eq!(count as usize, moment.keys.len(), "{context}");
        });
    }

    fn read(&self, request: &RangeRequest) -> RangeResponse {
        let mut measure = self.kv.reader().list(request.clone()).unwrap().measure(usize::MAX);
        loop {
            if let Some(Measured::Whole(_, response)) = measure.step(|_, _| 0).unwrap() {
                return response;
            }
        }
    }

    fn within_limit(&self, job: &str, run: impl FnOnce()) {
        let work = || self.engine.work.load(Ordering::Relaxed) + self.engine.inner.dead_rows_read();
        let before = work();
        run();
        let work = work() - before;
        assert!(work <= JOB_WORK_MAX, "{job} took {work} steps");
    }
}

fn key(number: u64) -> Bytes {
    format!("k{number:05}").into()
}

/// An engine or a view that counts lookups, seeks and living rows. The engine itself counts tombstones.
#[derive(Clone)]
struct Counting<T> {
    inner: T,
    work: Arc<AtomicU64>,
}

impl<T> Counting<T> {
    fn count(&self, steps: u64) {
        self.work.fetch_add(steps, Ordering::Relaxed);
    }
}

impl View for Counting<StateView> {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.count(1);
        self.inner.get(space, key)
    }

    fn scan(&self, scan: Scan) -> Box<dyn Iterator<Item = Result<(Bytes, Bytes), EngineError>> + Send + '_> {
        self.count(1);
        Box::new(self.inner.scan(scan).inspect(|_| self.count(1)))
    }

    fn scan_with_tombstones(&self, scan: Scan) -> RowsAndTombstones<'_> {
        self.count(1);
        let rows = self.inner.scan_with_tombstones(scan);
        Box::new(rows.inspect(|row| self.count(matches!(row, Ok((_, Some(_)))).into())))
    }
}

impl Engine for Counting<StateEngine> {
    type View = Counting<StateView>;

    fn view(&self) -> Self::View {
        Counting { inner: self.inner.view(), work: self.work.clone() }
    }

    fn write(&self, batch: WriteBatch) -> Result<(), EngineError> {
        self.inner.write(batch)
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.inner.persist()
    }

    fn clear(&self) -> Result<(), EngineError> {
        self.inner.clear()
    }

    fn size_bytes(&self) -> u64 {
        self.inner.size_bytes()
    }
}
