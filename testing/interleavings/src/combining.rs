//! The combining lock on its mailbox: whichever thread runs a batch, no item and no deadline is left waiting.

use std::time::{Duration, Instant};

use shuttle::sync::{Arc, Weak, mpsc};
use shuttle::thread::spawn;

use crate::combining_lock::{Worker, batches_of};
use crate::mailbox::Runner::{self, BlockingSender, Pool};
use crate::mailbox::{Mailbox, Owner};
use crate::shared::Shared;
use crate::{assert_caught, check};

/// Only the owner may work on this item.
const HEAVY: u32 = 90;
/// Sets a deadline that is due at once, twice in a row. Each is reported by the batch that meets it.
const TIMER: u32 = 91;
const POSTS_TIMER: u32 = 92;
const ENDED: u32 = 99;

#[test]
fn every_item_is_worked_on_once_and_in_order() {
    check(all_kinds_of_senders);
    for bug in ["leftovers-wake-nobody", "close-is-overlooked", "offer-is-not-dispatched"] {
        assert_caught(bug, all_kinds_of_senders, &["deadlock"]);
    }
}

#[test]
fn a_crowded_thread_hands_its_work_to_the_owner() {
    check(crowded_senders);
    assert_caught("leftovers-wake-nobody", crowded_senders, &["deadlock"]);
}

#[test]
fn the_owner_meets_a_deadline_that_any_batch_sets() {
    check(timer);
    for bug in ["earlier-deadline-wakes-nobody", "rung-timer-counts-as-set"] {
        assert_caught(bug, timer, &["deadlock"]);
    }
}

fn all_kinds_of_senders() {
    let peer: Sender = |inbox| {
        inbox.bring(10, BlockingSender);
        inbox.pass([11]);
        while inbox.dispatch(BlockingSender) {}
    };
    let client: Sender = |inbox| {
        for item in [20, 21] {
            if inbox.offer(item).unwrap() {
                inbox.dispatch(Runner::Sender);
            }
        }
    };
    let node: Sender = |inbox| {
        inbox.post(30);
        inbox.bring(HEAVY, Runner::Sender);
    };
    run(&[peer, client, node], &[10, 11, 20, 21, 30, HEAVY]);
}

/// Each sender is crowded for one of its items, and may run the worker for the other.
fn crowded_senders() {
    let reader: Sender = |inbox| {
        inbox.bring_all([10], 1, Pool);
        inbox.bring_all([11], 1, Runner::Sender);
    };
    let client: Sender = |inbox| {
        for (item, runner) in [(20, Runner::Sender), (21, Pool)] {
            if inbox.offer(item).unwrap() {
                inbox.dispatch(runner);
            }
        }
    };
    run(&[reader, client], &[10, 11, 20, 21]);
}

fn timer() {
    // The first item is queued for the owner while the second may make the sender a combiner.
    let sender: Sender = |inbox| {
        inbox.post(10);
        inbox.bring(POSTS_TIMER, Runner::Sender);
    };
    run(&[sender], &[10, TIMER, TIMER]);
}

type Sender = fn(&Mailbox<u32>);

/// Runs each queued batch, and each alarm that is due, on a new thread. A distant alarm never rings.
struct Threads(Weak<Mailbox<u32>>);

impl Owner for Threads {
    fn queue(&self) {
        let inbox = self.0.upgrade().unwrap();
        spawn(move || while inbox.run_queued() {});
    }

    fn set_alarm(&self, at: Instant) {
        if let Some(inbox) = self.0.upgrade().filter(|_| at <= Instant::now()) {
            spawn(move || inbox.ring());
        }
    }
}

/// Items of the same ten must keep their order. The inbox is closed only after all are done, because closing calls the owner.
fn run(senders: &[Sender], expected: &[u32]) {
    let inbox = Arc::new(Mailbox::new(100, 100));
    let (done, reports) = mpsc::channel();
    let worker = Reporter { inbox: inbox.clone(), done, timers: 0 };
    inbox.start(batches_of(worker, &Arc::new(Shared)), false, Box::new(Threads(Arc::downgrade(&inbox))));
    for &send in senders {
        let inbox = inbox.clone();
        spawn(move || send(&inbox));
    }
    let mut found: Vec<u32> = reports.iter().take(expected.len()).collect();
    found.sort_by_key(|item| item / 10);
    assert_eq!(found, expected);
    inbox.close_and_wait();
    assert_eq!(Vec::from_iter(reports), [ENDED]);
}

struct Reporter {
    inbox: Arc<Mailbox<u32>>,
    done: mpsc::Sender<u32>,
    /// How many more batches are due at once.
    timers: u32,
}

impl Worker for Reporter {
    const NAME: &'static str = "reporter";

    fn work(&mut self, runner: Runner) -> bool {
        if self.timers > 0 {
            self.timers -= 1;
            self.done.send(TIMER).unwrap();
        }
        let (mut items, mut is_open) = (Vec::new(), true);
        match runner {
            Pool => is_open = self.inbox.take_now(&mut items),
            Runner::Sender | BlockingSender => {
                self.inbox.take_if(&mut items, |items| !items.contains(&HEAVY))
            }
        }
        for item in items {
            match item {
                POSTS_TIMER => self.inbox.post(TIMER),
                TIMER => self.timers = 2,
                _ => self.done.send(item).unwrap(),
            }
        }
        is_open
    }

    fn wakes_at(&self) -> Option<Instant> {
        Some(Instant::now() + Duration::from_secs(if self.timers > 0 { 0 } else { 600 }))
    }

    fn end(self) {
        self.done.send(ENDED).unwrap();
    }
}
