//! The journal on real files and threads, with logs that are driven by hand.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, channel};
use std::time::Instant;

use bytes::Bytes;
use disk::RealDisk;
use storage::{Identity, Log, LogOp, LogOptions, Recovery};
use tempfile::TempDir;
use types::{NodeId, SlotState};

use super::*;
use crate::files::holds_segments;

const WAIT_MAX: Duration = Duration::from_secs(60);
const NEVER: Duration = Duration::from_secs(3600);
const SOON: Duration = Duration::from_millis(20);
const LASTING: Limits = Limits { age: NEVER, grace: NEVER, needs_contention: false, ..LIMITS };

#[test]
fn a_killed_member_finds_its_newest_records_in_the_journal_and_then_removes_it() {
    let (directory, _journal) = member(LASTING);
    let mut replicas = sharing(directory.path(), 3);
    replicas.iter_mut().for_each(|replica| assert!(replica.write()));
    let copy = copy_of(directory.path());
    let _restarted = Journal::of(copy.path());
    for (group, replica) in replicas.iter().enumerate() {
        assert!(has_journal(copy.path()));
        assert_eq!(intact(&Replica::open(copy.path(), group).1), replica.log.last().0);
    }
    assert!(!has_journal(copy.path()));
}

#[test]
fn without_the_journal_a_tail_is_damaged_and_a_clean_stop_needs_none() {
    let (directory, _journal) = member(LASTING);
    let mut replicas = sharing(directory.path(), 2);
    let copy = copy_of(directory.path());
    fs::remove_dir_all(copy.path().join(JOURNAL)).unwrap();
    assert!(Replica::open(copy.path(), 0).1.tail_damaged);

    replicas.iter_mut().for_each(|replica| replica.sync(false));
    let last = replicas[0].log.last().0;
    drop(replicas);
    assert!(!has_journal(directory.path()));
    assert_eq!(intact(&Replica::open(directory.path(), 0).1), last);
}

#[test]
fn a_replica_that_fails_replays_the_running_journal_and_a_recreated_one_does_not() {
    let (directory, _journal) = member(LASTING);
    let mut replicas = sharing(directory.path(), 3);
    let last = replicas[1].log.last().0;
    replicas.truncate(1);
    assert_eq!(intact(&Replica::open(directory.path(), 1).1), last);
    fs::remove_dir_all(replica_path(directory.path(), 2)).unwrap();
    assert_eq!(intact(&Replica::open(directory.path(), 2).1), 0);
}

#[test]
fn logs_that_stay_closed_or_are_deleted_do_not_keep_the_journal() {
    let (directory, _journal) = member(LASTING);
    let replicas = sharing(directory.path(), 3);
    let copy = copy_of(directory.path());
    let _copied = Journal::with_limits(copy.path(), Limits { grace: SOON, ..LASTING });
    fs::remove_dir_all(replica_path(copy.path(), 2)).unwrap();
    let _running = Replica::open(copy.path(), 0);
    until(|| !has_journal(copy.path()));
    assert!(!replica_path(copy.path(), 2).exists());
    assert_eq!(intact(&Replica::open(copy.path(), 1).1), replicas[1].log.last().0);
}

#[test]
fn groups_flush_in_turn_so_that_old_rounds_go_and_no_record_is_lost() {
    let (directory, journal) = member(Limits { rollover_bytes: 64 << 10, ..LASTING });
    let mut replicas = sharing(directory.path(), 3);
    until(|| {
        replicas.iter_mut().for_each(|replica| _ = replica.write());
        journal.state().kept_position > 64 << 10
    });
    let copy = copy_of(directory.path());
    for (group, replica) in replicas.iter().enumerate() {
        assert_eq!(intact(&Replica::open(copy.path(), group).1), replica.log.last().0);
    }
}

#[test]
fn a_group_that_never_flushes_makes_the_others_sync_their_own_logs() {
    let (directory, journal) = member(Limits { rollover_bytes: 16 << 10, ..LASTING });
    let mut replicas = sharing(directory.path(), 3);
    until(|| {
        replicas[1..].iter_mut().for_each(|replica| _ = replica.write());
        replicas[1..].iter().all(|replica| !replica.stream.is_pinned())
    });
    assert!(journal.state().position < 48 << 10);
    let copy = copy_of(directory.path());
    assert_eq!(intact(&Replica::open(copy.path(), 0).1), replicas[0].log.last().0);
}

#[test]
fn an_idle_member_removes_the_journal_and_ends_its_thread() {
    let (directory, journal) = member(Limits { age: Duration::from_millis(500), ..LASTING });
    let mut replicas = sharing(directory.path(), 2);
    until(|| {
        for replica in &mut replicas {
            if replica.events.try_recv() == Ok(Event::Flush) {
                replica.sync(false);
            }
        }
        journal.state().thread.is_none()
    });
    assert!(!has_journal(directory.path()));
}

#[test]
fn a_failed_write_reaches_every_group_that_uses_the_journal() {
    let (directory, _journal) = member(LASTING);
    let mut replicas = sharing(directory.path(), 2);
    // This record needs a new segment, whose name is taken.
    fs::write(directory.path().join("journal/log-0000000000000002"), "").unwrap();
    replicas[0].append(5 << 20);
    let entry = replicas[0].log.journal_entry();
    replicas[0].stream.submit(entry, 0);
    for replica in &replicas {
        assert!(matches!(replica.events.recv_timeout(WAIT_MAX), Ok(Event::Failed { is_full: false, .. })));
        assert!(!replica.stream.is_sharing());
    }
    let last = replicas.pop().unwrap().log.last().0;
    assert_eq!(intact(&Replica::open(directory.path(), 1).1), last);
}

struct Replica {
    log: Log<RealDisk>,
    stream: Stream,
    events: Receiver<Event>,
}

impl Replica {
    fn open(data_dir: &Path, group: usize) -> (Replica, Recovery) {
        let path = replica_path(data_dir, group);
        let mut stream = Stream::claim(&path).unwrap().unwrap();
        let identity = Identity { cluster: group as u64, node: NodeId(1), protocol: 0 };
        let options =
            LogOptions { journal: Some(stream.source()), starts_small: true, ..LogOptions::default() };
        let (log, recovery) =
            Log::open(RealDisk::open(&path.join("member/log")).unwrap(), identity, options).unwrap();
        stream.opened();
        let (sender, events) = channel();
        stream.listen(move |event| drop(sender.send(event)));
        (Replica { log, stream, events }, recovery)
    }

    fn append(&mut self, len: usize) {
        self.log.append(&[LogOp::Put(self.log.last().next(), Bytes::from(vec![7; len]).into())]).unwrap();
    }

    /// Makes one record durable, as if other groups were busy. Returns whether the journal did.
    fn write(&mut self) -> bool {
        self.stream.note_write();
        let is_journaled = self.stream.is_sharing() && self.log.journal_slot().is_some();
        self.append(1000);
        if !is_journaled {
            self.sync(true);
            return false;
        }
        let write = self.log.last().0;
        self.stream.submit(self.log.journal_entry(), write);
        loop {
            match self.events.recv_timeout(WAIT_MAX).unwrap() {
                Event::Durable(durable) if durable == write => return true,
                Event::Durable(_) => {}
                Event::Flush => {
                    self.sync(true);
                    return false;
                }
                failed @ Event::Failed { .. } => panic!("{failed:?}"),
            }
        }
    }

    fn sync(&mut self, may_share: bool) {
        self.stream.sync(may_share, |mark| self.log.sync_with(mark)).unwrap();
    }
}

fn member(limits: Limits) -> (TempDir, Arc<Journal>) {
    let directory = tempfile::tempdir().unwrap();
    let journal = Journal::with_limits(directory.path(), limits);
    (directory, journal)
}

/// Replicas whose last records are only in the journal.
fn sharing(data_dir: &Path, count: usize) -> Vec<Replica> {
    let mut replicas: Vec<_> = (0..count).map(|group| Replica::open(data_dir, group).0).collect();
    for replica in &mut replicas {
        until(|| replica.write());
    }
    replicas
}

fn replica_path(data_dir: &Path, group: usize) -> PathBuf {
    data_dir.join(GROUPS).join(group.to_string())
}

fn has_journal(data_dir: &Path) -> bool {
    holds_segments(&data_dir.join(JOURNAL)).unwrap()
}

/// The number of records of an undamaged log.
fn intact(recovery: &Recovery) -> u64 {
    assert!(
        !recovery.tail_damaged && !recovery.records.contains(&SlotState::Damaged),
        "{:?}",
        recovery.report
    );
    recovery.records.len() as u64
}

/// The files as a kill would leave them.
fn copy_of(data_dir: &Path) -> TempDir {
    fn copy(from: &Path, to: &Path) {
        fs::create_dir_all(to).unwrap();
        for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
            match entry.path().is_dir() {
                true => copy(&entry.path(), &to.join(entry.file_name())),
                false => drop(fs::copy(entry.path(), to.join(entry.file_name())).unwrap()),
            }
        }
    }
    let target = tempfile::tempdir().unwrap();
    let journal = Journal::of(data_dir);
    let _no_round = lock(&journal.files);
    copy(data_dir, target.path());
    target
}

fn until(mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + WAIT_MAX;
    while !holds() {
        assert!(Instant::now() < deadline, "the condition never held");
        std::thread::sleep(Duration::from_millis(1));
    }
}
