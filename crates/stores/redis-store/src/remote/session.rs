//! What a host keeps for one member that uses its replica: the events that were not fetched yet, and downloads.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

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

/// A reply of which nothing is fetched for this long is dropped. Its client has left.
const REPLY_IDLE_MAX: Duration = Duration::from_secs(60);

pub(super) struct Session {
    pub(super) opened: Open,
    pub(super) shard: Shard,
    backlog: Mutex<Backlog>,
    has_news: Notify,
    change_reports: OnceLock<ChangeReports>,
    /// A reply has the time of its last use. An export has none, since it goes at the pace of its reader.
    downloads: Mutex<BTreeMap<u64, (Pieces, Option<Instant>)>>,
    last_download: AtomicU64,
}

struct Backlog {
    events: Vec<u8>,
    /// Of all events since the session was opened.
    count: u64,
    has_gap: bool,
    last_poll: Instant,
    /// The last poll took events. The next one shows that they have arrived.
    awaits_poll: bool,
    running_requests: usize,
    /// No further request is run.
    is_draining: bool,
}

/// Counts a request as running, until it is dropped.
pub(super) struct Running<'a>(&'a Session);

impl Backlog {
    fn new() -> Backlog {
        Backlog {
            events: Vec::new(),
            count: 0,
            has_gap: false,
            last_poll: Instant::now(),
            awaits_poll: false,
            running_requests: 0,
            is_draining: false,
        }
    }

    /// The events for a poll. `None` ends the session.
    fn take(&mut self) -> Option<Bytes> {
        self.awaits_poll = false;
        if self.has_gap || self.is_drained() {
            return None;
        }
        self.awaits_poll = !self.events.is_empty();
        Some(std::mem::take(&mut self.events).into())
    }

    fn is_drained(&self) -> bool {
        let has_delivered = self.has_gap || (self.events.is_empty() && !self.awaits_poll);
        self.is_draining && self.running_requests == 0 && has_delivered
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let mut backlog = lock(&self.0.backlog);
        backlog.running_requests -= 1;
        if backlog.is_draining {
            self.0.has_news.notify_one();
        }
    }
}

impl Session {
    pub(super) fn open(opened: Open, shard: Shard) -> Arc<Session> {
        let session = Arc::new(Session {
            opened,
            shard,
            backlog: Mutex::new(Backlog::new()),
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

    /// `None` once the session drains.
    pub(super) fn begin_request(&self) -> Option<Running<'_>> {
        let mut backlog = lock(&self.backlog);
        if backlog.is_draining {
            return None;
        }
        backlog.running_requests += 1;
        Some(Running(self))
    }

    pub(super) fn begin_drain(&self) {
        lock(&self.backlog).is_draining = true;
        self.has_news.notify_one();
    }

    pub(super) fn is_drained(&self) -> bool {
        lock(&self.backlog).is_drained()
    }

    /// How many events there have been. After a gap it is a number that the member never reaches.
    pub(super) fn event_count(&self) -> u64 {
        let backlog = lock(&self.backlog);
        backlog.count + u64::from(backlog.has_gap)
    }

    /// Waits for events or another leader. `None` if events were missed, or the session is drained.
    pub(super) async fn poll(&self, keyspaces: &Keyspaces, known: Leadership) -> Option<Polled> {
        let (started, hold, mut changes) = (Instant::now(), keyspaces.scaled(POLL_HOLD), keyspaces.changes());
        loop {
            let events = {
                let mut backlog = lock(&self.backlog);
                backlog.last_poll = started;
                backlog.take()?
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
    pub(super) fn offer(&self, pieces: Pieces, used_at: Option<Instant>) -> u64 {
        let download = self.last_download.fetch_add(1, Ordering::Relaxed) + 1;
        lock(&self.downloads).insert(download, (pieces, used_at));
        download
    }

    pub(super) fn drop_unwanted_replies(&self) {
        lock(&self.downloads)
            .retain(|_, (_, used_at)| used_at.is_none_or(|at| at.elapsed() < REPLY_IDLE_MAX));
    }

    pub(super) async fn fetch(&self, download: u64) -> Option<Bytes> {
        let (mut pieces, used_at) = lock(&self.downloads).remove(&download)?;
        let piece = pieces.next().await.ok()?;
        if !pieces.is_exhausted() {
            lock(&self.downloads).insert(download, (pieces, used_at.map(|_| Instant::now())));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_is_drained_only_after_the_events_of_its_last_request_have_arrived() {
        let mut backlog = Backlog { running_requests: 1, is_draining: true, ..Backlog::new() };
        assert_eq!(backlog.take(), Some(Bytes::new()));

        backlog.events.extend(b"served");
        backlog.running_requests = 0;
        assert!(!backlog.is_drained());
        assert_eq!(backlog.take().unwrap(), "served");
        assert!(!backlog.is_drained());

        assert_eq!(backlog.take(), None);
        assert!(backlog.is_drained());
    }
}
