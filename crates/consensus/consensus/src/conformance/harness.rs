//! Builds the clusters that *claims*, the tests of the conformance suite, run on. The protocol's fault model determines their size.

use std::fmt;
use std::marker::PhantomData;

use super::Cluster;
use crate::{Config, Consensus, ReadLevel};

/// Builds clusters of one protocol, and applies one adjustment to every replica's configuration.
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
    /// Returns a harness that applies `adjust` to every replica's configuration.
    pub fn with(adjust: impl Fn(&mut Config) + 'static) -> Harness<P> {
        Harness { adjust: Box::new(adjust), protocol: PhantomData }
    }

    /// Returns a harness that plants `bug` in every replica: it switches on that known bug, to see whether a claim catches it.
    #[cfg(development)]
    pub fn planted(bug: types::Bug) -> Harness<P> {
        Harness::with(move |config| config.planted = Some(bug))
    }

    /// How many replicas a group needs to tolerate this many faults.
    pub fn replicas(&self, faults: u64) -> u64 {
        P::CAPABILITIES.fault.replicas(faults)
    }

    /// How many of `replicas` may fail.
    pub fn faults(&self, replicas: u64) -> u64 {
        (0..replicas).take_while(|faults| self.replicas(*faults) <= replicas).last().unwrap_or(0)
    }

    /// The smallest group that survives this many faults.
    pub fn group(&self, faults: u64) -> Cluster<P> {
        self.cluster(self.replicas(faults), 0, |_| {})
    }

    /// The smallest group that survives one fault, with an adjusted configuration.
    pub fn group_with(&self, adjust: impl Fn(&mut Config)) -> Cluster<P> {
        self.cluster(self.replicas(1), 0, adjust)
    }

    /// A cluster of `nodes` voters and `spares` non-members, with an adjusted configuration.
    pub fn cluster(&self, nodes: u64, spares: u64, adjust: impl Fn(&mut Config)) -> Cluster<P> {
        Cluster::with_spares(nodes, spares, |config| {
            adjust(config);
            (self.adjust)(config);
        })
    }

    /// A group that survives one fault, has a leader, and has applied the command `before` everywhere.
    #[track_caller]
    pub fn running(&self) -> Cluster<P> {
        self.running_with(0, |_| {})
    }

    /// As [`running`](Harness::running), with spare nodes and an adjusted configuration.
    #[track_caller]
    pub fn running_with(&self, spares: u64, adjust: impl Fn(&mut Config)) -> Cluster<P> {
        let mut cluster = self.cluster(self.replicas(1), spares, adjust);
        cluster.await_leader();
        cluster.commit("before");
        cluster.await_agreement();
        cluster
    }

    /// The linearizable read levels that the protocol offers.
    pub fn fresh_levels(&self) -> impl Iterator<Item = ReadLevel> {
        P::CAPABILITIES.reads.iter().copied().filter(|level| *level != ReadLevel::Local)
    }
}

/// The function of a claim. It panics if the claim does not hold.
pub type Check<P> = fn(&Harness<P>);

/// Whether `claim` fails when `bug` is planted in every replica.
#[cfg(development)]
pub fn catches<P: Consensus>(claim: Check<P>, bug: types::Bug) -> bool {
    std::panic::catch_unwind(|| claim(&Harness::planted(bug))).is_err()
}
