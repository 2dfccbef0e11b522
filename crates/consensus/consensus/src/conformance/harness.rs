//! Where claims get their groups from: the size that a protocol needs, and what a test wants to be different.

use std::fmt;
use std::marker::PhantomData;

use super::Cluster;
use crate::{Config, Consensus, FaultModel, ReadLevel};

/// Builds groups of one protocol.
pub struct Harness<P> {
    adjust: Box<dyn Fn(&mut Config)>,
    protocol: PhantomData<P>,
}

impl<P> fmt::Debug for Harness<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Harness").finish_non_exhaustive()
    }
}

impl<P: Consensus> Default for Harness<P> {
    fn default() -> Self {
        Harness::with(|_| {})
    }
}

impl<P: Consensus> Harness<P> {
    /// A lab in which every replica's configuration is adjusted, for instance to plant a bug.
    pub fn with(adjust: impl Fn(&mut Config) + 'static) -> Harness<P> {
        Harness { adjust: Box::new(adjust), protocol: PhantomData }
    }

    /// A lab in which every replica suffers from a bug.
    #[cfg(feature = "planted")]
    pub fn planted(bug: types::Bug) -> Harness<P> {
        Harness::with(move |config| config.planted = Some(bug))
    }

    /// How many replicas survive this many faults.
    pub fn replicas(&self, faults: u64) -> u64 {
        match P::CAPABILITIES.fault {
            FaultModel::Crash => 2 * faults + 1,
            FaultModel::Byzantine => 3 * faults + 1,
        }
    }

    /// How many of `replicas` may fail.
    pub fn faults(&self, replicas: u64) -> u64 {
        (0..replicas).take_while(|faults| self.replicas(*faults) <= replicas).last().unwrap_or(0)
    }

    /// The smallest group that survives this many faults.
    pub fn group(&self, faults: u64) -> Cluster<P> {
        self.cluster(self.replicas(faults), 0, |_| {})
    }

    /// A group that survives one fault, with another configuration.
    pub fn group_with(&self, adjust: impl Fn(&mut Config)) -> Cluster<P> {
        self.cluster(self.replicas(1), 0, adjust)
    }

    /// `nodes` voters and `spares` that are no members, with what this claim needs to be different.
    pub fn cluster(&self, nodes: u64, spares: u64, adjust: impl Fn(&mut Config)) -> Cluster<P> {
        Cluster::with_spares(nodes, spares, |config| {
            adjust(config);
            (self.adjust)(config);
        })
    }

    /// A group that survives one fault, with a leader and a first command, `before`.
    #[track_caller]
    pub fn running(&self) -> Cluster<P> {
        self.running_with(0, |_| {})
    }

    /// As [`led`](Harness::led), with spares and another configuration.
    #[track_caller]
    pub fn running_with(&self, spares: u64, adjust: impl Fn(&mut Config)) -> Cluster<P> {
        let mut cluster = self.cluster(self.replicas(1), spares, adjust);
        cluster.await_leader();
        cluster.commit("before");
        cluster.await_agreement();
        cluster
    }

    /// The kinds of reads that must see everything that was committed before.
    pub fn fresh_levels(&self) -> impl Iterator<Item = ReadLevel> {
        P::CAPABILITIES.reads.iter().copied().filter(|level| *level != ReadLevel::Local)
    }
}

/// The function that makes a claim.
pub type Check<P> = fn(&Harness<P>);

/// Whether a claim fails where every replica suffers from a bug: what proves the claim.
#[cfg(feature = "planted")]
pub fn catches<P: Consensus>(claim: Check<P>, bug: types::Bug) -> bool {
    std::panic::catch_unwind(|| claim(&Harness::planted(bug))).is_err()
}
