//! Minimises a failing fault schedule.
//!
//! ```text
//!   fewer nodes ─▶ fewer faults ─▶ better network ─▶ shorter, simpler, earlier faults ─┐
//!        ▲────────────────────── until nothing of this helps any more ────────────────┘
//! ```
//!
//! Each candidate is a whole run of the same seed, and is kept if it fails the same check. This works because
//! randomness is keyed: removing a fault changes only its consequences.
//!
//! # Source
//! Zeller, Hildebrandt, "Simplifying and Isolating Failure-Inducing Input", TSE 2002.

use std::time::Duration;

use storage::Armed;
use types::Time;

use crate::network::NetworkProfile;
use crate::schedule::{CrashPoint, Fault, MemberChange, Schedule, Target, Timed};
use crate::violation::Violation;

/// The inputs of a run that shrinking varies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Case {
    /// The number of nodes.
    pub nodes: u64,
    /// The faults.
    pub schedule: Schedule,
}

/// The smallest failing case that was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Minimal<F> {
    /// The case.
    pub case: Case,
    /// How it fails.
    pub failure: F,
    /// The number of runs that it took.
    pub runs: u64,
}

/// One candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tried {
    /// Runs so far.
    pub runs: u64,
    /// What was tried: `fewer faults`.
    pub what: &'static str,
    /// Whether it fails the same check, so that shrinking continues from it.
    pub kept: bool,
    /// The number of faults in the smallest failing schedule so far.
    pub faults: u64,
}

/// Shrinks `start` in at most `runs_max` calls of `run`, which returns a case's failure. `watch` sees each candidate.
///
/// Returns `None` if `start` does not fail.
pub fn shrink<F: AsRef<Violation>>(
    start: Case,
    runs_max: u64,
    run: &mut dyn FnMut(&Case) -> Option<F>,
    watch: &mut dyn FnMut(&Tried),
) -> Option<Minimal<F>> {
    let failure = run(&start)?;
    let mut shrinker = Shrinker { case: start, failure, runs: 1, runs_max, run, watch };
    while shrinker.pass() {}
    let Shrinker { case, failure, runs, .. } = shrinker;
    Some(Minimal { case, failure, runs })
}

struct Shrinker<'a, F> {
    case: Case,
    failure: F,
    runs: u64,
    runs_max: u64,
    run: &'a mut dyn FnMut(&Case) -> Option<F>,
    watch: &'a mut dyn FnMut(&Tried),
}

/// Faults are not shortened below this.
const MOMENT: Duration = Duration::from_millis(1);

impl<F: AsRef<Violation>> Shrinker<'_, F> {
    /// Tries everything once. Returns whether anything helped.
    fn pass(&mut self) -> bool {
        let before = self.case.clone();
        self.fewer_nodes();
        self.fewer_byzantine_nodes();
        self.fewer_faults();
        self.simpler_network();
        for number in 0..self.case.schedule.faults.len() {
            self.simpler_fault(number);
        }
        self.earlier();
        before != self.case && self.runs < self.runs_max
    }

    /// Runs a candidate, and continues from it if it fails the same check.
    fn keeps_failing(&mut self, what: &'static str, candidate: Case) -> bool {
        if self.runs >= self.runs_max {
            return false;
        }
        self.runs += 1;
        let check = self.failure.as_ref().check;
        let same = (self.run)(&candidate).filter(|failure| failure.as_ref().check == check);
        let kept = same.is_some();
        if let Some(failure) = same {
            (self.case, self.failure) = (candidate, failure);
        }
        let faults = self.case.schedule.faults.len() as u64;
        (self.watch)(&Tried { runs: self.runs, what, kept, faults });
        kept
    }

    fn with(&mut self, what: &'static str, change: impl FnOnce(&mut Schedule)) -> bool {
        let mut candidate = self.case.clone();
        change(&mut candidate.schedule);
        candidate != self.case && self.keeps_failing(what, candidate)
    }

    fn fewer_nodes(&mut self) {
        for nodes in 1..self.case.nodes {
            if self.keeps_failing("fewer nodes", Case { nodes, ..self.case.clone() }) {
                return;
            }
        }
    }

    fn fewer_byzantine_nodes(&mut self) {
        for number in (0..self.case.schedule.byzantine_nodes.len()).rev() {
            if self.with("a liar less", |schedule| _ = schedule.byzantine_nodes.remove(number)) {
                continue;
            }
            for simpler in self.case.schedule.byzantine_nodes[number].simpler() {
                if self.with("a simpler liar", |schedule| schedule.byzantine_nodes[number] = simpler) {
                    break;
                }
            }
        }
    }

    /// Takes out ever smaller parts of the list.
    fn fewer_faults(&mut self) {
        let mut size = self.case.schedule.faults.len();
        while size > 0 {
            let mut start = 0;
            while start < self.case.schedule.faults.len() {
                let end = (start + size).min(self.case.schedule.faults.len());
                let out = |schedule: &mut Schedule| drop(schedule.faults.drain(start..end));
                if !self.with("fewer faults", out) {
                    start = end;
                }
            }
            size /= 2;
        }
    }

    fn simpler_network(&mut self) {
        if self.with("a fair network", |schedule| schedule.net = NetworkProfile::RELIABLE) {
            return;
        }
        self.with("no loss", |schedule| schedule.net.loss_ppm = 0);
        self.with("no duplicates", |schedule| schedule.net.dup_ppm = 0);
        self.with("fair delays", |schedule| {
            (schedule.net.delay_min, schedule.net.delay_max) =
                (NetworkProfile::RELIABLE.delay_min, NetworkProfile::RELIABLE.delay_max);
        });
    }

    fn simpler_fault(&mut self, number: usize) {
        for simpler in simpler(&self.case.schedule.faults[number].fault) {
            if self.with("a simpler fault", |schedule| schedule.faults[number].fault = simpler) {
                break;
            }
        }
        while self.case.schedule.faults[number].lasts > MOMENT
            && self.with("a shorter fault", |schedule| halve(&mut schedule.faults[number].lasts))
        {}
    }

    /// Moves all faults towards the beginning, leaving the gaps between them.
    fn earlier(&mut self) {
        let Some(first) = self.case.schedule.faults.first().map(|timed| timed.at) else { return };
        let mut by = first.since(Time(0));
        while by > MOMENT {
            let sooner = |schedule: &mut Schedule| {
                schedule.faults.iter_mut().for_each(|timed: &mut Timed| timed.at = timed.at - by);
            };
            if self.with("earlier faults", sooner) {
                return;
            }
            halve(&mut by);
        }
    }
}

/// Rounds down to microseconds, the resolution of a schedule's text.
fn halve(time: &mut Duration) {
    *time = Duration::from_micros(u64::try_from(time.as_micros() / 2).unwrap_or(u64::MAX));
}

/// Simpler variants of a fault, the simplest first.
fn simpler(fault: &Fault) -> Vec<Fault> {
    match fault {
        Fault::Crash { who, point, rot } => {
            let now = (CrashPoint::Now, 0);
            let choices = [now, (*point, 0), (CrashPoint::Now, *rot), (*point, *rot / 2)];
            let less = choices.into_iter().filter(|choice| *choice != (*point, *rot));
            less.map(|(point, rot)| Fault::Crash { who: *who, point, rot }).collect()
        }
        Fault::Storm { shape, net } if *net != NetworkProfile::RELIABLE => {
            let (no_loss, no_dup) =
                (NetworkProfile { loss_ppm: 0, ..*net }, NetworkProfile { dup_ppm: 0, ..*net });
            let nets = [NetworkProfile::RELIABLE, no_loss, no_dup].into_iter().filter(|less| less != net);
            nets.map(|net| Fault::Storm { shape: shape.clone(), net }).collect()
        }
        Fault::Disk { who, armed } => {
            let Armed { skip, times, .. } = *armed;
            let choices = [(0, 1), (skip, 1), (0, times), (skip / 2, times), (skip, times / 2)];
            let less = choices.into_iter().filter(|choice| *choice != (skip, times) && choice.1 > 0);
            less.map(|(skip, times)| Fault::Disk { who: *who, armed: Armed { skip, times, ..*armed } })
                .collect()
        }
        Fault::Member { who, change: MemberChange::Replace(old) } => {
            let removed = Fault::Member { who: Target::Node(*old), change: MemberChange::Remove };
            vec![removed, Fault::Member { who: *who, change: MemberChange::Promote }]
        }
        Fault::Member { who, change: MemberChange::Add } => {
            vec![Fault::Member { who: *who, change: MemberChange::AddLearner }]
        }
        Fault::Transfer { to } if *to != Target::All => vec![Fault::Transfer { to: Target::All }],
        Fault::Drift { who, ppm } if ppm.abs() > 1 => vec![Fault::Drift { who: *who, ppm: ppm / 2 }],
        Fault::Clock { who, step_ms } if step_ms.abs() > 1 => {
            vec![Fault::Clock { who: *who, step_ms: step_ms / 2 }]
        }
        Fault::Suspend { who } => vec![Fault::Pause { who: *who }],
        Fault::Strobe { who, step_ms, .. } => vec![Fault::Clock { who: *who, step_ms: *step_ms }],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::{self, Purpose};
    use crate::schedule::{FaultProfile, ScheduleParameters, generate};

    /// Each step leads away from where it began, and each ends: no fault gets simpler for ever.
    #[test]
    fn whatever_is_made_simpler_ends_somewhere() {
        for seed in 0..100 {
            let election = Duration::from_millis(200);
            let parameters = ScheduleParameters {
                profile: FaultProfile::draw(&mut random::rng(seed, Purpose::Setup, [0; 3]), election, seed),
                nodes: 3,
                spares: FaultProfile::spares(seed),
                fault_phase: Duration::from_secs(6),
                election,
                heartbeat: election / 5,
                drift_ppm: 9_000,
            };
            for timed in generate(seed, &parameters).faults {
                let mut fault = timed.fault;
                let steps = std::iter::from_fn(|| {
                    fault = simpler(&fault).pop()?;
                    Some(fault.clone())
                });
                assert!(steps.take(100).count() < 100, "seed {seed}");
            }
        }
    }
}
