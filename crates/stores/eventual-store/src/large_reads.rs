//! Limits the reads of large keys that are in flight.
//!
//! Such a read is quick to begin, but every replica must load and send the whole key, also after the client has left. Without a limit this
//! work piles up at the replicas, before the answers to all other requests. So these reads wait in a flow of their own.
//!
//! A key's cost is learned from responses, because the coordinator need not be one of its replicas.

use std::collections::BTreeMap;

use anti_entropy::{Request, RequestId, Response, Scope, position_of};

/// A key is large from this [cost](anti_entropy::Record::read_cost) on.
const LARGE_COST: usize = 256;
/// The most cost in flight. A read that costs more runs alone.
const COST_IN_FLIGHT_MAX: usize = 8192;
/// So at most this many reads are.
pub(crate) const READS_IN_FLIGHT_MAX: usize = COST_IN_FLIGHT_MAX / LARGE_COST;
/// The most large keys that are remembered.
const KEYS_MAX: usize = 16_384;

#[derive(Default)]
pub(crate) struct LargeReads {
    /// The cost of each large key, by its position.
    costs: BTreeMap<u64, usize>,
    in_flight: BTreeMap<RequestId, usize>,
}

impl LargeReads {
    /// `None` unless the request reads all of a key that was last seen large.
    pub(crate) fn cost_of(&self, request: &Request) -> Option<usize> {
        if request.update.is_some() || request.scope != Scope::Whole {
            return None;
        }
        self.costs.get(&position_of(&request.key)).copied()
    }

    pub(crate) fn has_room(&self, cost: usize) -> bool {
        self.in_flight.is_empty() || self.in_flight.values().sum::<usize>() + cost <= COST_IN_FLIGHT_MAX
    }

    /// The read is in flight until [`LargeReads::finish`].
    pub(crate) fn begin(&mut self, id: RequestId, cost: usize) {
        self.in_flight.insert(id, cost);
    }

    /// Notes the end of any request for the key at `position`.
    pub(crate) fn finish(&mut self, id: RequestId, position: u64, response: Option<&Response>) {
        self.in_flight.remove(&id);
        // A response without a context has only a part of the key.
        if let Some(whole) = response.filter(|response| !response.context.is_empty()) {
            self.learn(position, whole.record.read_cost());
        }
    }

    fn learn(&mut self, position: u64, cost: usize) {
        if cost < LARGE_COST {
            self.costs.remove(&position);
            return;
        }
        if self.costs.len() == KEYS_MAX && !self.costs.contains_key(&position) {
            self.costs.pop_first();
        }
        self.costs.insert(position, cost);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_reads_of_a_key_that_was_last_seen_large_are_limited() {
        let mut reads = LargeReads::default();
        let whole = Request::read("k".into());
        reads.learn(position_of(b"k"), LARGE_COST);
        assert_eq!(reads.cost_of(&whole), Some(LARGE_COST));
        assert_eq!(reads.cost_of(&Request { scope: Scope::Outline, ..whole.clone() }), None);
        assert_eq!(reads.cost_of(&Request::read("other".into())), None);

        for (context, is_large) in [("", true), ("whole", false)] {
            let empty = Response { context: context.into(), ..Response::default() };
            reads.finish(RequestId(1), position_of(b"k"), Some(&empty));
            assert_eq!(reads.cost_of(&whole).is_some(), is_large);
        }
    }

    #[test]
    fn a_read_that_ends_makes_room_and_a_huge_one_runs_alone() {
        for (cost, room) in [(COST_IN_FLIGHT_MAX / 4, 4), (2 * COST_IN_FLIGHT_MAX, 1)] {
            let mut reads = LargeReads::default();
            for id in 0..room {
                assert!(reads.has_room(cost));
                reads.begin(RequestId(id), cost);
            }
            assert!(!reads.has_room(cost));
            reads.finish(RequestId(0), position_of(b"k"), None);
            assert!(reads.has_room(cost));
        }
    }
}
