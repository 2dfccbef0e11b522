//! A weighted fair queue: flows are served in turn, however many waiters each has.
//!
//! Serving a waiter advances its flow's start tag by the waiter's cost, weighted by priority, and the flow with the lowest tag is next. An
//! empty flow keeps its tag until the others have caught up, so a client gains nothing by leaving and coming back at once.
//!
//! # Source
//! Goyal, Vin and Cheng, "Start-time Fair Queuing" (SIGCOMM 1996).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::str::FromStr;
use std::time::Instant;

use super::tenant::Tenant;

/// A flow's share of the permits while others are waiting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// An eighth of the normal share.
    Low,
    /// The default.
    #[default]
    Normal,
    /// Eight times the normal share.
    High,
}

/// Text that names no priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a priority is low, normal or high")]
pub struct UnknownPriority;

impl FromStr for Priority {
    type Err = UnknownPriority;

    fn from_str(text: &str) -> Result<Priority, UnknownPriority> {
        match text {
            "low" => Ok(Priority::Low),
            "normal" => Ok(Priority::Normal),
            "high" => Ok(Priority::High),
            _ => Err(UnknownPriority),
        }
    }
}

impl Priority {
    /// How far each unit of cost advances a flow's start tag.
    fn cost_factor(self) -> u64 {
        match self {
            Priority::Low => 64,
            Priority::Normal => 8,
            Priority::High => 1,
        }
    }
}

/// Waiters that share their turns.
pub type Flow = (Tenant, Priority);

#[derive(Debug)]
pub(super) struct Waiter<T> {
    pub since: Instant,
    pub cost: u64,
    pub value: T,
}

/// See the module's description.
#[derive(Debug)]
pub(super) struct FairQueue<T> {
    flows: BTreeMap<Flow, VecDeque<Waiter<T>>>,
    /// Each flow's start tag, lowest first.
    start_tags: BTreeSet<(u64, Flow)>,
    /// The start tag of the flow that was served last. New flows begin with it.
    virtual_time: u64,
    len: usize,
}

impl<T> Default for FairQueue<T> {
    fn default() -> FairQueue<T> {
        FairQueue { flows: BTreeMap::new(), start_tags: BTreeSet::new(), virtual_time: 0, len: 0 }
    }
}

impl<T> FairQueue<T> {
    /// The number of waiters.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Appends a waiter to a flow.
    pub fn push(&mut self, flow: Flow, waiting: Waiter<T>) {
        self.len += 1;
        if let Some(line) = self.flows.get_mut(&flow) {
            return line.push_back(waiting);
        }
        self.start_tags.insert((self.virtual_time, flow.clone()));
        self.flows.insert(flow, VecDeque::from([waiting]));
    }

    /// Removes a waiter of the flow whose turn it is: its oldest if `serves_oldest` says so of that, and otherwise its newest.
    pub fn pop(&mut self, mut serves_oldest: impl FnMut(&Waiter<T>) -> bool) -> Option<Waiter<T>> {
        let mut take = |line: &mut VecDeque<Waiter<T>>| {
            if serves_oldest(line.front()?) { line.pop_front() } else { line.pop_back() }
        };
        while let Some((start_tag, flow)) = self.start_tags.pop_first() {
            let Some(next) = self.flows.get_mut(&flow).and_then(&mut take) else {
                self.flows.remove(&flow); // it is empty, and the others have caught up
                continue;
            };
            self.virtual_time = start_tag;
            self.len -= 1;
            let weighted_cost = next.cost.saturating_mul(flow.1.cost_factor());
            self.start_tags.insert((start_tag.saturating_add(weighted_cost), flow));
            return Some(next);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FLOWS: [(&str, Priority); 3] =
        [("low", Priority::Low), ("normal", Priority::Normal), ("high", Priority::High)];

    fn flow(name: &str, priority: Priority) -> Flow {
        (Tenant::User(name.into()), priority)
    }

    fn one(value: &'static str, cost: u64) -> Waiter<&'static str> {
        Waiter { since: Instant::now(), cost, value }
    }

    #[test]
    fn who_asks_for_little_waits_for_one_turn_of_each_other_lane() {
        let mut queue = FairQueue::default();
        (0..1000).for_each(|_| queue.push(flow("greedy", Priority::Normal), one("greedy", 1)));
        (0..100).for_each(|_| assert!(queue.pop(|_| true).is_some()));
        for _ in 0..10 {
            queue.push(flow("modest", Priority::Normal), one("modest", 1));
            let served = [queue.pop(|_| true), queue.pop(|_| true)].map(|waiter| waiter.unwrap().value);
            assert!(served.contains(&"modest"), "{served:?}");
        }
        assert_eq!(queue.len(), 890);
    }

    /// Somebody who comes back as soon as they were served must not push others aside for ever.
    #[test]
    fn who_comes_back_at_once_gets_no_more_than_who_stays() {
        let mut queue = FairQueue::default();
        (0..100).for_each(|_| queue.push(flow("stays", Priority::Normal), one("stays", 1)));
        let mut served = 0;
        for _ in 0..100 {
            queue.push(flow("returns", Priority::Normal), one("returns", 1));
            while queue.pop(|_| true).is_some_and(|waiter| waiter.value == "stays") {
                served += 1;
            }
        }
        assert!((99..=101).contains(&served), "{served} of 100 turns");
    }

    #[test]
    fn priorities_and_sizes_decide_how_often_a_turn_comes() {
        let mut queue = FairQueue::default();
        for (name, priority) in FLOWS {
            (0..1000).for_each(|_| queue.push(flow(name, priority), one(name, 1)));
        }
        (0..1000).for_each(|_| queue.push(flow("large", Priority::Normal), one("large", 8)));
        let served: Vec<&str> = (0..740).filter_map(|_| Some(queue.pop(|_| true)?.value)).collect();
        let count = |name| served.iter().filter(|waiter| **waiter == name).count();
        let counts = ["high", "normal", "low", "large"].map(count);
        for (count, expected) in counts.into_iter().zip([640, 80, 10, 10]) {
            assert!(count.abs_diff(expected) <= 3, "{counts:?}");
        }
    }

    #[test]
    fn a_lane_is_forgotten_once_it_owes_nothing() {
        let mut queue = FairQueue::default();
        for (name, priority) in FLOWS {
            queue.push(flow(name, priority), one(name, 1));
        }
        while queue.pop(|_| true).is_some() {}
        assert!(queue.flows.is_empty() && queue.start_tags.is_empty());
    }
}
