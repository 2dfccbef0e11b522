use std::time::Duration;

use anti_entropy::{
    Config, ExpiryClock, Member, Node, Output, Quorums, RequestId, Ring, Value, local_record,
};
use storage::{Engine, MemEngine};
use types::{NodeId, Now, WallTime};

use super::*;

const KEY: Bytes = Bytes::from_static(b"k");

#[test]
fn a_key_that_was_forgotten_and_written_again_loses_its_old_values() {
    let count = |by| Update::Increment { field: None, by };
    let expiring = Update::SetUntil { value: "old".into(), at: WallTime(1 << 50) };
    for (old, new) in [(add("old"), add("new")), (count(5), count(1)), (expiring, set("new"))] {
        for begins_incomplete in [false, true] {
            let mut source = Keyspace::new();
            let mut mirror = source.update(old.clone());
            source.forget_key();
            let recreated = source.update(new.clone());
            if begins_incomplete {
                follow(&mut mirror, &recreated, false);
                assert_eq!(mirror.version_vector().count(), 2);
            }
            assert!(follow(&mut mirror, &recreated, true));
            assert_eq!(visible(&mirror), visible(&recreated));
            assert!(!follow(&mut mirror, &recreated, true));

            let later = source.update(new.clone());
            follow(&mut mirror, &later, true);
            assert_eq!(visible(&mirror), visible(&later));
        }
    }
}

#[test]
fn a_page_that_is_incomplete_or_older_removes_nothing() {
    for (first, second) in [(add("a"), add("b")), (set("a"), set("b"))] {
        let mut source = Keyspace::new();
        let older = source.update(first);
        let mut mirror = source.update(second);
        assert!(!follow(&mut mirror, &older, true));
    }

    let mut mirror = Keyspace::new().update(add("a"));
    let mut stand_in = Keyspace::with_seed(1);
    follow(&mut mirror, &stand_in.update(add("b")), false);
    assert_eq!(mirror.value(), Some(Value::Set(["a", "b"].map(Bytes::from).into())));
}

/// Merges a page into the mirror's record, and returns whether they differed.
fn follow(mirror: &mut Record, source: &Record, is_complete: bool) -> bool {
    let page = vec![Row { key: KEY, record: source.clone() }];
    let rows = difference([(KEY, mirror.clone())].into(), page, is_complete);
    rows.iter().for_each(|row| mirror.join(&row.record));
    !rows.is_empty()
}

fn visible(record: &Record) -> (Option<Value>, Vec<Bytes>, Option<WallTime>) {
    (record.value(), record.siblings(), record.deadline())
}

fn add(member: &'static str) -> Update {
    Update::AddMembers { members: vec![member.into()] }
}

fn set(value: &'static str) -> Update {
    Update::Set { value: value.into() }
}

/// It has one member.
struct Keyspace {
    node: Node,
    engine: MemEngine,
    now: Now,
}

impl Keyspace {
    fn new() -> Keyspace {
        Keyspace::with_seed(0)
    }

    fn with_seed(seed: u64) -> Keyspace {
        let id = NodeId(1);
        let config = Config::new(Quorums::new(1, 1, 1).unwrap(), [0; 32]);
        let ring = Ring::new(&[Member { id, zone: String::new(), is_leaving: false }], 1);
        let engine = MemEngine::default();
        let node = Node::open(id, config, ring, engine.clone(), seed, Now::default()).unwrap();
        Keyspace { node, engine, now: Now::default() }
    }

    fn update(&mut self, update: Update) -> Record {
        self.node.submit(self.now, RequestId(0), Request::update(KEY, update)).unwrap();
        self.pass_a_second();
        self.record().unwrap_or_default()
    }

    /// Deletes the key, and waits until its tombstone is removed.
    fn forget_key(&mut self) {
        self.update(Update::Delete { context: None });
        (0..10).for_each(|_| self.pass_a_second());
        assert_eq!(self.record(), None);
    }

    fn record(&self) -> Option<Record> {
        local_record(&self.engine.view(), &KEY).unwrap()
    }

    fn pass_a_second(&mut self) {
        self.now.mono = self.now.mono + Duration::from_secs(1);
        self.now.wall.0 += 1000;
        self.node.set_expiry_clock(ExpiryClock {
            passed: self.now.wall,
            latest: Some(self.now.wall),
            may_sweep: true,
        });
        self.node.handle_timeout(self.now).unwrap();
        while let Some(output) = self.node.poll_output() {
            if let Output::Persist(write) = output {
                self.node.handle_durable(self.now, write.seq).unwrap();
            }
        }
    }
}
