//! A request costs what it answers: its reads, bytes and allocations stay when what it passes over grows tenfold.

use std::collections::BTreeMap;

use etcd_machine::*;
use state_machine::Version;
use types::Wire;

use crate::harness::{always, compare, delete, put, put_op, range};
use crate::observed::{Counts, Replica};

/// What a store holds besides what the requests ask for.
#[derive(Clone, Copy, Debug)]
struct Surroundings {
    /// Of the values below `big/`, which no request returns.
    value_bytes: usize,
    /// Of each key below `hot/`.
    versions: usize,
    other_keys: usize,
    other_leases: usize,
    /// Of the lock, compacted.
    past_holders: usize,
}

const BASE: Surroundings =
    Surroundings { value_bytes: 1_000, versions: 100, other_keys: 300, other_leases: 30, past_holders: 30 };

/// Returns it, and a revision in the middle of the versions.
fn store(around: Surroundings) -> (Replica, Revision) {
    let mut replica = Replica::new(Version::SUPPORTED);
    let run = |replica: &mut Replica, commands: &mut dyn Iterator<Item = Command>| {
        replica.append(commands.map(|command| command.to_bytes()).collect()).unwrap();
    };
    let leased = |key: String, value: &str, lease| Command::Put(PutRequest { lease, ..put(&key, value) });
    let holder =
        |n| [leased(format!("lock/{n}"), "", 0), Command::DeleteRange(delete(&format!("lock/{n}"), ""))];
    run(&mut replica, &mut (0..around.past_holders).flat_map(holder));
    replica.run(Command::Compact { revision: replica.kv.revision() }).unwrap();
    replica.sweep();
    let grant = |id| Command::LeaseGrant { id: id as i64, ttl_seconds: 60 };
    run(&mut replica, &mut (1..=around.other_leases + 2).map(grant));
    run(&mut replica, &mut (0..around.other_keys).map(|n| leased(format!("other/{n}"), "", 3)));
    let big = "v".repeat(around.value_bytes);
    run(&mut replica, &mut (0..20).map(|n| leased(format!("big/{n:02}"), &big, 1 + n / 10)));
    run(
        &mut replica,
        &mut ["big/", "lock/a", "lock/b"].into_iter().map(|key| leased(key.to_owned(), "v", 0)),
    );
    let middle = replica.kv.revision() + around.versions as i64;
    run(&mut replica, &mut (0..2 * around.versions).map(|n| leased(format!("hot/{}", n % 2), "v", 0)));
    run(&mut replica, &mut [leased("quiet".to_owned(), "v", 0)].into_iter());
    replica.kv.set_watched(false);
    (replica, middle)
}

/// The reads, bytes read, bytes written, allocations and allocated bytes of each request.
fn costs(around: Surroundings) -> BTreeMap<&'static str, [u64; 5]> {
    let (mut replica, middle) = store(around);
    let (reader, counts) = (replica.kv.reader(), replica.engine.counts.clone());
    let mut costs = BTreeMap::new();
    let mut measure = |name, request: &mut dyn FnMut()| {
        *counts.lock().unwrap() = Counts::default();
        let allocated = allocation_counter::measure(request);
        let Counts { reads, read_bytes, written_bytes } = *counts.lock().unwrap();
        costs.insert(name, [reads, read_bytes, written_bytes, allocated.count_total, allocated.bytes_total]);
    };
    let big = || range("big/", "big0");
    let last =
        RangeRequest { limit: 1, sort_order: SortOrder::Descend, sort_target: SortTarget::Create, ..big() };
    let ranges = [
        ("get", range("quiet", "")),
        ("get at a revision", RangeRequest { revision: middle, ..range("hot/0", "") }),
        ("count", RangeRequest { count_only: true, ..big() }),
        ("keys", RangeRequest { keys_only: true, ..big() }),
        ("page", RangeRequest { limit: 1, ..big() }),
        ("newest", last.clone()),
        ("filtered", RangeRequest { min_mod_revision: middle, ..big() }),
        ("list at a revision", RangeRequest { revision: middle, ..range("hot/", "hot0") }),
        ("lock", RangeRequest { key: "lock/".into(), range_end: "lock0".into(), ..last }),
    ];
    for (name, request) in ranges {
        measure(name, &mut || drop(reader.range(&request).unwrap()));
    }
    let first = || reader.list(RangeRequest { limit: 1, ..big() }).unwrap();
    measure("listing", &mut || drop(first().page(1 << 20).unwrap()));
    measure("measuring", &mut || drop(reader.list(big()).unwrap().measure(0).step(|_, len| len).unwrap()));
    measure("time to live", &mut || drop(reader.lease(1).unwrap()));
    let from = reader.compact_revision().unwrap();
    let resume = |key: &[u8]| {
        let mut next = from;
        while next <= reader.revision().unwrap() {
            next = reader.events(key, b"", next, Revision::MAX, 100).unwrap().next;
        }
    };
    resume(b"the first to resume");
    measure("resumed watch", &mut || resume(b"quiet"));

    let unchanged = Compare {
        range_end: "big0".into(),
        ..compare("big/", CompareResult::Less, CompareTarget::Mod(middle))
    };
    let quiet_delete =
        |key, end| Command::DeleteRange(DeleteRangeRequest { prev_kv: false, ..delete(key, end) });
    let commands = [
        ("put", Command::Put(put("big/00", "small"))),
        ("txn", Command::Txn(TxnRequest { compare: vec![unchanged], ..always(vec![put_op("hot/0", "")]) })),
        ("delete", quiet_delete("big/01", "")),
        ("delete a range", quiet_delete("big/02", "big/05")),
        ("grant", Command::LeaseGrant { id: -1, ttl_seconds: 60 }),
        ("revoke", Command::LeaseRevoke { id: 1 }),
        ("expire", Command::LeaseExpire { ids: vec![2, LeaseId::MAX] }),
        ("compact", Command::Compact { revision: middle }),
    ];
    replica.log.reserve(commands.len());
    for (name, command) in commands {
        measure(name, &mut || drop(replica.run(command.clone()).unwrap()));
    }
    costs
}

#[test]
fn no_request_pays_for_what_it_passes_over() {
    let base = costs(BASE);
    for grown in [
        Surroundings { value_bytes: 10 * BASE.value_bytes, ..BASE },
        Surroundings { versions: 10 * BASE.versions, ..BASE },
        Surroundings { other_keys: 10 * BASE.other_keys, ..BASE },
        Surroundings { other_leases: 10 * BASE.other_leases, ..BASE },
        Surroundings { past_holders: 10 * BASE.past_holders, ..BASE },
    ] {
        for (name, cost) in costs(grown) {
            // Larger numbers take another byte.
            let stays = cost.iter().zip(base[name]).all(|(grown, base)| *grown <= base + base / 5 + 4);
            assert!(stays, "{name} costs {cost:?} with {grown:?}, and cost {:?}", base[name]);
        }
    }
}

#[test]
fn watchers_skip_a_large_deletion_of_other_keys_even_without_memory_for_the_index() {
    let mut replica = Replica::new(Version::SUPPORTED);
    let long = "-".repeat(2_000);
    replica
        .append((0..1_000).map(|n| Command::Put(put(&format!("k{n:04}{long}"), "")).to_bytes()).collect())
        .unwrap();
    replica.run(Command::DeleteRange(delete("k", "l"))).unwrap();
    let (reader, revision) = (replica.kv.reader(), replica.kv.revision());
    reader.limit_history_index(0);
    let read = |key: &[u8], end: &[u8]| {
        *replica.engine.counts.lock().unwrap() = Counts::default();
        let page = reader.events(key, end, revision, revision, 1).unwrap();
        assert_eq!(page.next, revision + 1);
        (
            page.events.iter().map(|it| it.events.len()).sum::<usize>(),
            replica.engine.counts.lock().unwrap().reads,
        )
    };
    assert!(read(b"a", b"").1 > 1_000);
    assert!(read(b"z", b"").1 < 300, "only the last segment is too short to be remembered");
    assert_eq!((read(b"k0100", b"k0600").0, read(b"k", b"l").0), (500, 1_000));
}

#[test]
fn a_range_that_is_measured_in_steps_is_the_same_range() {
    let (replica, middle) = store(BASE);
    let reader = replica.kv.reader().within(ReadLimit { keys: 7, ..ReadLimit::NONE });
    for (limit, revision, whole_bytes_max) in
        [(0, 0, usize::MAX), (30, middle, 5_000), (0, middle - 110, 5_000)]
    {
        let request = RangeRequest { limit, revision, ..range("\0", "\0") };
        let (_, expected) = replica.kv.reader().range(&request).unwrap();
        let mut measure = reader.list(request).unwrap().measure(whole_bytes_max);
        let measured = std::iter::repeat_with(|| measure.step(|_, len| len).unwrap()).flatten().next();
        let found = match measured.unwrap() {
            Measured::Whole(_, response) => response,
            Measured::Long(mut listing, mut response, value_bytes) => {
                assert_eq!(value_bytes, expected.kvs.iter().map(|kv| kv.value.len()).sum::<usize>());
                while response.kvs.len() < expected.kvs.len() {
                    response.kvs.extend(listing.page(3_000).unwrap().part.kvs);
                }
                response
            }
        };
        assert_eq!(found, expected);
    }
}
