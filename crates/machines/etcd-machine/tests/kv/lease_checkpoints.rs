//! The remaining time of leases in the log.

use etcd_machine::*;
use state_machine::Version;
use types::Slot;

use crate::observed::Replica;

fn checkpoint(replica: &mut Replica, as_of: Slot, seconds: i64) -> Vec<(LeaseId, i64)> {
    replica.run(Command::LeaseCheckpoint { as_of, leases: vec![(1, seconds), (99, seconds)] }).unwrap();
    replica.kv.reader().lease_checkpoints().unwrap()
}

#[test]
fn a_checkpoint_holds_until_it_is_cleared_and_a_stale_one_is_ignored() {
    let mut replica = Replica::new(Version::SUPPORTED);
    let before_grant = replica.kv.applied().0;
    replica.run(Command::LeaseGrant { id: 1, ttl_seconds: 3600 }).unwrap();
    let measured = replica.kv.applied().0;
    assert_eq!(checkpoint(&mut replica, before_grant, 10), [], "it is of an earlier lease with this id");
    assert_eq!(checkpoint(&mut replica, measured, 3300), [(1, 3300)]);
    assert_eq!(checkpoint(&mut replica, Slot::ZERO, 0), []);
    assert_eq!(checkpoint(&mut replica, measured, 3000), [], "the renewal came first");
    let later = replica.kv.applied().0;
    assert_eq!(checkpoint(&mut replica, later, 3300), [(1, 3300)]);

    let mut other = Replica::new(Version::BASE);
    other.install_from(&replica);
    assert_eq!(other.kv.reader().lease_checkpoints().unwrap(), [(1, 3300)]);
    assert_eq!(other.kv.reader().leases().unwrap(), [(1, 3600)]);
}

#[test]
fn an_older_version_does_not_know_the_command() {
    let command = Command::LeaseCheckpoint { as_of: Slot::ZERO, leases: Vec::new() };
    assert_eq!(Replica::new(Version(2)).run(command), Err(KvError::Undecodable));
}
