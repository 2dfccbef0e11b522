//! Members are compared by a hash of what can be read (`etcd-api.md` §4.7).

use etcd_machine::*;
use types::Wire;

use crate::generate::Generator;
use crate::harness::*;

/// Two members that hold the same, one of which has removed more of what nobody can read.
#[test]
fn what_cannot_be_read_does_not_count() {
    let [mut early, mut late] = [(); 2].map(|()| Harness::new());
    let mut generator = Generator::new(7);
    for _ in 0..300 {
        let body = generator.command(early.kv.revision()).to_bytes();
        assert_eq!(early.run_bytes(body.clone()), late.run_bytes(body));
    }
    let floor = early.kv.revision() + 5;
    for store in [&mut early, &mut late] {
        for number in 0..10 {
            store.put("a", &number.to_string());
        }
        store.compact(floor).unwrap();
    }
    early.sweep();
    assert!(rows(&early.engine) < rows(&late.engine));
    for revision in floor..=early.kv.revision() {
        let hash = early.reader.hash(revision).unwrap();
        assert_eq!(late.reader.hash(revision).unwrap(), hash);
        assert_eq!((hash.compacted, hash.revision), (floor, revision));
    }
    assert_eq!(early.reader.hash(0).unwrap(), early.reader.hash(early.kv.revision()).unwrap());
}

#[test]
fn the_hash_of_a_revision_outlives_later_ones_and_tells_others_apart() {
    let mut store = Harness::new();
    store.put("a", "1");
    let then = store.put("b", "2");
    let before = store.reader.hash(then).unwrap();
    store.put("a", "3");
    store.delete("b", "");
    assert_eq!(store.reader.hash(then).unwrap(), before);
    let mut other = Harness::new();
    other.put("a", "2");
    other.put("b", "1");
    assert_ne!(other.reader.hash(then).unwrap().hash, before.hash);
    assert!(matches!(store.reader.hash(99), Err(ReadError::Kv(KvError::FutureRevision))));
    store.compact(4).unwrap();
    assert!(matches!(store.reader.hash(3), Err(ReadError::Kv(KvError::Compacted))));
}
