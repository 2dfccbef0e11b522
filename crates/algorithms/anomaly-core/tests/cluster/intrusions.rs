use std::net::IpAddr;

use anomaly_core::{Cause, Intrusions};
use types::Rng;

use crate::cluster::Cluster;

#[test]
fn guesses_that_are_spread_over_the_members_are_one_event_with_its_evidence() {
    let mut cluster = Cluster::after(1);
    for attempt in 0..6 {
        assert_eq!(cluster.named().len(), usize::from(attempt >= 5));
        act(&mut cluster, attempt % 3, |rules, now| rules.login_failed(now, host(7), Some("root")));
    }
    let event = cluster.only_event();
    assert_eq!(event.summary, "6 failed logins in a minute from 10.0.0.7, as \"root\"");
    assert_eq!(event.evidence.as_ref().unwrap().members.len(), 3);
    cluster.run(90);
    assert!(cluster.only_event().ended_ms.is_some());
}

#[test]
fn one_name_from_many_addresses_and_many_names_from_one_address_are_bursts() {
    let mut cluster = Cluster::after(1);
    for attempt in 0..5 {
        act(&mut cluster, 0, |rules, now| {
            rules.login_failed(now, host(attempt), Some("root"));
            rules.login_failed(now, host(99), Some(&format!("guess{attempt}")));
        });
    }
    assert_eq!(cluster.named(), [(Cause::FailedLogins, None); 2]);
}

#[test]
fn typos_and_occasional_denials_are_no_event() {
    let mut cluster = Cluster::after(1);
    for _ in 0..20 {
        act(&mut cluster, 0, |rules, now| {
            rules.login_failed(now, host(1), Some("alice"));
            (0..4).for_each(|_| rules.denied(now, host(1), Some("alice"), "etcd: Put"));
        });
        cluster.run(19);
    }
    assert_eq!(cluster.named(), []);
    act(&mut cluster, 0, |rules, now| {
        (0..20).for_each(|_| rules.denied(now, host(1), Some("alice"), "redis: get"))
    });
    assert!(cluster.only_event().evidence.as_ref().unwrap().details.contains("redis: get"));
}

#[test]
fn an_address_is_new_only_if_no_member_knows_it() {
    let mut cluster = Cluster::after(1);
    act(&mut cluster, 0, |rules, now| rules.authenticated(now, host(1), "app"));
    act(&mut cluster, 0, |rules, now| rules.authenticated(now, host(2), "app"));
    cluster.run(100);
    act(&mut cluster, 1, |rules, now| rules.authenticated(now, host(2), "app"));
    assert_eq!(cluster.named(), []);
    act(&mut cluster, 2, |rules, now| rules.authenticated(now, host(3), "app"));
    assert_eq!(cluster.only_event().summary, "\"app\" connected from a new address: 10.0.0.3");
}

#[test]
fn an_ipv6_host_that_changes_its_interface_id_is_not_new() {
    let mut cluster = Cluster::after(1);
    for (address, events) in [("2001:db8::1", 0), ("2001:db8::2", 0), ("2001:db8:1::1", 1)] {
        act(&mut cluster, 0, |rules, now| rules.authenticated(now, address.parse().unwrap(), "app"));
        cluster.run(100);
        assert_eq!(cluster.named().len(), events, "{address}");
    }
}

#[test]
fn a_sweep_is_many_different_keys_and_far_more_than_the_user_has_read_at_any_member() {
    let read = |cluster: &mut Cluster, member, keys: u64, times| {
        for _ in 0..times {
            let mut hashes = Rng::new(5);
            act(cluster, member, |rules, now| {
                (0..keys / 8).for_each(|_| rules.read(now, host(1), "app", hashes.below(u64::MAX), 8));
            });
        }
        cluster.run(100);
    };
    let mut cluster = Cluster::after(1);
    read(&mut cluster, 0, 800, 50);
    read(&mut cluster, 1, 2400, 1);
    assert_eq!(cluster.named(), []);
    read(&mut cluster, 2, 80_000, 1);
    read(&mut cluster, 0, 80_000, 1);
    let event = cluster.only_event();
    assert_eq!(event.cause, Cause::KeySweep);
    assert!((72_000..88_000).contains(&event.evidence.as_ref().unwrap().count), "{}", event.summary);
}

#[test]
fn a_scan_of_the_peer_port_from_many_addresses_keeps_few_events_open() {
    let mut cluster = Cluster::after(1);
    let mut open_max = 0;
    for number in 0..50 {
        act(&mut cluster, 0, |rules, now| {
            (0..=number).for_each(|_| rules.unknown_peer(now, host(number), "not a peer"))
        });
        open_max = open_max.max(cluster.log.open().filter(|event| event.cause == Cause::UnknownPeer).count());
    }
    assert_eq!(open_max, 8);
}

fn host(number: u8) -> IpAddr {
    [10, 0, 0, number].into()
}

/// Something happens at a member, and a second passes.
fn act(cluster: &mut Cluster, member: usize, action: impl FnOnce(&mut Intrusions, u64)) {
    action(&mut cluster.members[member].observer.intrusions, cluster.now_ms);
    cluster.run(1);
}
