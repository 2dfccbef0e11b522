use std::fs;

use anti_entropy::{Config, Member, Node, Output, Quorums, Request, RequestId, Ring, Update};
use types::{NodeId, Now};

use super::*;

const ME: NodeId = NodeId(1);

#[test]
fn synced_writes_survive_crashes_and_unsynced_ones_do_not() {
    let directory = tempfile::tempdir().unwrap();
    for round in 0..2 {
        let mut wal = open(directory.path()).unwrap();
        assert_eq!(node(&wal).status().keys, round);
        put(&mut wal, &format!("synced {round}"));
        assert!(wal.sync().unwrap().is_some());
        put(&mut wal, &format!("unsynced {round}"));
    }
    assert_eq!(node(&open(directory.path()).unwrap()).status().keys, 2);
}

#[test]
fn the_log_goes_on_after_an_engine_that_was_ahead_of_it() {
    let directory = tempfile::tempdir().unwrap();
    let mut wal = open(directory.path()).unwrap();
    put(&mut wal, "only in the engine");
    wal.engine().persist().unwrap();
    drop(wal);

    let mut wal = open(directory.path()).unwrap();
    put(&mut wal, "only in the log");
    wal.sync().unwrap();
    drop(wal);
    assert_eq!(node(&open(directory.path()).unwrap()).status().keys, 2);
}

#[test]
fn a_checkpoint_cuts_the_log_and_a_lost_state_is_then_refused() {
    let directory = tempfile::tempdir().unwrap();
    let mut wal = open(directory.path()).unwrap();
    wal.bytes_since_checkpoint = CHECKPOINT_BYTES.get();
    while wal.bytes_since_checkpoint >= CHECKPOINT_BYTES.get() || wal.checkpoint.is_some() {
        put(&mut wal, "key");
        wal.sync().unwrap();
    }
    drop(wal);
    fs::remove_dir_all(directory.path().join("state")).unwrap();
    assert!(matches!(open(directory.path()), Err(Fault::LostWrite(1))));
}

#[test]
fn a_state_without_its_log_is_refused_at_every_start() {
    let directory = tempfile::tempdir().unwrap();
    let mut wal = open(directory.path()).unwrap();
    put(&mut wal, "key");
    wal.sync().unwrap();
    wal.engine().persist().unwrap();
    drop(wal);
    fs::remove_dir_all(directory.path().join("log")).unwrap();
    for _ in 0..2 {
        assert!(matches!(open(directory.path()), Err(fault @ Fault::LostLog) if fault.is_damage()));
    }
}

#[test]
fn small_writes_count_towards_a_checkpoint_by_the_room_that_they_take() {
    let directory = tempfile::tempdir().unwrap();
    let mut wal = open(directory.path()).unwrap();
    for _ in 0..20 {
        put(&mut wal, "key");
        wal.sync().unwrap();
    }
    let segment = fs::read(directory.path().join("log/log-0000000000000001")).unwrap();
    let used_bytes = segment.iter().rposition(|byte| *byte != 0).unwrap() as u64;
    assert!(2 * wal.bytes_since_checkpoint > used_bytes, "{} of {used_bytes}", wal.bytes_since_checkpoint);
}

fn open(directory: &Path) -> Result<Wal, Fault> {
    Wal::open(directory, Identity { cluster: 7, node: ME, protocol: 0 }, None)
}

fn node(wal: &Wal) -> Node {
    let ring = Ring::new(&[Member { id: ME, zone: String::new(), is_leaving: false }], 1);
    let config = Config::new(Quorums::new(1, 1, 1).unwrap(), [0; 32]);
    Node::open(ME, config, ring, wal.engine().clone(), rand::random(), Now::default()).unwrap()
}

/// Appends the writes that setting `key` takes, and does not sync them.
fn put(wal: &mut Wal, key: &str) {
    let mut node = node(wal);
    let request = Request::update(key.to_owned().into(), Update::Set { value: Bytes::new() });
    node.submit(Now::default(), RequestId(1), request).unwrap();
    while let Some(Output::Persist(write)) = node.poll_output() {
        wal.append(&write).unwrap();
        node.handle_durable(Now::default(), write.seq).unwrap();
    }
}
