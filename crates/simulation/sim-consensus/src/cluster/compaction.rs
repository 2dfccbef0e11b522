//! A client that compacts the store's history at random times, through any node.

use std::time::Duration;

use checker::watch::Compaction;
use consensus::Consensus;
use sim_kernel::Violation;
use sim_kernel::random::{self, Purpose};
use types::{NodeId, Wire};

use super::Cluster;
use crate::process::Incoming;
use crate::shared::Event;

/// So many revisions stay, at most.
const KEPT_MAX: u64 = 30;

impl<P: Consensus> Cluster<P> {
    /// Plans the next compaction, if anybody compacts in this run.
    pub(crate) fn plan_compaction(&mut self) {
        let shared = &mut self.shared;
        let Some(every) = shared.setup.workload.compact_every else { return };
        let mut rng = random::rng(shared.seed, Purpose::Compaction, [shared.now().0, 0, 0]);
        let after = Duration::from_micros(rng.between(1, 2 * every.as_micros() as u64));
        shared.queue.at(shared.now() + after, Event::Compact);
    }

    /// Asks a node to compact up to about where its own state is: mostly that is possible, sometimes it has been done, or is
    /// still to come.
    pub(crate) fn compact(&mut self) -> Result<(), Violation> {
        if !self.in_fault_phase {
            return Ok(());
        }
        let now = self.shared.now();
        let mut rng = random::rng(self.shared.seed, Purpose::Compaction, [now.0, 1, 0]);
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        let id = *rng.pick(&ids).unwrap_or(&NodeId(1));
        self.with_process(id, |process, shared| {
            shared.counters.compactions += 1;
            let revision = process.kv.revision() + 1 - rng.between(0, KEPT_MAX) as i64;
            shared.watchers.compactions.push(Compaction { revision, asked: now });
            process.take(Incoming::Proposal(etcd_machine::Command::Compact { revision }.to_bytes()), shared);
            Ok(())
        })?;
        self.plan_compaction();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::{Counters, Options, run_seed};

    #[test]
    fn watchers_meet_compactions_and_nobody_is_the_worse_for_it() {
        let mut all = Counters::default();
        for seed in 0..40 {
            let report = run_seed(&Options::default(), seed);
            assert_eq!(report.failure, None, "seed {seed}");
            all.add(&report.counters);
        }
        assert!(all.compactions > 0 && all.overtaken > 0, "{} and {}", all.compactions, all.overtaken);
    }
}
