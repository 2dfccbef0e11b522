//! Transactions as clients request them, driven to their end without any I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use saga_core::{
    Answer, Branch, Callback, Destination, Estimate, Priority, Status, Step, Target, TransType, Transaction,
};
use serde_json::{Value, json};
use types::Rng;

use crate::request::TransRequest;

#[test]
fn a_saga_compensates_backwards_from_the_failed_step() {
    let mut saga = transaction("saga", 4, json!({}), Status::Submitted);
    let calls =
        run(&mut saga, |target, _| if target == Target::Forward(2) { refusal() } else { Answer::Success });
    assert_eq!(calls, "f0@0 f1@0 f2@0 u2@0 u1@0 u0@0");
    assert_eq!(
        (saga.status, saga.rollback_reason.as_deref()),
        (Status::Failed, Some("branch 03 refused: no"))
    );
}

#[test]
fn a_concurrent_saga_follows_its_orders_both_ways() {
    let custom = json!({ "custom_data": r#"{"concurrent":true,"orders":{"2":[0,1],"3":[2]}}"# });
    let mut saga = transaction("saga", 4, custom, Status::Submitted);
    assert_eq!(saga.next_step(0), Step::Call(vec![Target::Forward(0), Target::Forward(1)]));
    let calls =
        run(&mut saga, |target, _| if target == Target::Forward(2) { refusal() } else { Answer::Success });
    assert_eq!(calls, "f0@0 f1@0 f2@0 u2@0 u0@0 u1@0");
}

#[test]
fn a_request_to_retry_leaves_a_finished_transaction_unchanged() {
    let mut saga = transaction("saga", 1, json!({}), Status::Submitted);
    saga.advance(&[(Target::Forward(0), error())], 0);
    let mut stopped = saga.clone();
    stopped.force_stop().unwrap();
    let before = stopped.clone();
    stopped.retry_now(1, 1);
    assert_eq!(stopped, before);

    saga.retry_now(1, 1);
    assert_eq!(saga.next_step(1), Step::Call(vec![Target::Forward(0)]));
}

#[test]
fn errors_double_the_interval_and_ongoing_does_not() {
    let mut saga = transaction("saga", 1, json!({ "retry_interval": 2 }), Status::Submitted);
    let calls = run(&mut saga, |_, count| match count {
        0..3 => error(),
        3..5 => Answer::Ongoing,
        _ => Answer::Success,
    });
    assert_eq!(calls, "f0@0 f0@2 f0@6 f0@14 f0@16 f0@18");
}

#[test]
fn a_saga_rolls_back_at_its_time_out_or_retry_limit() {
    let only_undo = |target, _| if matches!(target, Target::Undo(_)) { Answer::Success } else { error() };
    let mut saga = transaction("saga", 2, json!({ "timeout_to_fail": 15 }), Status::Submitted);
    assert_eq!(run(&mut saga, only_undo), "f0@0 f0@10 u0@15");
    let mut saga = transaction("saga", 2, json!({ "retry_limit": 2 }), Status::Submitted);
    assert_eq!(run(&mut saga, only_undo), "f0@0 f0@10 f0@30 u0@30");
}

#[test]
fn after_a_fork_a_saga_goes_forward_without_limits_or_undoes_every_step() {
    let open = transaction("saga", 2, json!({ "timeout_to_fail": 15, "retry_limit": 1 }), Status::Submitted);
    assert!(open.needs_decision());
    let mut saga = open.clone();
    saga.resume_forward().unwrap();
    assert_eq!(
        run(&mut saga, |_, count| if count < 2 { error() } else { Answer::Success }),
        "f0@0 f0@10 f0@30 f1@30"
    );
    let mut saga = open;
    saga.resume_backward().unwrap();
    assert!(saga.resume_forward().is_err());
    assert_eq!(run(&mut saga, |_, _| Answer::Success), "u1@0 u0@0");
}

#[test]
fn after_a_fork_no_operator_reverses_a_decision_or_decides_for_a_sender() {
    for mut open in ["tcc", "xa"].map(with_branches) {
        assert!(open.needs_decision());
        open.resume_forward().unwrap();
        assert!(!open.needs_decision() && open.resume_backward().is_err());
    }
    let mut message = prepared_message();
    assert!(message.resume_backward().is_err());
    message.resume_forward().unwrap();
    assert_eq!(run(&mut message, |_, _| refusal()), "c@35");
}

#[test]
fn after_a_fork_an_operator_decides_a_prepared_message_whose_sender_cannot_be_asked() {
    // Release 0.8.0 stored such messages.
    let mut dropped = Transaction { check_back: Callback::default(), ..prepared_message() };
    assert!(dropped.needs_decision());
    let mut delivered = dropped.clone();
    dropped.resume_backward().unwrap();
    assert_eq!((run(&mut dropped, |_, _| Answer::Success), dropped.status), (String::new(), Status::Failed));
    delivered.resume_forward().unwrap();
    assert_eq!(run(&mut delivered, |_, _| Answer::Success), "f0@0");
}

#[test]
fn tcc_confirms_in_reverse_and_retries_a_refused_confirm() {
    let mut tcc = with_branches("tcc");
    tcc.submit(TransType::Tcc, 0).unwrap();
    assert_eq!(
        run(&mut tcc, |_, count| if count == 0 { refusal() } else { Answer::Success }),
        "f1@0 f1@10 f0@10"
    );
    assert_eq!(tcc.status, Status::Succeed);
}

#[test]
fn abandoned_tcc_and_xa_transactions_roll_back() {
    assert_eq!(run(&mut with_branches("tcc"), |_, _| Answer::Success), "u1@35 u0@35");
    assert_eq!(run(&mut with_branches("xa"), |_, _| Answer::Success), "u0@35 u1@35");
}

#[test]
fn a_check_back_is_repeated_until_its_answer_is_definite() {
    let mut message = prepared_message();
    let calls = run(&mut message, |_, count| if count < 200 { error() } else { Answer::Success });
    assert!(calls.starts_with("c@35 c@45 c@65 ") && calls.ends_with("c@117065 f0@117065"), "{calls}");
    assert_eq!(message.status, Status::Succeed);

    let mut message = prepared_message();
    assert_eq!(run(&mut message, |_, _| refusal()), "c@35");
    assert_eq!(message.status, Status::Failed);
}

#[test]
fn a_late_check_back_does_not_undo_a_submit() {
    let mut message = prepared_message();
    message.submit(TransType::Msg, 60).unwrap();
    message.advance(&[(Target::CheckBack, refusal())], 0);
    assert_eq!(run(&mut message, |_, _| Answer::Success), "f0@60");
}

#[test]
fn a_queued_call_is_no_longer_due_after_a_stop_a_skip_or_the_time_out() {
    let saga = transaction("saga", 2, json!({ "timeout_to_fail": 2 }), Status::Submitted);
    let (mut stopped, mut skipped) = (saga.clone(), saga.clone());
    stopped.force_stop().unwrap();
    skipped.skip("01", "action", 0).unwrap();
    let cases = [(&saga, 1999), (&saga, 2000), (&stopped, 0), (&skipped, 0)];
    assert_eq!(cases.map(|(saga, now)| saga.is_due(Target::Forward(0), now)), [true, false, false, false]);
}

#[test]
fn only_the_call_that_a_saga_waits_for_can_be_skipped() {
    let mut saga = transaction("saga", 2, json!({}), Status::Submitted);
    saga.advance(&[(Target::Forward(0), Answer::Success)], 0);
    saga.advance(&[(Target::Forward(1), refusal())], 0);
    for (branch, op) in [("01", "compensate"), ("02", "action"), ("03", "compensate"), ("02", "cancel")] {
        assert!(saga.skip(branch, op, 0).is_err(), "{branch} {op}");
    }
    for _ in 0..2 {
        saga.skip("02", "compensate", 0).unwrap();
    }
    assert_eq!(run(&mut saga, |_, _| Answer::Success), "u0@0");
}

#[test]
fn only_a_first_action_waits_behind_begun_work() {
    let queued = |transaction: &Transaction| {
        let call = transaction.call_for(transaction.pending()[0]);
        (call.priority, call.calls_left)
    };
    let mut saga = transaction("saga", 3, json!({}), Status::Submitted);
    assert_eq!(queued(&saga), (Priority::New, 3));
    saga.advance(&[(Target::Forward(0), Answer::Success)], 0);
    assert_eq!(queued(&saga), (Priority::Begun, 2));
    saga.advance(&[(Target::Forward(1), refusal())], 0);
    assert_eq!(queued(&saga), (Priority::Begun, 2));
    let mut tcc = with_branches("tcc");
    tcc.submit(TransType::Tcc, 0).unwrap();
    assert_eq!(queued(&tcc), (Priority::Begun, 2));
}

#[test]
fn a_saga_is_refused_only_for_a_wait_that_takes_much_of_its_spare_time() {
    let saga = transaction("saga", 3, json!({}), Status::Submitted);
    for (wait_ms, call_ms, is_admitted) in
        [(3500, 1000, true), (3501, 1000, false), (0, 9000, true), (1000, 9000, true), (1001, 9000, false)]
    {
        let estimate =
            Estimate { wait: Duration::from_millis(wait_ms), call_time: Duration::from_millis(call_ms) };
        let verdict = saga.admit(Duration::from_secs(10), &|_: &Destination| estimate);
        assert_eq!(verdict.is_ok(), is_admitted, "{estimate:?}");
    }
}

/// AllOrNothing, with leaders that die before they record answers and answers that are recorded late.
#[test]
fn random_sagas_end_all_done_or_all_undone() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..500 {
        let mut rng = Rng::new(seed);
        let custom = ["", r#"{"concurrent":true,"orders":{"0":[3],"2":[0,1]}}"#][rng.below(2) as usize];
        let options = json!({ "custom_data": custom, "timeout_to_fail": rng.below(60) });
        let mut saga = transaction("saga", 4, options, Status::Submitted);
        let (mut sent, mut done, mut undone) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        let (mut now, mut delayed) = (0, Vec::new());
        while !saga.status.is_final() {
            let mut answers = Vec::new();
            match saga.next_step(now) {
                Step::Call(targets) => {
                    answers.extend(targets.into_iter().map(|target| (target, random_answer(&mut rng))))
                }
                Step::SleepUntil(time) => now = time,
                Step::Finished => panic!("seed {seed}: nothing to do for {saga:?}"),
            }
            for (target, answer) in &answers {
                match (*target, *answer == Answer::Success) {
                    (Target::Forward(index), succeeded) => {
                        assert!(undone.is_empty(), "seed {seed}: an action after a compensation");
                        sent.insert(index);
                        done.extend(succeeded.then_some(index));
                    }
                    (Target::Undo(index), true) => undone.extend([index]),
                    _ => {}
                }
            }
            if rng.below(4) == 0 {
                std::mem::swap(&mut answers, &mut delayed);
                now += 5000;
            }
            saga.advance(&answers, now);
        }
        match saga.status {
            Status::Succeed => assert!(done.len() == 4 && undone.is_empty(), "seed {seed}"),
            _ => assert!(sent.is_subset(&undone), "seed {seed}: sent {sent:?}, undone {undone:?}"),
        }
        outcomes.insert(saga.status.name());
    }
    assert_eq!(outcomes.len(), 2);
}

fn random_answer(rng: &mut Rng) -> Answer {
    match rng.below(10) {
        0 => refusal(),
        1 => error(),
        2 => Answer::Ongoing,
        _ => Answer::Success,
    }
}

fn refusal() -> Answer {
    Answer::Failure("no".to_owned())
}

fn error() -> Answer {
    Answer::Unknown("status 500".to_owned())
}

pub(crate) fn transaction(trans_type: &str, steps: usize, mut body: Value, status: Status) -> Transaction {
    body["gid"] = "g".into();
    body["trans_type"] = trans_type.into();
    body["steps"] = vec![json!({ "action": "http://a/", "compensate": "http://c/" }); steps].into();
    body["payloads"] = vec!["{}"; steps].into();
    let request: TransRequest = serde_json::from_value(body).unwrap();
    request.to_transaction(status, &Default::default(), 0).unwrap()
}

fn prepared_message() -> Transaction {
    transaction("msg", 1, json!({ "query_prepared": "http://q/" }), Status::Prepared)
}

fn with_branches(trans_type: &str) -> Transaction {
    let mut transaction = transaction(trans_type, 0, json!({}), Status::Prepared);
    for id in ["01", "02"] {
        let branch = Branch::new(id.to_owned(), String::new(), "http://a/".into(), "http://c/".into());
        transaction.register(transaction.trans_type, &branch).unwrap();
    }
    transaction
}

/// Drives a transaction to its end. `answer` also gets the number of earlier calls. Returns the calls and their times in seconds.
fn run(transaction: &mut Transaction, answer: impl Fn(Target, usize) -> Answer) -> String {
    let (mut now, mut calls) = (0, Vec::new());
    loop {
        let mut answers = Vec::new();
        match transaction.next_step(now) {
            Step::Finished => return calls.join(" "),
            Step::SleepUntil(time) => now = time,
            Step::Call(targets) => {
                for target in targets {
                    answers.push((target, answer(target, calls.len())));
                    calls.push(match target {
                        Target::CheckBack => format!("c@{}", now / 1000),
                        Target::Forward(index) => format!("f{index}@{}", now / 1000),
                        Target::Undo(index) => format!("u{index}@{}", now / 1000),
                    });
                }
            }
        }
        transaction.advance(&answers, now);
    }
}
