//! The rows of release 0.7.0 keep their meaning.

use std::hash::{Hash, Hasher};

use bytes::Bytes;
use types::{Fingerprinter, NodeId, Wire};

use super::cluster::{Cluster, bare_config, increment, set, string};
use crate::{Record, Update};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

#[test]
fn a_record_has_the_bytes_and_the_digest_of_release_0_7_0() {
    let stored = old_counter();
    let record = Record::from_bytes(stored.clone()).unwrap();
    assert_eq!((record.value(), record.to_bytes()), (string("40"), stored));

    let mut hasher = Fingerprinter::default();
    hasher.write_usize(1);
    hasher.write(b"k");
    vec![(7_u64, 2_u64)].hash(&mut hasher);
    (7_u64, 2_u64).hash(&mut hasher);
    assert_eq!(record.digest(b"k"), hasher.finish());
}

#[test]
fn a_counter_of_release_0_7_0_can_be_reset() {
    let mut cluster = Cluster::new(2, bare_config(2, 1, 1));
    cluster.update(A, "k", Update::Merge { record: Record::from_bytes(old_counter()).unwrap() }).unwrap();
    cluster.cut(&[A]);
    cluster.update(A, "k", increment(None, 1)).unwrap();
    cluster.update(B, "k", set("0")).unwrap();
    cluster.cut(&[]);
    cluster.run(1);
    assert_eq!(cluster.value(A, "k"), string("1"));
}

/// The count 40, in the second write of replica 7.
fn old_counter() -> Bytes {
    let dot = [7_u64.to_le_bytes(), 2_u64.to_le_bytes()].concat();
    let one = 1_u32.to_le_bytes();
    let count = [&[1, 0][..], &40_i64.to_le_bytes()].concat();
    [&one[..], &dot, &one, &dot, &9_i64.to_le_bytes(), &count].concat().into()
}
