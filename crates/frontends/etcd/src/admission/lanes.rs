//! Who waits, and whose turn it is: lanes take turns, however many wait in each.
//!
//! Every turn has a price, by its cost and its lane's priority, and a lane that has had one is next when all others have
//! paid as much. A lane keeps what it owes when nobody waits in it any more, until the others are as far: who always
//! comes back at once gets no more than who stays.
//!
//! # Source
//! Goyal, Vin and Cheng, "Start-time Fair Queuing" (SIGCOMM 1996).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::str::FromStr;
use std::time::Instant;

use super::Tenant;

/// How often somebody's turn comes while others wait, too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// An eighth as often as usual.
    Low,
    /// As usual.
    #[default]
    Normal,
    /// Eight times as often.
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
    /// What a turn costs, for each unit of its cost.
    fn price(self) -> u64 {
        match self {
            Priority::Low => 64,
            Priority::Normal => 8,
            Priority::High => 1,
        }
    }
}

/// Who waits together.
pub(super) type Lane = (Tenant, Priority);

/// Somebody who waits.
#[derive(Debug)]
pub(super) struct Waiting<T> {
    pub since: Instant,
    pub cost: u64,
    pub who: T,
}

/// See the module's description.
#[derive(Debug)]
pub(super) struct Lanes<T> {
    lanes: BTreeMap<Lane, VecDeque<Waiting<T>>>,
    /// What each lane has paid, least first.
    paid: BTreeSet<(u64, Lane)>,
    /// What the lane had paid that was last in turn: newcomers begin with it.
    clock: u64,
    len: usize,
}

impl<T> Default for Lanes<T> {
    fn default() -> Lanes<T> {
        Lanes { lanes: BTreeMap::new(), paid: BTreeSet::new(), clock: 0, len: 0 }
    }
}

impl<T> Lanes<T> {
    /// How many wait.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Since when the first one of a lane has waited.
    pub fn since(&self, lane: &Lane) -> Option<Instant> {
        self.lanes.get(lane)?.front().map(|first| first.since)
    }

    /// Puts somebody at the end of a lane.
    pub fn push(&mut self, lane: Lane, waiting: Waiting<T>) {
        self.len += 1;
        if let Some(line) = self.lanes.get_mut(&lane) {
            return line.push_back(waiting);
        }
        self.paid.insert((self.clock, lane.clone()));
        self.lanes.insert(lane, VecDeque::from([waiting]));
    }

    /// Whose turn it is.
    pub fn pop(&mut self) -> Option<Waiting<T>> {
        while let Some((paid, lane)) = self.paid.pop_first() {
            let Some(next) = self.lanes.get_mut(&lane).and_then(VecDeque::pop_front) else {
                self.lanes.remove(&lane); // nobody waits there, and the others have paid as much
                continue;
            };
            self.clock = paid;
            self.len -= 1;
            let price = next.cost.saturating_mul(lane.1.price());
            self.paid.insert((paid.saturating_add(price), lane));
            return Some(next);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LANES: [(&str, Priority); 3] =
        [("low", Priority::Low), ("normal", Priority::Normal), ("high", Priority::High)];

    fn lane(name: &str, priority: Priority) -> Lane {
        (Tenant::User(name.into()), priority)
    }

    fn one(who: &'static str, cost: u64) -> Waiting<&'static str> {
        Waiting { since: Instant::now(), cost, who }
    }

    #[test]
    fn who_asks_for_little_waits_for_one_turn_of_each_other_lane() {
        let mut lanes = Lanes::default();
        (0..1000).for_each(|_| lanes.push(lane("greedy", Priority::Normal), one("greedy", 1)));
        (0..100).for_each(|_| assert!(lanes.pop().is_some()));
        for _ in 0..10 {
            lanes.push(lane("modest", Priority::Normal), one("modest", 1));
            let turns = [lanes.pop(), lanes.pop()].map(|turn| turn.unwrap().who);
            assert!(turns.contains(&"modest"), "{turns:?}");
        }
        assert_eq!(lanes.len(), 890);
    }

    /// Somebody who comes back as soon as they were served must not push others aside for ever.
    #[test]
    fn who_comes_back_at_once_gets_no_more_than_who_stays() {
        let mut lanes = Lanes::default();
        (0..100).for_each(|_| lanes.push(lane("stays", Priority::Normal), one("stays", 1)));
        let mut served = 0;
        for _ in 0..100 {
            lanes.push(lane("returns", Priority::Normal), one("returns", 1));
            while lanes.pop().is_some_and(|turn| turn.who == "stays") {
                served += 1;
            }
        }
        assert!((99..=101).contains(&served), "{served} of 100 turns");
    }

    #[test]
    fn priorities_and_sizes_decide_how_often_a_turn_comes() {
        let mut lanes = Lanes::default();
        for (name, priority) in LANES {
            (0..1000).for_each(|_| lanes.push(lane(name, priority), one(name, 1)));
        }
        (0..1000).for_each(|_| lanes.push(lane("large", Priority::Normal), one("large", 8)));
        let turns: Vec<&str> = (0..740).filter_map(|_| Some(lanes.pop()?.who)).collect();
        let count = |name| turns.iter().filter(|turn| **turn == name).count();
        let counts = ["high", "normal", "low", "large"].map(count);
        for (count, expected) in counts.into_iter().zip([640, 80, 10, 10]) {
            assert!(count.abs_diff(expected) <= 3, "{counts:?}");
        }
    }

    #[test]
    fn a_lane_is_forgotten_once_it_owes_nothing() {
        let mut lanes = Lanes::default();
        for (name, priority) in LANES {
            lanes.push(lane(name, priority), one(name, 1));
        }
        while lanes.pop().is_some() {}
        assert!(lanes.lanes.is_empty() && lanes.paid.is_empty());
        assert_eq!(lanes.since(&lane("low", Priority::Low)), None);
    }
}
