//! Claims about damage to a journal at rest, and about its format.

use std::sync::Arc;

use bytes::Bytes;
use types::{NodeId, Slot, SlotState};

use super::sweep::{Member, Verdict, options};
use crate::{
    Disk, DiskFile, Identity, Journal, JournalContents, JournalMark, Log, LogOp, LogOptions, OpenLogError,
    Plan, Recovery, SimDisk,
};

const SEGMENT: &str = "log-0000000000000001";
const SECTOR: u64 = 512;
const IDENTITY: Identity = Identity { cluster: 1, node: NodeId(1), protocol: 0 };

#[test]
fn a_damaged_sector_anywhere_in_the_journal_is_never_a_missing_record() {
    let (mut clean, mut damaged) = (Member::new(3, None), 0);
    clean.run().unwrap();
    for name in clean.disk.names() {
        for offset in (0..clean.disk.content(&name).unwrap().len() as u64).step_by(SECTOR as usize) {
            for is_unreadable in [false, true] {
                let member = clean.image();
                match is_unreadable {
                    true => member.disk.make_unreadable(&name, offset),
                    false => member.disk.flip_bit(&name, offset + 40, 1),
                }
                let verdicts = member.verdicts();
                assert!(
                    verdicts.iter().all(|it| *it <= Verdict::Damaged),
                    "{name} at {offset}: {verdicts:?}"
                );
                damaged += u32::from(verdicts.contains(&Verdict::Damaged));
            }
        }
    }
    assert!(damaged > 0);
}

#[test]
fn a_damaged_round_affects_only_the_logs_that_wrote_in_it_and_no_vote() {
    // Each round takes three sectors, and the middle one holds its entries.
    for (sector, expected) in [(3, [true, false]), (6, [false, true])] {
        let (disk, mut journal) = journal();
        let disks = [7, 8].map(|stream| {
            let (disk, mut log) = marked_log(stream);
            append(&mut log, &mut journal);
            disk
        });
        disk.flip_bit(SEGMENT, sector * SECTOR + 40, 1);
        let found = disks.map(|log| open(&log, &disk));
        assert_eq!(found.each_ref().map(|found| found.tail_damaged), expected);
        assert_eq!(found.each_ref().map(|found| found.records.is_empty()), expected);
        assert!(found.iter().all(|found| found.meta == SlotState::Ok("vote".into())));
    }
}

#[test]
fn a_journal_that_is_cut_short_between_or_within_rounds_damages_the_tail() {
    for sectors in [5, 6, 7] {
        let ((disk, mut log), (whole, mut journal)) = (marked_log(7), journal());
        (0..3).for_each(|_| append(&mut log, &mut journal));
        let cut = SimDisk::default();
        let kept = &whole.content(SEGMENT).unwrap()[..sectors * SECTOR as usize];
        cut.create(SEGMENT).unwrap().write_at(0, kept).unwrap();
        assert!(open(&disk, &cut).tail_damaged, "{sectors} sectors");
    }
}

#[test]
fn a_missing_or_replaced_journal_damages_the_tail_until_the_log_is_cut() {
    let other = SimDisk::default();
    Journal::create(other.clone(), 2, options()).unwrap();
    for journal_disk in [SimDisk::default(), other] {
        let ((disk, mut log), (own, mut journal)) = (marked_log(7), journal());
        append(&mut log, &mut journal);
        assert!(open(&disk, &journal_disk).tail_damaged);
        assert!(open(&disk, &own).tail_damaged);
    }
}

#[test]
fn a_marked_log_is_refused_without_a_journal_and_needs_none_after_a_plain_sync() {
    let ((disk, mut log), (_, mut journal)) = (marked_log(7), journal());
    append(&mut log, &mut journal);
    assert!(matches!(Log::open(disk.image(), IDENTITY, options()), Err(OpenLogError::Lost { .. })));
    log.sync().unwrap();
    assert_eq!(Log::open(disk, IDENTITY, options()).unwrap().1.records, [SlotState::Ok("record".into())]);
}

#[test]
fn a_lost_batch_before_journaled_records_is_noticed() {
    let ((disk, mut log), (journal_disk, mut journal)) = (marked_log(7), journal());
    append(&mut log, &mut journal);
    disk.set_plan(Plan::once(1, disk.effects() + 1, crate::DiskFault::Lost));
    log.sync_with(Some(JournalMark { journal: 1, stream: 7, from: journal.next() })).unwrap();
    append(&mut log, &mut journal);
    disk.crash(&mut types::Rng::new(1));
    assert!(open(&disk, &journal_disk).tail_damaged);
}

#[test]
fn a_vote_is_never_the_last_batch_before_journaled_records() {
    let (_, mut log) = marked_log(7);
    log.append(&[LogOp::SetMeta("another vote".into())]).unwrap();
    log.sync_with(Some(JournalMark { journal: 1, stream: 7, from: Slot(1) })).unwrap();
    assert_eq!(log.journal_slot(), None);
}

/// `docs/internals/journal.md`.
#[test]
fn the_bytes_are_the_specified_ones() {
    let ((log_disk, mut log), (disk, mut journal)) = (marked_log(7), journal());
    append(&mut log, &mut journal);
    append(&mut log, &mut journal);
    let identity = Log::stored_identity(&disk).unwrap().unwrap();
    assert_eq!(identity, Identity { cluster: 1, node: NodeId(0), protocol: 126 });
    let (_, found) = Log::open(disk.clone(), identity, options()).unwrap();
    let (one, long) = (&1u32.to_le_bytes()[..], |number: u64| number.to_le_bytes());
    let round = [one, &long(7), one, &long(7), &long(3), &long(2), one, b"\x06\0\0\0record"].concat();
    assert_eq!(found.records[1], SlotState::Ok(round.into()));
    assert_eq!(found.meta, SlotState::Ok([&long(2), one, &long(7)].concat().into()));
    let mark = [&[5][..], &long(1), &long(1), &long(7), &long(1)].concat();
    assert!(log_disk.content(SEGMENT).unwrap().windows(mark.len()).any(|bytes| bytes == mark));
    Journal::remove(&disk).unwrap();
    assert!(disk.list().unwrap().is_empty());
}

fn journal() -> (SimDisk, Journal<SimDisk>) {
    let disk = SimDisk::default();
    (disk.clone(), Journal::create(disk, 1, options()).unwrap())
}

/// An empty log that has voted, and may journal.
fn marked_log(stream: u64) -> (SimDisk, Log<SimDisk>) {
    let disk = SimDisk::default();
    let (mut log, _) = Log::open(disk.clone(), IDENTITY, options()).unwrap();
    log.append(&[LogOp::SetMeta("vote".into())]).unwrap();
    for _ in 0..2 {
        assert_eq!(log.journal_slot(), None);
        log.sync_with(Some(JournalMark { journal: 1, stream, from: Slot(1) })).unwrap();
    }
    (disk, log)
}

fn append(log: &mut Log<SimDisk>, journal: &mut Journal<SimDisk>) {
    log.append(&[LogOp::Put(log.journal_slot().unwrap(), Bytes::from("record").into())]).unwrap();
    journal.write(vec![log.journal_entry()], None).unwrap();
}

fn open(log: &SimDisk, journal: &SimDisk) -> Recovery {
    let contents = Arc::new(JournalContents::read(journal.clone(), options()).unwrap().0);
    Log::open(log.clone(), IDENTITY, LogOptions { journal: Some(contents), ..options() }).unwrap().1
}
