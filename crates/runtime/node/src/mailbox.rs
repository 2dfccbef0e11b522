//! A worker's inbox: many senders, and one thread at a time that takes everything at once.
//!
//! ```text
//!              post, a deadline ──▶ Queued ──a pool's thread──▶ Running ──▶ Idle, Queued or Finished
//!   Idle ──┤
//!              bring, dispatch ───────────────the sender──────▶ Running
//! ```
//!
//! One lock and at most one wake-up per batch, however many items it holds. These rules prevent deadlocks:
//!
//! - The node's own workers `post`, which never blocks. What they post is bounded by their input.
//! - The reader of a group's own connection uses `post_when_room`, so TCP slows the peer down. Nothing waits for a reader.
//! - Clients `offer`, and are refused at once when the inbox is full.
//! - A sender that brings an item runs the worker if it is idle, because a wake-up takes longer than most work. Such a sender is a *combiner*.
//!   Nobody ever waits for a running worker, so a worker may combine for another.
//! - `OwnerGetsLeftovers`: whatever a combiner leaves in the inbox is queued for the worker's pool, its *owner*.

use std::sync::{Condvar, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use consensus::Lane;
use types::sync::IgnorePoison;

/// Who runs a worker's batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Runner {
    /// A thread of the worker's pool. A sender that names it leaves the batch to that pool.
    Pool,
    /// A sender that others wait for, so it does only work that never blocks.
    Sender,
    /// A sender that may wait for a disk.
    BlockingSender,
}

/// What follows a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// Another one when there are items, or at this deadline.
    Wait(Option<Instant>),
    /// The owner must run the worker, to end it.
    Owner,
    Finished,
}

/// Runs one batch of a worker.
pub(crate) type RunBatch = Box<dyn Fn(Runner) -> Next + Send + Sync>;

/// A worker's pool and timer. Neither method blocks.
pub(crate) trait Owner: Send + Sync {
    /// Has a thread call [`Mailbox::run_queued`], until that returns `false`.
    fn queue(&self);

    /// Has a thread call [`Mailbox::ring`] at this time, instead of the one that was set before.
    fn set_alarm(&self, at: Instant);

    /// Whether the calling thread, which serves many groups in one round, should leave this worker to the pool.
    fn relieves_round(&self) -> bool {
        false
    }
}

/// How many batches a combiner runs in a row. Then it leaves the rest to the owner, because it has work of its own.
const BATCHES_MAX: usize = 4;

/// Deadlines closer than this count as equal: each is computed from two clocks, which are not read at the same instant.
const DEADLINE_TOLERANCE: Duration = Duration::from_micros(50);

/// The inbox of one worker.
pub(crate) struct Mailbox<T> {
    inner: Mutex<Inner<T>>,
    /// There is room, or the worker has finished.
    changed: Condvar,
    worker: OnceLock<Attached>,
    /// Bytes that `post_when_room` lets in before it waits for the worker.
    weight_max: u64,
    /// Items beyond which `offer` refuses.
    items_max: usize,
}

struct Attached {
    run: RunBatch,
    /// Whether the timers' thread may run it.
    never_blocks: bool,
    owner: Box<dyn Owner>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Unstarted,
    Idle,
    Queued,
    Running,
    Finished,
}

#[derive(Debug)]
struct Inner<T> {
    items: Vec<T>,
    weight: u64,
    /// While set, senders on the bulk lane wait in `post_when_room`.
    paused: bool,
    closed: bool,
    state: State,
    /// Whether the current batch has taken the items.
    is_taken: bool,
    /// When the idle worker must run again.
    deadline: Option<Instant>,
    /// When the timer rings. It may be before the deadline, because moving a timer back after every batch would cost more.
    alarm: Option<Instant>,
    senders_sleeping: u32,
}

impl<T> Mailbox<T> {
    /// Creates an inbox that takes `weight_max` bytes from the network, and lets clients fill it up to
    /// `items_max` items.
    pub(crate) fn new(weight_max: u64, items_max: usize) -> Mailbox<T> {
        let inner = Inner {
            items: Vec::new(),
            weight: 0,
            paused: false,
            closed: false,
            state: State::Unstarted,
            is_taken: false,
            deadline: None,
            alarm: None,
            senders_sleeping: 0,
        };
        Mailbox {
            inner: Mutex::new(inner),
            changed: Condvar::new(),
            worker: OnceLock::new(),
            weight_max,
            items_max,
        }
    }

    /// Queues the worker's first batch.
    pub(crate) fn start(&self, run: RunBatch, never_blocks: bool, owner: Box<dyn Owner>) {
        assert!(self.worker.set(Attached { run, never_blocks, owner }).is_ok(), "an inbox has one worker");
        let mut inner = self.lock();
        inner.state = State::Idle;
        self.queue_if_idle(inner);
    }

    /// Adds one item. Never blocks; after `close` the item is dropped.
    pub(crate) fn post(&self, item: T) {
        self.post_all(std::iter::once(item));
    }

    /// Adds items in order, with one wake-up.
    pub(crate) fn post_all(&self, items: impl IntoIterator<Item = T>) {
        let mut inner = self.lock();
        if !inner.closed {
            inner.items.extend(items);
            self.queue_if_idle(inner);
        }
    }

    /// As `post_all`, but it wakes no thread. The caller must [`dispatch`](Mailbox::dispatch) afterwards.
    pub(crate) fn pass(&self, items: impl IntoIterator<Item = T>) {
        let mut inner = self.lock();
        if !inner.closed {
            inner.items.extend(items);
        }
    }

    /// As `post`, but if the worker is idle, `runner` runs the batch.
    pub(crate) fn bring(&self, item: T, runner: Runner) {
        self.bring_all([item], 0, runner);
    }

    /// As `bring`, for items that take `weight` bytes. It never waits for room: far beyond the limit, they are dropped.
    pub(crate) fn bring_all(&self, items: impl IntoIterator<Item = T>, weight: u64, runner: Runner) {
        let mut inner = self.lock();
        if !inner.closed && (weight == 0 || inner.weight / 4 < self.weight_max) {
            inner.weight += weight;
            inner.items.extend(items);
            self.combine(inner, runner);
        }
    }

    /// Adds items that came over `lane` and take `weight` bytes, after waiting until there is room, and for
    /// bulk also until the worker is not pausing. Returns `false` if the inbox is closed.
    pub(crate) fn post_when_room(
        &self,
        lane: Lane,
        items: impl IntoIterator<Item = T>,
        weight: u64,
        runner: Runner,
    ) -> bool {
        let mut inner = self.lock();
        let paused = |inner: &Inner<T>| inner.paused && lane == Lane::Bulk;
        while !inner.closed && (paused(&inner) || inner.weight >= self.weight_max) {
            inner = self.wait(inner);
        }
        if inner.closed {
            return false;
        }
        inner.weight += weight;
        inner.items.extend(items);
        self.combine(inner, runner);
        true
    }

    /// Adds an item if there is room. Returns `true` if no other thread will process it: then [`dispatch`](Mailbox::dispatch) must follow.
    ///
    /// # Errors
    /// If the inbox is full or closed.
    pub(crate) fn offer(&self, item: T) -> Result<bool, Rejected> {
        self.offer_with(|| item)
    }

    /// As [`offer`](Mailbox::offer), but `make_item` is called only if there is room, so that the caller keeps what is rejected.
    ///
    /// # Errors
    /// If the inbox is full or closed.
    pub(crate) fn offer_with(&self, make_item: impl FnOnce() -> T) -> Result<bool, Rejected> {
        let mut inner = self.lock();
        if inner.closed {
            return Err(Rejected::Closed);
        }
        if inner.items.len() >= self.items_max {
            return Err(Rejected::Full);
        }
        // The sender that found it empty dispatches what others add.
        let is_first = inner.items.is_empty() && inner.state == State::Idle;
        inner.items.push(make_item());
        Ok(is_first)
    }

    /// Processes the queued items on this thread, or leaves them to the owner. Returns whether this thread ran the worker.
    pub(crate) fn dispatch(&self, runner: Runner) -> bool {
        let inner = self.lock();
        !inner.items.is_empty() && self.combine(inner, runner)
    }

    /// The runner for a thread that all groups share: a connection's reader, the journal's thread, or the one that dispatches clients'
    /// requests. It asks once for each group that it serves.
    pub(crate) fn runner_in_round(&self) -> Runner {
        match self.worker.get() {
            Some(worker) if worker.owner.relieves_round() => Runner::Pool,
            _ => Runner::Sender,
        }
    }

    /// Runs one batch as the owner. Returns whether the worker is queued again.
    pub(crate) fn run_queued(&self) -> bool {
        let Some(worker) = self.worker.get() else { return false };
        self.lock().state = State::Running;
        let next = (worker.run)(Runner::Pool);
        self.settle(&mut self.lock(), next, worker)
    }

    /// The timer has rung. A worker that never blocks is run at once.
    pub(crate) fn ring(&self) {
        let mut inner = self.lock();
        inner.alarm = None;
        // A worker that is not idle sets its alarm after its batch.
        let (State::Idle, Some(deadline), Some(worker)) = (inner.state, inner.deadline, self.worker.get())
        else {
            return;
        };
        if deadline > Instant::now() {
            set_alarm(&mut inner, worker);
        } else if worker.never_blocks {
            self.combine(inner, Runner::Sender);
        } else {
            self.queue_if_idle(inner);
        }
    }

    #[cfg(test)]
    pub(crate) fn wait_until_idle(&self) {
        while self.lock().state != State::Idle {
            std::thread::yield_now();
        }
    }

    /// Moves everything into `items`, which must be empty. Returns `false` once the inbox is closed and empty.
    pub(crate) fn take_now(&self, items: &mut Vec<T>) -> bool {
        self.swap_out(self.lock(), items)
    }

    /// Moves everything into `items`, which must be empty, if `suits` accepts the whole. Otherwise all is left to the owner.
    pub(crate) fn take_if(&self, items: &mut Vec<T>, suits: impl FnOnce(&[T]) -> bool) {
        let inner = self.lock();
        if suits(&inner.items) {
            self.swap_out(inner, items);
        }
    }

    fn swap_out(&self, mut inner: MutexGuard<'_, Inner<T>>, items: &mut Vec<T>) -> bool {
        std::mem::swap(&mut inner.items, items);
        (inner.weight, inner.is_taken) = (0, true);
        if inner.senders_sleeping > 0 {
            self.changed.notify_all();
        }
        !(inner.closed && items.is_empty())
    }

    /// Pauses or resumes the senders on the bulk lane in `post_when_room`.
    pub(crate) fn pause(&self, paused: bool) {
        let mut inner = self.lock();
        inner.paused = paused;
        if !paused {
            self.changed.notify_all();
        }
    }

    /// Refuses everything from now on. The worker takes what is inside, and then ends.
    pub(crate) fn close(&self) {
        let mut inner = self.lock();
        inner.closed = true;
        self.changed.notify_all();
        self.queue_if_idle(inner);
    }

    /// Closes the inbox, and waits until its worker has ended.
    pub(crate) fn close_and_wait(&self) {
        self.close();
        let mut inner = self.lock();
        while !matches!(inner.state, State::Unstarted | State::Finished) {
            inner = self.wait(inner);
        }
    }

    /// Closes the inbox and drops what is in it. A client that waits for a reply to one of those items sees its channel close.
    pub(crate) fn discard(&self) {
        self.close();
        self.take_now(&mut Vec::new());
    }

    fn queue_if_idle(&self, mut inner: MutexGuard<'_, Inner<T>>) {
        if let (State::Idle, Some(worker)) = (inner.state, self.worker.get()) {
            inner.state = State::Queued;
            drop(inner); // woken with the lock held, the pool's thread would only go back to sleep on it
            worker.owner.queue();
        }
    }

    /// Runs the worker if it is idle, and returns whether it did. A thread that is already running it checks the inbox again before it
    /// stops, so the caller can leave its items to that one.
    fn combine<'a>(&'a self, mut inner: MutexGuard<'a, Inner<T>>, runner: Runner) -> bool {
        let (State::Idle, false, Some(worker)) = (inner.state, runner == Runner::Pool, self.worker.get())
        else {
            self.queue_if_idle(inner);
            return false;
        };
        inner.state = State::Running;
        let mut next = Next::Owner;
        for _ in 0..BATCHES_MAX {
            inner.is_taken = false;
            drop(inner);
            next = (worker.run)(runner);
            inner = self.lock();
            if inner.items.is_empty() || !inner.is_taken || next == Next::Owner {
                break;
            }
        }
        if self.settle(&mut inner, next, worker) {
            drop(inner);
            worker.owner.queue();
        }
        true
    }

    /// Ends a run of the worker. Returns whether it is queued for its owner (`OwnerGetsLeftovers`).
    fn settle(&self, inner: &mut Inner<T>, next: Next, worker: &Attached) -> bool {
        match next {
            Next::Finished => {
                inner.state = State::Finished;
                self.changed.notify_all();
            }
            Next::Wait(deadline) if inner.items.is_empty() && !inner.closed => {
                (inner.state, inner.deadline) = (State::Idle, deadline);
                set_alarm(inner, worker);
            }
            Next::Wait(_) | Next::Owner => inner.state = State::Queued,
        }
        inner.state == State::Queued
    }

    fn wait<'a>(&self, mut inner: MutexGuard<'a, Inner<T>>) -> MutexGuard<'a, Inner<T>> {
        inner.senders_sleeping += 1;
        inner = self.changed.wait(inner).ignore_poison();
        inner.senders_sleeping -= 1;
        inner
    }

    fn lock(&self) -> MutexGuard<'_, Inner<T>> {
        self.inner.lock().ignore_poison()
    }
}

/// Sets the timer to the deadline, unless it rings before that anyway.
fn set_alarm<T>(inner: &mut Inner<T>, worker: &Attached) {
    if let Some(deadline) = inner.deadline
        && inner.alarm.is_none_or(|alarm| deadline + DEADLINE_TOLERANCE < alarm)
    {
        inner.alarm = Some(deadline);
        worker.owner.set_alarm(deadline);
    }
}

/// Why an offer was not taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejected {
    /// The inbox is full.
    Full,
    /// The inbox is closed.
    Closed,
}

#[cfg(test)]
mod tests;
