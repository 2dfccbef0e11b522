//! Requests: quorums, stand-ins, hints, read repair and durability.

use std::time::Duration;

use storage::{Engine, MemEngine};
use types::{NodeId, Wire};

use super::cluster::{Cluster, bare_config, bytes, config, increment, put, string};
use crate::{Config, Planted, Request, RequestError, Update, Write, last_write};

#[test]
fn a_write_is_acknowledged_only_when_it_is_durable_on_w_replicas() {
    let is_acknowledged_early = |planted| {
        let mut cluster = Cluster::planted(3, config(3, 2, 2), planted);
        cluster.stalled.extend([NodeId(2), NodeId(3)]);
        let id = cluster.submit(NodeId(1), Request::update(bytes("k"), put("v", None)));
        let early = cluster.take_reply(id);
        cluster.stalled.remove(&NodeId(3));
        cluster.flush();
        assert!(early.clone().or_else(|| cluster.take_reply(id)).unwrap().is_ok());
        early.is_some()
    };
    assert!(!is_acknowledged_early(None));
    assert!(is_acknowledged_early(Some(Planted::AcksBeforeDurable)));
}

#[test]
fn a_write_outlasts_a_slow_sync_on_each_of_two_replicas() {
    let mut cluster = Cluster::new(3, config(3, 2, 2));
    cluster.cut(&[NodeId(3)]);
    cluster.stalled.extend([NodeId(1), NodeId(2)]);
    let id = cluster.submit(NodeId(1), Request::update(bytes("k"), put("v", None)));
    for node in [NodeId(1), NodeId(2)] {
        cluster.run(3);
        cluster.stalled.remove(&node);
        cluster.flush();
    }
    assert!(cluster.take_reply(id).unwrap().is_ok());
}

#[test]
fn a_member_that_has_just_gone_down_is_asked_if_the_quorum_needs_it() {
    let write = || Request::update(bytes("k"), put("v", None));
    let refusal = Err(RequestError::Unavailable { needed: 2, reached: 1 });
    let mut cluster = Cluster::new(2, bare_config(2, 1, 2));
    cluster.cut(&[NodeId(2)]);
    assert_eq!(cluster.request(NodeId(1), write()), refusal);
    assert!(cluster.record(NodeId(1), "k").is_none());
    let id = cluster.submit(NodeId(1), write());
    assert_eq!(cluster.take_reply(id), Some(refusal), "it has been down for a whole timeout");

    cluster.cut(&[]);
    cluster.cut(&[NodeId(2)]);
    cluster.cut_unnoticed(&[]);
    assert!(cluster.request(NodeId(1), write()).is_ok());
}

#[test]
fn no_read_shows_a_write_that_a_crash_could_undo() {
    let mut cluster = Cluster::new(1, config(1, 1, 1));
    cluster.stalled.insert(NodeId(1));
    cluster.submit(NodeId(1), Request::update(bytes("k"), put("v", None)));
    let [same, other] = ["k", "other"].map(|key| cluster.submit(NodeId(1), Request::read(bytes(key))));
    assert!(cluster.take_reply(same).is_none());
    assert!(cluster.take_reply(other).is_some());
}

#[test]
fn both_sides_of_a_partition_write_and_a_context_resolves_the_siblings() {
    let mut cluster = Cluster::new(5, Config { hints: false, read_repair: false, ..config(3, 2, 2) });
    let (homes, others) = cluster.roles("k");
    let base = cluster.update(others[0], "k", put("base", None)).unwrap();
    cluster.cut(&others);
    cluster.update(others[0], "k", put("left", Some(&base))).unwrap();
    cluster.update(homes[0], "k", put("right", Some(&base))).unwrap();
    cluster.cut(&[]);
    cluster.run(1);
    assert!(homes.iter().all(|home| cluster.siblings(*home, "k") == ["left", "right"]));
    assert_eq!(cluster.total(|status| status.keys), 3);

    let both = cluster.read(others[1], "k").unwrap();
    assert_eq!(cluster.update(others[1], "k", put("one", Some(&both))).unwrap().record.siblings(), ["one"]);
}

#[test]
fn a_stand_in_that_has_handed_a_key_over_does_not_overwrite_its_earlier_write() {
    let mut cluster = Cluster::new(2, config(1, 1, 1));
    let (homes, others) = cluster.roles("k");
    for value in ["first", "second"] {
        cluster.cut(&others);
        cluster.update(others[0], "k", put(value, None)).unwrap();
        cluster.cut(&[]);
        cluster.run(1);
    }
    assert_eq!(cluster.siblings(homes[0], "k"), ["first", "second"]);
}

#[test]
fn stand_ins_take_over_before_the_failure_detector_notices() {
    let mut cluster = Cluster::new(5, config(3, 2, 2));
    let (_, others) = cluster.roles("k");
    cluster.cut_unnoticed(&others);
    let response = cluster.update(others[0], "k", Update::Increment { field: None, by: 1 }).unwrap();
    assert_eq!(response.record.siblings(), ["1"]);
}

#[test]
fn a_strict_quorum_refuses_or_says_that_it_does_not_know() {
    let mut cluster = Cluster::new(5, bare_config(3, 2, 2));
    let (homes, others) = cluster.roles("k");
    let minority = [homes[0], others[0], others[1]];
    cluster.cut_unnoticed(&minority);
    assert_eq!(cluster.read(homes[0], "k"), Err(RequestError::Unavailable { needed: 2, reached: 1 }));
    let unknown = cluster.update(homes[0], "k", put("maybe", None));
    assert_eq!(unknown, Err(RequestError::Unknown { needed: 2, confirmed: 1 }));
    cluster.cut(&minority);
    let refused = cluster.update(homes[0], "k", put("never", None));
    assert_eq!(refused, Err(RequestError::Unavailable { needed: 2, reached: 1 }));
    let lenient = Request { r: Some(1), ..Request::read(bytes("k")) };
    assert_eq!(cluster.request(others[0], lenient).unwrap().record.siblings(), ["maybe"]);
}

/// Writes while one home replica is away, in a cluster that runs no anti-entropy. Returns that replica.
fn with_stale_replica(nodes: u64, config: Config, away_seconds: u64) -> (Cluster, NodeId) {
    let mut cluster = Cluster::planted(nodes, config, Some(Planted::NoAntiEntropy));
    let (homes, _) = cluster.roles("k");
    cluster.cut(&homes[..1]);
    cluster.update(homes[1], "k", put("v", None)).unwrap();
    cluster.run(away_seconds);
    cluster.cut(&[]);
    (cluster, homes[0])
}

#[test]
fn hints_reach_a_replica_that_returns_in_time_unless_they_are_off() {
    let hinting = Config { hints: true, hint_lifetime: Duration::from_secs(5), ..bare_config(3, 2, 2) };
    for (config, away_seconds, is_delivered) in
        [(hinting.clone(), 2, true), (hinting, 7, false), (bare_config(3, 2, 2), 2, false)]
    {
        let (mut cluster, stale) = with_stale_replica(3, config, away_seconds);
        cluster.run(2);
        assert_eq!(cluster.record(stale, "k").is_some(), is_delivered);
        assert_eq!(cluster.total(|status| status.hints), 0);
    }
}

#[test]
fn a_stand_in_keeps_its_hint_across_a_restart() {
    let (mut cluster, _) = with_stale_replica(4, config(3, 2, 2), 1);
    let stand_in = cluster.roles("k").1[0];
    cluster.start(stand_in, cluster.hosts[&stand_in].engine.clone());
    assert_eq!(cluster.hosts[&stand_in].node.status().hints, 1);
    cluster.run(1);
    assert_eq!(cluster.total(|status| status.counters.hints_delivered), 1);
    assert_eq!(cluster.record(stand_in, "k"), None);
}

#[test]
fn a_read_repairs_a_stale_replica_unless_that_is_off() {
    for read_repair in [true, false] {
        let (mut cluster, stale) = with_stale_replica(3, Config { read_repair, ..bare_config(3, 2, 2) }, 1);
        assert_eq!(cluster.read(stale, "k").unwrap().record.siblings(), ["v"]);
        assert_eq!(cluster.record(stale, "k").is_some(), read_repair);
    }
}

#[test]
fn a_wiped_replica_writes_under_a_new_id() {
    for (planted, expected) in
        [(None, &["after", "before"][..]), (Some(Planted::ReusesDotsAfterWipe), &["before"])]
    {
        let mut cluster = Cluster::planted(3, config(3, 2, 2), planted);
        cluster.update(NodeId(1), "k", put("before", None)).unwrap();
        cluster.start(NodeId(1), MemEngine::default());
        cluster.update(NodeId(1), "k", put("after", None)).unwrap();
        assert_eq!(cluster.siblings(NodeId(2), "k"), expected);
    }
}

#[test]
fn the_logged_writes_rebuild_a_node() {
    let mut cluster = Cluster::new(1, config(1, 1, 1));
    cluster.update(NodeId(1), "a", put("1", None)).unwrap();
    cluster.hosts[&NodeId(1)].engine.persist().unwrap();
    cluster.update(NodeId(1), "b", put("2", None)).unwrap();
    cluster.update(NodeId(1), "a", Update::Delete { context: None }).unwrap();

    let host = cluster.hosts.remove(&NodeId(1)).unwrap();
    host.engine.crash();
    let applied = last_write(&host.engine.view()).unwrap();
    let logged = host.log.iter().map(|write| Write::from_bytes(write.to_bytes()).unwrap());
    logged.filter(|write| write.seq > applied).for_each(|write| host.engine.write(write.batch).unwrap());
    cluster.start(NodeId(1), host.engine);
    assert_eq!(cluster.hosts[&NodeId(1)].node.status(), host.node.status());
    cluster.update(NodeId(1), "c", put("3", None)).unwrap();
    assert_eq!(cluster.hosts[&NodeId(1)].log[0].seq, host.log.last().unwrap().seq.next());
}

#[test]
fn an_increment_that_the_network_duplicates_counts_once() {
    let count = |planted| {
        let mut cluster = Cluster::planted(4, config(3, 2, 2), planted);
        let (_, others) = cluster.roles("k");
        cluster.holds = Some("Apply");
        let id = cluster.submit(others[0], Request::update(bytes("k"), increment(None, 1)));
        cluster.holds = None;
        let held = std::mem::take(&mut cluster.held);
        cluster.deliver([held.clone(), held].concat());
        cluster.take_reply(id).unwrap().unwrap();
        cluster.run(10);
        cluster.value(others[0], "k")
    };
    assert_eq!(count(None), string("1"));
    assert_eq!(count(Some(Planted::AppliesDuplicates)), string("2"));
}
