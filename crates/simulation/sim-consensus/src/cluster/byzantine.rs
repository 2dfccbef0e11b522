//! Starts the twins of a Byzantine member, and makes them roll back their disks or propose garbage.

use std::time::Duration;

use consensus::Consensus;
use sim_kernel::Violation;
use sim_kernel::random::{self, Purpose};
use sim_kernel::schedule::ByzantineNode;
use storage::{MemEngine, SimDisk};
use types::NodeId;

use super::Cluster;
use crate::convert;
use crate::node::Node;
use crate::process::Incoming;
use crate::shared::Event;
use crate::twins::{member, twins_of};

/// A twin's machine, and what its disk and its state once were.
pub(crate) struct Twin<P: Consensus> {
    pub(crate) node: Node<P>,
    earlier: Option<(SimDisk, MemEngine)>,
}

impl<P: Consensus> Cluster<P> {
    /// Puts twins in the place of a member.
    pub(crate) fn make_byzantine(&mut self, byzantine: &ByzantineNode) {
        *self.shared.counters.faults.entry("liar").or_default() += 1;
        self.shared.oracle.mark_byzantine(byzantine.who);
        for (number, id) in (0..).zip(twins_of(byzantine)) {
            let mut node = Node::new(id, &self.shared);
            node.wall_skew_ms += number * byzantine.clock_ms;
            node.plan_start(Duration::from_millis(1), &mut self.shared);
            self.twins.insert(id, Twin { node, earlier: None });
            self.schedule_misbehaviour(byzantine, id);
        }
    }

    fn schedule_misbehaviour(&mut self, byzantine: &ByzantineNode, twin: NodeId) {
        if !byzantine.forgets.is_zero() {
            let mut rng = random::rng(self.shared.seed, Purpose::Twins, [twin.0, self.shared.now().0, 1]);
            let after =
                Duration::from_micros(rng.between(1_000, 2_000 + 2 * byzantine.forgets.as_micros() as u64));
            self.shared.queue.at(self.shared.now() + after, Event::Misbehave { twin });
        }
    }

    /// A twin looks at its disk, goes back to what it saw then, or to nothing, or asks for what is no command.
    pub(crate) fn misbehave(&mut self, id: NodeId) -> Result<(), Violation> {
        let Some(byzantine) = self.shared.twins.get(member(id)).cloned() else {
            return Ok(());
        };
        self.schedule_misbehaviour(&byzantine, id);
        let mut rng = random::rng(self.shared.seed, Purpose::Twins, [id.0, self.shared.now().0, 2]);
        let Some(twin) = self.twins.get_mut(&id).filter(|twin| twin.node.process.is_some()) else {
            return Ok(());
        };
        match rng.below(6) {
            0 | 1 => twin.earlier = Some(twin.node.image()),
            2 => {
                let earlier = twin.earlier.take().unwrap_or_default();
                twin.node.forget(earlier, &mut self.shared);
            }
            3 => twin.node.forget(Default::default(), &mut self.shared),
            _ => {
                let bytes = convert::poison(&mut rng);
                return self.with_process(id, |process, shared| {
                    process.take(Incoming::Proposal(bytes), shared);
                    Ok(())
                });
            }
        }
        Ok(())
    }
}
