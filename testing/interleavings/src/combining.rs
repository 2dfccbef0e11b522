//! The combining lock on its mailbox: whichever thread runs a batch, no item and no deadline is left waiting.

use std::time::Instant;

use shuttle::sync::{Arc, mpsc};
use shuttle::thread::spawn;

use crate::combining_lock::{CombiningLock, Worker};
use crate::mailbox::BlockingBudget::{self, Long, Medium, Short};
use crate::mailbox::Mailbox;
use crate::shared::Shared;
use crate::{assert_caught, check};

/// Only the owner may work on this item.
const HEAVY: u32 = 90;
/// Sets a deadline that is due at once, and is reported by the batch after its own.
const TIMER: u32 = 91;
const POSTS_TIMER: u32 = 92;
const ENDED: u32 = 99;

#[test]
fn every_item_is_worked_on_once_and_in_order() {
    check(all_kinds_of_senders);
    assert_caught("leftovers-wake-nobody", all_kinds_of_senders, &["deadlock", "spin loop"]);
    assert_caught("owner-does-not-wait-for-the-lock", all_kinds_of_senders, &["deadlock", "spin loop"]);
}

#[test]
fn the_owner_meets_a_deadline_that_any_batch_sets() {
    check(timer);
    for bug in
        ["earlier-deadline-wakes-nobody", "awake-owner-keeps-its-deadline", "owner-forgets-its-deadline"]
    {
        assert_caught(bug, timer, &["deadlock"]);
    }
}

fn all_kinds_of_senders() {
    let peer: Sender = |inbox| {
        inbox.bring(10, Long);
        inbox.pass([11], Long);
        while inbox.dispatch(Long) {}
    };
    let client: Sender = |inbox| {
        for item in [20, 21] {
            if inbox.offer(item).unwrap() {
                inbox.dispatch(Medium);
            }
        }
    };
    let node: Sender = |inbox| {
        inbox.post(30);
        inbox.bring(HEAVY, Short);
    };
    run(&[peer, client, node], &[10, 11, 20, 21, 30, HEAVY]);
}

fn timer() {
    // The first item wakes the owner while the second makes the sender a combiner.
    let sender: Sender = |inbox| {
        inbox.post(10);
        inbox.bring(POSTS_TIMER, Medium);
    };
    run(&[sender], &[10, TIMER]);
}

type Sender = fn(&Mailbox<u32>);

/// Items of the same ten must keep their order. The inbox is closed only after all are done, because closing wakes the owner.
fn run(senders: &[Sender], expected: &[u32]) {
    let (inbox, shared) = (Arc::new(Mailbox::new(100, 100)), Arc::new(Shared));
    let (done, reports) = mpsc::channel();
    let lock = CombiningLock::new(&inbox, Medium, &shared);
    let (worker, own_inbox) = (Reporter { inbox: inbox.clone(), done, deadline: None }, inbox.clone());
    let own_lock = lock.clone();
    spawn(move || own_lock.run(worker, &own_inbox));
    for &send in senders {
        let inbox = inbox.clone();
        spawn(move || send(&inbox));
    }
    let mut found: Vec<u32> = reports.iter().take(expected.len()).collect();
    found.sort_by_key(|item| item / 10);
    assert_eq!(found, expected);
    inbox.close();
    assert_eq!(Vec::from_iter(reports), [ENDED]);
}

struct Reporter {
    inbox: Arc<Mailbox<u32>>,
    done: mpsc::Sender<u32>,
    deadline: Option<Instant>,
}

impl Worker for Reporter {
    const NAME: &'static str = "reporter";

    fn work(&mut self, budget: BlockingBudget) -> bool {
        if self.deadline.take().is_some() {
            self.done.send(TIMER).unwrap();
        }
        let (mut items, mut is_open) = (Vec::new(), true);
        // Combiners need `Medium`, so `Short` is the owner.
        match budget {
            Short => is_open = self.inbox.take_now(&mut items),
            Medium | Long => self.inbox.take_if(&mut items, |items| !items.contains(&HEAVY)),
        }
        for item in items {
            match item {
                POSTS_TIMER => self.inbox.post(TIMER),
                TIMER => self.deadline = Some(Instant::now()),
                _ => self.done.send(item).unwrap(),
            }
        }
        is_open
    }

    fn wakes_at(&self) -> Option<Instant> {
        self.deadline
    }

    fn end(self) {
        self.done.send(ENDED).unwrap();
    }
}
