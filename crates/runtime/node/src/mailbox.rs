//! A thread's inbox: many senders, one owner who takes everything at once.
//!
//! ```text
//!   post ──────────────┐
//!   post_when_room ──▶ [ items ] ──take──▶ the owner's own Vec (swapped, not copied)
//!   offer ─────────────┘
//! ```
//!
//! One lock and at most one wake-up per batch, however many items it holds. Who may use which sender keeps
//! the threads free of deadlocks:
//!
//! - M1  The node's own threads `post`, which never blocks. What they post is bounded by what they were given.
//! - M2  Readers of peers' connections `post_when_room`: TCP then slows the peer down. Nobody waits for a reader.
//! - M3  Clients `offer`, and are told at once when there is no room.
//! - M4  Whoever brings something to an owner that sleeps does its work, if it has a [`StandIn`] and they the patience: to wake
//!   a thread takes longer than most work. What is only `post`ed is left to the owner.
//! - M5  Who has the patience for what comes of that work `pass`es it on, and then sees to it, too: nobody is woken for it.
//! - M6  What a stand-in leaves inside, the owner is woken for.

use std::sync::{Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use consensus::Lane;

/// Takes what is inside and does the owner's work on it, with the patience of whoever calls. Returns when the owner must be
/// awake again, if ever.
pub(crate) type StandIn = Box<dyn Fn(Patience) -> Option<Instant> + Send + Sync>;

/// How long a thread can be kept with the work of others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Patience {
    /// For what never waits.
    Short,
    /// Also for a few keys that may have to be read from a disk ([`crate::brief`]).
    Medium,
    /// Also for a disk, and for what takes long.
    Long,
}

/// Batches that a stand-in does in a row while more comes. Then the owner is woken: whoever stands in has work of its own.
const BATCHES_MAX: usize = 4;

/// Deadlines that differ by less are the same one: each is reckoned from two clocks, and they are read one after the other.
const CLOCKS_DIFFER: Duration = Duration::from_micros(50);

/// The inbox of one thread.
pub(crate) struct Mailbox<T> {
    inner: Mutex<Inner<T>>,
    ready: Condvar,
    room: Condvar,
    /// And the patience that it takes.
    stand_in: OnceLock<(Patience, StandIn)>,
    /// Bytes that `post_when_room` lets in before it waits for the owner.
    weight_max: u64,
    /// Items beyond which `offer` refuses.
    items_max: usize,
}

#[derive(Debug)]
struct Inner<T> {
    items: Vec<T>,
    weight: u64,
    /// While set, bulk waits in `post_when_room`.
    paused: bool,
    closed: bool,
    owner_sleeps: bool,
    /// Until when, if nothing comes.
    sleeps_until: Option<Instant>,
    /// The owner must not sleep before it has looked at its deadline again.
    is_early: bool,
    /// A stand-in is at work.
    is_served: bool,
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
            is_early: false,
            is_served: false,
            senders_sleeping: 0,
        };
        Mailbox {
            inner: Mutex::new(inner),
            ready: Condvar::new(),
            room: Condvar::new(),
            stand_in: OnceLock::new(),
            weight_max,
            items_max,
        }
    }

    /// Has others who have the patience do the owner's work while it sleeps (M4). Only the first call counts.
    pub(crate) fn stand_in(&self, needs: Patience, stand_in: StandIn) {
        self.stand_in.set((needs, stand_in)).ok(); // it has one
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

    /// As `post_all`, but whoever has the patience of a stand-in sees to it afterwards (M5).
    pub(crate) fn pass(&self, items: impl IntoIterator<Item = T>, patience: Patience) {
        let mut inner = self.lock();
        if !inner.closed {
            inner.items.extend(items);
            if self.stand_in_with(patience).is_none() {
                self.wake_owner(inner);
            }
        }
    }

    /// As `post`, from somebody who can do the owner's work (M4).
    pub(crate) fn bring(&self, item: T, patience: Patience) {
        let mut inner = self.lock();
        if !inner.closed {
            inner.items.push(item);
            self.serve(inner, patience);
        }
    }

    /// Adds items that came over `lane` and take `weight` bytes, after waiting until there is room, and for
    /// bulk also until the owner is not pausing. Returns `false` if the inbox is closed.
    pub(crate) fn post_when_room(
        &self,
        lane: Lane,
        items: impl IntoIterator<Item = T>,
        weight: u64,
        patience: Patience,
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
        self.serve(inner, patience);
        true
    }

    /// Adds an item if there is room. Returns whether nobody is on it yet: then [`see_to`](Mailbox::see_to) must follow.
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
        // Whoever has found it empty sees to what others add.
        let is_first = inner.items.is_empty() && inner.owner_sleeps && !inner.is_served;
        inner.items.push(item);
        Ok(is_first)
    }

    /// Has what is inside worked on, by whomever (M4). Returns whether it was done here.
    pub(crate) fn see_to(&self, patience: Patience) -> bool {
        let inner = self.lock();
        // The most patient go on until nothing is done here. They must not spin on what the owner has been woken for (M6).
        let is_left = inner.is_early && patience == Patience::Long;
        !inner.items.is_empty() && !is_left && self.serve(inner, patience)
    }

    /// Waits until there is something or `deadline` has passed, then moves everything into `items`, which must
    /// be empty. Returns `false` once the inbox is closed and empty.
    pub(crate) fn take(&self, items: &mut Vec<T>, deadline: Option<Instant>) -> bool {
        let inner = self.sleep(deadline);
        self.hand_out(inner, items)
    }

    /// Waits until there is something, or `deadline` has passed, or a stand-in has set another.
    pub(crate) fn wait(&self, deadline: Option<Instant>) {
        drop(self.sleep(deadline));
    }

    /// As `take`, without waiting.
    pub(crate) fn take_now(&self, items: &mut Vec<T>) -> bool {
        self.hand_out(self.lock(), items)
    }

    /// Moves everything into `items`, which must be empty, if it `suits` as a whole; else nothing (M6).
    pub(crate) fn take_if(&self, items: &mut Vec<T>, suits: impl FnOnce(&[T]) -> bool) {
        let inner = self.lock();
        if suits(&inner.items) {
            self.hand_out(inner, items);
        }
    }

    fn sleep(&self, deadline: Option<Instant>) -> MutexGuard<'_, Inner<T>> {
        let mut inner = self.lock();
        inner.sleeps_until = deadline;
        while inner.items.is_empty() && !inner.closed && !inner.is_early {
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
        inner.is_early = false;
        inner
    }

    fn hand_out(&self, mut inner: MutexGuard<'_, Inner<T>>, items: &mut Vec<T>) -> bool {
        std::mem::swap(&mut inner.items, items);
        inner.weight = 0;
        if inner.senders_sleeping > 0 {
            self.room.notify_all();
        }
        !(inner.closed && items.is_empty())
    }

    /// Makes bulk wait in `post_when_room`, or go on.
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

    fn stand_in_with(&self, patience: Patience) -> Option<&StandIn> {
        self.stand_in.get().filter(|(needs, _)| patience >= *needs).map(|(_, stand_in)| stand_in)
    }

    fn wake_owner(&self, inner: MutexGuard<'_, Inner<T>>) {
        let asleep = inner.owner_sleeps && !inner.is_served;
        drop(inner); // woken with the lock held, the owner would only go back to sleep on it
        if asleep {
            self.ready.notify_one();
        }
    }

    /// M4. Whoever is at work looks for more before it ends. Returns whether it was done here.
    fn serve<'a>(&'a self, mut inner: MutexGuard<'a, Inner<T>>, patience: Patience) -> bool {
        if !inner.owner_sleeps || inner.is_served {
            return false;
        }
        let Some(stand_in) = self.stand_in_with(patience) else {
            self.wake_owner(inner);
            return false;
        };
        inner.is_served = true;
        let mut deadline = None;
        for _ in 0..BATCHES_MAX {
            drop(inner);
            deadline = stand_in(patience);
            inner = self.lock();
            if inner.items.is_empty() {
                break;
            }
        }
        inner.is_served = false;
        let is_earlier =
            |deadline: Instant| inner.sleeps_until.is_none_or(|until| deadline + CLOCKS_DIFFER < until);
        // An owner that has woken up meanwhile may be about to sleep until a deadline from before this batch.
        if !inner.items.is_empty() || !inner.owner_sleeps || deadline.is_some_and(is_earlier) {
            inner.is_early = true;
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
    /// Too much is waiting.
    Full,
    /// The owner is gone.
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
        assert!(mailbox.post_when_room(Lane::Bulk, [1], 50, Patience::Short));
        assert!(matches!(mailbox.offer(2), Err(Rejected::Full)));
        let reader = std::thread::spawn({
            let mailbox = mailbox.clone();
            move || mailbox.post_when_room(Lane::Bulk, [3], 1, Patience::Short)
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
            move || mailbox.post_when_room(Lane::Bulk, [2], 1, Patience::Short)
        });
        assert!(mailbox.post_when_room(Lane::Control, [1], 1, Patience::Short));
        let mut items = Vec::new();
        assert!(mailbox.take(&mut items, None));
        assert_eq!(items, [1]);
        mailbox.pause(false);
        assert!(reader.join().unwrap());
    }

    #[test]
    fn closing_lets_everyone_go() {
        let mailbox = Arc::new(Mailbox::new(1, 1));
        assert!(mailbox.post_when_room(Lane::Bulk, [1], 1, Patience::Short));
        let reader = std::thread::spawn({
            let mailbox = mailbox.clone();
            move || mailbox.post_when_room(Lane::Bulk, [2], 1, Patience::Short)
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

    /// Who worked on what, in which order.
    type Done = Arc<Mutex<Vec<(ThreadId, u32)>>>;

    /// An owner whose work needs this patience of a stand-in, and is due again at this time.
    fn staffed(needs: Patience, deadline: Option<Instant>) -> (Arc<Mailbox<u32>>, Done, JoinHandle<()>) {
        let (mailbox, done) = (Arc::new(Mailbox::new(10, 10)), Done::default());
        let work = |mailbox: &Mailbox<u32>, done: &mut Vec<_>| {
            let mut items = Vec::new();
            let is_open = mailbox.take_now(&mut items);
            done.extend(items.into_iter().map(|item| (std::thread::current().id(), item)));
            is_open
        };
        mailbox.stand_in(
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
    fn who_brings_something_to_a_sleeper_does_its_work() {
        let (mailbox, done, owner) = staffed(Patience::Short, Some(Instant::now()));
        while !mailbox.lock().owner_sleeps {
            std::thread::yield_now();
        }
        mailbox.bring(7, Patience::Short);
        assert_eq!(*done.lock().unwrap(), [(std::thread::current().id(), 7)]);
        mailbox.close();
        owner.join().unwrap();
    }

    #[test]
    fn what_takes_long_is_left_to_those_who_have_the_patience() {
        let (mailbox, done, owner) = staffed(Patience::Long, None);
        let (here, there) = (std::thread::current().id(), owner.thread().id());
        let await_sleep = || {
            while !mailbox.lock().owner_sleeps {
                std::thread::yield_now();
            }
        };
        await_sleep();
        mailbox.bring(1, Patience::Long);
        mailbox.pass([2], Patience::Long);
        assert_eq!(*done.lock().unwrap(), [(here, 1)], "it is passed on, and nobody is woken");
        assert!(mailbox.see_to(Patience::Long));
        assert!(!mailbox.see_to(Patience::Long), "nothing is left");
        mailbox.bring(3, Patience::Short);
        mailbox.close();
        owner.join().unwrap();
        assert_eq!(*done.lock().unwrap(), [(here, 1), (here, 2), (there, 3)]);
    }

    /// M6.
    #[test]
    fn what_does_not_suit_a_stand_in_reaches_the_owner_whole() {
        let mailbox = Arc::new(Mailbox::new(10, 10));
        let inside = Arc::downgrade(&mailbox);
        mailbox.stand_in(
            Patience::Medium,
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
        while !mailbox.lock().owner_sleeps {
            std::thread::yield_now();
        }
        mailbox.bring(1, Patience::Medium);
        mailbox.pass([2, 3], Patience::Medium);
        mailbox.see_to(Patience::Medium);
        assert!(!mailbox.see_to(Patience::Long), "it is the owner's now");
        assert_eq!(owner.join().unwrap(), [2, 3]);
    }

    /// A put moves no deadline, and would otherwise wake the owner several times.
    #[test]
    fn only_an_earlier_deadline_wakes_a_sleeper() {
        let until = Instant::now() + Duration::from_secs(600);
        for (earlier, wakes) in [(Duration::from_nanos(300), false), (Duration::from_millis(1), true)] {
            let mailbox = Arc::new(Mailbox::new(10, 10));
            let inside = Arc::downgrade(&mailbox);
            mailbox.stand_in(
                Patience::Short,
                Box::new(move |_| {
                    inside.upgrade().unwrap().take_now(&mut Vec::new());
                    Some(until - earlier)
                }),
            );
            let owner = std::thread::spawn({
                let mailbox = mailbox.clone();
                move || mailbox.wait(Some(until))
            });
            while !mailbox.lock().owner_sleeps {
                std::thread::yield_now();
            }
            mailbox.bring(7, Patience::Short);
            if !wakes {
                assert!(!mailbox.lock().is_early);
                mailbox.close();
            }
            owner.join().unwrap();
        }
    }

    #[test]
    fn nothing_is_lost_or_overtaken_between_owner_and_stand_ins() {
        let (mailbox, done, owner) = staffed(Patience::Short, Some(Instant::now()));
        let bring = |from: u32| {
            let mailbox = mailbox.clone();
            std::thread::spawn(move || {
                (0..5_000).for_each(|number| mailbox.bring(from * 5_000 + number, Patience::Short))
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
