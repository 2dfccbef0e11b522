//! A queue in which kinds of writes take turns, so that a flood of one kind does not starve a lock's renewal.

use std::collections::VecDeque;

/// Further flows share one queue, so a flood in which each write is of its own kind is still shed.
const FLOWS_MAX: usize = 32;
const OVERFLOW: u64 = u64::MAX;

/// Serves its flows round robin.
pub(super) struct Flows<T> {
    /// In the order of their turns. Each has its items in their order of arrival, and is not empty.
    queues: VecDeque<(u64, VecDeque<T>)>,
    len: usize,
}

impl<T> Flows<T> {
    pub(super) fn new() -> Flows<T> {
        Flows { queues: VecDeque::new(), len: 0 }
    }

    pub(super) fn push(&mut self, flow: u64, item: T) {
        let has_room = self.queues.len() < FLOWS_MAX;
        match self.queues.iter_mut().find(|(known, _)| *known == flow) {
            Some((_, queue)) => queue.push_back(item),
            None if has_room || flow == OVERFLOW => self.queues.push_back((flow, [item].into())),
            None => return self.push(OVERFLOW, item),
        }
        self.len += 1;
    }

    /// Has `take` choose an item of the flow whose turn it is.
    pub(super) fn pop(&mut self, take: fn(&mut VecDeque<T>) -> Option<T>) -> Option<T> {
        let (flow, mut queue) = self.queues.pop_front()?;
        let item = take(&mut queue)?;
        if !queue.is_empty() {
            self.queues.push_back((flow, queue));
        }
        self.len -= 1;
        Some(item)
    }

    /// Removes the items that `is_unwanted` chooses. It is also told whether the item's flow has at least an equal share of all items.
    pub(super) fn extract(&mut self, mut is_unwanted: impl FnMut(&T, bool) -> bool) -> Vec<T> {
        let mut unwanted = Vec::new();
        let flows = self.queues.len();
        self.queues.retain_mut(|(_, queue)| {
            let is_heavy = queue.len() * flows >= self.len;
            for item in std::mem::take(queue) {
                if is_unwanted(&item, is_heavy) { unwanted.push(item) } else { queue.push_back(item) }
            }
            !queue.is_empty()
        });
        self.len -= unwanted.len();
        unwanted
    }

    /// The oldest item of each flow.
    pub(super) fn fronts(&self) -> impl Iterator<Item = &T> {
        self.queues.iter().filter_map(|(_, queue)| queue.front())
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_different_kinds_is_one_heavy_flow() {
        let mut flows = Flows::new();
        (0..1_000).for_each(|flow| flows.push(flow, flow));
        assert_eq!(flows.extract(|_, is_heavy| is_heavy), Vec::from_iter(FLOWS_MAX as u64..1_000));
        assert_eq!(flows.len(), FLOWS_MAX);
    }
}
