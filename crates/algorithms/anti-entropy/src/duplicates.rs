//! Recognises a second copy of a request to apply an update, which would count an increment twice.

use std::collections::{BTreeSet, VecDeque};

use types::NodeId;

use crate::message::Sender;

/// A copy is recognised until this many other updates have arrived.
const REMEMBERED_MAX: usize = 4096;

/// The latest updates that other members have asked this process to apply.
#[derive(Default)]
pub(crate) struct RecentUpdates {
    exchanges: BTreeSet<(NodeId, u64)>,
    /// The same, oldest first.
    order: VecDeque<(NodeId, u64)>,
}

impl RecentUpdates {
    /// Notes an update, and returns whether it is new. An exchange has at most one.
    pub fn insert(&mut self, from: Sender) -> bool {
        let exchange = (from.node, from.exchange);
        if !self.exchanges.insert(exchange) {
            return false;
        }
        self.order.push_back(exchange);
        if self.order.len() > REMEMBERED_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.exchanges.remove(&oldest);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_updates_are_remembered_and_each_by_its_sender() {
        let from = |node, exchange| Sender { node: NodeId(node), exchange };
        let mut recent = RecentUpdates::default();
        assert!((0..REMEMBERED_MAX as u64).all(|exchange| recent.insert(from(1, exchange))));
        assert!(!recent.insert(from(1, 0)));
        assert!(recent.insert(from(2, 0)));
        assert!(!recent.insert(from(1, 1)));
        assert!(recent.insert(from(1, 0)));
    }
}
