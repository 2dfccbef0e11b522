//! What a host keeps for one member that uses its replica: the events that were not fetched yet, and downloads.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use bytes::Bytes;
use keyspaces::Keyspaces;
use redis_machine::{Event, EventKind, Origin};
use tokio::sync::Notify;
use types::Wire;
use types::sync::lock;

use super::messages::{Leadership, Open, POLL_HOLD, POLL_TIMEOUT, Polled};
use crate::binding::Listener;
use crate::pieces::Pieces;
use crate::shard::{ChangeReports, Shard};

/// A session that is this far behind with its events is closed. One event of any size may be under way.
const BACKLOG_BYTES_MAX: usize = 64 << 20;

pub(super) struct Session {
    pub(super) opened: Open,
    pub(super) shard: Shard,
    backlog: Mutex<Backlog>,
    has_news: Notify,
    change_reports: OnceLock<ChangeReports>,
    downloads: Mutex<BTreeMap<u64, Pieces>>,
    last_download: AtomicU64,
}

struct Backlog {
    events: Vec<u8>,
    /// Of all events since the session was opened.
    count: u64,
    has_gap: bool,
    last_poll: Instant,
}

impl Session {
    pub(super) fn open(opened: Open, shard: Shard) -> Arc<Session> {
        let backlog = Backlog { events: Vec::new(), count: 0, has_gap: false, last_poll: Instant::now() };
        let session = Arc::new(Session {
            opened,
            shard,
            backlog: Mutex::new(backlog),
            has_news: Notify::new(),
            change_reports: OnceLock::new(),
            downloads: Mutex::default(),
            last_download: AtomicU64::new(0),
        });
        session.shard.listen(Arc::<Session>::downgrade(&session));
        session
    }

    pub(super) fn report_changes(&self) {
        self.change_reports.get_or_init(|| self.shard.report_changes());
    }

    pub(super) fn is_abandoned(&self) -> bool {
        lock(&self.backlog).last_poll.elapsed() > 2 * POLL_TIMEOUT
    }

    /// How many events there have been. After a gap it is a number that the member never reaches.
    pub(super) fn event_count(&self) -> u64 {
        let backlog = lock(&self.backlog);
        backlog.count + u64::from(backlog.has_gap)
    }

    /// Waits for events or another leader. `None` if events were missed.
    pub(super) async fn poll(&self, keyspaces: &Keyspaces, known: Leadership) -> Option<Polled> {
        let (started, hold, mut changes) = (Instant::now(), keyspaces.scaled(POLL_HOLD), keyspaces.changes());
        loop {
            let events = {
                let mut backlog = lock(&self.backlog);
                backlog.last_poll = started;
                (!backlog.has_gap).then(|| Bytes::from(std::mem::take(&mut backlog.events)))?
            };
            if !events.is_empty() || self.shard.node().leader() != known.leader || started.elapsed() >= hold {
                return Some(Polled { leadership: Leadership::of(&self.shard), events });
            }
            tokio::select! {
                () = self.has_news.notified() => {}
                _ = changes.next() => {}
                () = tokio::time::sleep_until((started + hold).into()) => {}
            }
        }
    }

    /// Keeps `pieces` for the member to fetch, and returns their number.
    pub(super) fn offer(&self, pieces: Pieces) -> u64 {
        let download = self.last_download.fetch_add(1, Ordering::Relaxed) + 1;
        lock(&self.downloads).insert(download, pieces);
        download
    }

    pub(super) async fn fetch(&self, download: u64) -> Option<Bytes> {
        let mut pieces = lock(&self.downloads).remove(&download)?;
        let piece = pieces.next().await.ok()?;
        if !pieces.is_exhausted() {
            lock(&self.downloads).insert(download, pieces);
        }
        Some(piece)
    }

    fn concerns(&self, origin: Origin, kind: &EventKind) -> bool {
        match kind {
            EventKind::Message { clients, .. } => clients.iter().any(|client| client.origin == origin),
            EventKind::Served(client, _)
            | EventKind::Requeue(client)
            | EventKind::Moved(client, _)
            | EventKind::Dropped(client) => client.origin == origin,
            EventKind::Offered(offered_to) => *offered_to == origin,
            EventKind::Changed(..) | EventKind::Flushed => self.change_reports.get().is_some(),
        }
    }
}

impl Listener for Session {
    fn on_events(&self, _: usize, events: &[Event]) {
        let Some(origin) = self.opened.origin else { return };
        // Under one lock, so that a poll takes all changes of a batch together.
        let mut locked = None;
        for event in events.iter().filter(|event| self.concerns(origin, &event.kind)) {
            let backlog = locked.get_or_insert_with(|| lock(&self.backlog));
            backlog.has_gap |= backlog.events.len() > BACKLOG_BYTES_MAX;
            if !backlog.has_gap {
                event.encode(&mut backlog.events);
                backlog.count += 1;
            }
        }
        if locked.take().is_some() {
            self.has_news.notify_one();
        }
    }

    fn on_gap(&self, _: usize) {
        lock(&self.backlog).has_gap |= self.opened.origin.is_some();
        self.has_news.notify_one();
    }
}
