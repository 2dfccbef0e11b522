//! One member's disks and processes, as a peer and the member itself judge them.

mod copies;

use std::time::Duration;

use types::{NodeId, Rng, Slot, Time};

use crate::history::STARTS_KEPT;
use crate::{Admission, Announcement, Claim, History, OldDisk, OwnDisk, Peer, Position, Rival};

const PEER: NodeId = NodeId(1);

#[test]
fn a_disk_that_lacks_a_start_is_old_however_often_it_has_started_since() {
    let mut disk = History::default();
    let mut peer = following(&start(&mut disk, 1));
    let mut snapshot = disk.clone();
    let current = start(&mut disk, 2);
    assert_eq!(admit(&mut peer, &current).0, Admission::Replaces);
    for process in 3..10 {
        let reverted = start(&mut snapshot, process);
        let (admission, claim) = admit(&mut peer, &reverted);
        assert_eq!(admission, Admission::OldDisk);
        let lacking = Vec::from_iter(current.history.latest());
        assert_eq!(OwnDisk::new(reverted.history, 1).hear(PEER, claim), Some(OldDisk::Starts(lacking)));
    }
    snapshot.adopt(&Vec::from_iter(current.history.latest()));
    assert_eq!(admit(&mut peer, &start(&mut snapshot, 10)).0, Admission::Replaces);
    assert_eq!(
        admit(&mut peer, &start(&mut disk, 11)).0,
        Admission::OldDisk,
        "the other copy is now the old one"
    );
}

#[test]
fn a_log_that_lacks_acknowledged_entries_is_old_whether_it_is_opened_before_or_after_the_claim() {
    let mut disk = History::default();
    let mut peer = following(&start(&mut disk, 1));
    peer.acknowledged(at(50));
    let restarted = start(&mut disk, 2);
    assert_eq!(admit(&mut peer, &restarted).0, Admission::Replaces);
    peer.acknowledged(at(90));
    let (_, claim) = admit(&mut peer, &restarted);
    let other_replica = Position { replica: NodeId(8), ..at(0) };
    for (end, is_old) in [(at(49), true), (at(50), false), (other_replica, false)] {
        let expected = is_old.then_some(OldDisk::Entries(end));
        let mut own = OwnDisk::new(disk.clone(), 1);
        assert_eq!((own.opened(end), own.hear(PEER, claim.clone())), (None, expected.clone()));
        let mut own = OwnDisk::new(disk.clone(), 1);
        assert_eq!((own.hear(PEER, claim.clone()), own.opened(end)), (None, expected));
    }
}

#[test]
fn a_process_is_not_judged_by_what_it_has_acknowledged_itself() {
    let running = start(&mut History::default(), 1);
    for is_learned in [false, true] {
        let mut peer = Peer::default();
        peer.acknowledged(at(50));
        assert!(!is_learned || peer.learn(&running));
        assert_eq!(admit(&mut peer, &running).1, Claim::default());
    }
}

#[test]
fn a_clone_of_a_live_member_stays_refused_while_that_member_and_the_peer_restart() {
    let mut disk = History::default();
    let mut peer = following(&start(&mut disk, 1));
    let clone = start(&mut disk.clone(), 2);
    let rival = |answered| Some(Rival { connected_for: Duration::MAX, is_reached: true, answered });
    assert_eq!(peer.admit(ms(100), &clone, rival(ms(99)), true).0, Admission::Undecided);
    assert_eq!(peer.admit(ms(120), &clone, rival(ms(99)), true).0, Admission::Undecided);
    assert_eq!(peer.admit(ms(160), &clone, rival(ms(120)), true).0, Admission::SecondProcess);
    let mut peer = Peer::restored(peer.record().clone());
    assert_eq!(admit(&mut peer, &clone).0, Admission::SecondProcess);
    assert_eq!(admit(&mut peer, &start(&mut disk, 3)).0, Admission::Replaces);
}

#[test]
fn a_frozen_process_is_replaced_after_several_probes_and_a_lost_machine_at_once() {
    let mut disk = History::default();
    let frozen = start(&mut disk, 1);
    let moved = start(&mut disk, 2);
    let silent = Rival { connected_for: Duration::MAX, is_reached: true, answered: ms(0) };
    for times in [[1, 2, 3, 4, 1400, 1600], [1, 9000, 9001, 9002, 9003, 9004]] {
        let mut peer = following(&frozen);
        let admissions = times.map(|time| peer.admit(ms(time), &moved, Some(silent), true).0);
        assert_eq!(admissions[..4], [Admission::Undecided; 4]);
        assert!(admissions[4..].contains(&Admission::Replaces), "{admissions:?}");
    }
    let lost = Rival { is_reached: false, ..silent };
    assert_eq!(following(&frozen).admit(ms(1), &moved, Some(lost), true).0, Admission::Replaces);
}

#[test]
fn the_log_corrects_a_peer_that_has_missed_a_start_and_never_takes_it_back() {
    let mut disk = History::default();
    let first = start(&mut disk, 1);
    let (reverted, second) = (start(&mut disk.clone(), 3), start(&mut disk, 2));
    let mut peer = following(&first);
    assert_eq!(admit(&mut peer, &reverted).0, Admission::Replaces);
    assert!(peer.learn(&second) && !peer.learn(&first));
    assert_eq!(admit(&mut peer, &reverted).0, Admission::OldDisk);
}

#[test]
fn the_disk_of_another_cluster_is_told_nothing_and_tells_nothing() {
    let mut peer = following(&start(&mut History::default(), 1));
    peer.acknowledged(at(50));
    let foreign = Announcement { disk: 8, ..start(&mut History::default(), 2) };
    assert_eq!(admit(&mut peer, &foreign), (Admission::Replaces, Claim::default()));
}

#[test]
fn under_bft_one_peer_cannot_make_a_disk_old_or_add_to_its_history() {
    let mut disk = History::default();
    start(&mut disk, 1);
    let mut own = OwnDisk::new(disk.clone(), 2);
    let mut peer = following(&start(&mut disk.clone(), 2));
    let (admission, honest) = peer.admit(ms(0), &start(&mut disk, 3), None, false);
    assert_eq!(admission, Admission::Replaces);
    let mut lie = Claim { acknowledged: vec![at(u64::MAX)], ..honest.clone() };
    lie.history.count(666);
    assert_eq!(own.opened(at(1)), None);
    assert_eq!((own.hear(PEER, lie.clone()), own.hear(PEER, lie.clone())), (None, None));
    let lacking = Vec::from_iter(honest.history.latest());
    assert_eq!(own.hear(NodeId(2), honest), Some(OldDisk::Starts(lacking)));
}

/// Starts are lost before they are durable, are not counted, or are missed by the peer, which also loses what it has not stored.
#[test]
fn no_sequence_of_restarts_and_crashes_makes_a_disk_old() {
    for seed in 0..50 {
        let mut rng = Rng::keyed(seed, &[]);
        let (mut disk, mut peer, mut stored, mut end) =
            (History::default(), Peer::default(), Peer::default(), 0);
        for process in 1..8 * STARTS_KEPT as u64 {
            let running = match rng.below(8) {
                0 => Announcement { process, disk: 7, history: disk.clone(), ..Announcement::default() },
                _ => start(&mut disk, process),
            };
            if rng.below(2 + seed) != 0 {
                continue;
            }
            let (admission, claim) = admit(&mut peer, &running);
            let mut own = OwnDisk::new(disk.clone(), 1);
            assert_eq!(
                (admission, own.opened(at(end)), own.hear(PEER, claim)),
                (Admission::Replaces, None, None)
            );
            end += rng.below(5);
            peer.acknowledged(at(end));
            match rng.below(3) {
                0 => stored = Peer::restored(peer.record().clone()),
                1 => peer = stored.clone(),
                _ => {}
            }
        }
    }
}

impl Peer {
    /// As in a cluster of which nothing else was copied.
    fn admit(
        &mut self,
        now: Time,
        new: &Announcement,
        rival: Option<Rival>,
        is_believed: bool,
    ) -> (Admission, Claim) {
        self.contest(now, new.process, rival).unwrap_or_else(|| self.accept(new, is_believed))
    }
}

fn start(disk: &mut History, process: u64) -> Announcement {
    disk.count(process);
    Announcement { process, disk: 7, history: disk.clone(), ..Announcement::default() }
}

fn following(process: &Announcement) -> Peer {
    let mut peer = Peer::default();
    assert_eq!(admit(&mut peer, process).0, Admission::Replaces);
    peer
}

fn admit(peer: &mut Peer, process: &Announcement) -> (Admission, Claim) {
    peer.admit(ms(0), process, None, true)
}

fn at(slot: u64) -> Position {
    Position { group: 5, replica: NodeId(3), slot: Slot(slot) }
}

fn ms(count: u64) -> Time {
    Time(count * 1_000_000)
}
