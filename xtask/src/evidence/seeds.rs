//! How many seeds of `sim cluster` Stable needs, and which campaign brings the release nearer to that.
//!
//! Unpinned seeds come first, because they find what nobody has aimed at, and a mend expires all seeds before it. They spread over too
//! many workloads to give each its share, so pinned seeds then top up one service after the other.

use super::coverage::Coverage;
use super::maturity::{SERVICES, Service};

/// With this many, a fault that fails one seed in a hundred is missed about one time in fifty.
const UNPINNED_SEEDS_MIN: u64 = 400;

/// With this many, a fault that fails one of a workload's seeds in twenty is missed less than one time in a hundred.
const WORKLOAD_SEEDS_MIN: u64 = 100;

/// How many of a service's seeds must have had only mild troubles, in which no client may be refused.
const MILD_SEEDS_MIN: u64 = 10;

/// A kind of seed of which a service needs some number.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum SeedKind {
    Unpinned,
    Mild,
    Workload(&'static str),
}

/// Too few seeds of one kind have held.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Shortfall {
    pub kind: SeedKind,
    pub held: u64,
    pub needed: u64,
}

/// One campaign of fresh seeds. The default pins nothing, and runs until its time is up.
#[derive(Debug, Default, PartialEq)]
pub struct Search {
    seeds: Option<u64>,
    workloads: Vec<&'static str>,
    is_mild: bool,
}

/// Mild seeds come before those of the workloads, since they count for a workload too.
pub fn shortfalls(service: &Service, coverage: &Coverage) -> Vec<Shortfall> {
    let mild = coverage.mild.get(service.name).copied().unwrap_or(0);
    let mut counts = vec![
        Shortfall { kind: SeedKind::Unpinned, held: coverage.unpinned, needed: UNPINNED_SEEDS_MIN },
        Shortfall { kind: SeedKind::Mild, held: mild, needed: MILD_SEEDS_MIN },
    ];
    counts.extend(service.workloads.iter().map(|&name| Shortfall {
        kind: SeedKind::Workload(name),
        held: coverage.seeds_with(name),
        needed: WORKLOAD_SEEDS_MIN,
    }));
    counts.retain(|count| count.held < count.needed);
    counts
}

/// What has held so far, and what each service still lacks.
pub fn progress(coverage: &Coverage) -> String {
    let mut text = format!("{} of {UNPINNED_SEEDS_MIN} unpinned seeds have held", coverage.unpinned);
    for service in SERVICES {
        let own = shortfalls(service, coverage).into_iter().filter(|it| it.kind != SeedKind::Unpinned);
        let own = Vec::from_iter(own.map(|shortfall| shortfall.to_string()));
        let state = if own.is_empty() { "enough".to_owned() } else { own.join(", ") };
        text += &format!("\n  {}: {state}", service.name);
    }
    text
}

impl Search {
    /// `None` once every service has its seeds.
    pub fn next(coverage: &Coverage) -> Option<Search> {
        SERVICES.iter().find_map(|service| Search::next_for(service, coverage))
    }

    fn next_for(service: &Service, coverage: &Coverage) -> Option<Search> {
        let shortfalls = shortfalls(service, coverage);
        let first = shortfalls.first()?;
        let seeds = Some(first.lacking());
        Some(match first.kind {
            SeedKind::Unpinned => Search { seeds, ..Search::default() },
            SeedKind::Mild => Search { seeds, workloads: vec![service.workloads[0]], is_mild: true },
            // A service's workloads share a seed, and so the cost of its cluster.
            SeedKind::Workload(_) => Search {
                seeds: shortfalls.iter().map(Shortfall::lacking).min(),
                workloads: shortfalls.iter().filter_map(Shortfall::workload).collect(),
                is_mild: false,
            },
        })
    }

    pub fn is_pinned(&self) -> bool {
        self.is_mild || !self.workloads.is_empty()
    }

    /// The options of `sim cluster`. Pinned seeds stay small, and still draw their features and faults.
    pub fn options(&self) -> Vec<String> {
        let mut options = Vec::new();
        if let Some(seeds) = self.seeds {
            options.push(format!("--seeds={seeds}"));
        }
        if self.is_pinned() {
            options.push("--with=small".to_owned());
        }
        if self.is_mild {
            options.push("--with=mild".to_owned());
        }
        options.extend(self.workloads.iter().map(|name| format!("--service={name}")));
        options
    }
}

impl Shortfall {
    fn lacking(&self) -> u64 {
        self.needed - self.held
    }

    fn workload(&self) -> Option<&'static str> {
        match self.kind {
            SeedKind::Workload(name) => Some(name),
            SeedKind::Unpinned | SeedKind::Mild => None,
        }
    }
}

impl std::fmt::Display for Shortfall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of {} ", self.held, self.needed)?;
        match self.kind {
            SeedKind::Unpinned => write!(f, "unpinned"),
            SeedKind::Mild => write!(f, "mild"),
            SeedKind::Workload(name) => write!(f, "with `{name}`"),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unpinned_seeds_come_first_and_then_only_what_is_lacking() {
        let next =
            |coverage| Search::next(&serde_json::from_value(coverage).unwrap()).unwrap().options().join(" ");
        let workloads = json!({ "etcd": 100, "etcd-clients": 30, "abandoned-writes": 60 });
        assert_eq!(next(json!({ "unpinned": 390, "workloads": workloads })), "--seeds=10");
        assert_eq!(
            next(json!({ "unpinned": 400, "workloads": workloads, "mild": { "etcd": 7 } })),
            "--seeds=3 --with=small --with=mild --service=etcd"
        );
        assert_eq!(
            next(json!({ "unpinned": 400, "workloads": workloads, "mild": { "etcd": 10 } })),
            "--seeds=40 --with=small --service=etcd-clients --service=abandoned-writes"
        );
    }

    #[test]
    fn the_campaigns_end_when_no_service_lacks_a_seed() {
        let mut coverage = Coverage::default();
        for _ in 0..100 {
            let Some(search) = Search::next(&coverage) else { break };
            let seed = json!({ "services": search.workloads, "mild": search.is_mild, "marks": [] });
            let seeds = format!("{seed}\n").repeat(search.seeds.unwrap() as usize);
            let output = seeds + r#"{"missed_marks":[]}"#;
            coverage.add(&Coverage::read(&output, search.is_pinned()).unwrap());
        }
        assert_eq!(coverage.unpinned, UNPINNED_SEEDS_MIN);
        for service in SERVICES {
            assert_eq!(shortfalls(service, &coverage), [], "{}", service.name);
        }
    }
}
