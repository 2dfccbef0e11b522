//! A thread's inbox: many senders, and one owner that takes everything at once.
//!
//! ```text
//!   post ──────────────┐
//!   post_when_room ──▶ [ items ] ──take──▶ the owner's own Vec (swapped, not copied)
//!   offer ─────────────┘
//! ```
//!
//! One lock and at most one wake-up per batch, however many items it holds. These rules prevent deadlocks:
//!
//! - The node's own threads `post`, which never blocks. What they post is bounded by their input.
//! - Readers of peer connections `post_when_room`, so TCP slows the peer down. Nothing waits for a reader.
//! - Clients `offer`, and are refused at once when the inbox is full.
//! - A sender that finds the owner asleep does its work, if the inbox has a [`Combiner`] and the sender's [`BlockingBudget`]
//!   suffices: a wake-up takes longer than most work. Items that are only `post`ed are left to the owner.
//! - A combiner whose budget also covers the follow-up work uses `pass`, which wakes no thread, and then calls `dispatch`.
//! - `OwnerGetsLeftovers`: the owner is woken for whatever a combiner leaves in the inbox.

use std::sync::{Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use consensus::Lane;

/// Does the owner's work on the queued items, within the caller's budget. Returns when the owner must be
/// awake again, if ever.
pub(crate) type Combiner = Box<dyn Fn(BlockingBudget) -> Option<Instant> + Send + Sync>;

/// How long a thread may block while it does another thread's work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum BlockingBudget {
    /// Only work that never blocks.
    Short,
    /// Also a few keys that may have to be read from a disk ([`crate::inline_apply`]).
    Medium,
    /// Also disk writes and long work.
    Long,
}

/// How many batches a combiner runs in a row. Then it wakes the owner, because it has work of its own.
const BATCHES_MAX: usize = 4;

/// Deadlines closer than this count as equal: each is computed from two clocks, which are not read at the same instant.
const DEADLINE_TOLERANCE: Duration = Duration::from_micros(50);

/// The inbox of one thread.
pub(crate) struct Mailbox<T> {
    inner: Mutex<Inner<T>>,
    ready: Condvar,
    room: Condvar,
    /// The combiner, with the least budget that a sender needs to run it.
    combiner: OnceLock<(BlockingBudget, Combiner)>,
    /// Bytes that `post_when_room` lets in before it waits for the owner.
    weight_max: u64,
    /// Items beyond which `offer` refuses.
    items_max: usize,
}

#[derive(Debug)]
struct Inner<T> {
    items: Vec<T>,
    weight: u64,
    /// While set, senders on the bulk lane wait in `post_when_room`.
    paused: bool,
    closed: bool,
    owner_sleeps: bool,
    /// When the sleeping owner wakes up by itself.
    sleeps_until: Option<Instant>,
    /// The owner must run a batch, and so recompute its deadline, before it sleeps again.
    must_wake: bool,
    /// A combiner is running batches.
    is_combining: bool,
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
            owner_sleeps: false,
            sleeps_until: None,
            must_wake: false,
            is_combining: false,
            senders_sleeping: 0,
        };
        Mailbox {
            inner: Mutex::new(inner),
            ready: Condvar::new(),
            room: Condvar::new(),
            combiner: OnceLock::new(),
            weight_max,
            items_max,
        }
    }

    /// Lets senders with at least the budget `needs` do the owner's work while it sleeps. Only the first call has an effect.
    pub(crate) fn set_combiner(&self, needs: BlockingBudget, combiner: Combiner) {
        self.combiner.set((needs, combiner)).ok(); // or one was set before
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
            self.wake_owner(inner);
        }
    }

    /// As `post_all`, but a sender whose budget suffices does not wake the owner. It must call `dispatch` afterwards.
    pub(crate) fn pass(&self, items: impl IntoIterator<Item = T>, budget: BlockingBudget) {
        let mut inner = self.lock();
        if !inner.closed {
            inner.items.extend(items);
            if self.combiner_for(budget).is_none() {
                self.wake_owner(inner);
            }
        }
    }

    /// As `post`, but if the owner is asleep and `budget` suffices, the caller runs the batch.
    pub(crate) fn bring(&self, item: T, budget: BlockingBudget) {
        let mut inner = self.lock();
        if !inner.closed {
            inner.items.push(item);
            self.combine(inner, budget);
        }
    }

    /// Adds items that came over `lane` and take `weight` bytes, after waiting until there is room, and for
    /// bulk also until the owner is not pausing. Returns `false` if the inbox is closed.
    pub(crate) fn post_when_room(
        &self,
        lane: Lane,
        items: impl IntoIterator<Item = T>,
        weight: u64,
        budget: BlockingBudget,
    ) -> bool {
        let mut inner = self.lock();
        let paused = |inner: &Inner<T>| inner.paused && lane == Lane::Bulk;
        while !inner.closed && (paused(&inner) || inner.weight >= self.weight_max) {
            inner.senders_sleeping += 1;
            inner = self.room.wait(inner).unwrap_or_else(PoisonError::into_inner);
            inner.senders_sleeping -= 1;
        }
        if inner.closed {
            return false;
        }
        inner.weight += weight;
        inner.items.extend(items);
        self.combine(inner, budget);
        true
    }

    /// Adds an item if there is room. Returns `true` if no other thread will process it: then [`dispatch`](Mailbox::dispatch) must follow.
    ///
    /// # Errors
    /// If the inbox is full or closed.
    pub(crate) fn offer(&self, item: T) -> Result<bool, Rejected> {
        let mut inner = self.lock();
        if inner.closed {
            return Err(Rejected::Closed);
        }
        if inner.items.len() >= self.items_max {
            return Err(Rejected::Full);
        }
        // The sender that found it empty dispatches what others add.
        let is_first = inner.items.is_empty() && inner.owner_sleeps && !inner.is_combining;
        inner.items.push(item);
        Ok(is_first)
    }

    /// Processes the queued items on this thread, or wakes the owner. Returns whether this thread ran the combiner.
    pub(crate) fn dispatch(&self, budget: BlockingBudget) -> bool {
        let inner = self.lock();
        // Callers with a long budget loop until this returns `false`. They must not spin on items that were left to the owner.
        let is_left = inner.must_wake && budget == BlockingBudget::Long;
        !inner.items.is_empty() && !is_left && self.combine(inner, budget)
    }

    /// Waits until there is an item or `deadline` has passed, then moves everything into `items`, which must
    /// be empty. Returns `false` once the inbox is closed and empty.
    #[cfg(test)]
    pub(crate) fn take(&self, items: &mut Vec<T>, deadline: Option<Instant>) -> bool {
        let inner = self.sleep(deadline);
        self.swap_out(inner, items)
    }

    #[cfg(test)]
    pub(crate) fn wait_until_owner_sleeps(&self) {
        while !self.lock().owner_sleeps {
            std::thread::yield_now();
        }
    }

    /// Waits until there is an item, or `deadline` has passed, or a combiner has found an earlier deadline.
    pub(crate) fn wait(&self, deadline: Option<Instant>) {
        drop(self.sleep(deadline));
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

    fn sleep(&self, deadline: Option<Instant>) -> MutexGuard<'_, Inner<T>> {
        let mut inner = self.lock();
        inner.sleeps_until = deadline;
        while inner.items.is_empty() && !inner.closed && !inner.must_wake {
            let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            if left.is_some_and(|left| left.is_zero()) {
                break;
            }
            inner.owner_sleeps = true;
            inner = match left {
                Some(left) => self.ready.wait_timeout(inner, left).unwrap_or_else(PoisonError::into_inner).0,
                None => self.ready.wait(inner).unwrap_or_else(PoisonError::into_inner),
            };
            inner.owner_sleeps = false;
        }
        inner.must_wake = false;
        inner
    }

    fn swap_out(&self, mut inner: MutexGuard<'_, Inner<T>>, items: &mut Vec<T>) -> bool {
        std::mem::swap(&mut inner.items, items);
        inner.weight = 0;
        if inner.senders_sleeping > 0 {
            self.room.notify_all();
        }
        !(inner.closed && items.is_empty())
    }

    /// Pauses or resumes the senders on the bulk lane in `post_when_room`.
    pub(crate) fn pause(&self, paused: bool) {
        let mut inner = self.lock();
        inner.paused = paused;
        if !paused {
            self.room.notify_all();
        }
    }

    /// Refuses everything from now on. What is inside can still be taken.
    pub(crate) fn close(&self) {
        self.lock().closed = true;
        self.ready.notify_all();
        self.room.notify_all();
    }

    /// Closes the inbox and drops what is in it. A client that waits for a reply to one of those items sees its channel close.
    pub(crate) fn discard(&self) {
        self.close();
        self.take_now(&mut Vec::new());
    }

    fn combiner_for(&self, budget: BlockingBudget) -> Option<&Combiner> {
        self.combiner.get().filter(|(needs, _)| budget >= *needs).map(|(_, combiner)| combiner)
    }

    fn wake_owner(&self, inner: MutexGuard<'_, Inner<T>>) {
        let asleep = inner.owner_sleeps && !inner.is_combining;
        drop(inner); // woken with the lock held, the owner would only go back to sleep on it
        if asleep {
            self.ready.notify_one();
        }
    }

    /// Runs the combiner if the owner is asleep, and returns whether it did. An owner or a combiner that is already working checks the
    /// inbox again before it stops, so the caller can leave its items to it.
    fn combine<'a>(&'a self, mut inner: MutexGuard<'a, Inner<T>>, budget: BlockingBudget) -> bool {
        if !inner.owner_sleeps || inner.is_combining {
            return false;
        }
        let Some(combiner) = self.combiner_for(budget) else {
            self.wake_owner(inner);
            return false;
        };
        inner.is_combining = true;
        let mut deadline = None;
        for _ in 0..BATCHES_MAX {
            drop(inner);
            deadline = combiner(budget);
            inner = self.lock();
            if inner.items.is_empty() {
                break;
            }
        }
        inner.is_combining = false;
        let is_earlier =
            |deadline: Instant| inner.sleeps_until.is_none_or(|until| deadline + DEADLINE_TOLERANCE < until);
        // An owner that has woken up meanwhile may be about to sleep until a deadline from before this batch.
        if !inner.items.is_empty() || !inner.owner_sleeps || deadline.is_some_and(is_earlier) {
            inner.must_wake = true;
            self.wake_owner(inner);
        }
        true
    }

    fn lock(&self) -> MutexGuard<'_, Inner<T>> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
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
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::thread::{JoinHandle, ThreadId};

    #[test]
    fn takes_everything_at_once_and_in_order() {
        let mailbox = Mailbox::new(100, 100);
        mailbox.post(1);
        mailbox.post_all([2, 3]);
        let mut items = Vec::new();
        assert!(mailbox.take(&mut items, None));
        assert_eq!(items, [1, 2, 3]);
        items.clear();
        assert!(mailbox.take(&mut items, Some(Instant::now() + Duration::from_millis(1))));
        assert!(items.is_empty(), "the deadline passed");
    }

    #[test]
    fn clients_are_refused_and_readers_wait_when_it_is_full() {
        let mailbox = Arc::new(Mailbox::new(10, 1));
        assert!(mailbox.post_when_room(Lane::Bulk, [1], 50, BlockingBudget::Short));
        assert!(matches!(mailbox.offer(2), Err(Rejected::Full)));
        let reader = std::thread::spawn({
            let mailbox = mailbox.clone();
            move || mailbox.post_when_room(Lane::Bulk, [3], 1, BlockingBudget::Short)
        });
        let mut items = Vec::new();
        assert!(mailbox.take(&mut items, None));
        assert!(reader.join().unwrap());
        let mut more = Vec::new();
        assert!(mailbox.take(&mut more, None));
        assert_eq!((items, more), (vec![1], vec![3]));
    }

    #[test]
    fn a_pause_holds_bulk_back_and_lets_control_pass() {
        let mailbox = Arc::new(Mailbox::new(10, 1));
        mailbox.pause(true);
        let reader = std::thread::spawn({
            let mailbox = mailbox.clone();
            move || mailbox.post_when_room(Lane::Bulk, [2], 1, BlockingBudget::Short)
        });
        assert!(mailbox.post_when_room(Lane::Control, [1], 1, BlockingBudget::Short));
        let mut items = Vec::new();
        assert!(mailbox.take(&mut items, None));
        assert_eq!(items, [1]);
        mailbox.pause(false);
        assert!(reader.join().unwrap());
    }

    #[test]
    fn closing_lets_everyone_go() {
        let mailbox = Arc::new(Mailbox::new(1, 1));
        assert!(mailbox.post_when_room(Lane::Bulk, [1], 1, BlockingBudget::Short));
        let reader = std::thread::spawn({
            let mailbox = mailbox.clone();
            move || mailbox.post_when_room(Lane::Bulk, [2], 1, BlockingBudget::Short)
        });
        mailbox.close();
        assert!(!reader.join().unwrap());
        mailbox.post(3);
        assert!(matches!(mailbox.offer(4), Err(Rejected::Closed)));
        let mut items = Vec::new();
        assert!(mailbox.take(&mut items, None), "what was inside before can still be taken");
        assert_eq!(items, [1]);
        items.clear();
        assert!(!mailbox.take(&mut items, None));
    }

    /// The items in the order in which they were processed, each with its thread.
    type Done = Arc<Mutex<Vec<(ThreadId, u32)>>>;

    /// Starts an owner whose combiner needs the budget `needs`, and returns `deadline`.
    fn with_owner(
        needs: BlockingBudget,
        deadline: Option<Instant>,
    ) -> (Arc<Mailbox<u32>>, Done, JoinHandle<()>) {
        let (mailbox, done) = (Arc::new(Mailbox::new(10, 10)), Done::default());
        let work = |mailbox: &Mailbox<u32>, done: &mut Vec<_>| {
            let mut items = Vec::new();
            let is_open = mailbox.take_now(&mut items);
            done.extend(items.into_iter().map(|item| (std::thread::current().id(), item)));
            is_open
        };
        mailbox.set_combiner(
            needs,
            Box::new({
                let (mailbox, done) = (Arc::downgrade(&mailbox), done.clone());
                move |_| {
                    work(&mailbox.upgrade().unwrap(), &mut done.lock().unwrap());
                    deadline
                }
            }),
        );
        let owner = std::thread::spawn({
            let (mailbox, done) = (mailbox.clone(), done.clone());
            move || {
                while work(&mailbox, &mut done.lock().unwrap()) {
                    mailbox.wait(None);
                }
            }
        });
        (mailbox, done, owner)
    }

    #[test]
    fn a_sender_does_the_work_of_a_sleeping_owner() {
        let (mailbox, done, owner) = with_owner(BlockingBudget::Short, Some(Instant::now()));
        mailbox.wait_until_owner_sleeps();
        mailbox.bring(7, BlockingBudget::Short);
        assert_eq!(*done.lock().unwrap(), [(std::thread::current().id(), 7)]);
        mailbox.close();
        owner.join().unwrap();
    }

    #[test]
    fn blocking_work_is_left_to_senders_with_the_budget_for_it() {
        let (mailbox, done, owner) = with_owner(BlockingBudget::Long, None);
        let (here, there) = (std::thread::current().id(), owner.thread().id());
        mailbox.wait_until_owner_sleeps();
        mailbox.bring(1, BlockingBudget::Long);
        mailbox.pass([2], BlockingBudget::Long);
        assert_eq!(*done.lock().unwrap(), [(here, 1)], "it is passed on, and nobody is woken");
        assert!(mailbox.dispatch(BlockingBudget::Long));
        assert!(!mailbox.dispatch(BlockingBudget::Long), "nothing is left");
        mailbox.bring(3, BlockingBudget::Short);
        mailbox.close();
        owner.join().unwrap();
        assert_eq!(*done.lock().unwrap(), [(here, 1), (here, 2), (there, 3)]);
    }

    /// The owner is woken for what a combiner leaves (`OwnerGetsLeftovers`).
    #[test]
    fn what_a_combiner_declines_reaches_the_owner_whole() {
        let mailbox = Arc::new(Mailbox::new(10, 10));
        let inside = Arc::downgrade(&mailbox);
        mailbox.set_combiner(
            BlockingBudget::Medium,
            Box::new(move |_| {
                inside.upgrade().unwrap().take_if(&mut Vec::new(), |items| items.len() == 1);
                None
            }),
        );
        let owner = std::thread::spawn({
            let mailbox = mailbox.clone();
            move || {
                let mut items = Vec::new();
                mailbox.take(&mut items, None);
                items
            }
        });
        mailbox.wait_until_owner_sleeps();
        mailbox.bring(1, BlockingBudget::Medium);
        mailbox.pass([2, 3], BlockingBudget::Medium);
        mailbox.dispatch(BlockingBudget::Medium);
        assert!(!mailbox.dispatch(BlockingBudget::Long), "it is the owner's now");
        assert_eq!(owner.join().unwrap(), [2, 3]);
    }

    /// A put moves no deadline, and would otherwise wake the owner several times.
    #[test]
    fn only_an_earlier_deadline_wakes_a_sleeper() {
        let until = Instant::now() + Duration::from_secs(600);
        for (earlier, wakes) in [(Duration::from_nanos(300), false), (Duration::from_millis(1), true)] {
            let mailbox = Arc::new(Mailbox::new(10, 10));
            let inside = Arc::downgrade(&mailbox);
            mailbox.set_combiner(
                BlockingBudget::Short,
                Box::new(move |_| {
                    inside.upgrade().unwrap().take_now(&mut Vec::new());
                    Some(until - earlier)
                }),
            );
            let owner = std::thread::spawn({
                let mailbox = mailbox.clone();
                move || mailbox.wait(Some(until))
            });
            mailbox.wait_until_owner_sleeps();
            mailbox.bring(7, BlockingBudget::Short);
            if !wakes {
                assert!(!mailbox.lock().must_wake);
                mailbox.close();
            }
            owner.join().unwrap();
        }
    }

    #[test]
    fn nothing_is_lost_or_reordered_between_owner_and_combiners() {
        let (mailbox, done, owner) = with_owner(BlockingBudget::Short, Some(Instant::now()));
        let bring = |from: u32| {
            let mailbox = mailbox.clone();
            std::thread::spawn(move || {
                (0..5_000).for_each(|number| mailbox.bring(from * 5_000 + number, BlockingBudget::Short))
            })
        };
        let bringing: Vec<_> = (0..3).map(bring).collect();
        bringing.into_iter().for_each(|thread| thread.join().unwrap());
        mailbox.close();
        owner.join().unwrap();
        let done: Vec<u32> = done.lock().unwrap().iter().map(|(_, item)| *item).collect();
        for from in 0..3 {
            let of_one = done.iter().copied().filter(|item| item / 5_000 == from);
            assert!(of_one.eq(from * 5_000..(from + 1) * 5_000), "what {from} brought");
        }
    }
}
