//! New, wiped and rolled-back replicas.

use storage::{Engine, MemEngine};
use types::NodeId;

use super::cluster::{Cluster, bare_config, config, members, put};
use crate::message::Body;
use crate::{RequestError, Update};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);

#[test]
fn a_wiped_replica_makes_no_quorum_with_one_that_missed_the_write() {
    let mut cluster = Cluster::new(3, bare_config(3, 2, 2)).with_joining();
    cluster.cut(&[C]);
    cluster.update(A, "k", put("v", None)).unwrap();
    cluster.start(A, MemEngine::default());
    cluster.cut(&[B]);
    cluster.run(10);
    // A restart does not end the joining.
    cluster.start(A, cluster.hosts[&A].engine.clone());
    cluster.cut(&[B]);
    assert_eq!(cluster.read(C, "k"), Err(RequestError::Unavailable { needed: 2, reached: 1 }));
    assert_eq!(
        cluster.update(C, "j", put("v", None)),
        Err(RequestError::Unknown { needed: 2, confirmed: 1 })
    );
    assert_eq!(cluster.hosts[&C].node.joining_members(), [A]);
    assert_eq!(cluster.hosts[&A].node.members_to_copy(), [B]);

    cluster.cut(&[]);
    cluster.run(1);
    cluster.cut(&[B]);
    assert_eq!(cluster.read(C, "k").unwrap().record.siblings(), ["v"]);
}

#[test]
fn members_that_are_replaced_as_soon_as_none_is_joining_lose_nothing() {
    for count in [3, 5] {
        let mut cluster = Cluster::new(count, bare_config(3, 2, 2)).with_joining();
        let keys: Vec<String> = (0..40).map(|number| number.to_string()).collect();
        cluster.cut(&[C]);
        keys.iter().for_each(|key| drop(cluster.update(A, key, put(key, None)).unwrap()));
        cluster.cut(&[]);
        for replaced in 1..=count {
            cluster.set_members(&members(count + replaced)[replaced as usize..]);
            assert!(joining(&cluster) > 0);
            cluster.flush();
            assert_eq!(joining(&cluster), 0);
        }
        for key in &keys {
            assert_eq!(cluster.read(NodeId(2 * count), key).unwrap().record.siblings(), [key.as_str()]);
        }
    }
}

#[test]
fn a_sloppy_keyspace_joins_without_a_member_that_stays_down_but_not_alone() {
    let mut cluster = Cluster::new(3, config(3, 2, 2)).with_joining();
    cluster.start(A, MemEngine::default());
    cluster.cut(&[A]);
    cluster.run(10);
    assert_eq!(joining(&cluster), 256);
    cluster.cut(&[B]);
    cluster.run(1);
    assert_eq!(joining(&cluster), 0);
}

#[test]
fn a_write_that_every_replica_has_is_acknowledged_while_one_joins() {
    let mut cluster = Cluster::new(3, bare_config(3, 1, 3)).with_joining();
    cluster.holds = Some("Hashes");
    cluster.start(A, MemEngine::default());
    cluster.update(A, "k", put("v", None)).unwrap();
    assert_eq!(joining(&cluster), 256);
}

#[test]
fn an_old_copy_is_detected_and_brings_no_deleted_key_back() {
    for is_wiped_between in [false, true] {
        let mut cluster = Cluster::new(3, config(3, 2, 2)).with_joining();
        cluster.update(A, "k", put("v", None)).unwrap();
        let copy = MemEngine::default();
        cluster.hosts[&A].log.iter().for_each(|write| copy.write(write.batch.clone()).unwrap());
        if is_wiped_between {
            cluster.start(A, MemEngine::default());
        }
        cluster.update(A, "k", Update::Delete { context: None }).unwrap();
        cluster.run(3);
        assert_eq!(cluster.record(B, "k"), None);

        cluster.start(A, copy.clone());
        cluster.run(12);
        assert!(cluster.hosts[&A].node.status().is_rolled_back);
        assert_eq!((cluster.record(B, "k"), cluster.record(C, "k")), (None, None));
        cluster.start(A, copy);
        assert!(cluster.hosts[&A].node.status().is_rolled_back);
    }
}

#[test]
fn a_late_heartbeat_of_a_wiped_disk_does_not_stop_its_successor() {
    for restarted in [None, Some(A), Some(B)] {
        let mut cluster = Cluster::new(3, config(3, 2, 2));
        cluster.holds = Some("Heartbeat");
        cluster = cluster.with_joining();
        cluster.holds = None;
        let late: Vec<_> = cluster.held.drain(..).filter(|envelope| envelope.from == A).collect();
        cluster.start(A, MemEngine::default());
        cluster.run(1);
        cluster.deliver(late);
        if let Some(id) = restarted {
            cluster.start(id, cluster.hosts[&id].engine.clone());
        }
        cluster.run(2);
        assert!(!cluster.hosts[&A].node.status().is_rolled_back, "{restarted:?}");
    }
}

#[test]
fn a_late_answer_of_a_wiped_disk_does_not_stop_its_successor() {
    let mut cluster = Cluster::new(3, config(3, 2, 2)).with_joining();
    cluster.holds = Some("Hashes");
    cluster.start(A, MemEngine::default());
    cluster.flush();
    cluster.holds = None;
    let late: Vec<_> = cluster.held.drain(..).filter(|envelope| envelope.from == A).collect();
    cluster.start(A, MemEngine::default());
    cluster.run(1);
    cluster.deliver(late);
    cluster.run(2);
    assert!(!cluster.hosts[&A].node.status().is_rolled_back);
}

#[test]
fn a_replaced_disk_is_detected_on_a_release_whose_answer_names_no_journal() {
    let mut cluster = Cluster::new(3, config(3, 2, 2)).with_joining();
    let replaced = cluster.hosts[&A].engine.clone();
    cluster.holds = Some("Hashes");
    cluster.start(A, MemEngine::default());
    cluster.flush();
    let mut answers = std::mem::take(&mut cluster.held);
    answers.iter_mut().for_each(|answer| answer.message.body = Body::Hashes { hashes: Vec::new() });
    cluster.deliver(answers);
    cluster.start(A, replaced);
    cluster.flush();
    assert!(cluster.hosts[&A].node.status().is_rolled_back);
}

#[test]
fn upgraded_and_restarted_replicas_serve_at_once_and_write_nothing_while_idle() {
    let mut cluster = Cluster::new(3, bare_config(3, 3, 3));
    cluster.update(A, "k", put("v", None)).unwrap();
    cluster.has_joining = true;
    for id in [A, B, C, A] {
        cluster.start(id, cluster.hosts[&id].engine.clone());
        assert_eq!(joining(&cluster), 0);
        cluster.update(id, "k", put("v", None)).unwrap();
        cluster.run(1);
    }
    let writes = cluster.hosts[&A].log.len();
    cluster.run(3);
    assert_eq!(cluster.hosts[&A].log.len(), writes);
}

fn joining(cluster: &Cluster) -> u64 {
    cluster.total(|status| status.partitions_joining)
}
