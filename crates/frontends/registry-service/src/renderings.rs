//! Renders the answer to a query once for all who ask it, and a large one away from the threads that serve sockets.
//!
//! ```text
//!   equal queries ──▶ take turns at one slot ─┬─ its rendering is recent enough ──▶ share its bytes
//!                                             └─ render the latest rows, which serves all who wait behind
//! ```
//!
//! Invariants:
//! - NeverOlder  A caller gets a rendering at or after the index that it has seen, and is told that rendering's index.
//! - SameRights  A [`Query`] holds all that the answer depends on besides the rows, including the rights that hide any of them.
//! - OneHistory  Rows that are loaded anew come with new [`Renderings`], since their indexes may repeat earlier ones.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use budget::memory::{buffer_bytes_max, counted};
use bytes::Bytes;
use etcd_machine::Revision;
use serde::Serialize;
use service_kit::ApiError;
use sim_hooks::{knob, planted, reached};
use tokio::time::Instant;
use types::sync::lock;

use crate::handle::Registry;
use crate::state::State;
use crate::watchers::Topic;

/// A rendering that nobody has asked for is dropped after one to two such periods.
const KEPT_FOR: Duration = Duration::from_secs(5);

/// What a kept rendering takes besides its query and its body.
const OVERHEAD_BYTES: usize = 512;

knob! {
    /// A longer answer is rendered away from the threads that serve sockets.
    const QUICK_BYTES_MAX: usize = 32 << 10, simulated: 0..=2_048;
    /// Beyond this, a rendering serves only the callers that already wait for it.
    const KEPT_BYTES_MAX: usize = 64 << 20, simulated: 0..=8_192;
}

/// Writes an answer's body.
pub(crate) type Render = Box<dyn FnOnce(&State) -> Result<Vec<u8>, ApiError> + Send>;

/// What callers must agree in to share an answer (SameRights).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Query {
    pub text: String,
    /// Encoded; `None` if they hide nothing.
    pub rights: Option<Bytes>,
}

/// The body of an answer, as of an index.
#[derive(Clone, Debug)]
pub(crate) struct Rendering {
    pub index: Revision,
    pub body: Bytes,
}

/// The work of one rendering.
pub(crate) struct Job {
    pub is_quick: bool,
    pub run: Box<dyn FnOnce() -> Result<Rendering, ApiError> + Send>,
}

/// The last rendering of each recent query. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Renderings(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    entries: HashMap<Query, Entry>,
    /// The sum of the entries' `bytes`.
    bytes: usize,
    has_sweeper: bool,
}

#[derive(Debug)]
struct Entry {
    slot: Slot,
    bytes: usize,
    used_at: Instant,
}

/// The rendering task holds the lock. So one query has one rendering under way, however fast its rows change.
type Slot = Arc<tokio::sync::Mutex<Option<Rendering>>>;

/// One caller's use of an entry, until it is dropped.
struct Visit<'a> {
    renderings: &'a Renderings,
    query: Query,
    slot: Slot,
}

impl Registry {
    /// The answer to a query that depends only on the rows of `topic`, as of `state` or later.
    pub(crate) async fn render(
        &self,
        state: Arc<State>,
        topic: Topic,
        query: Query,
        render: Render,
    ) -> Result<Rendering, ApiError> {
        let renderings = state.renderings.clone();
        let seen = topic.index(&state);
        let job = move || {
            let latest =
                self.loaded().filter(|latest| Arc::ptr_eq(&latest.renderings.0, &state.renderings.0));
            let state = latest.unwrap_or(state);
            Job {
                is_quick: topic.bytes(&state) <= QUICK_BYTES_MAX.get(),
                run: Box::new(move || Ok(Rendering::new(topic.index(&state), render(&state)?))),
            }
        };
        renderings.share(self, query, seen, job).await
    }
}

impl Rendering {
    pub fn new(index: Revision, mut body: Vec<u8>) -> Rendering {
        body.shrink_to_fit();
        Rendering { index, body: counted(body.into()) }
    }
}

impl Renderings {
    /// A rendering at or after the index `seen`. If there is none, `job` must make one. A job that has begun outlives its caller.
    pub async fn share(
        &self,
        registry: &Registry,
        query: Query,
        seen: Revision,
        job: impl FnOnce() -> Job,
    ) -> Result<Rendering, ApiError> {
        planted!(OutdatedRenderingIsShared => let seen = 0);
        let visit = self.visit(query);
        let mut slot = visit.slot.clone().lock_owned().await;
        if let Some(rendering) = slot.as_ref().filter(|rendering| rendering.index >= seen) {
            reached!("a query of the registry shares another's rendering");
            return Ok(rendering.clone());
        }
        registry.stats.renderings.add(1);
        let Job { is_quick, run } = job();
        let (renderings, query) = (self.clone(), visit.query.clone());
        let fill = move || -> Result<Rendering, ApiError> {
            let rendering = run()?;
            lock(&renderings.0).resize(&query, rendering.body.len());
            Ok(slot.insert(rendering).clone())
        };
        if is_quick { fill() } else { registry.long_reads.run(fill).await }
    }

    fn visit(&self, query: Query) -> Visit<'_> {
        let mut table = lock(&self.0);
        if !std::mem::replace(&mut table.has_sweeper, true) {
            serving::spawn(sweep(Arc::downgrade(&self.0)));
        }
        let unrendered = || Entry { slot: Slot::default(), bytes: 0, used_at: Instant::now() };
        let slot = table.entries.entry(query.clone()).or_insert_with(unrendered).slot.clone();
        Visit { renderings: self, query, slot }
    }
}

impl Table {
    fn resize(&mut self, query: &Query, body_bytes: usize) {
        let Some(entry) = self.entries.get_mut(query) else { return };
        let bytes =
            OVERHEAD_BYTES + query.text.len() + query.rights.as_ref().map_or(0, Bytes::len) + body_bytes;
        self.bytes = self.bytes + bytes - std::mem::replace(&mut entry.bytes, bytes);
    }

    fn remove_unused(&mut self, now: Instant) {
        self.entries.retain(|_, entry| Arc::strong_count(&entry.slot) > 1 || now < entry.used_at + KEPT_FOR);
        self.entries.shrink_to_fit();
        self.bytes = self.entries.values().map(|entry| entry.bytes).sum();
    }
}

impl Drop for Visit<'_> {
    fn drop(&mut self) {
        let table = &mut *lock(&self.renderings.0);
        let Some(entry) = table.entries.get_mut(&self.query) else { return };
        entry.used_at = Instant::now();
        // The other reference is the entry's.
        let is_last = Arc::strong_count(&self.slot) == 2;
        if is_last && (entry.bytes == 0 || table.bytes > KEPT_BYTES_MAX.get().min(buffer_bytes_max())) {
            table.bytes -= entry.bytes;
            table.entries.remove(&self.query);
        }
    }
}

/// Runs until the table is empty or gone.
async fn sweep(table: Weak<Mutex<Table>>) {
    loop {
        tokio::time::sleep(KEPT_FOR).await;
        let Some(table) = table.upgrade() else { return };
        let mut table = lock(&table);
        table.remove_unused(Instant::now());
        if table.entries.is_empty() {
            table.has_sweeper = false;
            return;
        }
    }
}

/// A body of Althing's own API, which ends with a line break.
pub(crate) fn json_line(value: &impl Serialize) -> Vec<u8> {
    let mut body = serde_json::to_vec(value).expect("responses have only string keys");
    body.push(b'\n');
    body
}

#[cfg(test)]
mod tests {
    use super::*;

    #[sim_test::test]
    async fn a_rendering_is_kept_while_it_is_used_or_recent_and_fits() {
        let renderings = Renderings::default();
        let query = |text: &str| Query { text: text.to_owned(), rights: None };
        let rendered = |text, bytes| {
            let visit = renderings.visit(query(text));
            lock(&renderings.0).resize(&visit.query, bytes);
            visit
        };
        let count = || lock(&renderings.0).entries.len();

        drop(renderings.visit(query("failed")));
        let waiter = renderings.visit(query("huge"));
        drop(rendered("huge", KEPT_BYTES_MAX.get()));
        assert_eq!(count(), 1);
        drop(waiter);
        assert_eq!(count(), 0);

        drop(rendered("old", 1));
        let _used = rendered("used", 1);
        assert_eq!(count(), 2);
        lock(&renderings.0).remove_unused(Instant::now() + KEPT_FOR);
        assert_eq!(count(), 1);
        assert_eq!(lock(&renderings.0).bytes, OVERHEAD_BYTES + "used".len() + 1);
    }
}
