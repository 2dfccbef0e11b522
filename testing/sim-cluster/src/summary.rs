//! What a campaign has run and reached, and what it has let pass.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::child::Report;
use crate::services;

#[derive(Default, Serialize)]
pub struct Summary {
    seeds: usize,
    pub failed: Vec<u64>,
    simulated_seconds: f64,
    cpu_seconds: f64,
    faults: usize,
    /// For each service that seeds draw or have run, the seeds with it that held.
    services: BTreeMap<String, u64>,
    marks: usize,
    missed_marks: BTreeSet<String>,
    /// How often each was granted.
    excuses: BTreeMap<String, u64>,
}

impl Summary {
    pub fn of(reports: &[Report]) -> Summary {
        let missed_marks: BTreeSet<_> = sim_hooks::simulated::marks().map(|(name, _)| name).collect();
        let mut summary =
            Summary { seeds: reports.len(), marks: missed_marks.len(), missed_marks, ..Summary::default() };
        summary.services =
            services::all().filter(|it| it.percent > 0).map(|it| (it.name.to_owned(), 0)).collect();
        for report in reports {
            for service in &report.services {
                *summary.services.entry(service.clone()).or_default() += u64::from(report.failure.is_none());
            }
            summary.failed.extend(report.failure.as_ref().map(|_| report.seed));
            summary.simulated_seconds += report.simulated_seconds;
            summary.cpu_seconds += report.cpu_seconds;
            summary.faults += report.faults;
            summary.missed_marks.retain(|mark| !report.marks.contains(mark));
            for (reason, count) in &report.excuses {
                *summary.excuses.entry(reason.clone()).or_default() += count;
            }
        }
        summary
    }

    /// A single seed misses most marks and services, so only several list them.
    pub fn print(&self, ran_twice: bool) {
        for mark in self.missed_marks.iter().filter(|_| self.seeds > 1) {
            println!("not reached: {mark}");
        }
        if self.seeds > 1 {
            let counts = Vec::from_iter(self.services.iter().map(|(name, count)| format!("{name} {count}")));
            println!("seeds that held, by service: {}", counts.join(", "));
        }
        for (reason, count) in &self.excuses {
            println!("excused {count} times: {reason}");
        }
        let per_cpu_second =
            |amount: f64| if self.cpu_seconds > 0.0 { amount / self.cpu_seconds } else { 0.0 };
        println!(
            "{} of {} seeds hold{}; {} of {} marks reached; {:.0} s simulated and {} faults, which is {:.1} and {:.2} per second of CPU",
            self.seeds - self.failed.len(),
            self.seeds,
            if ran_twice && self.failed.is_empty() { ", each with one hash in two processes" } else { "" },
            self.marks - self.missed_marks.len(),
            self.marks,
            self.simulated_seconds,
            self.faults,
            per_cpu_second(self.simulated_seconds),
            per_cpu_second(self.faults as f64),
        );
    }
}
