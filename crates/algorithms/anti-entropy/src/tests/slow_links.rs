//! A record that is slow to arrive is sent once.

use std::time::Duration;

use types::NodeId;

use super::cluster::{Cluster, bare_config, bytes, config, put};
use crate::{Request, Update};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

#[test]
fn a_write_waits_for_its_first_copy() {
    let mut cluster = Cluster::new(2, config(2, 1, 2));
    cluster.holds = Some("Store");
    let write = cluster.submit(A, Request::update(bytes("k"), large()));
    assert_eq!(deliver_after(&mut cluster, 3), 1);
    assert!(cluster.take_reply(write).unwrap().is_ok());
}

#[test]
fn small_writes_that_queue_are_neither_repeated_nor_hinted() {
    // The second queue outlasts the requests' timeout.
    for (w, writes) in [(2, 12), (1, 24)] {
        let mut cluster = queue_small_writes(w, writes);
        for left in (0..writes).rev() {
            deliver_oldest(&mut cluster);
            assert_eq!(cluster.held.len(), left);
        }
        assert_eq!(cluster.total(|status| status.hints + status.counters.hints_delivered), 0);
    }
}

#[test]
fn a_small_write_is_repeated_once_a_later_one_has_overtaken_it() {
    let mut cluster = queue_small_writes(2, 12);
    let lost = cluster.held.remove(0);
    (0..4).for_each(|_| deliver_oldest(&mut cluster));
    assert_eq!(cluster.held.len(), 8);
    assert_eq!(cluster.held[7].message, lost.message);
}

#[test]
fn a_page_of_hints_may_take_longer_than_a_request() {
    let mut cluster = Cluster::new(2, config(2, 1, 1));
    miss_a_write(&mut cluster, "Hints");
    assert_eq!(deliver_after(&mut cluster, 10), 1);
}

#[test]
fn repair_learns_how_long_a_page_may_take() {
    let mut cluster = Cluster::new(2, bare_config(2, 1, 1));
    miss_a_write(&mut cluster, "Pulled");
    for _ in 0..2 {
        // Only the oldest page gets through.
        cluster.run(8);
        cluster.held.truncate(1);
        deliver_after(&mut cluster, 0);
    }
    assert!(cluster.record(B, "k").is_some());
}

fn queue_small_writes(w: u8, writes: usize) -> Cluster {
    let mut cluster = Cluster::new(2, config(2, 1, w));
    cluster.holds = Some("Store");
    for number in 0..writes {
        cluster.now.mono = cluster.now.mono + Duration::from_millis(1);
        cluster.submit(A, Request::update(bytes(&number.to_string()), put("v", None)));
    }
    cluster
}

/// The link carries four writes a second.
fn deliver_oldest(cluster: &mut Cluster) {
    cluster.now.mono = cluster.now.mono + Duration::from_millis(250);
    cluster.hosts.get_mut(&A).unwrap().node.handle_timeout(cluster.now).unwrap();
    let oldest = cluster.held.remove(0);
    cluster.deliver([oldest]);
}

fn large() -> Update {
    put(&"v".repeat(200_000), None)
}

fn miss_a_write(cluster: &mut Cluster, slow_message: &'static str) {
    cluster.cut(&[B]);
    cluster.update(A, "k", large()).unwrap();
    cluster.holds = Some(slow_message);
    cluster.cut(&[]);
}

/// Returns how many slow messages were sent.
fn deliver_after(cluster: &mut Cluster, seconds: u64) -> usize {
    cluster.run(seconds);
    let held = std::mem::take(&mut cluster.held);
    let count = held.len();
    cluster.deliver(held);
    count
}
