//! What the stories need besides the cluster that all protocols are tested in: messages held back by what they say, and
//! time-outs one at a time.

use consensus::Config;
use consensus::conformance::{Cluster, Envelope, n};
use types::NodeId;

use crate::{Message, Vsr};

pub type Plant<'a> = &'a dyn Fn(&mut Config);

/// `nodes` replicas; the first leads the first view, and `before` is committed everywhere.
#[track_caller]
pub fn led(nodes: u64, adjust: impl Fn(&mut Config)) -> Cluster<Vsr> {
    let mut cluster = Cluster::with(nodes, adjust);
    assert_eq!(cluster.await_leader(), 1, "the first in turn");
    cluster.commit("before");
    cluster.await_agreement();
    cluster.in_flight.clear();
    cluster
}

pub fn vsr(cluster: &Cluster<Vsr>, id: u64) -> &Vsr {
    &cluster.nodes[&n(id)].core
}

/// Who leads the view that a replica takes part in.
pub fn primary(cluster: &Cluster<Vsr>, id: u64) -> u64 {
    vsr(cluster, id).epoch.proposer.0
}

/// Moves the clock to the time-out of a replica and lets it happen, without delivering anything.
pub fn time_out(cluster: &mut Cluster<Vsr>, id: u64) {
    let deadline = vsr(cluster, id).election_timer.deadline;
    cluster.now = cluster.now.max(cluster.true_time(id, deadline));
    cluster.timer(id);
}

/// Delivers everything, and what follows from it, except what is to be lost. Returns what was lost.
pub fn deliver_but(cluster: &mut Cluster<Vsr>, is_lost: impl Fn(&Message) -> bool) -> Vec<Envelope<Vsr>> {
    let mut lost = Vec::new();
    while let Some(next) = cluster.in_flight.pop_front() {
        if is_lost(&next.message) { lost.push(next) } else { cluster.deliver(next) }
    }
    lost
}

/// Lets a replica, the leader, write something that nobody else hears of.
pub fn write_alone(cluster: &mut Cluster<Vsr>, id: u64, text: &str) {
    cluster.propose(id, text);
    cluster.in_flight.clear();
}

/// Cuts every link that is not one of these.
pub fn leave_links(cluster: &mut Cluster<Vsr>, links: &[(u64, u64)]) {
    let ids: Vec<NodeId> = cluster.nodes.keys().copied().collect();
    for a in &ids {
        for b in ids.iter().filter(|b| *b > a) {
            if !links.contains(&(a.0, b.0)) && !links.contains(&(b.0, a.0)) {
                cluster.cut(a.0, b.0);
            }
        }
    }
}
