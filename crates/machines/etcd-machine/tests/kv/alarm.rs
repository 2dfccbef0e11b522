//! Alarms: etcd-api.md §4.7.

use etcd_machine::*;

use crate::harness::*;

impl Harness {
    fn alarm(&mut self, kind: AlarmKind, member: u64, is_raised: bool) -> bool {
        match self.run(Command::Alarm { alarm: Alarm { kind, member }, is_raised }) {
            Ok(Response::Alarm { was_raised }) => was_raised,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn without_space_only_what_makes_room_is_done() {
    let mut store = Harness::new();
    store.put("k", "v");
    assert!(!store.alarm(AlarmKind::NoSpace, 5, true));
    assert_eq!(store.put_with(put("k", "")), Err(KvError::NoSpace));
    assert_eq!(store.txn(always(vec![put_op("k", "")])), Err(KvError::NoSpace));
    assert_eq!(store.run(Command::LeaseGrant { id: 1, ttl_seconds: 60 }), Err(KvError::NoSpace));
    assert_eq!(store.show(range("k", "")), "k=v");
    assert_eq!(store.delete("k", ""), 1);
    assert!(store.compact(2).is_ok());
}

#[test]
fn a_corrupt_store_touches_no_key_until_the_last_alarm_is_taken_back() {
    let mut store = Harness::new();
    store.grant(7);
    let at = store.put("k", "v");
    for member in [5, 6] {
        assert!(!store.alarm(AlarmKind::Corrupt, member, true));
    }
    assert!(store.alarm(AlarmKind::Corrupt, 6, true), "twice is once");
    let corrupt = Err(KvError::Corrupt);
    for command in [
        Command::Put(put("k", "")),
        Command::DeleteRange(delete("k", "")),
        Command::Txn(TxnRequest::default()),
        Command::Compact { revision: 2 },
        Command::LeaseGrant { id: 8, ttl_seconds: 60 },
        Command::LeaseRevoke { id: 7 },
    ] {
        assert_eq!(store.run(command), corrupt);
    }
    assert_eq!(store.range(range("k", "")), Err(KvError::Corrupt));
    assert!(matches!(store.reader.list(range("k", "")), Err(ReadError::Kv(KvError::Corrupt))));
    assert!(store.run(Command::PublishMember(Member::default())).is_ok());
    assert!(store.reader.backup().is_ok() && store.reader.hash(0).is_ok(), "what helps to repair it");

    // A restart, or a checkpoint for another member, does not silence them.
    store.kv = open(&store.engine);
    let corrupt = |member| Alarm { kind: AlarmKind::Corrupt, member };
    assert_eq!(store.kv.reader().alarms().unwrap(), [corrupt(5), corrupt(6)]);
    assert!(store.alarm(AlarmKind::Corrupt, 5, false));
    assert!(!store.alarm(AlarmKind::Corrupt, 5, false));
    assert_eq!(store.put_with(put("k", "")), Err(KvError::Corrupt));
    assert!(store.alarm(AlarmKind::Corrupt, 6, false));
    assert_eq!(store.put("k", ""), at + 1);
}

#[test]
fn a_checkpoint_without_an_alarm_removes_the_one_that_was_there() {
    let (mut behind, mut ahead) = (Harness::new(), Harness::new());
    behind.alarm(AlarmKind::NoSpace, 5, true);
    ahead.alarm(AlarmKind::NoSpace, 5, true);
    ahead.alarm(AlarmKind::NoSpace, 5, false);
    let chunks = crate::checkpoint::chunks(&ahead.kv);
    behind.kv.install(ahead.kv.applied(), |index| chunks.get(index as usize).cloned()).unwrap();
    assert_eq!(behind.kv.digest().unwrap(), ahead.kv.digest().unwrap());
}
