//! Seeded runs of random arrivals, departures and room, and the fairness between flows.

use std::cell::Cell;
use std::rc::Rc;

use types::Rng;

use super::order::{OVERTAKEN_MAX, REORDER_FOR};
use super::*;
use crate::Planted;

const SEEDS: u64 = 200;
const STEPS: u64 = 1_000;

#[derive(Clone, Debug)]
struct Request {
    flow: u64,
    cost: u64,
    deadline: Time,
    has_left: Rc<Cell<bool>>,
}

impl Waiter for Request {
    fn has_left(&self) -> bool {
        self.has_left.get()
    }

    fn deadline(&self) -> Time {
        self.deadline
    }

    fn cost(&self) -> u64 {
        self.cost
    }
}

#[test]
fn random_runs_keep_every_promise() {
    for seed in 0..SEEDS {
        assert_eq!(Run::new(seed, None).check(), Ok(()), "seed {seed}");
    }
}

#[test]
fn random_runs_catch_the_planted_bugs() {
    let bugs =
        [(Planted::NewestAlwaysWins, "ArrivalOrder"), (Planted::AbandonedIsAdmitted, "LeftIsNotBegun")];
    for (bug, promise) in bugs {
        assert!((0..SEEDS).any(|seed| Run::new(seed, Some(bug)).check() == Err(promise)), "{bug:?}");
    }
}

#[test]
fn flows_that_always_wait_are_charged_alike_whatever_their_costs() {
    const COST_MAX: u64 = 64;
    for seed in 0..SEEDS {
        let rng = &mut Rng::new(seed);
        let costs: Vec<u64> = (0..rng.between(2, 6)).map(|_| rng.between(1, COST_MAX)).collect();
        let mut queue = WaitQueue::default();
        for (flow, cost) in (0..).zip(&costs) {
            (0..rng.between(1, 50)).for_each(|_| push(&mut queue, flow, *cost));
        }
        let mut charged = vec![0; costs.len()];
        for _ in 0..STEPS {
            let served = pop(&mut queue);
            charged[served.flow as usize] += served.cost;
            // A flow with one request is empty for a moment, and must gain nothing by that.
            push(&mut queue, served.flow, served.cost);
            let spread = charged.iter().max().unwrap() - charged.iter().min().unwrap();
            assert!(spread <= COST_MAX, "seed {seed}: {charged:?} for {costs:?}");
        }
    }
}

#[test]
fn a_modest_flow_waits_for_one_turn_of_each_other_flow() {
    const GREEDY: u64 = 0;
    const MODEST: u64 = 1;
    for cost in [0, 8] {
        let mut queue = WaitQueue::default();
        (0..1_000).for_each(|_| push(&mut queue, GREEDY, cost));
        (0..100).for_each(|_| assert_eq!(pop(&mut queue).flow, GREEDY));
        for _ in 0..10 {
            push(&mut queue, MODEST, cost);
            assert!([pop(&mut queue).flow, pop(&mut queue).flow].contains(&MODEST));
        }
    }
}

#[test]
fn a_flow_without_room_keeps_its_turn_and_saves_up_no_others() {
    for cost in [0, 8] {
        let mut queue = WaitQueue::default();
        (0..100).for_each(|number| push(&mut queue, number % 2, cost));
        (0..20).for_each(|_| assert!(queue.pop(Time(0), |request| request.flow == 1).is_some()));
        assert_eq!([(); 4].map(|()| pop(&mut queue).flow), [0, 1, 0, 1]);
    }
}

/// A queue beside a plain list of what it should hold.
struct Run {
    rng: Rng,
    now: Time,
    queue: WaitQueue<Request, u64>,
    waiting: BTreeMap<Place, Request>,
    /// For each flow, how often in a row its oldest request was passed over.
    overtaken: BTreeMap<u64, u32>,
    departed_at: Option<Time>,
}

impl Run {
    fn new(seed: u64, planted: Option<Planted>) -> Run {
        Run {
            rng: Rng::new(seed),
            now: Time(0),
            queue: WaitQueue { bugs: Bugs { planted }, ..WaitQueue::default() },
            waiting: BTreeMap::new(),
            overtaken: BTreeMap::new(),
            departed_at: None,
        }
    }

    /// Returns the first promise that is broken.
    fn check(mut self) -> Result<(), &'static str> {
        let flows = self.rng.between(1, 4);
        let cost_max = self.rng.below(2) * 64;
        let arrival_percent = self.rng.between(30, 80);
        // In a third of the runs nobody ever leaves.
        let departure_percent = self.rng.below(3) * 2;
        for _ in 0..STEPS {
            self.now = self.now + Duration::from_millis(self.rng.below(20));
            if self.rng.below(100) < departure_percent {
                self.depart();
            } else if self.rng.below(100) < arrival_percent {
                self.arrive(flows, cost_max, departure_percent);
            } else {
                let flow_without_room = self.rng.below(2 * flows);
                self.serve(flow_without_room)?;
            }
            require(self.queue.len() == self.waiting.len(), "NothingIsLost")?;
            // Departures may have emptied a flow.
            self.overtaken.retain(|flow, _| self.waiting.values().any(|request| request.flow == *flow));
        }
        while !self.waiting.is_empty() {
            self.serve(u64::MAX)?;
        }
        require(self.queue.flows.is_empty() && self.queue.turns.is_empty(), "NothingIsKept")
    }

    fn arrive(&mut self, flows: u64, cost_max: u64, deadline_percent: u64) {
        let mut request = request(self.rng.below(flows), self.rng.between(0, cost_max));
        if self.rng.below(100) < deadline_percent {
            request.deadline = self.now + Duration::from_millis(self.rng.below(2_000));
        }
        let place = self.queue.push(request.flow, self.now, request.clone());
        self.waiting.insert(place, request);
    }

    fn depart(&mut self) {
        let places: Vec<Place> = self.waiting.keys().copied().collect();
        let Some(&place) = self.rng.pick(&places) else { return };
        if self.rng.below(2) == 0 {
            return self.waiting[&place].has_left.set(true);
        }
        let flow = self.waiting.remove(&place).unwrap().flow;
        assert!(self.queue.withdraw(self.now, &flow, place));
        assert!(!self.queue.withdraw(self.now, &flow, place));
        self.departed_at = Some(self.now);
    }

    /// Polls until a request is served, or none can be.
    fn serve(&mut self, flow_without_room: u64) -> Result<(), &'static str> {
        let has_room = |request: &Request| request.flow != flow_without_room;
        let now = self.now;
        let is_over = |request: &Request| request.has_left() || request.deadline <= now;
        loop {
            match self.queue.poll(now, has_room) {
                None => return require(!self.waiting.values().any(has_room), "WorkConserving"),
                Some(Exit::Departed(request)) => {
                    require(is_over(&request), "PatientIsServed")?;
                    self.waiting.retain(|_, other| !Rc::ptr_eq(&other.has_left, &request.has_left));
                    self.departed_at = Some(now);
                }
                Some(Exit::Served(request, place)) => {
                    require(!is_over(&request), "LeftIsNotBegun")?;
                    require(has_room(&request), "OnlyWithRoom")?;
                    require(self.waiting.remove(&place).is_some(), "NothingIsLost")?;
                    return self.check_order(request.flow, place);
                }
            }
        }
    }

    fn check_order(&mut self, flow: u64, served: Place) -> Result<(), &'static str> {
        let has_overtaken = self.waiting.range(..served).any(|(_, older)| older.flow == flow);
        let may_reorder = self.departed_at.is_some_and(|at| self.now.since(at) < REORDER_FOR);
        require(may_reorder || !has_overtaken, "ArrivalOrder")?;
        let overtaken = self.overtaken.entry(flow).or_default();
        *overtaken = if has_overtaken { *overtaken + 1 } else { 0 };
        require(*overtaken <= OVERTAKEN_MAX, "OldestAdvances")
    }
}

fn require(holds: bool, promise: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(promise) }
}

fn request(flow: u64, cost: u64) -> Request {
    Request { flow, cost, deadline: Time(u64::MAX), has_left: Rc::default() }
}

fn push(queue: &mut WaitQueue<Request, u64>, flow: u64, cost: u64) {
    queue.push(flow, Time(0), request(flow, cost));
}

fn pop(queue: &mut WaitQueue<Request, u64>) -> Request {
    queue.pop(Time(0), |_| true).unwrap().0
}
