use std::iter;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const START: Time = Time(0);

#[test]
fn begun_work_goes_first_and_a_withdrawn_call_gets_no_turn() {
    let mut scheduler = Scheduler::new(Limits::for_destination(1));
    let tickets = [Priority::New, Priority::New, Priority::Begun, Priority::Begun]
        .map(|priority| scheduler.enqueue(START, Call { priority, ..call("ann", "a") }));
    scheduler.finish(START, tickets[0], None);
    for expected in [tickets[2], tickets[3], tickets[1]] {
        assert_eq!(turns(&mut scheduler), [expected]);
        scheduler.finish(START, expected, Some(&Answer::Success));
    }
    assert!(scheduler.calls.is_empty() && scheduler.users.is_empty());
}

#[test]
fn endless_begun_work_does_not_starve_a_new_call() {
    let mut scheduler = Scheduler::new(Limits::for_destination(1));
    let new = scheduler.enqueue(START, call("ann", "a"));
    let overtakes = (0..1000).position(|_| {
        scheduler.enqueue(START, Call { priority: Priority::Begun, ..call("ann", "a") });
        let ticket = scheduler.poll(START).unwrap();
        scheduler.finish(START, ticket, Some(&Answer::Success));
        ticket == new
    });
    assert_eq!(overtakes, Some(512));
}

#[test]
fn calls_that_hang_leave_room_for_other_destinations_and_users() {
    let mut scheduler = Scheduler::new(Limits::default());
    for port in 0..1000 {
        scheduler.enqueue(START, call("greedy", &format!("many:{port}")));
        scheduler.enqueue(START, call("ann", "dead"));
    }
    assert_eq!(turns(&mut scheduler).len(), 384 + 64);
    for (user, address, runs) in [("ann", "alive", true), ("ann", "dead", false), ("greedy", "alive", false)]
    {
        let ticket = scheduler.enqueue(START, call(user, address));
        assert_eq!(scheduler.poll(START), runs.then_some(ticket), "{user} {address}");
    }
}

#[test]
fn a_quiet_destination_does_not_wait_behind_the_backlog_of_others() {
    let mut scheduler = Scheduler::new(Limits::default());
    let anonymous =
        |address: String| Call { destination: Destination { user: None, address }, ..call("", "") };
    for number in 0..2000 {
        scheduler.enqueue(START, anonymous(format!("slow:{}", number % 10)));
    }
    let running = turns(&mut scheduler);
    assert_eq!(running.len(), 512);
    let quiet = scheduler.enqueue(START, anonymous("quiet".to_owned()));
    scheduler.finish(START, running[0], Some(&Answer::Success));
    assert_eq!(turns(&mut scheduler), [quiet]);
}

#[test]
fn failing_destinations_share_a_limit_of_their_own() {
    let mut scheduler = Scheduler::new(Limits::default());
    for address in ["a", "b", "c", "d"] {
        let first = scheduler.enqueue(START, call("ann", address));
        assert_eq!(scheduler.poll(START), Some(first));
        scheduler.finish(START, first, Some(&Answer::Unknown("timed out".to_owned())));
    }
    for address in ["a", "b", "c", "d", "healthy"].repeat(64) {
        scheduler.enqueue(START, call("ann", address));
    }
    assert_eq!(turns(&mut scheduler).len(), 192 + 64);
}

#[test]
fn the_wait_is_the_queued_work_or_else_the_age_of_the_queue() {
    let mut scheduler = Scheduler::new(Limits::for_destination(2));
    let saga = Call { calls_left: 3, ..call("ann", "a") };
    let first = scheduler.enqueue(START, saga.clone());
    scheduler.poll(START);
    let now = START + SECOND;
    scheduler.finish(now, first, Some(&Answer::Success));
    assert_eq!(
        scheduler.estimate(now, &saga.destination),
        Estimate { wait: Duration::ZERO, call_time: SECOND }
    );

    for _ in 0..6 {
        scheduler.enqueue(now, saga.clone());
        scheduler.poll(now);
    }
    assert_eq!(scheduler.estimate(now, &saga.destination).wait, 6 * SECOND);
    assert_eq!(scheduler.estimate(now + 9 * SECOND, &saga.destination).wait, 9 * SECOND);
    let backlog = Backlog { destination: &saga.destination, calls: 4, age: SECOND };
    assert_eq!(Vec::from_iter(scheduler.backlogs(now + SECOND)), [backlog]);
}

#[test]
fn only_idle_lanes_are_forgotten() {
    let mut scheduler = Scheduler::new(Limits::default());
    let [idle, _] = ["idle", "busy"].map(|address| scheduler.enqueue(START, call("ann", address)));
    turns(&mut scheduler);
    scheduler.finish(START, idle, Some(&Answer::Success));
    scheduler.enqueue(START + 2 * IDLE_MAX, call("ann", "new"));
    assert_eq!(Vec::from_iter(scheduler.lanes.keys().map(|lane| &lane.address)), ["busy", "new"]);
}

fn call(user: &str, address: &str) -> Call {
    let destination = Destination { user: Some(user.to_owned()), address: address.to_owned() };
    Call { destination, priority: Priority::New, calls_left: 1 }
}

fn turns(scheduler: &mut Scheduler) -> Vec<Ticket> {
    iter::from_fn(|| scheduler.poll(START)).collect()
}
