//! Reshards keyspaces under seeded faults: several movers at once, with outdated layouts; steps that are delayed, lost, or repeated much
//! later; crashes of movers and shards; clients that ask any shard; and, in odd seeds, an operator who cancels.

use std::collections::BTreeMap;

use redis_machine::reshard::{Cancellation, Layout, MoveLimits, Mover, Report, Side, SlotSet, Step};
use redis_machine::{Batch, Request, SLOTS};
use types::{Rng, Wire};

use crate::replica::{Replica, client, lines, text};
use crate::reshard::take_step;

const KEYS: u64 = 12;

/// So small that a key spans several chunks.
const LIMITS: MoveLimits = MoveLimits { slots: 4096, bytes: 12 };

/// A reshard that needs more events than this has stalled.
const EVENTS_MAX: usize = 6_000;

/// After this many events of a reshard, one mover is left alone.
const FAULTY_EVENTS: usize = 500;

/// Faults in the protocol, which the checks must notice.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// The source releases for any attempt.
    UnfencedRelease,
    /// The target activates as soon as it has the copy.
    ActivatesBeforeRelease,
    /// A cancellation asks the shards where the slots are, and does not stop the movers.
    UnfencedCancellation,
}

/// A step on its way to a group.
#[derive(Clone)]
struct Message {
    group: usize,
    step: Step,
}

/// A mover, and the step that it waits for.
struct Driver {
    mover: Mover,
    epoch: u32,
    source: usize,
    target: usize,
    sent: Option<Message>,
}

struct Simulation {
    rng: Rng,
    bug: Option<Bug>,
    /// Every group that there ever was.
    groups: Vec<Replica>,
    /// The group of each shard.
    shards: Vec<usize>,
    layout: Layout,
    /// What a member may still believe: earlier layouts, each with its groups.
    past: Vec<(Layout, Vec<usize>)>,
    drivers: Vec<Driver>,
    /// Every step that was ever sent.
    sent: Vec<Message>,
    /// The length of each list, by the acknowledged writes.
    lengths: BTreeMap<String, usize>,
    cancels: bool,
    /// Whether movers may have their source keep the keys. Some then do not, as while an upgrade is finalized.
    surrenders: bool,
    /// The answers of the shards that a cancellation has fenced so far.
    fenced: Vec<Report>,
}

type Verdict = Result<(), String>;

#[test]
fn reshards_lose_nothing_and_serve_nothing_stale() {
    assert_eq!(first_violation(0..8, None), None);
}

#[test]
#[ignore = "takes a minute; `cargo xtask check redis` runs it"]
fn many_reshards_lose_nothing_and_serve_nothing_stale() {
    assert_eq!(first_violation(8..500, None), None);
}

#[test]
fn a_release_without_its_fence_is_caught() {
    let violation = first_violation(0..40, Some(Bug::UnfencedRelease)).expect("a seed finds it");
    assert!(violation.contains("CopiedBeforeReleased"), "{violation}");
}

#[test]
fn an_activation_before_the_release_is_caught() {
    let violation = first_violation(0..40, Some(Bug::ActivatesBeforeRelease)).expect("a seed finds it");
    assert!(violation.contains("SingleOwner"), "{violation}");
}

#[test]
fn a_cancellation_without_its_fence_is_caught() {
    assert!(first_violation(0..40, Some(Bug::UnfencedCancellation)).is_some());
}

#[test]
fn a_reshard_that_is_cancelled_before_it_is_prepared_moves_nothing_and_needs_no_added_shard() {
    let mut layout = Layout::initial(2);
    layout.begin(5);
    layout.cancel();
    assert_eq!((layout.group_count(), layout.pending()), (2, vec![]));
    assert_eq!(Layout::from_bytes(layout.to_bytes()), Ok(layout));
}

fn first_violation(mut seeds: std::ops::Range<u64>, bug: Option<Bug>) -> Option<String> {
    seeds.find_map(|seed| {
        Simulation::new(seed, bug).run().err().map(|violation| format!("seed {seed}: {violation}"))
    })
}

impl Simulation {
    fn new(seed: u64, bug: Option<Bug>) -> Simulation {
        let mut rng = Rng::new(seed);
        let count = rng.between(1, 3) as usize;
        Simulation {
            rng,
            bug,
            groups: (0..count).map(|_| Replica::new()).collect(),
            shards: (0..count).collect(),
            layout: Layout::initial(count),
            past: Vec::new(),
            drivers: Vec::new(),
            sent: Vec::new(),
            lengths: BTreeMap::new(),
            cancels: seed % 2 == 1,
            surrenders: bug.is_none() && seed % 8 >= 2,
            fenced: Vec::new(),
        }
    }

    fn run(mut self) -> Verdict {
        for _ in 0..3 {
            let count = (self.shards.len() + self.rng.below(3) as usize) % 4 + 1;
            self.prepare(count);
            self.move_slots()?;
            self.layout.reshard = None;
            self.shards.truncate(self.layout.group_count());
            self.check_all_keys()?;
        }
        Ok(())
    }

    fn prepare(&mut self, count: usize) {
        self.layout.begin(count);
        while self.shards.len() < count {
            self.shards.push(self.groups.len());
            self.groups.push(Replica::new());
        }
        self.layout.mark_prepared();
        for (shard, group) in self.shards.clone().into_iter().enumerate() {
            let step = Step::Assign { epoch: self.layout.epoch, slots: self.layout.map.slots_of(shard) };
            take_step(&mut self.groups[group], step.clone());
            self.sent.push(Message { group, step });
        }
        self.past.push((self.layout.clone(), self.shards.clone()));
    }

    fn move_slots(&mut self) -> Verdict {
        for event in 0..EVENTS_MAX {
            let is_fencing = self.layout.cancellation() == Some(Cancellation::Requested);
            if is_fencing && self.rng.chance_ppm(100_000) {
                self.fence_next_shard()?;
            } else if !is_fencing && self.layout.pending().is_empty() {
                return Ok(());
            } else if self.cancels && self.rng.chance_ppm(20_000) {
                self.layout.cancel();
                self.shards.truncate(self.layout.group_count());
            }
            if event == FAULTY_EVENTS {
                self.drivers.clear();
            }
            match self.rng.below(if event < FAULTY_EVENTS { 100 } else { 80 }) {
                0..25 => self.serve_client()?,
                25..80 if self.drivers.is_empty() => self.start_driver(false),
                25..80 => self.advance_driver()?,
                80..84 if self.drivers.len() < 3 => self.start_driver(true),
                80..87 => drop(self.drivers.pop()),
                87..99 => self.repeat_step()?,
                _ => self.restart_group()?,
            }
        }
        Err("CopiedBeforeReleased: some slots never arrive".to_owned())
    }

    fn fence_next_shard(&mut self) -> Verdict {
        let assign = Step::Assign { epoch: self.layout.epoch + 1, slots: SlotSet::default() };
        if let Some(&group) = self.shards.get(self.fenced.len()) {
            let step = if self.bug == Some(Bug::UnfencedCancellation) { Step::Inspect } else { assign };
            let message = Message { group, step };
            self.sent.push(message.clone());
            let report = self.deliver(message)?;
            self.fenced.push(report);
            return Ok(());
        }
        if self.bug == Some(Bug::UnfencedCancellation) {
            self.shards.iter().for_each(|group| drop(take_step(&mut self.groups[*group], assign.clone())));
        }
        self.layout.settle_cancellation(&std::mem::take(&mut self.fenced));
        self.shards.truncate(self.layout.group_count());
        self.past.push((self.layout.clone(), self.shards.clone()));
        Ok(())
    }

    fn start_driver(&mut self, may_be_outdated: bool) {
        let current = (self.layout.clone(), self.shards.clone());
        let outdated =
            self.rng.pick(&self.past).cloned().filter(|_| may_be_outdated && self.rng.chance_ppm(300_000));
        let (layout, shards) = outdated.unwrap_or(current);
        if let Some(&transfer) = layout.pending().first() {
            let (source, target) = (shards[transfer.source], shards[transfer.target]);
            let mut mover = Mover::new(layout.epoch, transfer, LIMITS);
            if self.surrenders && self.rng.chance_ppm(900_000) {
                mover = mover.surrendering();
            }
            self.drivers.push(Driver { mover, epoch: layout.epoch, source, target, sent: None });
        }
    }

    /// Has a driver send its next step, or delivers the one that it has sent.
    fn advance_driver(&mut self) -> Verdict {
        let mut driver = self.drivers.swap_remove(self.rng.below(self.drivers.len() as u64) as usize);
        if let Some(message) = driver.sent.take() {
            let report = self.deliver(message)?;
            if !driver.mover.on_report(report) {
                return Ok(());
            }
        } else {
            let keys = self.groups[driver.source].reader().lock().source_keys();
            let next = driver.mover.next_step(keys);
            if driver.epoch == self.layout.epoch && (next.is_none() || self.rng.chance_ppm(100_000)) {
                self.layout.map.record(driver.mover.moved());
                self.past.push((self.layout.clone(), self.shards.clone()));
            }
            let Some((side, step)) = next else { return Ok(()) };
            let message =
                Message { group: if side == Side::Source { driver.source } else { driver.target }, step };
            self.sent.push(message.clone());
            driver.sent = Some(message);
        }
        self.drivers.push(driver);
        Ok(())
    }

    /// Delivers a step that was sent a moment ago, or at any time.
    fn repeat_step(&mut self) -> Verdict {
        let recent = if self.rng.chance_ppm(500_000) { self.sent.len().saturating_sub(12) } else { 0 };
        let message = self.rng.pick(&self.sent[recent..]).expect("the assignments were sent").clone();
        self.deliver(message).map(drop)
    }

    fn deliver(&mut self, Message { group, mut step }: Message) -> Result<Report, String> {
        match (self.bug, &mut step) {
            (Some(Bug::UnfencedRelease), Step::Release(attempt)) => {
                let latest = take_step(&mut self.groups[group], Step::Inspect).outgoing;
                *attempt = latest.filter(|latest| latest.slots == attempt.slots).unwrap_or(*attempt);
            }
            (Some(Bug::ActivatesBeforeRelease), Step::Load(chunk)) if chunk.is_last => {
                let activate = Step::Activate { attempt: chunk.attempt, now_ms: 0 };
                take_step(&mut self.groups[group], step.clone());
                step = activate;
            }
            _ => {}
        }
        let changes_owner = matches!(step, Step::Activate { .. } | Step::Assign { .. });
        let report = take_step(&mut self.groups[group], step);
        if changes_owner {
            self.owned_slots()?;
        }
        Ok(report)
    }

    fn restart_group(&mut self) -> Verdict {
        let group = &mut self.groups[*self.rng.pick(&self.shards).expect("there is a shard")];
        let restored = group.restored();
        if std::mem::replace(group, restored).digest() == group.digest() {
            return Ok(());
        }
        Err("a checkpoint lacks a part of the state".to_owned())
    }

    /// Sends a write or a lease read to the shard of the current layout, or to any group.
    fn serve_client(&mut self) -> Verdict {
        let key = format!("key{}", self.rng.below(KEYS));
        let likely = self.shards[self.layout.map.shard_of(redis_machine::slot_of(key.as_bytes()))];
        let group = if self.rng.chance_ppm(500_000) {
            likely
        } else {
            self.rng.below(self.groups.len() as u64) as usize
        };
        if self.rng.chance_ppm(400_000) {
            return self.read(group, &key).map(drop);
        }
        let length = self.lengths.get(&key).map_or(1, |length| length + 1);
        let request = Request::Batch(self.batch(&format!("rpush {key} {length}")));
        let outcome = self.groups[group].apply(&request);
        match text(&outcome.replies) {
            _ if outcome.refusal.is_some() => Ok(()),
            reply if reply == format!(":{length}") => {
                self.lengths.insert(key, length);
                Ok(())
            }
            reply => Err(format!("write {length} to {key} was answered {reply}")),
        }
    }

    /// Returns whether the group served the read.
    fn read(&self, group: usize, key: &str) -> Result<bool, String> {
        let (replica, length) = (&self.groups[group], self.lengths.get(key).copied().unwrap_or(0));
        let outcome =
            replica.reader().lock().read(&self.batch(&format!("lrange {key} 0 -1")), replica.now_ms, 0);
        let Some(outcome) = outcome.filter(|outcome| outcome.refusal.is_none()) else { return Ok(false) };
        let elements = (1..=length).map(|element| format!(" ${} {element}", element.to_string().len()));
        if text(&outcome.replies) == format!("*{length}{}", elements.collect::<String>()) {
            return Ok(true);
        }
        Err(format!("{key} has {length} elements, but was read as {}", text(&outcome.replies)))
    }

    fn batch(&self, command: &str) -> Batch {
        Batch { shard: self.layout.position(0), ..lines(client(1, 1), command) }
    }

    /// How many slots have an owner.
    fn owned_slots(&self) -> Result<usize, String> {
        let mut all = SlotSet::default();
        for group in &self.groups {
            let owned = group.reader().lock().export().owned().cloned().unwrap_or_default();
            if !owned.intersection(&all).is_empty() {
                return Err(format!("SingleOwner: two shards own {:?}", owned.intersection(&all)));
            }
            owned.ranges().iter().for_each(|range| all.insert(*range));
        }
        Ok(all.len())
    }

    fn check_all_keys(&self) -> Verdict {
        for key in self.lengths.keys() {
            if !self
                .read(self.shards[self.layout.map.shard_of(redis_machine::slot_of(key.as_bytes()))], key)?
            {
                return Err(format!("{key} is not where the layout says"));
            }
        }
        let stored: usize =
            self.groups.iter().map(|group| group.reader().lock().statistics().keys[0].0).sum();
        if (stored, self.owned_slots()?) == (self.lengths.len(), SLOTS) {
            return Ok(());
        }
        Err(format!("{stored} keys are stored for {}, or a slot has no owner", self.lengths.len()))
    }
}
