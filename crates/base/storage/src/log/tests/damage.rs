//! Whatever a disk does to synced records, the log returns them intact or reports them as damaged, also after another recovery
//! (`IntactOrDamaged`, `DamageOutlivesRecovery`).

use std::collections::BTreeSet;

use bytes::Bytes;
use types::{Rng, Slot, SlotState};

use super::{IDENTITY, Model, open_with, random_bytes, random_ops};
use crate::log::sector::SECTOR_LEN;
use crate::log::{Entry, HEADER_SECTORS, batch, segment};
use crate::{
    Disk, DiskFile, Log, LogOp, LogOptions, OpenLogError, ReadLogError, Recovery, ScrubCursor, SimDisk,
};

const SEGMENT_BYTES: u64 = 10 << 10;

/// A synced log, and what it should hold.
struct Subject {
    rng: Rng,
    disk: SimDisk,
    log: Log<SimDisk>,
    model: Model,
    /// Before the last batch.
    model_before: Model,
    /// The segment and first sector of the last batch.
    last_batch: (u64, u64),
}

/// One sector of one segment.
type Place = (u64, u64);

impl Subject {
    fn new(seed: u64) -> Subject {
        let mut rng = Rng::keyed(seed, &[2]);
        let disk = SimDisk::default();
        let (log, _) = open_with(&disk, SEGMENT_BYTES).unwrap();
        let batches = rng.between(2, 30);
        let (model, model_before) = (Model::default(), Model::default());
        let mut subject = Subject { rng, disk, log, model, model_before, last_batch: (0, 0) };
        for _ in 0..batches {
            let ops = random_ops(&mut subject.rng, &subject.model);
            subject.write(&ops);
        }
        subject
    }

    fn write(&mut self, ops: &[LogOp]) {
        self.model_before = self.model.clone();
        self.model.apply(ops);
        self.log.append(ops).unwrap();
        let before = (self.log.current, self.log.next_sector);
        self.log.sync().unwrap();
        let same_segment = before.0 == self.log.current;
        self.last_batch = (self.log.current, if same_segment { before.1 } else { HEADER_SECTORS });
    }

    /// Every sector that was ever written in the segments that are left.
    fn written(&self) -> Vec<Place> {
        let mut places = Vec::new();
        for number in self.log.segments.keys() {
            let bytes = self.disk.content(&segment::name(*number)).unwrap();
            let sectors = (0..).zip(bytes.chunks(SECTOR_LEN));
            let written = sectors.filter(|(_, sector)| sector.iter().any(|byte| *byte != 0));
            places.extend(written.map(|(at, _)| (*number, at)));
        }
        places
    }

    fn sector(&self, place: Place) -> Vec<u8> {
        let start = place.1 as usize * SECTOR_LEN;
        self.disk.content(&segment::name(place.0)).unwrap()[start..start + SECTOR_LEN].to_vec()
    }

    fn overwrite(&self, place: Place, bytes: &[u8]) {
        self.disk.overwrite(&segment::name(place.0), place.1 * SECTOR_LEN as u64, bytes);
    }

    /// The slots of which a record lies in one of these sectors.
    fn slots_in(&self, places: &[Place]) -> BTreeSet<u64> {
        let hit = |entry: &Entry| {
            let Entry::Stored(at) = entry else { return false };
            batch::record_sectors(at).any(|index| places.contains(&(at.segment, at.data + u64::from(index))))
        };
        let records = self.log.state.records.iter();
        records.filter(|(_, entry)| hit(entry)).map(|(slot, _)| slot.0).collect()
    }

    fn reopen(&self) -> Result<(Log<SimDisk>, Recovery), OpenLogError> {
        open_with(&self.disk, SEGMENT_BYTES)
    }

    fn random_place(&mut self) -> Place {
        let places = self.written();
        *self.rng.pick(&places).unwrap()
    }

    /// Damages one sector in some way; says whether it is zero now.
    fn damage(&mut self, place: Place) -> bool {
        let offset = place.1 * SECTOR_LEN as u64 + self.rng.below(SECTOR_LEN as u64);
        let bytes = match self.rng.below(6) {
            0 => vec![0; SECTOR_LEN],
            1 => {
                let noise: Vec<u64> = (0..SECTOR_LEN / 8).map(|_| self.rng.next_u64() | 1).collect();
                noise.into_iter().flat_map(u64::to_le_bytes).collect()
            }
            // A write that was meant for here went elsewhere, or the other way round.
            2 => {
                let other = self.random_place();
                let bytes = self.sector(other);
                if other == place { vec![0xee; SECTOR_LEN] } else { bytes }
            }
            3 => {
                self.disk.make_unreadable(&segment::name(place.0), offset);
                return false;
            }
            _ => {
                let bit = self.rng.below(8) as u32;
                self.disk.flip_bit(&segment::name(place.0), offset, bit);
                return false;
            }
        };
        self.overwrite(place, &bytes);
        bytes.iter().all(|byte| *byte == 0)
    }
}

/// A disk whose first segment durably has this content.
fn disk_with_segment(content: &[u8]) -> SimDisk {
    let disk = SimDisk::default();
    let mut file = disk.create(&segment::name(1)).unwrap();
    file.write_at(0, content).unwrap();
    file.sync().unwrap();
    disk.sync_dir().unwrap();
    disk
}

fn damaged_slots(recovery: &Recovery) -> BTreeSet<u64> {
    let slots = (recovery.first.0..).zip(&recovery.records);
    slots.filter(|(_, record)| **record == SlotState::Damaged).map(|(slot, _)| slot).collect()
}

fn last_slot(recovery: &Recovery) -> u64 {
    recovery.first.0 + recovery.records.len() as u64 - 1
}

/// Everything that is not damaged is what was written.
fn assert_sound(recovery: &Recovery, model: &Model, seed: u64) {
    for (slot, record) in (recovery.first.0..).zip(&recovery.records) {
        if let SlotState::Ok(record) = record {
            assert_eq!(Some(record), model.records.get(&slot), "seed {seed}, slot {slot}");
        }
    }
}

#[test]
fn one_damaged_sector_costs_exactly_the_records_in_it() {
    let mut hit = 0;
    for seed in 0..1000 {
        let mut subject = Subject::new(seed);
        let place = subject.random_place();
        let expected = subject.slots_in(&[place]);
        let zeroed = subject.damage(place);
        let (log, recovery) = subject.reopen().unwrap_or_else(|error| panic!("seed {seed}: {error}"));

        let is_only_batch = subject.log.segments.len() == 1 && subject.last_batch.1 == HEADER_SECTORS;
        let looks_torn = zeroed && place >= subject.last_batch && !is_only_batch;
        if looks_torn && recovery.report.iter().any(|fact| fact.contains("torn")) {
            // In the last batch zeros look like a write that never got there. What it compacted is gone.
            assert_sound(&recovery, &subject.model_before, seed);
            assert_eq!(
                (recovery.first.0, last_slot(&recovery)),
                subject.model_before.bounds(),
                "seed {seed}"
            );
            continue;
        }
        hit += u64::from(!expected.is_empty());
        assert_eq!(damaged_slots(&recovery), expected, "seed {seed}: {:?}", recovery.report);
        assert_sound(&recovery, &subject.model, seed);
        assert_eq!((recovery.first.0, last_slot(&recovery)), subject.model.bounds(), "seed {seed}");
        assert_eq!((&recovery.meta, recovery.tail_damaged), (&subject.model.meta, false), "seed {seed}");
        assert!(!recovery.report.is_empty(), "seed {seed}: damage at {place:?} was not reported");
        for slot in expected {
            let read = log.read(Slot(slot), Slot(slot), 0);
            assert!(matches!(read, Err(ReadLogError::Damaged { .. })), "seed {seed}");
        }
    }
    assert!(hit > 200, "only {hit} runs damaged a live record");
}

#[test]
fn damage_is_found_again_until_it_is_written_over() {
    for seed in 0..400 {
        let mut subject = Subject::new(seed);
        for _ in 0..subject.rng.between(1, 12) {
            let place = subject.random_place();
            subject.damage(place);
        }
        let Ok((mut log, first)) = subject.reopen() else { continue };
        drop(subject.reopen().unwrap());
        let (same, second) = subject.reopen().unwrap();
        assert_eq!(damaged_slots(&first), damaged_slots(&second), "seed {seed}");
        assert_eq!((&first.meta, first.tail_damaged), (&second.meta, second.tail_damaged), "seed {seed}");
        drop((log, same));

        // New batches behind the damage do not hide it.
        log = subject.reopen().unwrap().0;
        let next = log.last().next();
        log.append(&[LogOp::Put(next, Bytes::from_static(b"new").into())]).unwrap();
        log.sync().unwrap();
        let (mut log, third) = subject.reopen().unwrap();
        assert_eq!(damaged_slots(&first), damaged_slots(&third), "seed {seed}: {:?}", third.report);
        assert_eq!((&first.meta, first.tail_damaged), (&third.meta, third.tail_damaged), "seed {seed}");
        assert_eq!(third.records.last(), Some(&SlotState::Ok(Bytes::from_static(b"new"))), "seed {seed}");

        // Its owner writes again what was lost.
        let mut ops = vec![LogOp::SetMeta(Bytes::from_static(b"meta")), LogOp::TruncateFrom(log.last())];
        ops.extend(damaged_slots(&third).iter().map(|slot| LogOp::Put(Slot(*slot), Bytes::new().into())));
        log.append(&ops).unwrap();
        log.sync().unwrap();
        let (_, repaired) = subject.reopen().unwrap();
        assert!(Model::of(&repaired).is_some(), "seed {seed}: {:?}", repaired.report);
    }
}

/// Found by `cargo xtask e2e alerts --all`: no alert told of a disk that had damaged what was compacted.
#[test]
fn what_the_disk_has_done_is_counted_even_if_nothing_is_missing() {
    let disk = SimDisk::default();
    let (mut log, _) = open_with(&disk, SEGMENT_BYTES).unwrap();
    let record = Bytes::from(vec![7; 2 * SECTOR_LEN]);
    for slot in 1..=3 {
        log.append(&[LogOp::Put(Slot(slot), record.clone().into())]).unwrap();
        log.sync().unwrap();
    }
    log.append(&[LogOp::CompactTo(Slot(2))]).unwrap();
    log.sync().unwrap();
    let first = segment::name(1);
    let file = disk.content(&first).unwrap();
    let at = file.windows(SECTOR_LEN / 2).position(|bytes| bytes.iter().all(|byte| *byte == 7)).unwrap();
    drop(log);
    disk.flip_bit(&first, at as u64, 0);
    let (_, recovery) = open_with(&disk, SEGMENT_BYTES).unwrap();
    assert_eq!((recovery.damaged, damaged_slots(&recovery).len()), (1, 0), "{:?}", recovery.report);
}

/// Pages of eight sectors, anywhere, also several: batches may be lost whole. Whatever cannot be told for sure is
/// damaged or refused, never wrong, and never silently shorter.
#[test]
fn lost_pages_never_yield_wrong_or_silently_missing_records() {
    let (mut whole_batches, mut tails, mut refused) = (0, 0, 0);
    for seed in 0..1000 {
        let mut subject = Subject::new(seed);
        for _ in 0..subject.rng.between(1, 2) {
            let (number, at) = subject.random_place();
            let page = at / 8 * 8;
            let noise = subject.rng.next_u64() | 0x0101;
            let garbage: Vec<u8> = (0..8 * SECTOR_LEN as u64 / 8).flat_map(|_| noise.to_le_bytes()).collect();
            subject.overwrite((number, page), &garbage);
        }
        let (_, recovery) = match subject.reopen() {
            Ok(opened) => opened,
            Err(OpenLogError::Lost { .. }) => {
                refused += 1;
                continue;
            }
            Err(other) => panic!("seed {seed}: {other}"),
        };
        assert_sound(&recovery, &subject.model, seed);
        if recovery.tail_damaged {
            tails += 1;
        } else if recovery.meta != SlotState::Damaged {
            assert_eq!(recovery.meta, subject.model.meta, "seed {seed}");
            assert_eq!((recovery.first.0, last_slot(&recovery)), subject.model.bounds(), "seed {seed}");
        }
        whole_batches += u64::from(recovery.report.iter().any(|fact| fact.contains("batches before")));
    }
    assert!(whole_batches > 50 && tails > 50, "{whole_batches} {tails} {refused}");
}

/// The disk confirmed a write and kept what was there before: here a batch of an earlier, torn attempt.
#[test]
fn a_stale_batch_is_not_taken_for_the_one_that_replaced_it() {
    let write = |record: &'static str| {
        let disk = SimDisk::default();
        let (mut log, _) = open_with(&disk, SEGMENT_BYTES).unwrap();
        for record in ["same", record, "after"] {
            let slot = log.last().next();
            log.append(&[LogOp::Put(slot, Bytes::from_static(record.as_bytes()).into())]).unwrap();
            log.sync().unwrap();
        }
        disk
    };
    let (old, new) = (write("old"), write("new"));
    let name = segment::name(1);
    let second = 5 * SECTOR_LEN..8 * SECTOR_LEN;
    new.overwrite(&name, second.start as u64, &old.content(&name).unwrap()[second]);
    let (_, recovery) = open_with(&new, SEGMENT_BYTES).unwrap();
    let expected = [
        SlotState::Ok(Bytes::from_static(b"same")),
        SlotState::Damaged,
        SlotState::Ok(Bytes::from_static(b"after")),
    ];
    assert_eq!(recovery.records, expected, "{:?}", recovery.report);
}

#[test]
fn a_missing_segment_is_an_error_that_names_it() {
    let subject = Subject::new(4);
    let numbers: Vec<u64> = subject.log.segments.keys().copied().collect();
    assert!(numbers.len() >= 3, "{numbers:?}");
    subject.disk.remove(&segment::name(numbers[1])).unwrap();
    let error = subject.reopen().unwrap_err();
    assert!(error.to_string().contains(&segment::name(numbers[0])), "{error}");
}

/// The proof that a batch was synced may be a torn batch behind it. That one is erased, the damage stays.
#[test]
fn lost_records_stay_damaged_when_the_proof_of_their_sync_is_erased() {
    let disk = SimDisk::default();
    let (mut log, _) = open_with(&disk, SEGMENT_BYTES).unwrap();
    for slot in 1..=3 {
        log.append(&[LogOp::Put(Slot(slot), Bytes::from(vec![7; 900]).into())]).unwrap();
        log.sync().unwrap();
    }
    let data_of = |slot| match log.state.records[&Slot(slot)] {
        Entry::Stored(place) => place.data * SECTOR_LEN as u64,
        Entry::Pending { .. } => panic!("slot {slot} is not synced"),
    };
    let zeros = vec![0; SECTOR_LEN * 2];
    disk.overwrite(&segment::name(1), data_of(2), &zeros);
    disk.overwrite(&segment::name(1), data_of(3), &zeros);
    for opened in 1..=3 {
        let (_, recovery) = open_with(&disk, SEGMENT_BYTES).unwrap();
        let found: Vec<bool> =
            recovery.records.iter().map(|record| matches!(record, SlotState::Ok(_))).collect();
        assert_eq!(found, [true, false], "slot 2 was acknowledged; opened {opened} times");
    }
}

/// Unsynced sectors reach the disk in any order. Here only the records of the last two batches have.
#[test]
fn an_unsynced_tail_costs_no_meta_record_and_the_scrub_accepts_the_next_batch() {
    let meta = Bytes::from_static(b"vote");
    let put = |slot| LogOp::Put(Slot(slot), Bytes::from(vec![7; 900]).into());
    for (has_unsynced_tail, expected) in [(true, SlotState::Ok(meta.clone())), (false, SlotState::Damaged)] {
        let disk = SimDisk::default();
        let (mut log, _) = open_with(&disk, SEGMENT_BYTES).unwrap();
        for op in [LogOp::SetMeta(meta.clone()), put(1), put(2)] {
            let head = log.next_sector;
            log.append(std::slice::from_ref(&op)).unwrap();
            log.sync().unwrap();
            if matches!(op, LogOp::Put(..)) {
                for description in [head, log.next_sector - 1] {
                    disk.overwrite(&segment::name(1), description * SECTOR_LEN as u64, &[0; SECTOR_LEN]);
                }
            }
        }
        drop(log);

        let options = LogOptions { has_unsynced_tail, ..LogOptions::with_segment_bytes(SEGMENT_BYTES) };
        let (mut log, recovery) = Log::open(disk, IDENTITY, options).unwrap();
        assert_eq!((recovery.meta, recovery.tail_damaged), (expected, true), "{:?}", recovery.report);
        log.append(&[put(log.last().next().0)]).unwrap();
        log.sync().unwrap();
        assert_eq!(log.scrub(ScrubCursor::default(), u64::MAX).damage, []);
    }
}

/// A power cut can keep the head of a batch, and lose the growth of the file that the batch needed.
#[test]
fn a_lost_batch_that_reaches_beyond_its_file_does_not_replace_a_later_one() {
    let (whole, name) = (SimDisk::default(), segment::name(1));
    let (mut log, _) = open_with(&whole, SEGMENT_BYTES).unwrap();
    let mut heads = Vec::new();
    for slot in 1..=3 {
        heads.push(log.next_sector as usize * SECTOR_LEN);
        log.append(&[LogOp::Put(Slot(slot), Bytes::from(vec![7; 900]).into())]).unwrap();
        log.sync().unwrap();
    }
    // Of the second batch nothing is left. Of the third, the head is left, and the file ends within its records.
    let mut content = whole.content(&name).unwrap()[..heads[2] + 2 * SECTOR_LEN].to_vec();
    content[heads[1]..heads[2]].fill(0);
    content[heads[2] + SECTOR_LEN..].fill(0);
    let disk = disk_with_segment(&content);

    let (mut log, recovery) = open_with(&disk, SEGMENT_BYTES).unwrap();
    assert!(recovery.tail_damaged, "{:?}", recovery.report);
    let (vote, record) = (Bytes::from_static(b"vote"), Bytes::from_static(b"new"));
    let repair = [
        LogOp::TruncateFrom(Slot(1)),
        LogOp::SetMeta(vote.clone()),
        LogOp::Put(Slot(1), record.clone().into()),
    ];
    log.append(&repair).unwrap();
    log.sync().unwrap();
    drop(log);

    let (_, recovery) = open_with(&disk, SEGMENT_BYTES).unwrap();
    let found = (recovery.meta, recovery.records, recovery.tail_damaged);
    assert_eq!(found, (SlotState::Ok(vote), vec![SlotState::Ok(record)], false), "{:?}", recovery.report);
}

/// Of the batches that skipped their sync, any sectors may have reached the disk, and the file may have any of its lengths.
#[test]
fn whatever_an_unsynced_tail_has_left_the_batches_after_it_are_found_again() {
    let name = segment::name(1);
    let options = || LogOptions { has_unsynced_tail: true, ..LogOptions::with_segment_bytes(32 << 10) };
    let mut damaged = 0;
    for seed in 0..400 {
        let (mut rng, whole) = (Rng::keyed(seed, &[3]), SimDisk::default());
        let (mut log, _) = Log::open(whole.clone(), IDENTITY, options()).unwrap();
        let mut ends = Vec::new();
        for slot in 1..=rng.between(2, 8) {
            log.append(&[LogOp::Put(Slot(slot), random_bytes(&mut rng, 2000).into())]).unwrap();
            log.sync().unwrap();
            ends.push(log.next_sector);
        }
        let (synced, sectors) = (ends[0] as usize, rng.between(ends[0], log.next_sector + 2) as usize);
        let mut content = whole.content(&name).unwrap()[..sectors * SECTOR_LEN].to_vec();
        let kept_of_ten = rng.between(1, 9);
        for sector in content.chunks_mut(SECTOR_LEN).skip(synced) {
            if rng.below(10) >= kept_of_ten {
                sector.fill(0);
            }
        }
        let disk = disk_with_segment(&content);

        let (mut log, recovery) = Log::open(disk.clone(), IDENTITY, options()).unwrap();
        damaged += u64::from(recovery.tail_damaged);
        let mut model = Model::default();
        let mut ops = vec![LogOp::TruncateFrom(Slot(1)), LogOp::SetMeta(Bytes::from_static(b"vote"))];
        for _ in 0..3 {
            model.apply(&ops);
            log.append(&ops).unwrap();
            log.sync().unwrap();
            let (_, found) = open_with(&disk.image(), 32 << 10).unwrap();
            assert!(Model::of(&found).is_some_and(|it| it == model), "seed {seed}: {:?}", found.report);
            ops = random_ops(&mut rng, &model);
        }
    }
    assert!(damaged > 100, "{damaged}");
}

/// `CutIsDamage`. Only a cut that leaves no batch cannot be told.
#[test]
fn a_file_that_is_cut_short_anywhere_has_a_damaged_tail_or_has_lost_nothing() {
    let (name, mut damaged) = (segment::name(1), 0);
    let whole = SimDisk::default();
    let (mut log, _) = open_with(&whole, 64 << 10).unwrap();
    for slot in 1..=9 {
        // The descriptions take one or two sectors, and some leave no room for the file's length.
        let meta = Bytes::from(vec![1; 290 + 2 * slot as usize]);
        log.append(&[LogOp::SetMeta(meta), LogOp::Put(Slot(slot), Bytes::from(vec![7; 900]).into())])
            .unwrap();
        log.sync().unwrap();
    }
    let (content, used) = (whole.content(&name).unwrap(), log.next_sector);
    for sectors in HEADER_SECTORS + 1..used + 3 {
        let disk = disk_with_segment(&content[..sectors as usize * SECTOR_LEN]);
        let Ok((_, found)) = open_with(&disk, 64 << 10) else {
            assert!(sectors < 8, "only a log without a whole batch is refused, not one of {sectors} sectors");
            continue;
        };
        assert_eq!(found.tail_damaged, sectors <= used, "{sectors} sectors: {:?}", found.report);
        if !found.tail_damaged {
            assert_eq!(Model::of(&found).map(|model| model.last), Some(9));
            continue;
        }
        damaged += 1;
        // Neither another start nor a later batch hides it, wherever the power fails.
        let (mut log, again) = open_with(&disk, 64 << 10).unwrap();
        assert!(again.tail_damaged, "{sectors} sectors");
        log.append(&[LogOp::Put(log.last().next(), Bytes::from_static(b"new").into())]).unwrap();
        log.sync().unwrap();
        assert_eq!(disk.content(&name).unwrap().len(), sectors as usize * SECTOR_LEN);
        assert!(open_with(&disk, 64 << 10).unwrap().1.tail_damaged, "{sectors} sectors");
        disk.overwrite(&segment::name(2), HEADER_SECTORS * SECTOR_LEN as u64, &[0; 4 * SECTOR_LEN]);
        assert!(
            open_with(&disk, 64 << 10).map_or(true, |(_, found)| found.tail_damaged),
            "{sectors} sectors"
        );
    }
    assert!(damaged > 30, "{damaged}");
}
