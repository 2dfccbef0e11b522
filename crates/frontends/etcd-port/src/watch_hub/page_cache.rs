//! A cache of pages of history, shared by the streams that lag.
//!
//! Watchers often lag together: all clients of a restarted member reconnect at once, from about the same revision. The cache therefore
//! limits how many pages are read at a time, and keeps each encoded page for the next stream (`EncodeOnce`).

use std::sync::{Arc, Mutex, MutexGuard};

use budget::memory::CacheShare;
use bytes::Bytes;
use etcd_machine::{Event, EventKind, EventsError, EventsPage, Revision, WatchedRange};
use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use tokio::sync::Semaphore;
use types::sync::lock;

use super::frame::encode;

/// The memory that lagging watchers can use: two thirds for pages, and one for the store's index of history.
const WANTED_BYTES: u64 = 48 << 20;

/// The index keeps this much when no watcher lags, for the server's own watches.
const INDEX_BYTES_MIN: u64 = 1 << 20;

/// Where more revisions than this are left, a page that does not begin at a multiple of it ends before the next one: streams that began
/// at different revisions fall into step.
const STEP: Revision = 256;

/// See the module's description.
pub(crate) struct PageCache {
    readers: Semaphore,
    memory: Memory,
    share: CacheShare,
}

#[derive(Clone)]
struct Memory {
    kept: Arc<Mutex<Cache<PageKey, Arc<Page>, PageWeight>>>,
    resize_index: Arc<dyn Fn(usize) + Send + Sync>,
}

impl budget::memory::Cache for Memory {
    /// Each use claims the share instead.
    fn uses(&self) -> u64 {
        0
    }

    fn resize(&self, bytes: u64) {
        lock(&self.kept).set_capacity(bytes / 3 * 2);
        (self.resize_index)((bytes / 3).max(INDEX_BYTES_MIN) as usize);
    }
}

/// All that decides what stands in a page.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PageKey {
    pub(crate) ranges: Vec<WatchedRange>,
    pub(crate) from: Revision,
    /// The store's compacted revision: nobody is given what was read before a compaction.
    pub(crate) compacted: Revision,
}

/// The events of whole revisions, ascending.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) events: Vec<HistoryEvent>,
    /// Where to go on.
    pub(crate) next: Revision,
    /// See [`EventsPage::too_large_at`].
    pub(crate) too_large_at: Option<Bytes>,
}

/// An event of history. It has its own copy of everything: a slice would keep a whole block of the engine.
#[derive(Debug)]
pub(crate) struct HistoryEvent {
    pub(crate) revision: Revision,
    pub(crate) kind: EventKind,
    pub(crate) key: Box<[u8]>,
    encoded: Bytes,
    /// How much of `encoded` is without the pair before the change, which is the last field.
    plain_bytes: usize,
}

#[derive(Clone, Debug)]
struct PageWeight;

impl Weighter<PageKey, Arc<Page>> for PageWeight {
    fn weight(&self, place: &PageKey, page: &Arc<Page>) -> u64 {
        let events = page.events.iter().map(|it| size_of::<HistoryEvent>() + it.key.len() + it.encoded.len());
        let ranges = place.ranges.iter().map(|range| size_of::<WatchedRange>() + range.keys.size_bytes());
        let place = size_of::<(PageKey, Page)>() + ranges.sum::<usize>();
        (place + events.sum::<usize>()) as u64
    }
}

impl PageCache {
    /// So many pages are read at a time. `resize_index` is told how much memory the store's index of history may take.
    pub(crate) fn new(readers: usize, resize_index: impl Fn(usize) + Send + Sync + 'static) -> PageCache {
        let kept = Arc::new(Mutex::new(Cache::with_weighter(0, PageWeight)));
        let memory = Memory { kept, resize_index: Arc::new(resize_index) };
        PageCache {
            readers: Semaphore::new(readers),
            share: CacheShare::open(WANTED_BYTES, memory.clone()),
            memory,
        }
    }

    /// The page at a place, and the `present` revision, which is none too early for it. If it is not kept, `read` is called on another
    /// thread, with the last revision that the page may have.
    pub(crate) async fn at(
        &self,
        place: PageKey,
        present: impl FnOnce() -> Revision,
        read: impl FnOnce(&PageKey, Revision) -> Result<EventsPage, EventsError> + Send + 'static,
    ) -> Result<(Arc<Page>, Revision), EventsError> {
        let _turn = self.readers.acquire().await.map_err(|_| stopping())?;
        // Only after the wait: who reads up to what was the present before it never catches up.
        let kept = self.kept().get(&place).cloned();
        let present = present();
        if let Some(page) = kept {
            return Ok((page, present));
        }
        if place.from > present {
            return Ok((
                Arc::new(Page { events: Vec::new(), next: place.from, too_large_at: None }),
                present,
            ));
        }
        let is_cut = place.from <= present - STEP && place.from % STEP != 0;
        let upto = if is_cut { place.from | (STEP - 1) } else { present };
        let bytes = self.share.claim();
        let grown = (self.kept().capacity() == 0).then(|| self.memory.clone());
        let read = tokio::task::spawn_blocking(move || {
            grown.iter().for_each(|memory| budget::memory::Cache::resize(memory, bytes));
            let page = Page::new(read(&place, upto)?);
            Ok::<_, EventsError>((place, Arc::new(page)))
        });
        let (place, page) = read.await.map_err(|_| stopping())??;
        // One that ends with the present would be longer for the next.
        if (place.from + 1..=present).contains(&page.next) && page.too_large_at.is_none() {
            self.kept().insert(place, page.clone());
        }
        Ok((page, present))
    }

    fn kept(&self) -> MutexGuard<'_, Cache<PageKey, Arc<Page>, PageWeight>> {
        lock(&self.memory.kept)
    }
}

fn stopping() -> EventsError {
    EventsError::Read(etcd_machine::ReadError::Incomplete)
}

impl Page {
    fn new(EventsPage { events, next, too_large_at }: EventsPage) -> Page {
        let events = events.into_iter().flat_map(|etcd_machine::RevisionEvents { revision, events }| {
            events.into_iter().map(move |event| HistoryEvent::new(revision, &event))
        });
        Page { events: events.collect(), next, too_large_at }
    }
}

impl HistoryEvent {
    fn new(revision: Revision, event: &Event) -> HistoryEvent {
        let (encoded, plain_bytes) = encode(event, true);
        HistoryEvent { revision, kind: event.kind, key: event.kv.key[..].into(), encoded, plain_bytes }
    }

    /// As an `mvccpb.Event`.
    pub(crate) fn encoded(&self, prev_kv: bool) -> Bytes {
        if prev_kv { self.encoded.clone() } else { self.encoded.slice(..self.plain_bytes) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering::Relaxed};

    use etcd_machine::{KeyValue, RevisionEvents};
    use futures_util::future::join_all;
    use prost::Message;

    use super::*;
    use etcd_proto::mvccpb;

    /// Revisions in a page of the [`History`].
    const PAGE: Revision = 100;

    /// Has a put in every revision, and counts how often it is read.
    struct History {
        pages: PageCache,
        present: AtomicI64,
        reads: Arc<AtomicUsize>,
        value: Bytes,
    }

    impl History {
        fn upto(present: Revision) -> History {
            History {
                pages: PageCache::new(1, |_| {}),
                present: present.into(),
                reads: Arc::default(),
                value: "v".into(),
            }
        }

        async fn page(&self, place: PageKey) -> Arc<Page> {
            let (reads, value) = (self.reads.clone(), self.value.clone());
            let read = move |place: &PageKey, upto: Revision| {
                reads.fetch_add(1, Relaxed);
                let next = (place.from + PAGE).min(upto + 1);
                Ok(EventsPage {
                    events: (place.from..next).map(|it| put(it, &value)).collect(),
                    next,
                    too_large_at: None,
                })
            };
            self.pages.at(place, || self.present.load(Relaxed), read).await.unwrap().0
        }

        /// The revisions that a stream is given, from one on.
        async fn follow(&self, mut next: Revision) -> Vec<Revision> {
            let mut got = Vec::new();
            while next <= self.present.load(Relaxed) {
                let page = self.page(from(next)).await;
                got.extend(page.events.iter().map(|event| event.revision));
                next = page.next;
            }
            got
        }

        /// Since this was last asked.
        fn reads(&self) -> usize {
            self.reads.swap(0, Relaxed)
        }
    }

    fn put(revision: Revision, value: &Bytes) -> RevisionEvents {
        let pair = |mod_revision| KeyValue {
            key: "k".into(),
            mod_revision,
            value: value.clone(),
            ..KeyValue::default()
        };
        let event = Event { kind: EventKind::Put, kv: pair(revision), prev_kv: Some(pair(revision - 1)) };
        RevisionEvents { revision, events: vec![event] }
    }

    fn from(from: Revision) -> PageKey {
        PageKey { ranges: watched("k", "", false), from, compacted: 0 }
    }

    fn watched(key: &'static str, range_end: &'static str, prev_kv: bool) -> Vec<WatchedRange> {
        vec![WatchedRange { keys: etcd_machine::KeyRange::new(&key.into(), &range_end.into()), prev_kv }]
    }

    #[sim_test::test]
    async fn streams_that_begin_at_different_revisions_fall_into_step_and_share_what_is_read() {
        let history = History::upto(10 * STEP);
        let starts = STEP - 20..STEP;
        for (start, got) in starts.clone().zip(join_all(starts.map(|start| history.follow(start))).await) {
            assert!(got.into_iter().eq(start..=10 * STEP), "from {start}");
        }
        assert_eq!(history.reads(), 20 + 26 + 20, "only the first and the last page are each one's own");
    }

    /// As from etcd, it comes in one response.
    #[sim_test::test]
    async fn a_short_history_is_not_cut() {
        assert_eq!(History::upto(STEP + 5).page(from(STEP - 5)).await.next, STEP + 6);
    }

    #[sim_test::test]
    async fn a_page_is_for_its_own_keys_and_wishes_and_until_the_next_compaction() {
        let history = History::upto(STEP);
        let places = [
            from(1),
            PageKey { ranges: watched("l", "", false), ..from(1) },
            PageKey { ranges: watched("k", "l", false), ..from(1) },
            PageKey { ranges: watched("k", "", true), ..from(1) },
            PageKey { compacted: 1, ..from(1) },
        ];
        for place in places {
            history.page(place.clone()).await;
            history.page(place.clone()).await;
            assert_eq!(history.reads(), 1, "{place:?}");
        }
    }

    #[sim_test::test]
    async fn who_has_waited_for_a_turn_reads_up_to_the_present() {
        let history = History::upto(5);
        assert_eq!(history.page(from(1)).await.next, 6);
        let turn = history.pages.readers.acquire().await.unwrap();
        let (page, ()) = tokio::join!(biased; history.page(from(1)), async {
            history.present.store(9, Relaxed);
            drop(turn);
        });
        assert_eq!(page.next, 10);
    }

    #[sim_test::test]
    async fn what_is_kept_is_bounded() {
        let history = History { value: vec![7; 40_000].into(), ..History::upto(STEP) };
        let mut pages = Vec::new();
        for start in 1..=20 {
            pages.push(Arc::downgrade(&history.page(from(start)).await));
        }
        let kept = pages.iter().filter_map(std::sync::Weak::upgrade).count();
        assert!((1..=8).contains(&kept), "{kept} pages of 4 MB");
    }

    #[sim_test::test]
    async fn one_encoding_serves_those_who_want_the_pair_before_and_those_who_do_not() {
        let page = History::upto(5).page(PageKey { ranges: watched("k", "", true), ..from(5) }).await;
        let [plain, whole] =
            [false, true].map(|prev_kv| mvccpb::Event::decode(page.events[0].encoded(prev_kv)).unwrap());
        assert_eq!(plain, mvccpb::Event { prev_kv: None, ..whole.clone() });
        assert_eq!([whole.kv, whole.prev_kv].map(|pair| pair.unwrap().mod_revision), [5, 4]);
    }
}
