//! The kernel with a toy protocol: n1 sends numbered messages to n2, and never retransmits.

use std::collections::BTreeSet;
use std::time::Duration;

use event_schema::Recorder;
use sim_kernel::network::{Disturbance, Network};
use sim_kernel::queue::Queue;
use sim_kernel::schedule::{Fault, Schedule};
use sim_kernel::shrink::{Case, shrink};
use sim_kernel::{Scenario, Violation};
use types::{NodeId, Time};

const LINK: (NodeId, NodeId) = (NodeId(1), NodeId(2));
const MESSAGES: usize = 50;
const INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, PartialEq)]
enum Bug {
    Panics,
    Spins,
}

enum Event {
    Send,
    Deliver(usize),
    Cut(u64),
    Heal(u64),
}

struct Relay {
    bug: Option<Bug>,
    queue: Queue<Event>,
    net: Network,
    sent: usize,
    is_client_idle: bool,
    received: Vec<(usize, Time)>,
}

impl Scenario for Relay {
    type Config = Option<Bug>;
    type Event = Event;

    fn build(bug: Option<Bug>, seed: u64, schedule: Schedule, _: Recorder) -> Relay {
        let mut queue = Queue::default();
        queue.at(Time(0), Event::Send);
        for (number, timed) in (0..).zip(&schedule.faults) {
            if matches!(timed.fault, Fault::Cut { .. }) {
                queue.at(timed.at, Event::Cut(number));
                queue.at(timed.at + timed.lasts, Event::Heal(number));
            }
        }
        let net = Network::new(seed, schedule.net);
        Relay { bug, queue, net, sent: 0, is_client_idle: false, received: Vec::new() }
    }

    fn queue(&mut self) -> &mut Queue<Event> {
        &mut self.queue
    }

    fn fault_phase_end(&self) -> Time {
        Time(0) + Duration::from_secs(1)
    }

    fn handle(&mut self, event: Event) -> Result<(), Violation> {
        assert!(self.bug != Some(Bug::Panics), "planted");
        let now = self.queue.now();
        match event {
            Event::Send if self.bug == Some(Bug::Spins) => self.queue.at(now, Event::Send),
            Event::Send => {
                let fate = self.net.send(now, LINK);
                for at in fate.arrives.into_iter().chain(fate.again) {
                    self.queue.at(at, Event::Deliver(self.sent));
                }
                (self.sent, self.is_client_idle) = (self.sent + 1, true);
            }
            Event::Deliver(number) => self.received.push((number, now)),
            Event::Cut(fault) => self.net.disturb(fault, BTreeSet::from([LINK]), Disturbance::Cut),
            Event::Heal(fault) => self.net.clear(fault),
        }
        Ok(())
    }

    fn check_step(&mut self) -> Result<(), Violation> {
        check("at most once", self.received.len() <= self.sent)
    }

    fn drive_clients(&mut self) {
        if std::mem::take(&mut self.is_client_idle) && self.sent < MESSAGES {
            self.queue.at(self.queue.now() + INTERVAL, Event::Send);
        }
    }

    fn check_end(&mut self) -> Result<(), Violation> {
        check("all delivered", self.received.len() == MESSAGES)
    }
}

fn check(check: &'static str, holds: bool) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation { check, detail: String::new() }) }
}

fn run(bug: Option<Bug>, seed: u64, schedule: &str) -> (Relay, Result<(), Violation>) {
    sim_kernel::run(bug, seed, schedule.parse().expect("a schedule"), Recorder::off(), |_| Ok(()))
}

fn failed_check(bug: Option<Bug>, schedule: &str) -> Option<&'static str> {
    run(bug, 1, schedule).1.err().map(|violation| violation.check)
}

#[test]
fn a_seed_repeats_its_run() {
    let received = |seed| run(None, seed, "").0.received;
    assert_eq!(received(1).len(), MESSAGES);
    assert_eq!(received(1), received(1));
    assert_ne!(received(1), received(2));
}

#[test]
fn each_step_and_the_end_are_checked() {
    assert_eq!(failed_check(None, ""), None);
    assert_eq!(failed_check(None, "at 100ms for 50ms cut all"), Some("all delivered"));
    let (relay, result) = run(None, 1, "net dup=100%");
    assert_eq!(result.map_err(|violation| violation.check), Err("at most once"));
    assert_eq!(relay.sent, 1, "the run stops at the first violation");
}

#[test]
fn panics_and_livelocks_are_violations() {
    assert_eq!(failed_check(Some(Bug::Panics), ""), Some("no panic"));
    assert_eq!(failed_check(Some(Bug::Spins), ""), Some("time goes on"));
}

#[test]
fn shrinking_keeps_only_the_fault_that_matters() {
    let text =
        "net delay=1ms..3ms\nat 50ms for 1s pause n1\nat 100ms for 80ms cut all\nat 900ms for 50ms cut all";
    let case = |text: &str| Case { nodes: 1, schedule: text.parse().expect("a schedule") };
    let mut fails = |case: &Case| run(None, 1, &case.schedule.to_string()).1.err();
    let minimal = shrink(case(text), 200, &mut fails, &mut |_| {}).expect("the start fails");
    assert_eq!(minimal.failure.check, "all delivered");
    let [cut] = &minimal.case.schedule.faults[..] else { panic!("{}", minimal.case.schedule) };
    assert!(matches!(cut.fault, Fault::Cut { .. }) && cut.lasts <= INTERVAL, "{cut}");
    assert_eq!(shrink(case(""), 200, &mut fails, &mut |_| {}), None);
}
