//! Commands of extreme sizes, as a log written by any version may hold them: they are executed or refused, and never fail the store.

use bytes::Bytes;
use etcd_machine::*;
use state_machine::StateMachine;
use types::{Rng, Wire};

use crate::checkpoint::chunks;
use crate::harness::*;

/// Around each limit: ours for keys and names, the engine's, and what fits 16 bits.
const LENGTHS: [usize; 10] =
    [0, 1, 1, KEY_LEN_MAX, KEY_LEN_MAX, KEY_LEN_MAX + 1, NAME_LEN_MAX, NAME_LEN_MAX + 1, 1 << 16, 70_000];

const NUMBERS: [i64; 10] = [i64::MIN, -1, 0, 0, 1, 2, LEASE_TTL_MAX_SECONDS, 1 << 62, i64::MAX - 1, i64::MAX];

struct Extremes(Rng);

impl Extremes {
    fn name(&mut self) -> String {
        let unit = self.0.pick(&["\0", "r"]).unwrap();
        unit.repeat(*self.0.pick(&LENGTHS).unwrap())
    }

    fn key(&mut self) -> Bytes {
        self.name().into()
    }

    fn number(&mut self) -> i64 {
        *self.0.pick(&NUMBERS).unwrap()
    }

    fn command(&mut self) -> Command {
        match self.0.below(16) {
            0..3 => Command::Put(self.put()),
            3 => Command::DeleteRange(self.delete()),
            4 | 5 => Command::Txn(self.txn()),
            6 => Command::Compact { revision: self.number() },
            7 => Command::LeaseGrant { id: self.number(), ttl_seconds: self.number() },
            8 => Command::LeaseRevoke { id: self.number() },
            9 => Command::LeaseExpire { ids: vec![self.number(), self.number()] },
            10 => Command::Import(self.import()),
            11 => {
                let (id, name, urls) = (self.number().cast_unsigned(), self.name(), vec![self.name()]);
                Command::PublishMember(Member { id, name, peer_urls: urls.clone(), client_urls: urls })
            }
            _ => Command::Auth(self.auth_change()),
        }
    }

    fn put(&mut self) -> PutRequest {
        PutRequest { key: self.key(), value: self.key(), lease: self.number(), ..PutRequest::default() }
    }

    fn delete(&mut self) -> DeleteRangeRequest {
        DeleteRangeRequest { key: self.key(), range_end: self.key(), prev_kv: true }
    }

    fn range(&mut self) -> RangeRequest {
        let (key, range_end, limit, revision) = (self.key(), self.key(), self.number(), self.number());
        RangeRequest { key, range_end, limit, revision, ..RangeRequest::default() }
    }

    fn txn(&mut self) -> TxnRequest {
        let op = match self.0.below(3) {
            0 => RequestOp::Put(self.put()),
            1 => RequestOp::DeleteRange(self.delete()),
            _ => RequestOp::Range(self.range()),
        };
        let depth = *self.0.pick(&[1, 1, 100, 101, 300]).unwrap();
        (1..depth).fold(always(vec![op]), |inner, _| always(vec![RequestOp::Txn(inner)]))
    }

    fn import(&mut self) -> ImportRequest {
        let (key, revision, version, lease) = (self.key(), self.number(), self.number(), self.number());
        let kv =
            KeyValue { key, create_revision: 1, mod_revision: revision, version, lease, value: self.key() };
        ImportRequest { changes: vec![ImportedChange { kind: EventKind::Put, kv }], revision, compacted: 0 }
    }

    fn auth_change(&mut self) -> AuthChange {
        let (name, role, key, range_end) = (self.name(), self.name(), self.key(), self.key());
        match self.0.below(9) {
            0 => AuthChange::UserAdd { name, password: Some(Secret(key)) },
            1 => AuthChange::UserDelete { name },
            2 => AuthChange::UserChangePassword { name, password: Secret(key) },
            3 => AuthChange::UserGrantRole { user: name, role },
            4 => AuthChange::UserRevokeRole { user: name, role },
            5 => AuthChange::RoleAdd { name },
            6 => AuthChange::RoleDelete { name },
            7 => AuthChange::RoleRevokePermission { role, key, range_end },
            _ => {
                let permission = Permission { kind: PermissionKind::Read, key, range_end };
                AuthChange::RoleGrantPermission { role, permission }
            }
        }
    }
}

#[test]
fn no_extreme_command_fails_the_store_or_its_checkpoint() {
    for seed in 0..10 {
        let (mut extremes, mut store) = (Extremes(Rng::new(seed)), Harness::new());
        let mut executed = 0;
        for _ in 0..250 {
            // The harness panics if `apply` fails.
            executed += usize::from(store.run_bytes(extremes.command().to_bytes()).is_ok());
            store.range(extremes.range()).ok();
        }
        assert!(executed > 25, "seed {seed}: only {executed} commands passed validation");
        store.compact(store.kv.revision()).ok();
        store.sweep();
        let (chunks, mut other) = (chunks(&store.kv), Harness::new());
        other.kv.install(store.kv.applied(), |index| chunks.get(index as usize).cloned()).unwrap();
        assert_eq!(open(&other.engine).digest().unwrap(), store.kv.digest().unwrap(), "seed {seed}");
    }
}

/// Members of different versions diverge unless exactly the names that the engine takes are executed.
#[test]
fn a_name_is_refused_only_if_the_engine_could_not_hold_it() {
    let mut store = Harness::new();
    let adds: [fn(String) -> AuthChange; 2] =
        [|name| AuthChange::RoleAdd { name }, |name| AuthChange::UserAdd { name, password: None }];
    for add in adds {
        assert_eq!(store.run(Command::Auth(add("r".repeat(64_999)))), Ok(Response::Auth));
        assert_eq!(store.run(Command::Auth(add("r".repeat(65_000)))), Err(KvError::NameTooLong));
    }
}

#[test]
fn a_transaction_whose_answer_outgrows_the_limit_takes_effect_without_one() {
    let mut store = Harness::new();
    store.put("big", &"v".repeat(1 << 20)); // the in-memory engine shares it among all answers
    let reads_and_put = |reads| always([vec![range_op("big", ""); reads], vec![put_op("k", "v")]].concat());
    assert_eq!(store.txn(reads_and_put(2000)).unwrap().responses.len(), 2001);
    assert_eq!(store.txn(reads_and_put(2048)), Err(KvError::ResponseTooLarge));
    assert_eq!((store.get("k").unwrap().version, store.events.len()), (2, 3));
}

#[test]
fn a_transaction_that_nobody_waits_for_writes_the_same_and_reads_nothing() {
    let request = Command::Txn(always(vec![put_op("a", "1"), range_op("a", ""), put_op("b", "2")]));
    let [awaited, replayed] = [SESSION.0, 0].map(|own| {
        let mut applier = Machine::open(storage::MemEngine::default()).unwrap();
        applier.machine_mut().reply_budget().unwrap().renew(own..=own, usize::MAX);
        let entries = [entry(SESSION, 0, 0, Bytes::new()), entry(SESSION, 1, 0, request.to_bytes())];
        let output = applier.apply(types::Slot(1), &entries).unwrap();
        let Ok(Response::Txn(response)) = &output.replies[0].result else { panic!("it was refused") };
        (ranged(&response.responses[1]).is_empty(), output.changes.events)
    });
    assert_eq!((awaited.0, replayed.0), (false, true));
    assert_eq!((replayed.1.len(), replayed.1), (1, awaited.1));
}

#[test]
fn a_limited_reader_fails_instead_of_answering_in_part() {
    let mut store = Harness::new();
    for key in 0..10 {
        store.put(&format!("k{key}"), &"v".repeat(1000));
    }
    let count = |keys, bytes, limit| {
        let reader = store.reader.clone().within(ReadLimit { keys, bytes });
        reader.range(&RangeRequest { limit, ..range("k", "l") }).ok().map(|(_, response)| response.count)
    };
    assert_eq!([count(11, 20_000, 0), count(11, 5_000, 1)], [Some(10); 2]);
    assert_eq!([count(5, 20_000, 1), count(11, 5_000, 0)], [None; 2]);
}
