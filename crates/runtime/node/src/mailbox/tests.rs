//! The test is the owner, so every step is in a known order. `testing/interleavings` has the tests with racing threads.

use std::sync::Arc;

use super::Runner::{BlockingSender, Pool, Sender};
use super::*;

#[derive(Debug, PartialEq)]
enum Call {
    Queue,
    Alarm(Instant),
    Batch(Runner, Vec<u32>),
}

#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Vec<Call>>>);

impl Owner for Calls {
    fn queue(&self) {
        self.0.lock().unwrap().push(Call::Queue);
    }

    fn set_alarm(&self, at: Instant) {
        self.0.lock().unwrap().push(Call::Alarm(at));
    }
}

impl Calls {
    fn take(&self) -> Vec<Call> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

/// Only the owner takes this item.
const HEAVY: u32 = 90;

type Deadline = Arc<Mutex<Option<Instant>>>;

/// An idle worker whose deadline is the one in the returned cell.
fn started(never_blocks: bool) -> (Arc<Mailbox<u32>>, Calls, Deadline) {
    let (mailbox, calls, deadline) =
        (Arc::new(Mailbox::new(10, 10)), Calls::default(), Arc::new(Mutex::new(None)));
    let (inbox, batches, own_deadline) = (Arc::downgrade(&mailbox), calls.clone(), deadline.clone());
    let run = move |runner| {
        let (inbox, mut items) = (inbox.upgrade().unwrap(), Vec::new());
        if runner != Pool {
            inbox.take_if(&mut items, |items| !items.contains(&HEAVY));
        } else if !inbox.take_now(&mut items) {
            return Next::Finished;
        }
        batches.0.lock().unwrap().push(Call::Batch(runner, items));
        Next::Wait(*own_deadline.lock().unwrap())
    };
    mailbox.start(Box::new(run), never_blocks, Box::new(calls.clone()));
    assert!(!mailbox.run_queued());
    assert_eq!(calls.take(), [Call::Queue, Call::Batch(Pool, vec![])]);
    (mailbox, calls, deadline)
}

#[test]
fn the_owner_is_called_once_and_takes_everything_in_order() {
    let (mailbox, calls, _) = started(false);
    mailbox.post(1);
    mailbox.post_all([2, 3]);
    mailbox.bring(4, BlockingSender);
    assert!(!mailbox.run_queued());
    assert_eq!(calls.take(), [Call::Queue, Call::Batch(Pool, vec![1, 2, 3, 4])]);
}

#[test]
fn a_sender_runs_the_worker_unless_it_leaves_it_to_the_pool() {
    let (mailbox, calls, _) = started(false);
    mailbox.bring(1, BlockingSender);
    mailbox.pass([2]);
    assert_eq!(calls.take(), [Call::Batch(BlockingSender, vec![1])], "it is passed on, and nobody is woken");
    assert!(mailbox.dispatch(BlockingSender));
    assert!(!mailbox.dispatch(BlockingSender), "nothing is left");
    mailbox.bring(3, Pool);
    assert_eq!(calls.take(), [Call::Batch(BlockingSender, vec![2]), Call::Queue]);
}

/// `OwnerGetsLeftovers`.
#[test]
fn what_a_combiner_declines_reaches_the_owner_whole() {
    let (mailbox, calls, _) = started(false);
    mailbox.pass([1, HEAVY]);
    mailbox.dispatch(Sender);
    assert!(!mailbox.dispatch(BlockingSender), "it is the owner's now");
    mailbox.run_queued();
    assert_eq!(calls.take(), [Call::Batch(Sender, vec![]), Call::Queue, Call::Batch(Pool, vec![1, HEAVY])]);
}

/// A put moves no deadline, or moves it back, and must not cost a timer each time.
#[test]
fn only_an_earlier_deadline_moves_the_timer_and_an_early_ring_runs_no_batch() {
    let ((mailbox, calls, deadline), far) = (started(false), Instant::now() + Duration::from_secs(600));
    let (earlier, later) = (far - Duration::from_millis(1), far + Duration::from_secs(1));
    for (at, is_set) in
        [(far, true), (far - Duration::from_nanos(300), false), (earlier, true), (later, false)]
    {
        *deadline.lock().unwrap() = Some(at);
        mailbox.bring(7, Sender);
        assert_eq!(calls.take().contains(&Call::Alarm(at)), is_set);
    }
    mailbox.ring();
    assert_eq!(calls.take(), [Call::Alarm(later)]);
}

#[test]
fn the_timer_itself_runs_only_a_worker_that_never_blocks() {
    for (never_blocks, call) in [(true, Call::Batch(Sender, vec![])), (false, Call::Queue)] {
        let (mailbox, calls, deadline) = started(never_blocks);
        *deadline.lock().unwrap() = Some(Instant::now());
        mailbox.bring(7, Sender);
        *deadline.lock().unwrap() = None;
        calls.take();
        mailbox.ring();
        assert_eq!(calls.take(), [call]);
    }
}

#[test]
fn a_full_inbox_refuses_clients_and_drops_what_a_peer_sends_far_beyond_the_limit() {
    let mailbox = Mailbox::new(10, 1);
    (1..=3).for_each(|item| mailbox.bring_all([item], 20, Sender));
    mailbox.bring(4, Sender);
    assert_eq!(mailbox.offer(5), Err(Rejected::Full));
    let mut items = Vec::new();
    mailbox.take_now(&mut items);
    assert_eq!(items, [1, 2, 4]);
}

#[test]
fn a_closed_inbox_is_emptied_before_its_worker_ends() {
    let (mailbox, calls, _) = started(false);
    mailbox.post(1);
    mailbox.close();
    mailbox.post(2);
    assert_eq!(mailbox.offer(3), Err(Rejected::Closed));
    assert!(mailbox.run_queued() && !mailbox.run_queued());
    mailbox.close_and_wait();
    assert_eq!(calls.take(), [Call::Queue, Call::Batch(Pool, vec![1])]);
}
