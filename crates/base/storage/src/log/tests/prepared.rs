//! A log whose disk prepares its segments.

use std::sync::atomic::{AtomicU64, Ordering};

use types::{Rng, Slot};

use super::{IDENTITY, Model, open_with, random_ops};
use crate::{Disk, DiskError, DiskFile, Log, LogOp, LogOptions, SimDisk, SimFile};

/// Has a file ready as soon as it is asked for one.
struct Preparing {
    disk: SimDisk,
    bytes: AtomicU64,
}

impl Disk for Preparing {
    type File = SimFile;

    fn list(&self) -> Result<Vec<String>, DiskError> {
        self.disk.list()
    }
    fn create(&self, name: &str) -> Result<SimFile, DiskError> {
        self.disk.create(name)
    }
    fn open(&self, name: &str) -> Result<SimFile, DiskError> {
        self.disk.open(name)
    }
    fn remove(&self, name: &str) -> Result<(), DiskError> {
        self.disk.remove(name)
    }
    fn sync_dir(&self) -> Result<(), DiskError> {
        self.disk.sync_dir()
    }
    fn prepare(&self, bytes: u64) {
        self.bytes.store(bytes, Ordering::Relaxed);
    }
    fn create_prepared(&self, name: &str) -> Result<Option<SimFile>, DiskError> {
        let bytes = self.bytes.swap(0, Ordering::Relaxed);
        if bytes == 0 {
            return Ok(None);
        }
        let mut file = self.disk.create(name)?;
        file.allocate(bytes)?;
        file.sync()?;
        Ok(Some(file))
    }
    fn discard_prepared(&self) {
        self.bytes.store(0, Ordering::Relaxed);
    }
}

fn open(disk: &SimDisk, segment_bytes: u64) -> Log<Preparing> {
    let disk = Preparing { disk: disk.clone(), bytes: AtomicU64::new(0) };
    Log::open(disk, IDENTITY, LogOptions::with_segment_bytes(segment_bytes)).unwrap().0
}

fn write(log: &mut Log<Preparing>, op: LogOp) {
    log.append(&[op]).and_then(|()| log.sync()).unwrap();
}

#[test]
fn a_prepared_segment_never_grows_and_an_emptied_log_keeps_none() {
    let mut log = open(&SimDisk::default(), LogOptions::SEGMENT_BYTES);
    for slot in 1..=56 {
        write(&mut log, LogOp::Put(Slot(slot), vec![7; 256 << 10].into()));
        assert!(log.current == 1 || log.segments[&log.current].bytes == 4 << 20, "slot {slot}");
    }
    assert!(log.current > 2 && log.disk.bytes.load(Ordering::Relaxed) > 0);
    write(&mut log, LogOp::CompactTo(Slot(56)));
    assert_eq!((log.size_bytes(), log.disk.bytes.load(Ordering::Relaxed)), (1 << 20, 0));
}

/// The log is opened again on a disk that prepares nothing, as an earlier release would open it.
#[test]
fn a_power_cut_at_any_step_keeps_what_was_synced() {
    const SEGMENT_BYTES: u64 = 10 << 10;
    for effects in 1..300 {
        let (disk, mut rng) = (SimDisk::default(), Rng::keyed(effects, &[1]));
        let mut log = open(&disk, SEGMENT_BYTES);
        disk.crash_at(disk.effects() + effects);
        let (mut synced, mut appended) = (Model::default(), Model::default());
        loop {
            let ops = random_ops(&mut rng, &appended);
            log.append(&ops).unwrap();
            appended.apply(&ops);
            if log.sync().is_err() {
                break;
            }
            synced = appended.clone();
        }
        disk.crash(&mut rng);
        let (_, recovery) = open_with(&disk, SEGMENT_BYTES).unwrap();
        let found = Model::of(&recovery);
        assert!(found == Some(synced) || found == Some(appended), "after {effects}: {:?}", recovery.report);
    }
}
