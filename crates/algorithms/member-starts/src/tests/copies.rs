//! Copies of several disks beside their originals. Member 3 is down, and the last digit of a process's id is its member.

use std::collections::BTreeMap;

use types::{NodeId, Time};

use super::ms;
use crate::Admission::{Known, PartOfCopy, Replaces, SecondProcess, Undecided};
use crate::{Admission, Announcement, Claim, Contacts, Peer, PeerTable, View};

const HOME: &str = "home";
const AWAY: &str = "away";

#[test]
fn a_process_that_follows_a_copy_of_a_live_one_is_refused_by_a_working_quorum() {
    let (x1, x2) = (process(&[1, 11], AWAY), process(&[2, 12], AWAY));
    for (what, followed, is_n2_alive, is_believed, first, last) in [
        ("a single clone", original(2), true, true, Replaces, Known),
        ("a copy of the judge", x1.clone(), true, true, Undecided, SecondProcess),
        ("a copy of its peer", x2.clone(), true, true, Undecided, SecondProcess),
        ("a peer that has moved", x2.clone(), false, true, Undecided, Known),
        ("the successor of a thawed judge", x1, false, true, Undecided, Known),
        ("a peer that has restarted", process(&[2, 12], HOME), false, true, Replaces, Known),
        ("another cluster's disk", Announcement { disk: 9, ..x2.clone() }, true, true, Replaces, Known),
        ("under BFT", x2, true, false, Replaces, Known),
    ] {
        let mut n1 = table(original(1), is_believed);
        let x3 = view(process(&[3, 13], AWAY), &followed);
        let admissions = [1, 2, 3, 4, 1600, 1601].map(|time| ask(&mut n1, time, is_n2_alive, &x3));
        assert_eq!((admissions[0], admissions[5]), (first, last), "{what}");
        assert_eq!(admissions[1] == PartOfCopy, last == SecondProcess, "{what}");
    }
}

#[test]
fn a_peer_that_has_moved_ends_the_suspicion_when_it_is_admitted() {
    let mut n1 = table(original(1), true);
    n1.note_connected(NodeId(2), 2);
    n1.note_connected(NodeId(3), 3);
    let n2 = process(&[2, 12], AWAY);
    let n3 = view(process(&[3, 13], HOME), &n2);
    assert_eq!(ask(&mut n1, 1, false, &n3), Undecided);
    assert_eq!(ask(&mut n1, 2, false, &table(n2, true).view()), Replaces);
    assert_eq!(ask(&mut n1, 3, false, &n3), Replaces);
}

#[test]
fn a_dialer_believes_no_part_of_a_copy_even_after_it_has_restarted_and_lost_its_quorum() {
    let x3 = view(process(&[3, 13], AWAY), &process(&[1, 11], AWAY));
    let object = |table: &mut PeerTable, time, is_n2_alive| {
        with_contacts(table, time, is_n2_alive, |table, contacts| table.objection(contacts, NodeId(3), &x3))
    };
    let mut n1 = table(original(1), true);
    assert_eq!([1, 2].map(|time| object(&mut n1, time, true)), [Some(Undecided), Some(PartOfCopy)]);
    let stored = n1.peers().iter().map(|(member, peer)| (*member, Peer::restored(peer.record().clone())));
    let mut restarted = PeerTable::new(process(&[1, 21], HOME), stored.collect(), true);
    assert_eq!(object(&mut restarted, 1, false), Some(SecondProcess));

    let mut thawed = table(original(1), true);
    assert_eq!([1, 2, 3, 4, 1600].map(|time| object(&mut thawed, time, false))[3..], [Some(Undecided), None]);
}

/// The judge's disk and the other one both have a start that the other lacks.
#[test]
fn a_copy_from_before_a_restart_is_told_from_the_witness_of_a_reverted_disk() {
    let other = process(&[1, 11], AWAY);
    for (what, starts, is_restored, is_recorded, expected) in [
        ("it has met the other in this run", &[3, 13][..], false, true, PartOfCopy),
        ("or in a run that is unknown here", &[3, 13, 23][..], true, true, PartOfCopy),
        ("a witness", &[3, 13][..], true, true, Known),
        ("no quorum has recorded the judge", &[3, 13][..], false, false, Known),
    ] {
        let mut n1 = table(process(&[1, 21], HOME), true);
        n1.note_connected(NodeId(3), 3);
        if is_recorded {
            n1.note_recorded();
        }
        let mut third = table(process(starts, AWAY), true);
        let peer = third.peers_mut().get_mut(&NodeId(1)).unwrap();
        assert!(peer.learn(&other));
        if is_restored {
            *peer = Peer::restored(peer.record().clone());
        }
        assert_eq!([1, 2].map(|time| ask(&mut n1, time, true, &third.view()))[1], expected, "{what}");
    }
}

#[test]
fn a_place_that_an_admitting_peer_vouches_for_is_held_against_a_process_elsewhere() {
    let vouches = |process| {
        with_contacts(&mut table(process, true), 0, true, |table, it| table.vouches(it, NodeId(3), 13))
    };
    for (what, url, time, is_admitted, is_believed, expected) in [
        ("a copy", AWAY, 9000, true, true, Undecided),
        ("the vouched process has stayed silent", AWAY, 10_000, true, true, Replaces),
        ("a restart", HOME, 1, true, true, Replaces),
        ("production is complete", AWAY, 1, false, true, Replaces),
        ("under BFT", AWAY, 1, true, false, Replaces),
    ] {
        let mut x3 = table(process(&[3, 13], AWAY), is_believed);
        let greeting = x3.hold(ms(0), vouches(original(1))).unwrap();
        if !is_admitted {
            x3.release(greeting);
        }
        assert_eq!(
            ask(&mut x3, time, false, &table(process(&[2, 12], url), true).view()),
            expected,
            "{what}"
        );
    }
    let mut x3 = table(process(&[3, 13], AWAY), true);
    assert!(x3.hold(ms(0), vouches(process(&[1, 11], AWAY))).is_some());
    assert_eq!(x3.hold(ms(1), vouches(original(1))), None, "it greets one cluster at a time");
}

#[test]
fn a_member_that_has_restarted_in_place_waits_for_its_peer_before_it_follows_a_clone() {
    for (own, other, expected) in [(HOME, AWAY, Undecided), (HOME, HOME, Replaces), (AWAY, AWAY, Replaces)] {
        let mut third = table(process(&[3, 13], own), true);
        let first = table(process(&[1, 11], other), true).view();
        assert_eq!(ask(&mut third, 5000, false, &first), expected, "{own}, {other}");
        assert_ne!(ask(&mut third, 6500, false, &first), Undecided);
    }
}

/// The last of `starts`, on a disk that has counted them all.
fn process(starts: &[u64], url: &str) -> Announcement {
    let process = *starts.last().unwrap();
    let mut new =
        Announcement { process, disk: process % 10, peer_urls: vec![url.into()], ..Announcement::default() };
    starts.iter().for_each(|start| new.history.count(*start));
    new
}

fn original(member: u64) -> Announcement {
    process(&[member], HOME)
}

/// It follows the originals of the other members. An original has met them in this run.
fn table(own: Announcement, is_believed: bool) -> PeerTable {
    let mut table = PeerTable::new(own.clone(), BTreeMap::new(), is_believed);
    for member in (1..=3).filter(|member| *member != own.process % 10) {
        let mut peer = Peer::default();
        assert_eq!(peer.accept(&original(member), true), (Replaces, Claim::default()));
        table.peers_mut().insert(NodeId(member), Peer::restored(peer.record().clone()));
        if own.history.starts.len() == 1 {
            table.note_connected(NodeId(member), member);
        }
    }
    table
}

fn view(own: Announcement, followed: &Announcement) -> View {
    let mut table = table(own, true);
    table.peers_mut().entry(NodeId(followed.process % 10)).or_default().accept(followed, true);
    table.view()
}

fn ask(table: &mut PeerTable, time: u64, is_n2_alive: bool, new: &View) -> Admission {
    let member = NodeId(new.process.process % 10);
    with_contacts(table, time, is_n2_alive, |table, contacts| table.admit(contacts, member, new, None).0)
}

/// Member 2 is connected. If it is alive, it has answered every probe.
fn with_contacts<T>(
    table: &mut PeerTable,
    time: u64,
    is_n2_alive: bool,
    act: impl FnOnce(&mut PeerTable, Contacts<'_>) -> T,
) -> T {
    let answered = BTreeMap::from([(NodeId(2), if is_n2_alive { ms(time) } else { Time(0) })]);
    let me = NodeId(table.own().process % 10);
    act(table, Contacts { now: ms(time), me, answered: &answered, is_quorum: &|alive| alive.len() >= 2 })
}
