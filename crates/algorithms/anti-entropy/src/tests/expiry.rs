//! Keys expire at their deadlines, stay expired, and are freed.

use types::{NodeId, WallTime};

use super::cluster::{
    Cluster, add, bare_config, bytes, config, increment, put, remove, set, set_field, set_of, string,
};
use crate::config::PAGE_ROWS;
use crate::{Config, ExpiryClock, Planted, Request, RequestError, Scope, Update, UpdateError, Value};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);
const PERSIST: Update = Update::Expire { at: None };

fn at(second: i64) -> WallTime {
    WallTime(1000 * second)
}

fn expire(second: i64) -> Update {
    Update::Expire { at: Some(at(second)) }
}

fn set_until(value: &str, second: i64) -> Update {
    Update::SetUntil { value: bytes(value), at: at(second) }
}

/// After `before`, the sides of a partition each take their updates at these seconds. It heals at second 10. Returns the value at second 15.
fn across_partition(
    before: &[Update],
    updates: &[(u64, NodeId, Update)],
    planted: Option<Planted>,
) -> Option<Value> {
    let mut cluster = Cluster::planted(2, Config { split_bytes: 0, ..bare_config(2, 1, 1) }, planted);
    before.iter().for_each(|update| drop(cluster.update(A, "k", update.clone()).unwrap()));
    cluster.cut(&[A]);
    for second in 0..10 {
        for (_, side, update) in updates.iter().filter(|(at, ..)| *at == second) {
            cluster.update(*side, "k", update.clone()).unwrap();
        }
        cluster.run(1);
    }
    cluster.cut(&[]);
    cluster.run(5);
    assert_eq!(cluster.record(A, "k"), cluster.record(B, "k"));
    cluster.record(A, "k")?.value()
}

#[test]
fn a_key_is_hidden_at_its_deadline_and_its_space_is_freed() {
    let mut cluster = Cluster::new(4, Config { split_bytes: 0, ..config(3, 2, 2) });
    for key in (0..2 * PAGE_ROWS).map(|number| number.to_string()) {
        cluster.update(A, &key, set_until("v", 3)).unwrap();
    }
    cluster.update(A, "k", add(&["a", "b"])).unwrap();
    assert_eq!(cluster.update(B, "k", expire(3)).unwrap().changed, 1);
    cluster.run(2);
    assert_eq!((cluster.value(C, "7"), cluster.value(C, "k")), (string("v"), set_of(&["a", "b"])));
    cluster.run(1);
    assert_eq!((cluster.value(C, "7"), cluster.value(C, "k")), (None, None));
    cluster.run(2);
    assert_eq!(cluster.total(|status| status.bytes), 0);
}

#[test]
fn what_waits_for_an_absent_member_is_counted_apart() {
    let mut cluster = Cluster::new(3, Config { split_bytes: 0, ..config(3, 2, 2) });
    let visible = |cluster: &Cluster| cluster.total(|status| status.visible_bytes());
    cluster.cut(&[C]);
    for key in (0..2 * PAGE_ROWS).map(|number| number.to_string()) {
        cluster.update(A, &key, set_until("v", 3)).unwrap();
    }
    cluster.update(A, "set", add(&["a", "b"])).unwrap();
    cluster.update(A, "set", expire(3)).unwrap();
    cluster.update(A, "deleted", set("v")).unwrap();
    cluster.update(A, "deleted", Update::Delete { context: None }).unwrap();
    cluster.run(2);
    assert!(visible(&cluster) > 0);
    cluster.run(5);
    assert_eq!(visible(&cluster), 0);
    assert!(cluster.total(|status| status.hidden_bytes) > 0);

    // The mark of its lapsed deadline is due, but the key is alive.
    cluster.update(A, "7", set("again")).unwrap();
    cluster.run(5);
    assert!(visible(&cluster) > 0);
    cluster.cut(&[]);
    cluster.run(20);
    assert_eq!((cluster.total(|status| status.hidden_bytes), cluster.value(C, "7")), (0, string("again")));
}

#[test]
fn writes_keep_or_drop_the_deadline_as_in_redis() {
    let keep = Update::SetKeepingDeadline { value: bytes("2") };
    for (updates, deadline) in [
        (vec![set_until("1", 5), increment(None, 1)], Some(at(5))),
        (vec![set_until("1", 5), keep], Some(at(5))),
        (vec![set_until("1", 5), expire(2)], Some(at(2))),
        (vec![set_until("1", 5), set("2")], None),
        (vec![set_until("1", 5), PERSIST], None),
        (vec![expire(5), set("1")], None),
        (vec![add(&["a"]), expire(5), add(&["b"]), remove("a")], Some(at(5))),
        (vec![add(&["a"]), expire(5), remove("a"), add(&["b"])], None),
    ] {
        let mut cluster = Cluster::new(3, config(3, 2, 2));
        updates.iter().for_each(|update| drop(cluster.update(A, "k", update.clone()).unwrap()));
        assert_eq!(cluster.read(B, "k").unwrap().record.deadline(), deadline, "{updates:?}");
    }
}

#[test]
fn a_deadline_removes_what_was_written_before_it_unless_it_was_extended_in_time() {
    let cart = [add(&["old"])];
    let expiring = [add(&["old"]), expire(5)];
    for (before, updates, expected) in [
        (&cart[..], vec![(0, A, expire(5)), (1, B, add(&["new"]))], None),
        (&cart, vec![(0, A, expire(5)), (6, B, add(&["new"]))], set_of(&["new"])),
        (&cart, vec![(0, A, expire(5)), (1, B, expire(99))], set_of(&["old"])),
        (&cart, vec![(0, A, expire(5)), (6, B, add(&["new"])), (6, B, expire(99))], set_of(&["new"])),
        (&expiring, vec![(1, A, add(&["new"])), (1, B, PERSIST)], set_of(&["new", "old"])),
        (&expiring, vec![(6, A, add(&["a"])), (7, B, add(&["b"]))], set_of(&["a", "b"])),
        // A has not heard of the extension, and shows its client a new cart.
        (&expiring, vec![(1, B, expire(99)), (6, A, add(&["new"]))], set_of(&["new"])),
        (&cart, vec![(0, A, expire(5)), (5, B, add(&["new"]))], set_of(&["new"])),
        (&cart, vec![(0, A, expire(5)), (1, B, expire(8)), (7, B, expire(99))], set_of(&["old"])),
        (&[], vec![(1, A, set_until("brief", 5)), (6, B, set("lasting"))], string("lasting")),
    ] {
        assert_eq!(across_partition(before, &updates, None), expected, "{updates:?}");
    }
}

#[test]
fn an_expired_key_is_kept_while_another_member_may_have_extended_it() {
    let cart = [add(&["old"]), expire(5)];
    let extensions = [A, B].map(|side| [(1, side, expire(99))]);
    assert!(extensions.iter().all(|it| across_partition(&cart, it, None) == set_of(&["old"])));
    assert!(extensions.iter().any(|it| across_partition(&cart, it, Some(Planted::SweepsAlone)).is_none()));
}

#[test]
fn a_replica_that_has_missed_the_deadline_does_not_bring_the_key_back() {
    let mut cluster = Cluster::new(3, bare_config(3, 2, 2));
    cluster.update(C, "k", increment(None, 7)).unwrap();
    cluster.cut(&[C]);
    cluster.update(A, "k", expire(2)).unwrap();
    cluster.run(10);
    cluster.cut(&[]);
    cluster.run(6);
    assert_eq!(cluster.total(|status| status.bytes), 0);
}

#[test]
fn a_member_whose_time_is_ahead_removes_nothing_in_the_background() {
    for wrong in [A, B, C] {
        let mut cluster = Cluster::new(3, config(3, 2, 2));
        cluster.update(A, "k", set_until("v", 60)).unwrap();
        cluster.clock_errors.insert(wrong, 3_600_000);
        cluster.run(5);
        cluster.clock_errors.clear();
        cluster.run(1);
        assert_eq!(cluster.value(wrong, "k"), string("v"));
    }
}

#[test]
fn a_writer_whose_clock_is_ahead_neither_ends_a_key_nor_makes_a_write_outlive_it() {
    let mut cluster = Cluster::new(1, config(1, 1, 1));
    cluster.update(A, "k", add(&["a"])).unwrap();
    cluster.update(A, "k", expire(2)).unwrap();
    cluster.now.wall = at(3600);
    cluster.update(A, "k", add(&["b"])).unwrap();
    cluster.now.wall = at(0);
    assert_eq!(cluster.value(A, "k"), set_of(&["a", "b"]));
    cluster.run(2);
    assert_eq!(cluster.value(A, "k"), None);
}

#[test]
fn a_mirror_hides_an_expired_key_and_keeps_it_for_its_source_to_extend() {
    let mut source = Cluster::new(1, config(1, 1, 1));
    let mut mirror = Cluster::new(1, config(1, 1, 1));
    mirror.may_sweep = false;
    source.update(A, "k", set_until("v", 2)).unwrap();
    mirror.update(A, "k", Update::Merge { record: source.record(A, "k").unwrap() }).unwrap();
    source.update(A, "k", expire(99)).unwrap();
    mirror.run(5);
    assert_eq!(mirror.value(A, "k"), None);
    mirror.update(A, "k", Update::Merge { record: source.record(A, "k").unwrap() }).unwrap();
    assert_eq!(mirror.value(A, "k"), string("v"));
}

#[test]
fn a_member_that_cannot_tell_whether_a_key_has_expired_neither_changes_nor_shows_it() {
    let unheard = ExpiryClock { passed: WallTime(0), latest: None, may_sweep: true };
    let disputed = ExpiryClock { passed: at(1), latest: Some(at(3)), may_sweep: true };
    for clock in [unheard, disputed] {
        for (first, second) in [
            (add(&["old"]), add(&["new"])),
            (set_field("old", "1"), set_field("new", "1")),
            (set("5"), increment(None, 1)),
            (set("old"), PERSIST),
            (set("old"), expire(99)),
            (set("old"), put("new", None)),
            (set("old"), Update::SetKeepingDeadline { value: bytes("new") }),
        ] {
            let mut cluster = Cluster::new(1, config(1, 1, 1));
            cluster.update(A, "lasting", first.clone()).unwrap();
            cluster.update(A, "k", first).unwrap();
            cluster.update(A, "k", expire(2)).unwrap();
            cluster.now.wall = at(3);
            cluster.hosts.get_mut(&A).unwrap().node.set_expiry_clock(clock);
            assert_eq!(cluster.update(A, "k", second.clone()), Err(UpdateError::UncheckedClock.into()));
            assert_eq!(cluster.read(A, "k"), Err(RequestError::UncheckedClock));
            cluster.update(A, "lasting", second).unwrap();
            cluster.update(A, "k", set("new")).unwrap();
            cluster.run(2);
            assert_eq!(cluster.value(A, "k"), string("new"));
        }
    }
}

#[test]
fn the_increments_that_a_deadline_has_seen_do_not_return_with_a_later_one() {
    let hash_of = |sum| Some(Value::Hash([(bytes("f"), bytes(sum))].into()));
    for (field, expected) in [(None, string("1")), (Some("f"), hash_of("1"))] {
        let mut cluster = Cluster::new(2, bare_config(2, 1, 1));
        cluster.update(B, "k", increment(field, 10)).unwrap();
        cluster.cut(&[A]);
        cluster.update(A, "k", expire(2)).unwrap();
        cluster.run(3);
        cluster.update(B, "k", increment(field, 1)).unwrap();
        cluster.cut(&[]);
        cluster.run(5);
        assert_eq!(cluster.record(A, "k"), cluster.record(B, "k"));
        assert_eq!(cluster.record(A, "k").unwrap().value(), expected);
    }
}

#[test]
fn a_write_after_the_deadline_does_not_save_what_came_before_it() {
    let cart = [add(&["old"]), expire(5)];
    let before = || (1, B, add(&["before"]));
    let after = || (6, A, add(&["after"]));
    for (updates, expected) in [
        (vec![before(), after()], set_of(&["after"])),
        (vec![before(), after(), (7, A, expire(99))], set_of(&["after"])),
        (vec![before(), after(), (7, A, Update::Delete { context: None })], None),
        (vec![before(), (2, B, expire(8)), after(), (7, B, expire(99))], set_of(&["after", "before"])),
    ] {
        assert_eq!(across_partition(&cart, &updates, None), expected, "{updates:?}");
    }
}

#[test]
fn what_a_lapsed_deadline_hides_does_not_make_the_key_exist() {
    let mut cluster = Cluster::new(2, Config { split_bytes: 0, ..bare_config(2, 1, 1) });
    cluster.may_sweep = false;
    cluster.update(A, "k", add(&["old"])).unwrap();
    cluster.update(A, "k", expire(2)).unwrap();
    cluster.cut(&[A]);
    cluster.update(B, "k", add(&["before"])).unwrap();
    cluster.run(3);
    cluster.update(A, "k", add(&["after"])).unwrap();
    cluster.cut(&[]);
    cluster.run(4);
    let outline = Request { scope: Scope::Outline, ..Request::read(bytes("k")) };
    assert!(!cluster.request(B, outline.clone()).unwrap().record.is_empty());
    cluster.update(A, "k", remove("after")).unwrap();
    assert!(cluster.request(B, outline).unwrap().record.is_empty());
    cluster.may_sweep = true;
    cluster.run(5);
    assert_eq!(cluster.total(|status| status.bytes), 0);
}

#[test]
fn a_string_has_the_deadline_of_its_latest_value() {
    for (first, second, expected) in [
        (set("first"), set_until("second", 5), None),
        (set_until("first", 99), set_until("second", 5), None),
        (set_until("first", 5), set_until("second", 99), string("second")),
        (set_until("first", 5), set("second"), string("second")),
    ] {
        let updates = [(1, A, first), (2, B, second)];
        assert_eq!(across_partition(&[], &updates, None), expected, "{updates:?}");
    }
}

#[test]
fn a_key_that_was_deleted_and_written_again_outlives_a_concurrent_deadline() {
    for delete in [Update::Delete { context: None }, remove("old")] {
        let updates = [(1, A, expire(5)), (2, B, delete), (3, B, add(&["new"]))];
        assert_eq!(across_partition(&[add(&["old"])], &updates, None), set_of(&["new"]));
    }
}

#[test]
fn the_highest_time_is_a_deadline() {
    let mut cluster = Cluster::new(1, config(1, 1, 1));
    let at = WallTime(i64::MAX);
    let response = cluster.update(A, "k", Update::SetUntil { value: bytes("v"), at }).unwrap();
    assert_eq!(response.record.deadline(), Some(at));
}
