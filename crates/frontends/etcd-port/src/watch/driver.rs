//! The task of one watch stream: handles the client's requests, and replays history for lagging watchers.

use std::sync::Arc;

use bytes::Bytes;
use etcd_machine::{AuthStatus, EventsError, Need, ReadLimit, Revision, WatchedRange};
use etcd_proto::etcdserverpb as pb;
use tonic::{Code, Status, Streaming};

use super::replay::Replay;
use crate::auth;
use crate::call::Call;
use crate::context::ServerContext;
use crate::errors;
use crate::method::Method;
use crate::metrics::Sender;
use crate::watch_hub::frame::Frame;
use crate::watch_hub::index::Target;
use crate::watch_hub::page_cache::{Page, PageKey};
use crate::watch_hub::queue::Queue;
use crate::watch_hub::ranges::{End, KeyRange};
use crate::watch_hub::watcher::{WatchFilter, Watcher};
use crate::watch_hub::watcher_table::WatcherTable;
use pb::watch_create_request::FilterType;
use pb::watch_request::RequestUnion;

sim_hooks::knob! {
    /// Events read from history at once. A page is whole revisions, so it may hold more.
    const PAGE_EVENTS: usize = 256, simulated: 1..=8;
}

/// The events of one revision may always take this much memory, however short the member is of it.
const REVISION_BYTES_MIN: usize = 16 << 20;

/// Why a watcher is cancelled whose events of one revision take more than the member can spare.
const TOO_LARGE: &str = "the events of one revision are too large for the member's memory";

/// From the first key on; and, as a range's end, up to the last.
const ALL: &[u8] = b"\0";

/// The id in responses that belong to no watcher.
const NO_WATCHER: i64 = -1;

/// One stream's side that listens and catches up.
pub(super) struct Driver {
    context: Arc<ServerContext>,
    queue: Arc<Queue>,
    watchers: WatcherTable,
    next_id: i64,
    call: Call,
    /// What users and roles were when it was last looked up what the client may see.
    rights: AuthStatus,
}

impl Driver {
    pub(super) fn new(context: Arc<ServerContext>, queue: Arc<Queue>, call: Call) -> Driver {
        let rights = context.auth_status();
        Driver { context, queue, watchers: WatcherTable::default(), next_id: 0, call, rights }
    }

    /// Serves the stream until its client is gone, no leader is known for too long (if that matters to the
    /// client), or the server stops or is replaced. A client that has nothing more to ask still gets its events.
    pub(super) async fn run(mut self, mut requests: Streaming<pb::WatchRequest>, requires_leader: bool) {
        let context = self.context.clone();
        let mut ticks = tokio::time::interval(context.config.watch_progress_interval);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        ticks.reset();
        let interrupted = context.interrupted(context.freshness(requires_leader));
        let caller = self.call.caller.clone();
        let lapsed = crate::cut_off::lapsed(&context, Method::Watch, &caller);
        tokio::pin!(interrupted, lapsed);
        let mut asking = true;
        while !self.queue.is_abandoned() {
            if let Err(status) = self.renew_rights() {
                return self.queue.end(Err(status));
            }
            let room = self.queue.has_room();
            let wants_history = self.queue.wants_history();
            tokio::select! {
                biased;
                status = &mut interrupted => return self.queue.end(Err(status)),
                status = &mut lapsed => return self.queue.end(Err(status)),
                request = requests.message(), if asking && room => match request {
                    Ok(Some(request)) => self.handle(request).await,
                    Ok(None) => asking = false,
                    Err(status) => return self.queue.end(Err(status)),
                },
                _ = ticks.tick() => self.tick(),
                () = self.queue.changed.notified() => {}
                () = std::future::ready(()), if wants_history => {
                    if let Err(status) = self.catch_up().await {
                        return self.queue.end(Err(status));
                    }
                    // This branch is always ready, and a cached page or a compaction is found without waiting.
                    tokio::task::yield_now().await;
                }
            }
        }
    }

    async fn handle(&mut self, request: pb::WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => self.create(create),
            Some(RequestUnion::CancelRequest(cancel)) => self.cancel(cancel.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => self.progress().await,
            None => {}
        }
    }

    fn create(&mut self, request: pb::WatchCreateRequest) {
        self.context.metrics.rpcs.watches.add(1);
        let revision = self.context.handle.published_revision();
        let (asked_id, start) = (request.watch_id, request.start_revision);
        if start < 0 {
            return self.refuse(revision, errors::COMPACTED.1);
        }
        let key = if request.key.is_empty() { ALL } else { &request.key[..] };
        if let Err(status) = self.permit(key, &request.range_end) {
            auth::note_denial(&self.context, Method::Watch, self.call.peer, &self.call.caller, &status);
            return self.refuse(revision, &reason(&status));
        }
        let (filter, watch_id) = match filter(request) {
            Err(reason) => return self.refuse(revision, reason),
            Ok(_) if self.watchers.get(asked_id).is_some() && asked_id != 0 => {
                return self.refuse(revision, errors::WATCH_ID_TAKEN);
            }
            Ok(filter) => (filter, self.choose_id(asked_id)),
        };
        // Before any event of the watcher: the hub and the driver put those into the same queue.
        self.queue.push(Frame { watch_id, revision, created: true, ..Frame::default() });
        let next = if start == 0 { revision + 1 } else { start };
        self.watchers.insert(Watcher::new(&self.queue, watch_id, filter, start));
        self.advance(watch_id, next, revision);
        self.context.metrics.watchers.add(1);
        self.queue.set_watchers(self.watchers.len());
    }

    fn permit(&self, key: &[u8], range_end: &[u8]) -> Result<(), Status> {
        if !self.context.auth_status().enabled {
            return Ok(());
        }
        if let Some(status) = &self.call.auth_error {
            return Err(status.clone());
        }
        self.context
            .reader_by(&self.call.caller)
            .permit(&[Need::Read(key, range_end)])
            .map_err(errors::of_read)
    }

    /// After a change of users or roles, cancels the watchers whose keys the client may no longer read (`NoEventAfterRevocation`).
    /// If the client's credentials are no longer valid, the stream ends as unavailable, so that the client logs in again and resumes.
    fn renew_rights(&mut self) -> Result<(), Status> {
        let now = self.context.auth_status();
        if std::mem::replace(&mut self.rights, now) == now {
            return Ok(());
        }
        let mut lost = Vec::new();
        for watcher in self.watchers.iter() {
            let (key, range_end) = bounds(&watcher.filter.target);
            match self.permit(key, range_end) {
                Ok(()) => {}
                Err(status) if status.code() == Code::PermissionDenied => {
                    lost.push((watcher.watch_id, reason(&status)));
                }
                Err(status) => return Err(Status::unavailable(status.message())),
            }
        }
        let revision = self.context.handle.published_revision();
        for (watch_id, cancel_reason) in lost {
            self.forget(watch_id);
            self.queue.push(Frame { watch_id, revision, canceled: true, cancel_reason, ..Frame::default() });
        }
        Ok(())
    }

    fn choose_id(&mut self, asked: i64) -> i64 {
        if asked != 0 {
            return asked;
        }
        while self.watchers.get(self.next_id).is_some() {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    fn refuse(&self, revision: Revision, reason: &str) {
        self.queue.push(Frame {
            watch_id: NO_WATCHER,
            revision,
            created: true,
            canceled: true,
            cancel_reason: reason.to_owned(),
            ..Frame::default()
        });
    }

    /// Makes a watcher live, or notes that it must read history from `next` on.
    fn go_live(&self, watcher: &Arc<Watcher>, next: Revision) {
        // Only then register: from that moment on the hub may note anew that the watcher lags.
        self.queue.caught_up(watcher.watch_id);
        if !self.context.hub.register(watcher, next, self.rights.revision) {
            self.queue.lag(watcher.watch_id, next);
        }
    }

    fn cancel(&mut self, watch_id: i64) {
        if self.forget(watch_id) {
            let revision = self.context.handle.published_revision();
            self.queue.push(Frame { watch_id, revision, canceled: true, ..Frame::default() });
        }
    }

    fn forget(&mut self, watch_id: i64) -> bool {
        let Some(watcher) = self.watchers.remove(watch_id) else { return false };
        self.context.hub.unregister(&watcher);
        self.queue.caught_up(watch_id);
        self.queue.set_watchers(self.watchers.len());
        self.context.metrics.watchers.subtract(1);
        true
    }

    fn tick(&self) {
        self.context.hub.tick_progress(self.watchers.iter());
    }

    /// Answers only if every watcher of the stream is live; else the client asks again.
    async fn progress(&self) {
        if self.watchers.len() == 0 || self.queue.has_lagging() {
            return;
        }
        tokio::select! {
            () = self.context.hub.reached(self.context.handle.revision()) => {}
            () = self.context.stopped() => return,
        }
        self.context.hub.progress_of_all(&self.queue, self.watchers.iter());
    }

    /// Reads one page of history for all watchers that are behind.
    ///
    /// # Errors
    /// The state cannot be read, as while a checkpoint replaces it. The stream must end, so that its client resumes elsewhere or later.
    async fn catch_up(&mut self) -> Result<(), Status> {
        let mut behind: Vec<(i64, Revision)> = self.queue.lagging().into_iter().collect();
        let Some(from) = behind.iter().map(|(_, next)| *next).min() else { return Ok(()) };
        let (page, upto) = loop {
            match self.read(&behind, from).await {
                // It may be too large only for watchers that are past it.
                Ok((page, _))
                    if page.too_large_at.is_some() && behind.iter().any(|(_, next)| *next > page.next) =>
                {
                    behind.retain(|(_, next)| *next <= page.next);
                }
                Ok(read) => break read,
                Err(EventsError::Compacted { compacted, .. }) => {
                    sim_hooks::reached!("a watcher's history has been compacted");
                    self.cancel_compacted(&behind, compacted);
                    return Ok(());
                }
                Err(EventsError::Read(error)) => return Err(errors::of_read(error)),
            }
        };
        if self.context.auth_status() != self.rights {
            return Ok(()); // the page may hold events that the client may no longer read
        }
        behind.retain(|(watch_id, _)| self.watchers.get(*watch_id).is_some());
        let filters =
            behind.iter().filter_map(|(id, next)| Some((*id, *next, &self.watchers.get(*id)?.filter)));
        self.queue
            .push_history(Replay::new(filters, self.context.config.receive_bytes_max()).run(&page, upto));
        for (watch_id, next) in behind {
            if page.too_large_at.as_ref().is_some_and(|key| self.watches(watch_id, key)) {
                // As after a compaction, so that the client lists its keys again.
                budget::memory::refuse_buffer("an etcd watch response");
                self.cancel_below(watch_id, page.next + 1, TOO_LARGE);
            } else {
                self.advance(watch_id, next.max(page.next), upto);
            }
        }
        Ok(())
    }

    fn watches(&self, watch_id: i64, key: &[u8]) -> bool {
        self.watchers.get(watch_id).is_some_and(|watcher| watched_range(&watcher.filter).keys.contains(key))
    }

    /// A page, and the store's revision.
    async fn read(
        &self,
        behind: &[(i64, Revision)],
        from: Revision,
    ) -> Result<(Arc<Page>, Revision), EventsError> {
        let watchers = behind.iter().filter_map(|(id, _)| self.watchers.get(*id));
        let ranges = watchers.map(|watcher| watched_range(&watcher.filter)).collect();
        // The events are held twice while they are encoded, and about eight times on their way through the JSON gateway.
        let bytes = (budget::memory::buffer_bytes_max() / 4).max(REVISION_BYTES_MIN);
        let reader = self.context.own_reader().clone().within(ReadLimit { bytes, ..ReadLimit::NONE });
        let place = PageKey { ranges, from, compacted: reader.compact_revision()? };
        let read = move |at: &PageKey, upto| reader.events_of(&at.ranges, at.from, upto, PAGE_EVENTS.get());
        self.context.pages.at(place, || self.context.handle.revision(), read).await
    }

    /// This watcher needs nothing below `next`. Up to `upto` is history, whether the hub has been shown it or not.
    fn advance(&self, watch_id: i64, next: Revision, upto: Revision) {
        match self.watchers.get(watch_id) {
            Some(_) if next <= upto => self.queue.lag(watch_id, next),
            Some(watcher) => self.go_live(watcher, next),
            None => {}
        }
    }

    fn cancel_compacted(&mut self, behind: &[(i64, Revision)], compacted: Revision) {
        for (watch_id, _) in behind.iter().filter(|(_, next)| *next < compacted) {
            self.context.metrics.rpcs.watch_compacted(&Sender::new(self.call.peer, self.call.caller.clone()));
            self.cancel_below(*watch_id, compacted, "");
        }
    }

    /// Ends a watcher that cannot be given the events below a revision.
    fn cancel_below(&mut self, watch_id: i64, compact_revision: Revision, reason: &str) {
        self.forget(watch_id);
        let cancel_reason = reason.to_owned();
        self.queue.push(Frame {
            watch_id,
            canceled: true,
            compact_revision,
            cancel_reason,
            ..Frame::default()
        });
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.watchers.iter().for_each(|watcher| self.context.hub.unregister(watcher));
        self.context.metrics.watchers.subtract(self.watchers.len() as u64);
        self.queue.end(Err(Status::from(errors::STOPPED)));
    }
}

/// What a request asks for; the text of etcd's refusal if it makes no sense.
fn filter(request: pb::WatchCreateRequest) -> Result<WatchFilter, &'static str> {
    let filters = |filter: FilterType| request.filters.contains(&i32::from(filter));
    Ok(WatchFilter {
        target: target(&request.key, &request.range_end)?,
        no_put: filters(FilterType::Noput),
        no_delete: filters(FilterType::Nodelete),
        prev_kv: request.prev_kv,
        fragment: request.fragment,
        progress_notify: request.progress_notify,
    })
}

/// The strings are copied: they would keep the whole buffer that they were received in.
fn target(key: &[u8], range_end: &[u8]) -> Result<Target, &'static str> {
    let key = if key.is_empty() { ALL } else { key };
    let end = match range_end {
        [] => return Ok(Target::Key(key.into())),
        [0] => End::Never,
        end if end <= key => return Err(errors::WATCH_RANGE_EMPTY),
        end => End::Before(Bytes::copy_from_slice(end)),
    };
    Ok(Target::Range(Box::new(KeyRange { start: Bytes::copy_from_slice(key), end })))
}

/// Key and range end, as requests spell them.
fn bounds(target: &Target) -> (&[u8], &[u8]) {
    match target {
        Target::Key(key) => (key, b""),
        Target::Range(range) => match &range.end {
            End::Before(end) => (&range.start, end),
            End::Never => (&range.start, ALL),
        },
    }
}

fn watched_range(filter: &WatchFilter) -> WatchedRange {
    let (key, range_end) = bounds(&filter.target);
    let keys = etcd_machine::KeyRange::new(&Bytes::copy_from_slice(key), &Bytes::copy_from_slice(range_end));
    WatchedRange { keys, prev_kv: filter.prev_kv }
}

/// Why a watcher is not there, or not any more: the whole text of a gRPC error, as in etcd.
fn reason(status: &Status) -> String {
    format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
}

/// A range to watch is spelled as it was asked for, an empty key apart.
#[cfg(development)]
pub(crate) fn fuzzing(request: pb::WatchRequest) {
    let Some(RequestUnion::CreateRequest(request)) = request.request_union else { return };
    let (key, range_end) = (request.key.clone(), request.range_end.clone());
    if let Ok(filter) = filter(request) {
        let key = if key.is_empty() { ALL } else { &key[..] };
        assert_eq!(bounds(&filter.target), (key, &range_end[..]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// etcd-api.md §4.5: an empty key is "\0", `range_end` as for Range, an empty range is refused.
    #[test]
    fn ranges_are_read_as_etcd_reads_them() {
        assert_eq!(target(b"", b""), Ok(Target::Key([0].into())));
        assert_eq!(target(b"b", b"a"), Err(errors::WATCH_RANGE_EMPTY));
        assert_eq!(target(b"a", b"a"), Err(errors::WATCH_RANGE_EMPTY));
        for (key, end) in [("a", ""), ("a", "\0"), ("a", "b"), ("\0", "\0")] {
            let spelled = (key.as_bytes(), end.as_bytes());
            assert_eq!(bounds(&target(spelled.0, spelled.1).unwrap()), spelled);
        }
    }
}
