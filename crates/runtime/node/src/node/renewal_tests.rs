//! Renewals and writes while the machine is stalled.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Barrier};
use std::time::Duration;

use bytes::Bytes;
use state_machine::{Fatal, LeaderTimers, StateMachine};
use types::{Now, Time, Wire};

use super::tests::configs;
use crate::toy::{Append, Toy};
use crate::{Binding, Node, ProposeError, ReadError, Source, Undone};

const WAIT_MAX: Duration = Duration::from_secs(60);
const RENEW: Bytes = Bytes::from_static(b"renew");
const OVERTAKING: &str = "overtaking";
const REVOKE: Bytes = Bytes::from_static(b"revoke");

/// Counts questions, and can stall one batch between two meetings at `barrier`.
#[derive(Clone)]
struct Stalling {
    questions: Arc<AtomicU64>,
    stalls: Arc<AtomicBool>,
    barrier: Arc<Barrier>,
}

impl LeaderTimers<Toy> for Stalling {
    fn lead(&mut self, _: Now, _: &Toy) -> Result<(), Fatal> {
        Ok(())
    }

    fn follow(&mut self) {}

    fn observe(&mut self, _: Now, _: &Toy, (): &<Toy as StateMachine>::Changes) {}

    fn deadline(&self) -> Option<Time> {
        None
    }

    fn fire(&mut self, _: Now, _: &Toy) -> Option<Append> {
        None
    }

    fn answer(&mut self, _: Now, _: Bytes) -> Option<Bytes> {
        Some(self.questions.fetch_add(1, Ordering::SeqCst).to_bytes())
    }
}

impl Binding for Stalling {
    type Machine = Toy;

    fn source(&self) -> Source<Toy> {
        Source::Memory(Toy::default())
    }

    fn timers(&self) -> Box<dyn LeaderTimers<Toy>> {
        Box::new(self.clone())
    }

    fn confirms_renewal(question: &Bytes, _: &Bytes) -> bool {
        *question == RENEW
    }

    fn renewals_undone_by(command: &Append) -> Vec<Undone> {
        match &command[..] {
            b"revoke" => vec![Undone::One(RENEW)],
            [b'-', from, end] => vec![Undone::Range(vec![*from].into()..vec![*end].into())],
            _ => Vec::new(),
        }
    }

    fn is_queued(command: &Append, _: bool) -> bool {
        *command != OVERTAKING
    }

    fn before_apply(&mut self, _: &mut Toy) {
        if self.stalls.swap(false, Ordering::SeqCst) {
            self.barrier.wait();
            self.barrier.wait();
        }
    }
}

/// Asks each question while `command` is committed and stalls. Returns for each whether it was answered.
async fn are_answered_during(command: Append, questions: [(Bytes, Duration); 2]) -> Vec<bool> {
    let directory = tempfile::tempdir().unwrap();
    let binding =
        Stalling { questions: Arc::default(), stalls: Arc::default(), barrier: Arc::new(Barrier::new(2)) };
    let (_node, handle) = Node::start(&configs(directory.path(), 1)[0], binding.clone()).unwrap();
    let ask = |question, timeout| handle.ask_leader(question, timeout, |answer| u64::from_bytes(answer).ok());
    handle.propose(&vec![1].into(), WAIT_MAX).await.unwrap();
    ask(RENEW, WAIT_MAX).await.unwrap();

    binding.stalls.store(true, Ordering::SeqCst);
    let writer = handle.clone();
    let slow = tokio::spawn(async move { writer.propose(&command, WAIT_MAX).await.is_ok() });
    tokio::task::block_in_place(|| binding.barrier.wait());
    let mut answers = Vec::new();
    for (question, timeout) in questions {
        answers.push(ask(question, timeout).await);
    }
    binding.barrier.wait();
    assert!(slow.await.unwrap());
    ask(RENEW, WAIT_MAX).await.unwrap();
    answers.into_iter().map(|answer| answer != Err(ReadError::TimedOut)).collect()
}

#[sim_test::test(multi_thread)]
async fn a_renewal_counts_and_is_confirmed_while_an_entry_stalls_and_other_questions_wait() {
    let questions = [(RENEW, WAIT_MAX), ("other".into(), Duration::from_millis(400))];
    assert_eq!(are_answered_during(vec![2].into(), questions).await, [true, false]);
}

#[sim_test::test(multi_thread)]
async fn a_renewal_is_not_confirmed_while_a_committed_revoke_stalls() {
    let questions = [RENEW; 2].map(|question| (question, Duration::from_millis(500)));
    assert_eq!(are_answered_during(REVOKE, questions).await, [false, false]);
}

#[sim_test::test(multi_thread)]
async fn a_stalled_deletion_holds_back_only_the_renewals_in_its_range() {
    let questions = |timeout| [RENEW; 2].map(|question| (question, timeout));
    assert_eq!(are_answered_during("-ar".into(), questions(WAIT_MAX)).await, [true, true]);
    assert_eq!(
        are_answered_during("-rs".into(), questions(Duration::from_millis(500))).await,
        [false, false]
    );
}

/// All writes to `system` overtake, and its services hold their new work back only while the queue is engaged.
#[sim_test::test(multi_thread)]
async fn a_write_that_overtakes_a_stalled_entry_engages_the_queue() {
    let directory = tempfile::tempdir().unwrap();
    let binding =
        Stalling { questions: Arc::default(), stalls: Arc::default(), barrier: Arc::new(Barrier::new(2)) };
    let (_node, handle) = Node::start(&configs(directory.path(), 1)[0], binding.clone()).unwrap();
    handle.propose(&OVERTAKING.into(), WAIT_MAX).await.unwrap();
    assert!(!handle.is_lagging());
    binding.stalls.store(true, Ordering::SeqCst);
    let writer = handle.clone();
    let slow = tokio::spawn(async move { writer.propose(&OVERTAKING.into(), WAIT_MAX).await });
    tokio::task::block_in_place(|| binding.barrier.wait());

    for _ in 0..2 {
        handle.propose(&OVERTAKING.into(), Duration::from_millis(200)).await.unwrap_err();
    }
    let was_lagging = handle.is_lagging();
    binding.barrier.wait();
    slow.await.unwrap().unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(was_lagging && !handle.is_lagging());
}

#[sim_test::test(multi_thread)]
async fn a_write_that_is_refused_behind_a_stalled_entry_has_no_effect() {
    crate::planted::tests::plant_if_asked();
    let directory = tempfile::tempdir().unwrap();
    let binding =
        Stalling { questions: Arc::default(), stalls: Arc::default(), barrier: Arc::new(Barrier::new(2)) };
    let (_node, handle) = Node::start(&configs(directory.path(), 1)[0], binding.clone()).unwrap();
    handle.propose(&"first".into(), WAIT_MAX).await.unwrap();
    binding.stalls.store(true, Ordering::SeqCst);
    let writer = handle.clone();
    let slow = tokio::spawn(async move { writer.propose(&"slow".into(), WAIT_MAX).await });
    tokio::task::block_in_place(|| binding.barrier.wait());

    let mut refused = Vec::new();
    for item in (0..100).map(|number| Bytes::from(vec![number])) {
        if refused.len() < 3
            && handle.propose(&item, Duration::from_millis(200)).await == Err(ProposeError::Busy)
        {
            refused.push(item);
        }
    }
    binding.barrier.wait();
    slow.await.unwrap().unwrap();
    while handle.propose(&"last".into(), WAIT_MAX).await == Err(ProposeError::Busy) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(refused.len(), 3);
    assert!(
        !handle.reader().lock().unwrap().iter().any(|item| refused.contains(item)),
        "a refused write has run"
    );
}
