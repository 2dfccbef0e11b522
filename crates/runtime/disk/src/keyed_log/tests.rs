use std::fs;

use storage::SimDisk;
use types::NodeId;

use super::*;
use crate::conversion::tests::{files, holds, keyring};

const IDENTITY: Identity = Identity { cluster: 7, node: NodeId(1), protocol: 3 };
const SEGMENT: &str = "log-0000000000000001";
const SECTOR_LEN: usize = 512;

fn options() -> LogOptions {
    LogOptions::with_segment_bytes(16 << 10)
}

/// `letters` names the keys; there is no key file if it is empty.
fn open(root: &Path, letters: &str) -> Result<(KeyedLog<RealDisk>, Recovery), OpenKeyedLogError> {
    let keys = (!letters.is_empty()).then(|| keyring(letters));
    KeyedLog::open(RealDisk::open(&root.join("log")).unwrap(), IDENTITY, options(), keys.as_ref())
}

/// Slots 4 to 6, each in a batch of its own.
fn fill<D: Disk>(log: &mut KeyedLog<D>, record: &[u8]) {
    log.append(&[LogOp::ResetTo { at: Slot(3) }, LogOp::SetMeta("secret vote".into())]).unwrap();
    for slot in 4..=6 {
        log.append(&[LogOp::Put(Slot(slot), Bytes::copy_from_slice(record).into())]).unwrap();
        log.sync().unwrap();
    }
}

#[test]
fn turning_on_and_rotating_keep_every_record_and_leave_nothing_readable() {
    let root = tempfile::tempdir().unwrap();
    fill(&mut open(root.path(), "").unwrap().0, b"secret");
    assert!(holds(root.path(), "secret"));
    for letters in ["a", "a", "ba", "b"] {
        let (log, recovery) = open(root.path(), letters).unwrap();
        assert_eq!((recovery.first, recovery.meta), (Slot(4), SlotState::Ok("secret vote".into())));
        assert_eq!(recovery.records, vec![SlotState::Ok("secret".into()); 3]);
        assert_eq!(log.read(Slot(5), Slot(9), 1000).unwrap(), ["secret"; 2]);
        assert!(!holds(root.path(), "secret"));
        assert!(RealDisk::open(&root.path().join("log")).is_err(), "it is locked");
    }
    let before = files(root.path());
    for letters in ["", "a"] {
        assert!(matches!(
            open(root.path(), letters),
            Err(OpenKeyedLogError::Conversion(ConversionError::Key(_)))
        ));
    }
    let older_program = Log::open(RealDisk::open(&root.path().join("log")).unwrap(), IDENTITY, options());
    assert!(matches!(older_program, Err(OpenLogError::OtherProtocol { .. })));
    assert_eq!(files(root.path()), before);
}

/// Every sector is flipped or zeroed, in two logs whose records take the same room.
#[test]
fn damage_and_torn_writes_are_judged_as_without_a_key() {
    let keys = keyring("a");
    let verdict = |key: Option<&Key>, sector: usize, fill_with: u8| {
        let disk = SimDisk::default();
        let len = if key.is_some() { 600 } else { 600 + Cipher::OVERHEAD };
        fill(&mut KeyedLog::open_with(disk.clone(), IDENTITY, options(), key).unwrap().0, &vec![1; len]);
        let mut file = disk.open(SEGMENT).unwrap();
        storage::DiskFile::write_at(&mut file, (sector * SECTOR_LEN) as u64, &[fill_with; SECTOR_LEN])
            .unwrap();
        let (_, found) = KeyedLog::open_with(disk, IDENTITY, options(), key).unwrap();
        let is_damaged: Vec<_> = found.records.iter().map(|record| *record == SlotState::Damaged).collect();
        (is_damaged, found.meta == SlotState::Damaged, found.tail_damaged, found.report)
    };
    let (mut torn, mut damaged) = (0, 0);
    for (sector, fill_with) in (0..16).flat_map(|sector| [(sector, 0), (sector, 0x55)]) {
        let plain = verdict(None, sector, fill_with);
        assert_eq!(verdict(Some(keys.current()), sector, fill_with), plain, "sector {sector}");
        torn += usize::from(plain.0.len() < 3);
        damaged += usize::from(plain.0.contains(&true));
    }
    assert!(torn > 0 && damaged > 0, "both verdicts occur");
}

#[test]
fn a_record_that_is_moved_to_another_slot_is_refused() {
    let (disk, keys) = (SimDisk::default(), keyring("a"));
    let open = || KeyedLog::open_with(disk.clone(), IDENTITY, options(), Some(keys.current()));
    let (mut log, _) = open().unwrap();
    fill(&mut log, b"secret");
    let sealed = log.log.read(Slot(4), Slot(4), 0).unwrap().remove(0);
    log.log.append(&[LogOp::Put(Slot(7), sealed.into())]).unwrap();
    log.sync().unwrap();
    assert!(matches!(log.read(Slot(7), Slot(7), 0), Err(ReadLogError::Damaged { slot: Slot(7), .. })));
    drop(log);
    assert!(matches!(open(), Err(OpenKeyedLogError::Unauthentic { .. })));
}

#[test]
fn a_lost_sector_of_a_converted_log_is_damage_and_postpones_the_next_conversion() {
    let root = tempfile::tempdir().unwrap();
    fill(&mut open(root.path(), "").unwrap().0, b"secret");
    drop(open(root.path(), "a").unwrap());
    let segment = root.path().join("log").join(SEGMENT);
    let mut bytes = fs::read(&segment).unwrap();
    bytes[3 * SECTOR_LEN..4 * SECTOR_LEN].fill(0); // the records, behind two headers and a description
    fs::write(&segment, bytes).unwrap();
    let (mut log, recovery) = open(root.path(), "ba").unwrap();
    assert_eq!(recovery.records, vec![SlotState::Damaged; 3]);
    fill(&mut log, b"repaired");
    drop(log);
    assert!(open(root.path(), "b").is_err(), "it still has the old key");
    drop(open(root.path(), "ba").unwrap());
    assert_eq!(open(root.path(), "b").unwrap().1.records, vec![SlotState::Ok("repaired".into()); 3]);
}

#[test]
fn a_log_without_its_marker_is_not_encrypted_twice() {
    let root = tempfile::tempdir().unwrap();
    fill(&mut open(root.path(), "a").unwrap().0, b"secret");
    fs::remove_file(root.path().join(format!("log/encrypted-with-{}", keyring("a").current().id()))).unwrap();
    for letters in ["", "a"] {
        assert!(matches!(open(root.path(), letters), Err(OpenKeyedLogError::Marker)));
    }
}
