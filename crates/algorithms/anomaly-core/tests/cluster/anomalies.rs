use anomaly_core::{Cause, Change, EventLog, Metric};

use crate::cluster::{Cluster, NAMES, ROUTE};

#[test]
fn three_hours_of_spiky_noise_raise_no_event_and_need_no_exchange() {
    for seed in 0..3 {
        let mut cluster = Cluster::new(seed);
        cluster.run(3600);
        assert_eq!((cluster.named(), cluster.exchanges), (vec![], 0), "seed {seed}");
    }
}

#[test]
fn a_slow_disk_and_its_symptoms_on_all_members_are_one_event_with_the_disk_first() {
    let mut cluster = Cluster::after(120);
    cluster.members[1].levels.push((Metric::LogSync, 0.2));
    cluster.members.iter_mut().for_each(|member| member.levels.push((Metric::RequestTime, 0.4)));
    cluster.run(10);
    assert_eq!(cluster.named(), [(Cause::SlowDisk, Some("b"))]);

    cluster.run(50);
    let findings = &cluster.only_event().findings;
    let metrics: Vec<_> = findings.iter().map(|finding| finding.metric).collect();
    assert_eq!(metrics, [Metric::LogSync, Metric::RequestTime, Metric::RequestTime, Metric::RequestTime]);
    assert!(findings[0].expected.is_some_and(|band| band.high < 0.01), "{:?}", findings[0].expected);
    assert!(findings[0].peers.is_some_and(|peers| peers < 0.01) && findings[0].history.len() == 60);

    cluster.members.iter_mut().for_each(|member| member.levels.clear());
    cluster.run(30);
    assert_eq!(cluster.changes, [(Change::Opened, Cause::SlowDisk), (Change::Ended, Cause::SlowDisk)]);
}

#[test]
fn a_disk_that_is_slow_from_the_start_is_found_by_comparison_with_its_peers() {
    let mut cluster = Cluster::new(2);
    cluster.members[2].levels.push((Metric::LogSync, 0.1));
    cluster.run(12);
    assert_eq!(cluster.named(), [(Cause::SlowDisk, Some("c"))]);
}

#[test]
fn disks_that_have_always_been_equally_slow_are_no_event() {
    let mut cluster = Cluster::new(3);
    cluster.members.iter_mut().for_each(|member| member.levels.push((Metric::LogSync, 0.05)));
    cluster.run(600);
    assert_eq!(cluster.named(), []);
}

#[test]
fn a_shared_disk_is_one_event_that_blames_no_member() {
    let mut cluster = Cluster::after(120);
    cluster.members.iter_mut().for_each(|member| member.levels.push((Metric::LogSync, 0.2)));
    cluster.run(20);
    assert_eq!(cluster.named(), [(Cause::SlowDisk, None)]);
}

#[test]
fn a_smaller_incident_after_a_larger_one_is_found_too() {
    let mut cluster = Cluster::after(120);
    for level in [5.0, 0.5] {
        cluster.members[0].levels = vec![(Metric::RouteTime, level)];
        cluster.run(30);
        cluster.members[0].levels.clear();
        cluster.run(60);
    }
    assert_eq!(cluster.named(), [(Cause::SlowRoute, Some("a")); 2]);
    assert_eq!(cluster.log.events()[1].route.as_deref(), Some(ROUTE));
}

#[test]
fn a_lasting_change_of_traffic_is_one_event_and_becomes_the_new_normal() {
    for level in [20_000.0, 5.0] {
        let mut cluster = Cluster::after(400);
        cluster.members.iter_mut().for_each(|member| member.levels.push((Metric::RequestRate, level)));
        cluster.run(1200);
        let expected = [(Change::Opened, Cause::TrafficChange), (Change::Ended, Cause::TrafficChange)];
        assert_eq!(cluster.changes, expected, "{level}");
    }
}

#[test]
fn a_route_that_has_failed_from_the_start_is_not_learnt_as_normal() {
    let mut cluster = Cluster::new(4);
    cluster.members.iter_mut().for_each(|member| member.levels.push((Metric::RouteErrors, 0.6)));
    cluster.run(900);
    assert_eq!(cluster.changes, [(Change::Opened, Cause::RouteErrors)]);
}

#[test]
fn a_paused_member_is_named_while_it_is_paused_and_explains_itself_in_the_same_event() {
    let mut cluster = Cluster::after(20);
    cluster.members[2].is_paused = true;
    cluster.run(10);
    assert_eq!(cluster.named(), [(Cause::MemberUnresponsive, Some("c"))]);
    cluster.members[2].is_paused = false;
    cluster.run(40);
    assert_eq!(cluster.only_event().summary, "c did not run for 11.0 s");
    assert_eq!(cluster.changes.last(), Some(&(Change::Ended, Cause::MemberPaused)));
}

#[test]
fn faults_of_two_members_are_two_events() {
    let mut cluster = Cluster::after(60);
    cluster.members[1].levels.push((Metric::LogSync, 0.2));
    cluster.run(3);
    cluster.members[2].is_paused = true;
    cluster.run(15);
    assert_eq!(cluster.named(), [(Cause::SlowDisk, Some("b")), (Cause::MemberUnresponsive, Some("c"))]);
}

#[test]
fn both_sides_of_a_partition_blame_the_lone_member_and_agree_on_one_event_afterwards() {
    let mut cluster = Cluster::after(20);
    cluster.members[2].is_cut_off = true;
    cluster.run(10);
    let mut alone = EventLog::new(99);
    alone.update(cluster.now_ms, "c", &[cluster.members[2].observer.report(cluster.now_ms, "c", &[])]);
    let own = alone.events()[0].clone();
    assert_eq!((own.cause, own.member.as_deref()), (Cause::MemberIsolated, Some("c")));

    alone.merge(cluster.log.events().to_vec());
    cluster.log.merge(vec![own]);
    assert_eq!(alone.events(), [cluster.only_event().clone()]);
}

#[test]
fn a_rolling_restart_is_no_event_although_the_clients_move_for_good() {
    let mut cluster = Cluster::after(400);
    for (index, heir) in [(0, 1), (1, 2), (2, 0)] {
        cluster.stop(index);
        cluster.members[heir].levels.push((Metric::RequestRate, 20_000.0));
        cluster.run(90);
        cluster.start(index);
        cluster.run(400);
    }
    assert_eq!((cluster.named(), cluster.exchanges), (vec![], 0));
}

#[test]
fn a_crash_is_an_event_even_right_after_a_restart_or_while_another_member_is_stopped() {
    for victim in [1, 2] {
        let mut cluster = Cluster::after(20);
        cluster.stop(2);
        if victim == 2 {
            // No sample sees it gone.
            cluster.start(2);
        }
        cluster.run(2);
        cluster.kill(victim);
        cluster.run(10);
        assert_eq!(cluster.named(), [(Cause::MemberDown, Some(NAMES[victim]))]);
    }
}

#[test]
fn a_stopped_member_is_an_event_after_ten_minutes_even_for_one_that_missed_the_announcement() {
    let mut cluster = Cluster::after(20);
    cluster.stop(2);
    cluster.start(1);
    cluster.run(590);
    assert_eq!(cluster.named(), []);
    cluster.run(20);
    assert_eq!(cluster.named(), [(Cause::MemberDown, Some("c"))]);
}

#[test]
fn a_restart_hides_no_slow_disk_and_no_later_change_of_traffic() {
    let mut cluster = Cluster::after(400);
    cluster.stop(2);
    cluster.members[1].levels.push((Metric::LogSync, 0.2));
    cluster.run(20);
    cluster.members[1].levels.clear();
    cluster.start(2);
    cluster.run(90);
    cluster.members[0].levels.push((Metric::RequestRate, 20_000.0));
    cluster.run(60);
    assert_eq!(cluster.named(), [(Cause::SlowDisk, Some("b")), (Cause::TrafficChange, Some("a"))]);
}
