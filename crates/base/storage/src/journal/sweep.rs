//! The disk sweep of the journal: three logs share one, and each operation of each disk meets each fault that fits it.
//!
//! After a power loss every log must hold what it acknowledged, or report damage. Without a fault that damages data, it must report none.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use types::{NodeId, Rng, Slot, SlotState};

use crate::{
    Act, DiskFault, Effect, Identity, Journal, JournalContents, JournalEntry, JournalMark, JournalSource,
    Log, LogOp, LogOptions, Plan, Recovery, SimDisk,
};

const LOGS: usize = 3;
const STEPS: u64 = 36;

/// A mistake of the journal's driver, which the sweep must catch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    AcknowledgesBeforeSync,
    DropsNeededRounds,
    RemovesBeforeReplay,
}

/// What a log holds, from slot 1 on. Compacted records stay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Model {
    meta: Option<Bytes>,
    records: Vec<Bytes>,
}

/// One log and its owner.
#[derive(Default)]
struct Writer {
    disk: SimDisk,
    log: Option<Log<SimDisk>>,
    stream: u64,
    /// Where its durable mark begins.
    pin: Option<Slot>,
    /// After each write, of which the first `acknowledged` are durable.
    history: Vec<Model>,
    acknowledged: usize,
}

pub(super) struct Member {
    seed: u64,
    bug: Option<Bug>,
    pub disk: SimDisk,
    journal: Option<Journal<SimDisk>>,
    id: u64,
    /// Entries for the next round, each with its log and the length of that log's history.
    queue: Vec<(JournalEntry, usize, usize)>,
    writers: [Writer; LOGS],
    /// Counts journaled records that were acknowledged.
    journaled: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Intact,
    /// The log reports damage, and all its other records are right.
    Damaged,
    Refused,
    /// Acknowledged writes are gone or wrong, and nothing says so.
    Silent,
}

pub(super) fn options() -> LogOptions {
    LogOptions::with_segment_bytes(8 << 10)
}

impl Writer {
    fn open(&self, index: usize, journal: Arc<dyn JournalSource>) -> Option<(Log<SimDisk>, Recovery)> {
        let identity = Identity { cluster: index as u64, node: NodeId(1), protocol: 0 };
        Log::open(self.disk.clone(), identity, LogOptions { journal: Some(journal), ..options() }).ok()
    }

    fn model(&self) -> Model {
        self.history.last().cloned().unwrap_or_default()
    }

    /// The states that a log may be found in.
    fn candidates(&self) -> impl Iterator<Item = Model> {
        let empty = (self.acknowledged == 0).then(Model::default);
        empty.into_iter().chain(self.history[self.acknowledged.saturating_sub(1)..].iter().cloned())
    }

    fn find(&self, recovery: &Recovery) -> Option<Model> {
        let skipped = recovery.first.prev().0 as usize;
        self.candidates().find(|model| {
            let records = model.records.iter().skip(skipped).cloned().map(SlotState::Ok);
            recovery.meta.clone().ok() == model.meta && recovery.records.iter().cloned().eq(records)
        })
    }

    fn judge(&self, recovery: &Recovery) -> Verdict {
        if !is_damaged(recovery) {
            return self.find(recovery).map_or(Verdict::Silent, |_| Verdict::Intact);
        }
        let is_written = |(index, record): (usize, &SlotState<Bytes>)| match record {
            SlotState::Ok(record) => {
                self.history.iter().any(|model| model.records.get(index) == Some(record))
            }
            _ => true,
        };
        let has_meta = recovery.meta == SlotState::Damaged
            || self.candidates().any(|model| recovery.meta.clone().ok() == model.meta);
        let end = recovery.first.prev().0 as usize + recovery.records.len();
        let has_end = recovery.tail_damaged
            || recovery.meta == SlotState::Damaged
            || self.candidates().any(|model| model.records.len() == end);
        let is_right = (recovery.first.prev().0 as usize..).zip(&recovery.records).all(is_written);
        if has_meta && has_end && is_right { Verdict::Damaged } else { Verdict::Silent }
    }
}

fn is_damaged(recovery: &Recovery) -> bool {
    recovery.tail_damaged
        || recovery.meta == SlotState::Damaged
        || recovery.records.contains(&SlotState::Damaged)
}

impl Member {
    pub fn new(seed: u64, bug: Option<Bug>) -> Member {
        let (disk, writers) = Default::default();
        Member { seed, bug, disk, journal: None, id: 0, queue: Vec::new(), writers, journaled: 0 }
    }

    /// The logs' disks, and then the journal's.
    fn disks(&self) -> Vec<SimDisk> {
        self.writers.iter().map(|writer| writer.disk.clone()).chain([self.disk.clone()]).collect()
    }

    /// A stopped member with the same files.
    pub fn image(&self) -> Member {
        let image = |writer: &Writer| Writer {
            disk: writer.disk.image(),
            history: writer.history.clone(),
            acknowledged: writer.acknowledged,
            ..Writer::default()
        };
        Member {
            disk: self.disk.image(),
            writers: self.writers.each_ref().map(image),
            ..Member::new(self.seed, None)
        }
    }

    /// Two runs with a kill between them. Ends at the first error or damage.
    pub fn run(&mut self) -> Option<()> {
        for life in 1..=2 {
            self.disks().iter().for_each(SimDisk::kill);
            self.start(life)?;
            (0..STEPS).try_for_each(|step| self.step(&mut Rng::keyed(self.seed, &[life, step])))?;
            self.round()?;
        }
        Some(())
    }

    fn start(&mut self, life: u64) -> Option<()> {
        if self.bug == Some(Bug::RemovesBeforeReplay) {
            Journal::remove(&self.disk).ok()?;
        }
        let contents = Arc::new(JournalContents::read(self.disk.clone(), options()).ok()?.0);
        for index in 0..LOGS {
            self.reopen(index, contents.clone(), life << 32)?;
        }
        self.id = life;
        self.journal = Some(Journal::create(self.disk.clone(), self.id, options()).ok()?);
        Some(())
    }

    fn reopen(&mut self, index: usize, journal: Arc<dyn JournalSource>, stream: u64) -> Option<()> {
        // Reading a journal takes failed reads for damage, but no process outlives its machine's power.
        if self.disk.is_off() {
            return None;
        }
        let writer = &mut self.writers[index];
        let (log, recovery) = writer.open(index, journal).filter(|(_, recovery)| !is_damaged(recovery))?;
        // What a log returns at its start counts as acknowledged.
        writer.history.push(writer.find(&recovery)?);
        writer.acknowledged = writer.history.len();
        (writer.log, writer.pin, writer.stream) = (Some(log), None, stream + index as u64);
        Some(())
    }

    fn step(&mut self, rng: &mut Rng) -> Option<()> {
        let index = rng.below(LOGS as u64) as usize;
        let (fill, len) = (rng.next_u64().to_le_bytes(), rng.between(8, 900) as usize);
        let bytes: Bytes = fill.into_iter().cycle().take(len).collect();
        let last = Slot(self.writers[index].model().records.len() as u64);
        let append = LogOp::Put(last.next(), bytes.clone().into());
        let first = self.writers[index].log.as_ref()?.first();
        match rng.below(28) {
            0 => self.sync(index, &[LogOp::SetMeta(bytes.slice(..8))], true),
            1 if last > first => {
                self.sync(index, &[LogOp::TruncateFrom(last), LogOp::Put(last, bytes.into())], true)
            }
            2 if last > first => self.sync(index, &[LogOp::CompactTo(last.prev())], true),
            // A rollover, and a log that leaves the journal.
            3..=5 => self.sync(index, &[], true),
            6 => self.sync(index, &[], false),
            7 => {
                let contents = self.journal.as_ref()?.contents(self.writers[index].pin.unwrap_or_default());
                self.reopen(index, Arc::new(contents), rng.next_u64() >> 1)
            }
            8..=13 => self.round(),
            _ if self.writers[index].log.as_ref()?.journal_slot().is_none() => {
                self.sync(index, &[append], true)
            }
            _ => {
                self.append(index, &[append])?;
                let writer = &mut self.writers[index];
                self.queue.push((writer.log.as_mut()?.journal_entry(), index, writer.history.len()));
                if self.bug == Some(Bug::AcknowledgesBeforeSync) {
                    writer.acknowledged = writer.history.len();
                }
                Some(())
            }
        }
    }

    fn append(&mut self, index: usize, ops: &[LogOp]) -> Option<()> {
        let writer = &mut self.writers[index];
        let mut model = writer.model();
        for op in ops {
            match op {
                LogOp::SetMeta(meta) => model.meta = Some(meta.clone()),
                LogOp::Put(_, record) => model.records.push(record.joined()),
                LogOp::TruncateFrom(slot) => model.records.truncate(slot.prev().0 as usize),
                LogOp::CompactTo(_) | LogOp::ResetTo { .. } => {}
            }
        }
        writer.history.push(model);
        writer.log.as_mut()?.append(ops).ok()
    }

    fn sync(&mut self, index: usize, ops: &[LogOp], is_marked: bool) -> Option<()> {
        self.append(index, ops)?;
        let (writer, from) = (&mut self.writers[index], self.journal.as_ref()?.next());
        let mark = is_marked.then_some(JournalMark { journal: self.id, stream: writer.stream, from });
        writer.log.as_mut()?.sync_with(mark).ok()?;
        (writer.pin, writer.acknowledged) = (mark.map(|mark| mark.from), writer.history.len());
        Some(())
    }

    fn round(&mut self) -> Option<()> {
        let (queue, journal) = (std::mem::take(&mut self.queue), self.journal.as_mut()?);
        let pins = self.writers.iter().filter_map(|writer| writer.pin);
        let keep_from = if self.bug == Some(Bug::DropsNeededRounds) { pins.max() } else { pins.min() };
        journal.write(queue.iter().map(|(entry, ..)| entry.clone()).collect(), keep_from).ok()?;
        for (_, index, written) in queue {
            self.journaled += u64::from(written > self.writers[index].acknowledged);
            self.writers[index].acknowledged = self.writers[index].acknowledged.max(written);
        }
        Some(())
    }

    /// Cuts the power, and opens every log.
    pub fn verdicts(&self) -> Vec<Verdict> {
        for (index, disk) in (0..).zip(self.disks()) {
            disk.set_plan(Plan::default());
            disk.crash(&mut Rng::keyed(self.seed, &[index, disk.effects()]));
        }
        let contents = Arc::new(JournalContents::read(self.disk.clone(), options()).unwrap().0);
        let judge = |(index, writer): (usize, &Writer)| {
            let Some((_, recovery)) = writer.open(index, contents.clone()) else { return Verdict::Refused };
            // Once it has been replayed, a log says the same without the journal.
            let again = writer.open(index, Arc::new(JournalContents::default())).map(|(_, again)| again);
            let found = |it: &Recovery| (it.records.clone(), it.tail_damaged);
            assert_eq!(again.as_ref().map(found), Some(found(&recovery)));
            writer.judge(&recovery)
        };
        self.writers.iter().enumerate().map(judge).collect()
    }
}

/// Whether the disk has confirmed a write that it never did, and nothing was written after it that could show this.
fn is_untold(disk: &SimDisk, effect: &Effect, fault: DiskFault) -> bool {
    let is_lie = matches!(fault, DiskFault::Lost | DiskFault::Stale | DiskFault::Misdirected);
    let is_batch =
        |later: &Effect| later.act == Act::Write && later.offset > 0 && later.number > effect.number;
    let is_this_run = |later: &&Effect| later.act != Act::List || later.number < effect.number;
    is_lie
        && effect.act == Act::Write
        && !disk.recorded_effects().iter().take_while(is_this_run).any(is_batch)
}

/// Tries every `stride`th case. Counts the outcomes, or describes the first that is not acceptable.
fn sweep(seed: u64, stride: usize, bug: Option<Bug>) -> Result<BTreeMap<Verdict, u64>, String> {
    let recorded = || {
        let member = Member::new(seed, bug);
        member.disks().iter().for_each(SimDisk::record_effects);
        member
    };
    let mut clean = recorded();
    clean.run().ok_or("the run without faults ends early")?;
    assert!(clean.journaled > 0 || bug.is_some(), "seed {seed} journals nothing");
    let (mut counts, mut cases) = (BTreeMap::new(), (0..stride).cycle());
    for (hit, disk) in clean.disks().into_iter().enumerate() {
        for effect in disk.recorded_effects() {
            for fault in
                DiskFault::ALL.into_iter().filter(|fault| fault.fits(effect.act) && cases.next() == Some(0))
            {
                let mut member = recorded();
                member.disks()[hit].set_plan(Plan::once(seed, effect.number, fault));
                member.run();
                let is_untold = is_untold(&member.disks()[hit], &effect, fault);
                for (index, verdict) in member.verdicts().into_iter().enumerate() {
                    let is_harmed = fault.is_damage(effect.act) && (hit == index || hit == LOGS);
                    let is_acceptable = match verdict {
                        Verdict::Intact => true,
                        Verdict::Damaged => is_harmed,
                        Verdict::Refused => is_harmed && hit == index,
                        Verdict::Silent => is_harmed && is_untold,
                    };
                    if !is_acceptable {
                        return Err(format!(
                            "seed {seed}, {fault} at {effect:?} of disk {hit}: log {index} is {verdict:?}"
                        ));
                    }
                    *counts.entry(verdict).or_default() += 1;
                }
            }
        }
    }
    Ok(counts)
}

#[test]
fn a_sample_of_the_faults_keeps_what_was_acknowledged_or_reports_damage() {
    let counts = sweep(1, 7, None).unwrap();
    assert!(counts[&Verdict::Intact] > 500 && counts[&Verdict::Damaged] > 0, "{counts:?}");
}

#[test]
#[ignore = "takes a minute"]
fn every_fault_at_every_operation_keeps_what_was_acknowledged_or_reports_damage() {
    for seed in 1..=4 {
        println!("seed {seed}: {:?}", sweep(seed, 1, None).unwrap());
    }
}

#[test]
fn the_sweep_catches_mistakes_of_the_driver() {
    for bug in [Bug::AcknowledgesBeforeSync, Bug::DropsNeededRounds, Bug::RemovesBeforeReplay] {
        assert!(sweep(1, 7, Some(bug)).is_err(), "{bug:?}");
    }
}
