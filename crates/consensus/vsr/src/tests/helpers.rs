//! Test helpers: a cluster in its first view, and firing one timeout at a time.
//!
//! The cluster is `consensus::conformance::Cluster`. Its nodes are numbered from 1, and messages wait in `in_flight` until a test delivers
//! them. In Viewstamped Replication (VSR), a *view* is like a Raft term, and its *primary* is the leader. A replica keeps its view in
//! `epoch`, whose `proposer` is the primary.

use consensus::Config;
use consensus::conformance::{Cluster, n};

use crate::Vsr;

/// Adjusts each replica's configuration: switches on (*plants*) a known bug, or does nothing.
pub type Plant<'a> = &'a dyn Fn(&mut Config);

/// A cluster of `nodes` replicas in which node 1 leads view 1, and all have committed the command "before".
#[track_caller]
pub fn in_first_view(nodes: u64, adjust: impl Fn(&mut Config)) -> Cluster<Vsr> {
    let mut cluster = Cluster::with(nodes, adjust);
    assert_eq!(cluster.await_leader(), 1, "node 1 is the first primary");
    cluster.commit("before");
    cluster.await_agreement();
    cluster.in_flight.clear();
    cluster
}

/// The replica `id`.
pub fn vsr(cluster: &Cluster<Vsr>, id: u64) -> &Vsr {
    &cluster.nodes[&n(id)].core
}

/// The primary of the view that `id` has entered.
pub fn primary(cluster: &Cluster<Vsr>, id: u64) -> u64 {
    vsr(cluster, id).epoch.proposer.0
}

/// Advances the clock to the election deadline of `id` and fires its timer, without delivering any message.
pub fn time_out(cluster: &mut Cluster<Vsr>, id: u64) {
    let deadline = vsr(cluster, id).election_timer.deadline;
    cluster.now = cluster.now.max(cluster.true_time(id, deadline));
    cluster.timer(id);
}

/// Fires only the timer of `id`, until it has entered a view of its own. The others have not heard a primary for an election timeout.
pub fn start_own_view(cluster: &mut Cluster<Vsr>, id: u64) {
    cluster.in_flight.clear();
    cluster.now = cluster.now + vsr(cluster, id).config.election_timeout;
    let before = vsr(cluster, id).epoch;
    // The first request may only teach it the current view.
    for _ in 0..3 {
        time_out(cluster, id);
        cluster.deliver_all();
        // A planted bug may have been caught already, and then the cluster stands still.
        if !cluster.is_safe() || (vsr(cluster, id).epoch > before && primary(cluster, id) == id) {
            return;
        }
    }
    panic!("node {id} has entered no view of its own");
}

/// Lets the primary `id` append a command whose messages are all lost.
pub fn append_unreplicated(cluster: &mut Cluster<Vsr>, id: u64, text: &str) {
    cluster.propose(id, text);
    cluster.in_flight.clear();
}
