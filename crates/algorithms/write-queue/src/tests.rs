//! The queue in front of a model of one log. `althing sim --protocol queue` has several members, and faults.

use std::cell::Cell;
use std::collections::VecDeque;
use std::time::Duration;

use types::{Rng, Time};

use crate::windows::{BYTES_MIN, REQUESTS_MIN};
use crate::{Arrival, Client, Hold, Log, Pass, Verdict, WriteQueue};

const LAG_MAX: Duration = Duration::from_millis(100);
const FOR_EVER: u64 = u64::MAX;
const LOAD_MS: u64 = 20_000;

/// Applying limits it to 250 writes a second.
const COSTLY: Shard = Shard { bytes: 100, send_ms: 0, sync_ms: 2, apply_ms: 4 };
/// Its links limit it to 62 writes a second.
const LARGE: Shard = Shard { bytes: 500_000, send_ms: 16, sync_ms: 2, apply_ms: 0 };

#[test]
fn at_two_and_three_times_the_capacity_most_work_is_useful_and_none_is_left_over() {
    for (shard, cost_ms) in [(COSTLY, COSTLY.apply_ms), (LARGE, LARGE.send_ms)] {
        for times in [2, 3] {
            let run = shard.run(&mut |ms, _| vec![500; if ms % cost_ms == 0 { times } else { 0 }]);
            assert!(run.useful * cost_ms > LOAD_MS * 85 / 100, "{shard:?} at {times}: {run:?}");
            assert!(run.ended_ms < LOAD_MS + 1_000, "{shard:?} at {times}: {run:?}");
        }
    }
}

#[test]
fn clients_that_wait_are_served_soon_amid_any_mix_of_clients_that_leave() {
    for seed in 0..20 {
        let rng = &mut Rng::new(seed);
        let (shard, cost_ms) = [(COSTLY, COSTLY.apply_ms), (LARGE, LARGE.send_ms)][seed as usize % 2];
        let (patient, load_percent, patience_ms) =
            (rng.between(1, 60), rng.between(0, 400), rng.between(50, 1_000));
        let run = shard.run(&mut |ms, answered| {
            // They begin one after another, and each writes again when it is answered.
            let mut arrivals = vec![FOR_EVER; answered + usize::from(ms % 50 == 0 && ms / 50 < patient)];
            arrivals.extend((rng.below(100 * cost_ms) < load_percent).then_some(patience_ms));
            arrivals
        });
        assert!(run.patient_wait_ms_max < 4_000, "seed {seed}: {run:?}");
    }
}

#[test]
fn a_slow_disk_does_not_shrink_the_window_of_bytes() {
    let shard = Shard { bytes: 100_000, send_ms: 0, sync_ms: 500, apply_ms: 0 };
    let run = shard.run(&mut |ms, answered| vec![FOR_EVER; if ms == 0 { 100 } else { answered }]);
    assert!(run.useful > 100 * LOAD_MS / shard.sync_ms * 6 / 10, "{run:?}");
}

#[test]
fn a_stall_drops_only_the_writes_of_clients_that_have_left() {
    let clock = Cell::new(1_000);
    let mut queue = WriteQueue::new(LAG_MAX);
    (0..200).for_each(|number| push(&mut queue, &clock, if number < 10 { 1_200 } else { FOR_EVER }, |_| {}));
    clock.set(5_000);
    let stalled = Log { unapplied_since: Some(at(0)), ..log(0) };
    assert_eq!(count(&queue.poll(at(5_000), &stalled)), (REQUESTS_MIN, 10));
    assert_eq!(queue.len(), 190 - REQUESTS_MIN);
}

#[test]
fn commands_that_overtake_the_queue_leave_room_for_a_few_writes() {
    let clock = Cell::new(1_000);
    let mut queue = WriteQueue::new(LAG_MAX);
    (0..100).for_each(|_| push(&mut queue, &clock, FOR_EVER, |_| {}));
    let mut admitted = queue.poll(at(1_000), &Log { unapplied_since: Some(at(0)), ..log(50) });
    assert_eq!(count(&admitted), (REQUESTS_MIN, 0));
    assert!(queue.poll(at(1_001), &log(500)).is_empty());

    let Some(Verdict::Admitted(_, pass)) = admitted.pop() else { unreachable!() };
    queue.handle_answered(at(1_002), pass);
    assert_eq!(count(&queue.poll(at(1_002), &log(500))), (1, 0));
}

#[test]
fn each_pass_through_late_entries_admits_a_few_writes() {
    let clock = Cell::new(1_000);
    let mut queue = WriteQueue::new(LAG_MAX);
    (0..100).for_each(|_| push(&mut queue, &clock, FOR_EVER, |_| {}));
    let mut admitted =
        |now, oldest| count(&queue.poll(at(now), &Log { unapplied_since: Some(at(oldest)), ..log(0) })).0;
    assert_eq!(
        [admitted(1_000, 0), admitted(1_500, 500), admitted(2_001, 1_001)],
        [REQUESTS_MIN, 0, REQUESTS_MIN]
    );
}

#[test]
fn a_renewal_gets_the_next_window_amid_a_flood_of_any_number_of_kinds() {
    const RENEWAL: u64 = FOR_EVER - 1;
    let clock = Cell::new(1_000);
    let mut queue = WriteQueue::new(LAG_MAX);
    push(&mut queue, &clock, FOR_EVER, |_| {});
    push(&mut queue, &clock, RENEWAL, |arrival| arrival.flow = 1);
    (0..1_000).for_each(|flow| push(&mut queue, &clock, FOR_EVER, |arrival| arrival.flow = 2 * flow));
    let verdicts = queue.poll(at(2_000), &Log { unapplied_since: Some(at(0)), ..log(0) });
    assert!(verdicts.iter().any(|it| matches!(it, Verdict::Admitted(it, _) if it.leaves_ms == RENEWAL)));
}

#[test]
fn after_a_hold_the_plain_writes_go_first_and_then_one_script() {
    const SCRIPT: u64 = FOR_EVER - 1;
    let clock = Cell::new(1_000);
    let mut queue = WriteQueue::new(LAG_MAX);
    (0..3).for_each(|_| push(&mut queue, &clock, SCRIPT, |arrival| arrival.may_hold = true));
    (0..5).for_each(|_| push(&mut queue, &clock, FOR_EVER, |_| {}));
    let mut scripts = |hold| {
        let verdicts = queue.poll(at(1_000), &Log { hold, ..log(0) });
        Vec::from_iter(
            verdicts.iter().map(|it| matches!(it, Verdict::Admitted(it, _) if it.leaves_ms == SCRIPT)),
        )
    };
    let taken = Hold::Taken { id: 7, needs_claim: true };
    assert_eq!(scripts(taken), [false], "one plain write claims the turn");
    assert!(scripts(taken).is_empty());
    assert_eq!(scripts(Hold::Free), [false, false, false, false, true]);
    assert!(scripts(Hold::Free).is_empty());
}

#[test]
fn a_renewal_gets_a_turn_although_its_member_and_another_repeat_long_scripts() {
    const LONG: u64 = 0;
    const RENEWAL: u64 = 1;
    // A write's flow can be read from the time at which its client leaves.
    let only_flow = |verdicts: Vec<Verdict<Write<'_>>>| match &verdicts[..] {
        [Verdict::Admitted(write, _)] => FOR_EVER - write.leaves_ms,
        _ => panic!("{} writes have left the queue", verdicts.len()),
    };
    for (renewals, long_returns_first) in [(1, true), (1, false), (2, true), (2, false)] {
        let clock = Cell::new(1_000);
        let mut queue = WriteQueue::new(LAG_MAX);
        let send = |queue: &mut _, flow, since_ms| {
            push(queue, &clock, FOR_EVER - flow, |it| {
                *it = Arrival { flow, may_hold: true, since: at(since_ms), ..*it }
            });
        };
        (0..renewals).for_each(|_| send(&mut queue, RENEWAL, 1_000));

        // This member's long script has just ended, and its client sends the next one while the other member holds the shard.
        clock.set(1_010);
        if long_returns_first {
            send(&mut queue, LONG, 1_010);
        }
        let taken = Log { hold: Hold::Taken { id: 7, needs_claim: true }, ..log(0) };
        let mut claims = queue.poll(at(1_010), &taken);
        let Some(Verdict::Admitted(claim, pass)) = claims.pop() else { panic!("no script claims the turn") };
        clock.set(1_020);
        if !long_returns_first {
            send(&mut queue, LONG, 1_020);
        }
        queue.handle_answered(at(1_020), pass);
        send(&mut queue, FOR_EVER - claim.leaves_ms, claim.sent_ms);
        assert!(queue.poll(at(1_020), &taken).is_empty());

        let next = only_flow(queue.poll(at(1_500), &log(0)));
        assert_eq!(next, RENEWAL, "{renewals} renewals, {long_returns_first}");
    }
}

#[test]
fn large_writes_wait_for_memory_while_small_ones_pass_and_a_huge_one_goes_alone() {
    const SMALL: u64 = FOR_EVER - 1;
    let clock = Cell::new(1_000);
    let mut queue = WriteQueue::new(LAG_MAX);
    let short = Log { large_bytes_max: 0, ..log(0) };
    assert!(queue.must_wait(at(1_000), BYTES_MIN, &short) && !queue.must_wait(at(1_000), 100, &short));
    (0..2).for_each(|_| push(&mut queue, &clock, FOR_EVER, |arrival| arrival.bytes = 50 * BYTES_MIN));
    push(&mut queue, &clock, SMALL, |_| {});
    assert!(matches!(
        queue.poll(at(1_000), &short)[..],
        [Verdict::Admitted(Write { leaves_ms: SMALL, .. }, _)]
    ));
    let enough = Log { large_bytes_max: BYTES_MIN, ..log(0) };
    assert!(matches!(queue.poll(at(1_000), &enough)[..], [Verdict::Admitted(..)]));
}

struct Write<'a> {
    clock: &'a Cell<u64>,
    sent_ms: u64,
    leaves_ms: u64,
}

impl Client for Write<'_> {
    fn has_left(&self) -> bool {
        self.leaves_ms <= self.clock.get()
    }
}

/// Writes are sent one at a time, committed after a sync, and applied one at a time.
#[derive(Clone, Copy, Debug)]
struct Shard {
    bytes: u64,
    send_ms: u64,
    sync_ms: u64,
    apply_ms: u64,
}

#[derive(Debug, Default)]
struct Run {
    useful: u64,
    patient_wait_ms_max: u64,
    ended_ms: u64,
}

impl Shard {
    /// `arrivals` is given the time and how many patient writes were just answered. It returns the patience of each new write.
    fn run(self, arrivals: &mut dyn FnMut(u64, usize) -> Vec<u64>) -> Run {
        let clock = Cell::new(0);
        let mut queue = WriteQueue::new(LAG_MAX);
        let mut entries = VecDeque::<(u64, Write<'_>, Option<Pass>)>::new();
        let (mut run, mut sent_ms) = (Run::default(), 0);
        for ms in 0..LOAD_MS + 10_000 {
            clock.set(ms);
            let mut answered = 0;
            while entries
                .front()
                .is_some_and(|(committed, ..)| run.ended_ms.max(*committed) + self.apply_ms <= ms)
            {
                let (committed, write, pass) = entries.pop_front().unwrap();
                queue.handle_applied(Duration::from_millis(ms - committed));
                pass.into_iter().for_each(|pass| queue.handle_answered(at(ms), pass));
                run.useful += u64::from(!write.has_left() && ms < LOAD_MS);
                run.ended_ms = ms;
                if write.leaves_ms == FOR_EVER {
                    run.patient_wait_ms_max = run.patient_wait_ms_max.max(ms - write.sent_ms);
                    answered += 1;
                }
            }
            let oldest =
                entries.front().map(|(committed, ..)| *committed).filter(|committed| *committed <= ms);
            let mut state = Log { unapplied_since: oldest.map(at), ..log(entries.len()) };
            let mut admitted = Vec::new();
            for patience_ms in if ms < LOAD_MS { arrivals(ms, answered) } else { Vec::new() } {
                let leaves_ms = ms.saturating_add(patience_ms);
                if queue.must_wait(at(ms), self.bytes, &state) {
                    push(&mut queue, &clock, leaves_ms, |arrival| arrival.bytes = self.bytes);
                } else {
                    let write = Write { clock: &clock, sent_ms: ms, leaves_ms };
                    admitted.push((write, queue.pass(at(ms), self.bytes)));
                    state.in_flight += 1;
                }
            }
            for verdict in if queue.is_engaged() { queue.poll(at(ms), &state) } else { Vec::new() } {
                match verdict {
                    Verdict::Admitted(write, pass) => admitted.push((write, Some(pass))),
                    Verdict::Dropped(write) => assert!(write.has_left(), "PatientIsServed"),
                }
            }
            for (write, pass) in admitted {
                assert!(!write.has_left(), "LeftIsNotBegun");
                sent_ms = ms.max(sent_ms) + self.send_ms;
                entries.push_back((sent_ms + self.sync_ms, write, pass));
            }
        }
        assert!(!queue.is_engaged() && entries.is_empty(), "{run:?}");
        run
    }
}

fn at(ms: u64) -> Time {
    Time(0) + Duration::from_millis(ms)
}

fn log(in_flight: usize) -> Log {
    Log { unapplied_since: None, in_flight, hold: Hold::Free, large_bytes_max: u64::MAX }
}

/// Adds a small plain write, unless `change` says otherwise.
fn push<'a>(
    queue: &mut WriteQueue<Write<'a>>,
    clock: &'a Cell<u64>,
    leaves_ms: u64,
    change: impl FnOnce(&mut Arrival),
) {
    let now = at(clock.get());
    let mut arrival =
        Arrival { since: now, deadline: Time(u64::MAX), requests: 1, bytes: 100, flow: 0, may_hold: false };
    change(&mut arrival);
    queue.push(now, arrival, Write { clock, sent_ms: clock.get(), leaves_ms });
}

/// How many were admitted, and how many dropped.
fn count(verdicts: &[Verdict<Write<'_>>]) -> (usize, usize) {
    let admitted = verdicts.iter().filter(|it| matches!(it, Verdict::Admitted(..))).count();
    (admitted, verdicts.len() - admitted)
}

#[test]
fn a_replica_reports_its_lag_unless_that_is_ordinary_or_hopeless() {
    let at = |ms| Time(0) + Duration::from_millis(ms);
    let mut queue = WriteQueue::<Patient>::new(Duration::from_millis(100));
    assert!(!queue.should_report_lag(at(0), None));
    let reports = Vec::from_iter((0..10_000).filter(|ms| queue.should_report_lag(at(*ms), Some(at(0)))));
    assert_eq!(reports, Vec::from_iter((300..3_000).step_by(50)));
}

#[test]
fn scripts_that_have_waited_for_another_member_begin_one_by_one() {
    let now = Time(0);
    let mut queue = WriteQueue::new(Duration::from_millis(100));
    let script =
        Arrival { since: now, deadline: Time(u64::MAX), requests: 1, bytes: 0, flow: 0, may_hold: true };
    (0..10).for_each(|_| queue.push(now, script, Patient));
    let log = |hold| Log { unapplied_since: None, in_flight: 0, hold, large_bytes_max: u64::MAX };
    assert_eq!([Hold::OthersTurn, Hold::Free].map(|hold| queue.poll(now, &log(hold)).len()), [0, 1]);
}

struct Patient;

impl Client for Patient {
    fn has_left(&self) -> bool {
        false
    }
}
