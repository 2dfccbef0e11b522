//! The send queue of one watch stream, and the list of its lagging watchers.
//!
//! The hub puts live events in, the stream's driver everything else, the gRPC stream takes out. A full queue
//! refuses live events: their watcher lags then, and keeps only the revision to resume from (`BoundedWatchMemory`).

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use etcd_machine::Revision;
use tokio::sync::Notify;
use tokio_stream::Stream;
use tonic::Status;
use types::sync::lock;

use super::frame::{Frame, on_the_wire};
use crate::metrics::Metrics;

sim_hooks::knob! {
    /// Bytes of events that may wait, an event for many watchers of the stream counted once.
    const BYTES_MAX: usize = 4 << 20, simulated: 256..=4096;
}

/// Responses that may wait, for each watcher of the stream and besides. Those that were joined count each.
const FRAMES_PER_WATCHER: usize = 4;
const FRAMES_BASE: usize = 1024;

/// Where so many responses wait, a watcher's next revision joins the last one if that is its own, up to about so many bytes. So does
/// etcd send to a watcher that is behind.
const JOINED_BEHIND: usize = 4;
const JOINED_BYTES: usize = 32 << 10;

/// See the module's description.
#[derive(Debug)]
pub(crate) struct Queue {
    state: Mutex<State>,
    /// Tells the driver that there is room again, that history is taken, that a watcher lags, or that the client is gone.
    pub(crate) changed: Notify,
    pub(crate) metrics: Arc<Metrics>,
}

#[derive(Debug, Default)]
struct State {
    frames: VecDeque<Queued>,
    /// Sums over `frames`.
    responses: usize,
    bytes: usize,
    /// How many of `frames` must be taken until none of history is among them.
    history: usize,
    watchers: usize,
    /// Where each watcher that is behind goes on.
    lagging: BTreeMap<i64, Revision>,
    /// How the stream ends once the frames are sent.
    end: Option<Result<(), Status>>,
    /// The client is gone.
    abandoned: bool,
    waker: Option<Waker>,
}

#[derive(Debug)]
struct Queued {
    frame: Frame,
    /// How many it was joined of.
    responses: usize,
    /// Of its events; none for those that are counted with the frame before.
    bytes: usize,
}

impl State {
    fn has_room(&self) -> bool {
        self.bytes < BYTES_MAX.get() && self.responses < FRAMES_BASE + FRAMES_PER_WATCHER * self.watchers
    }

    /// Whether there is so little left that the driver should put more in.
    fn runs_low(&self) -> bool {
        self.bytes < BYTES_MAX.get() / 2 && self.responses <= FRAMES_BASE / 2
    }

    /// Returns who must be woken for it.
    #[must_use]
    fn push(&mut self, frame: Frame) -> Option<Waker> {
        let shared = match (self.frames.back().and_then(|last| last.frame.events.last()), frame.events.last())
        {
            (Some(last), Some(this)) => last.as_ptr() == this.as_ptr(),
            _ => false,
        };
        let bytes = if shared { 0 } else { frame.event_bytes() };
        self.responses += 1;
        self.bytes += bytes;
        self.frames.push_back(Queued { frame, responses: 1, bytes });
        self.waker.take()
    }

    /// Whether a watcher's next revision should join the last response.
    fn should_join(&self, watch_id: i64) -> bool {
        let takes_more =
            |last: &Queued| last.frame.watch_id == watch_id && (1..JOINED_BYTES).contains(&last.bytes);
        self.frames.len() >= JOINED_BEHIND && self.frames.back().is_some_and(takes_more)
    }

    /// Adds a revision's events to the last response, and returns how many they were. Nobody must be woken: who sends was when that
    /// response came.
    fn join(&mut self, revision: Revision, events: impl Iterator<Item = Bytes>) -> usize {
        let last = self.frames.back_mut().expect("a response to join");
        let before = last.frame.events.len();
        last.frame.events.extend(events);
        last.frame.revision = revision;
        let joined = &last.frame.events[before..];
        let bytes: usize = joined.iter().map(on_the_wire).sum();
        (last.responses, last.bytes) = (last.responses + 1, last.bytes + bytes);
        (self.responses, self.bytes) = (self.responses + 1, self.bytes + bytes);
        joined.len()
    }
}

impl Queue {
    pub(crate) fn new(metrics: Arc<Metrics>) -> Arc<Queue> {
        metrics.watch_streams.add(1);
        Arc::new(Queue { state: Mutex::default(), changed: Notify::new(), metrics })
    }

    /// Puts in what does not wait for room: there is at most one for each request that was taken.
    pub(crate) fn push(&self, frame: Frame) {
        self.metrics.events_sent.add(frame.events.len() as u64);
        if let Some(waker) = self.state().push(frame) {
            waker.wake();
        }
    }

    /// Puts in the responses of a page of history.
    pub(crate) fn push_history(&self, frames: Vec<Frame>) {
        for frame in frames {
            self.push(frame);
            let mut state = self.state();
            state.history = state.frames.len();
        }
    }

    /// Whether a watcher is behind, and all history that was read for it has left the queue.
    pub(crate) fn wants_history(&self) -> bool {
        let state = self.state();
        !state.lagging.is_empty() && state.history == 0 && state.has_room()
    }

    /// Puts in a watcher's live events of one revision, in fragments of `fragment_bytes` if it wants any; if there is no room the
    /// watcher lags from there on. Returns whether they were taken. Who sends them is added to `waiting`, and left asleep.
    pub(crate) fn offer(
        &self,
        watch_id: i64,
        revision: Revision,
        events: impl Iterator<Item = Bytes>,
        fragment_bytes: Option<usize>,
        waiting: &mut Vec<Waker>,
    ) -> bool {
        let mut state = self.state();
        if !state.has_room() {
            self.mark_lagging(&mut state, watch_id, revision);
            return false;
        }
        if fragment_bytes.is_none() && state.should_join(watch_id) {
            self.metrics.events_sent.add(state.join(revision, events) as u64);
            return true;
        }
        let frame = Frame::of_events(watch_id, revision, events.collect());
        self.metrics.events_sent.add(frame.events.len() as u64);
        match fragment_bytes {
            None => waiting.extend(state.push(frame)),
            Some(bytes) => waiting.extend(frame.fragments(bytes).into_iter().filter_map(|it| state.push(it))),
        }
        true
    }

    /// Notes that a watcher must read history from revision `next` on.
    pub(crate) fn lag(&self, watch_id: i64, next: Revision) {
        self.mark_lagging(&mut self.state(), watch_id, next);
    }

    fn mark_lagging(&self, state: &mut State, watch_id: i64, next: Revision) {
        if state.lagging.insert(watch_id, next).is_none() {
            self.metrics.slow_watchers.add(1);
        }
        self.changed.notify_one();
        if let Some(waker) = state.waker.take() {
            waker.wake(); // who waits without a driver
        }
    }

    /// A watcher is no longer behind, or no longer there.
    pub(crate) fn caught_up(&self, watch_id: i64) {
        if self.state().lagging.remove(&watch_id).is_some() {
            self.metrics.slow_watchers.subtract(1);
        }
    }

    /// Where each watcher that is behind goes on.
    pub(crate) fn lagging(&self) -> BTreeMap<i64, Revision> {
        self.state().lagging.clone()
    }

    pub(crate) fn has_lagging(&self) -> bool {
        !self.state().lagging.is_empty()
    }

    pub(crate) fn has_room(&self) -> bool {
        self.state().has_room()
    }

    pub(crate) fn set_watchers(&self, watchers: usize) {
        self.state().watchers = watchers;
    }

    /// Ends the stream after what waits.
    pub(crate) fn end(&self, result: Result<(), Status>) {
        let mut state = self.state();
        state.end.get_or_insert(result);
        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
    }

    /// Whether the client is gone.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.state().abandoned
    }

    /// Takes everything out, for those who only want to know that something happened. Returns whether the
    /// hub had given up on a watcher.
    pub(crate) fn clear(&self) -> bool {
        let mut state = self.state();
        state.frames.clear();
        (state.responses, state.bytes, state.history) = (0, 0, 0);
        let lagged = std::mem::take(&mut state.lagging).len();
        self.metrics.slow_watchers.subtract(lagged as u64);
        lagged > 0
    }

    /// What the client is sent.
    pub(crate) fn output(self: Arc<Queue>) -> Output {
        Output { queue: self }
    }

    /// Becomes ready when there is something in the queue.
    pub(crate) async fn filled(&self) {
        std::future::poll_fn(|cx| {
            let mut state = self.state();
            if !state.frames.is_empty() || !state.lagging.is_empty() || state.end.is_some() {
                return Poll::Ready(());
            }
            state.waker = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        let lagging = self.state().lagging.len();
        self.metrics.slow_watchers.subtract(lagging as u64);
        self.metrics.watch_streams.subtract(1);
    }
}

/// The taking end of a queue; dropping it tells the driver that the client is gone.
#[derive(Debug)]
pub(crate) struct Output {
    queue: Arc<Queue>,
}

impl Stream for Output {
    type Item = Result<Frame, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut state = self.queue.state();
        let had_low = state.runs_low();
        if let Some(Queued { frame, responses, bytes }) = state.frames.pop_front() {
            state.responses -= responses;
            state.bytes -= bytes;
            let was_last_of_history = state.history == 1;
            state.history = state.history.saturating_sub(1);
            if was_last_of_history || (!had_low && state.runs_low()) {
                self.queue.changed.notify_one();
            }
            return Poll::Ready(Some(Ok(frame)));
        }
        state.frames.shrink_to(FRAMES_BASE);
        match state.end.take() {
            Some(result) => {
                state.end = Some(Ok(()));
                Poll::Ready(result.err().map(Err))
            }
            None => {
                state.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        self.queue.state().abandoned = true;
        self.queue.changed.notify_one();
    }
}
