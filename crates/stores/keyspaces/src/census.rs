//! What the members tell each other about their loads, room, replicas and links, and what follows from that over time. It reads no clock.
//!
//! Like the status messages, these are hints: nothing that is stored or acknowledged depends on them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use keyspace_catalog::{GroupId, Memory, Replica, ReplicaFault, ShardLoad};
use node::Traffic;
use types::NodeId;

use crate::commit_times::CommitTimes;
use crate::downtime::Downtime;

/// Between two reports of a member.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);

/// A report is used for this many intervals or election timeouts, whichever are longer. A link counts as broken after as many.
const PATIENCE: u32 = 3;

/// Probes wait behind the log, so they may be this many times as late as reports.
const PROBE_PATIENCE: u32 = 3;

/// Probes are most of what an idle member sends, so only every third report has one.
const PROBE_INTERVAL: Duration = Duration::from_millis(2500);

/// When a replica that served fewer requests per second goes away, the rates stay good enough.
const NEGLIGIBLE_REQUESTS: u64 = 5;

/// What one member reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Vitals {
    /// The other members whose status messages it gets.
    pub(crate) hears: Vec<NodeId>,
    /// How many of the members that are up it has had no link with for a while.
    pub(crate) broken_links: u32,
    pub(crate) disk_room: Option<u64>,
    /// Ascending by group.
    pub(crate) replicas: Vec<ReplicaLoad>,
    pub(crate) fitness: Fitness,
}

/// What a member can take, and how well its parts work.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fitness {
    pub(crate) memory: Option<Memory>,
    /// The groups of its replicas that live in memory.
    pub(crate) in_memory: Vec<GroupId>,
    pub(crate) faults: Vec<FaultReport>,
    pub(crate) sync_micros: Option<u64>,
    /// Whether its disk is slow, short or hung, or lately was.
    pub(crate) is_avoided: bool,
    /// Whether its disk has been slow for `--replace-dead-after`.
    pub(crate) stays_slow: bool,
    /// The members whose large packets it does not get.
    pub(crate) misses_probes_of: Vec<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FaultReport {
    pub(crate) group: GroupId,
    pub(crate) replica: Replica,
    pub(crate) fault: ReplicaFault,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplicaLoad {
    pub(crate) group: GroupId,
    pub(crate) bytes: u64,
    pub(crate) requests: u64,
}

types::wire_fields! {
    Vitals { hears, broken_links, disk_room, replicas, fitness }
    ReplicaLoad { group, bytes, requests }
    Fitness { memory, in_memory, faults, sync_micros, is_avoided, stays_slow, misses_probes_of }
    FaultReport { group, replica, fault }
}

#[derive(Debug)]
pub(crate) struct Census {
    me: NodeId,
    patience: Duration,
    /// The last report of each member, this one included.
    reports: BTreeMap<NodeId, (Instant, Vitals)>,
    replace_dead_after: Option<Duration>,
    /// How long each member has not been heard by anybody that this one hears.
    silences: BTreeMap<NodeId, Downtime>,
    /// The members that are up and have no link with this one, each with the time at which that began.
    unlinked_since: BTreeMap<NodeId, Instant>,
    /// For each member whose probes are expected: when the last came, or since when they are expected.
    probed_at: BTreeMap<NodeId, Instant>,
    /// When this member last sent its own probes.
    probes_sent_at: Option<Instant>,
    updated_at: Option<Instant>,
    /// The last event after which the request rates are misleading for a window.
    disturbed_at: Option<Instant>,
    pub(crate) commit_times: CommitTimes,
}

impl Census {
    pub(crate) fn new(
        me: NodeId,
        election_timeout: Duration,
        replace_dead_after: Option<Duration>,
    ) -> Census {
        Census {
            me,
            patience: PATIENCE * election_timeout.max(INTERVAL),
            reports: BTreeMap::new(),
            replace_dead_after,
            silences: BTreeMap::new(),
            unlinked_since: BTreeMap::new(),
            probed_at: BTreeMap::new(),
            probes_sent_at: None,
            updated_at: None,
            disturbed_at: None,
            commit_times: CommitTimes::new(me, election_timeout),
        }
    }

    pub(crate) fn record(&mut self, from: NodeId, vitals: Vitals, now: Instant) {
        let is_kept = |old: &ReplicaLoad| {
            old.requests < NEGLIGIBLE_REQUESTS
                || vitals.replicas.binary_search_by_key(&old.group, |new| new.group).is_ok()
        };
        if !self.report(from, now).is_some_and(|old| old.replicas.iter().all(is_kept)) {
            self.disturb(now);
        }
        self.reports.insert(from, (now, vitals));
    }

    /// Whether this member is to send its probes now.
    pub(crate) fn poll_probe(&mut self, now: Instant) -> bool {
        let is_due = self.probes_sent_at.is_none_or(|at| now - at >= PROBE_INTERVAL);
        if is_due {
            self.probes_sent_at = Some(now);
        }
        is_due
    }

    pub(crate) fn record_probe(&mut self, from: NodeId, now: Instant) {
        self.probed_at.insert(from, now);
    }

    /// The members whose reports arrive, and whose large probes do not.
    pub(crate) fn missed_probes(&self, now: Instant) -> Vec<NodeId> {
        let missed = self.probed_at.iter().filter(|(_, at)| now - **at >= PROBE_PATIENCE * self.patience);
        missed.map(|(member, _)| *member).filter(|member| self.report(*member, now).is_some()).collect()
    }

    pub(crate) fn disturb(&mut self, now: Instant) {
        self.disturbed_at = Some(now);
    }

    /// Takes in which of the `members` this one `hears`. The silence of the `dead` is not timed, so one that returns starts afresh.
    pub(crate) fn update(&mut self, members: &[NodeId], dead: &[NodeId], hears: &[NodeId], now: Instant) {
        let indirect =
            hears.iter().filter_map(|member| self.report(*member, now)).flat_map(|report| &report.hears);
        let up: BTreeSet<NodeId> = indirect.chain(hears).copied().chain([self.me]).collect();
        let counted = || members.iter().filter(|member| !dead.contains(member));
        // A member that was paused or cut off cannot tell how long the others have been silent.
        let elapsed = self.updated_at.replace(now).map_or(Duration::MAX, |before| now - before);
        let was_paused = elapsed > self.patience;
        let is_blind = was_paused || 2 * counted().filter(|it| up.contains(it)).count() <= counted().count();
        let observed = |member: &NodeId| {
            let mut silence =
                self.silences.get(member).copied().unwrap_or(Downtime::new(self.replace_dead_after));
            silence.observe(!up.contains(member), elapsed);
            (*member, silence)
        };
        self.silences = counted().filter(|_| !is_blind).map(observed).collect();

        let probing = hears.iter().filter(|member| !was_paused && self.fitness(**member, now).is_some());
        self.probed_at = probing.map(|it| (*it, self.probed_at.get(it).copied().unwrap_or(now))).collect();
        let missed = self.missed_probes(now);
        let is_linked = |member: &NodeId| {
            hears.contains(member)
                && !missed.contains(member)
                && self.fitness(*member, now).is_none_or(|it| !it.misses_probes_of.contains(&self.me))
                && self.report(*member, now).is_none_or(|report| report.hears.contains(&self.me))
        };
        let unlinked = members.iter().filter(|it| **it != self.me && up.contains(it) && !is_linked(it));
        self.unlinked_since =
            unlinked.map(|it| (*it, self.unlinked_since.get(it).copied().unwrap_or(now))).collect();
        self.reports.retain(|member, _| members.contains(member));
    }

    /// The members that nobody has heard for `--replace-dead-after`, but for short returns.
    pub(crate) fn overdue(&self) -> BTreeSet<NodeId> {
        self.silences.iter().filter(|(_, silence)| silence.is_overdue()).map(|(member, _)| *member).collect()
    }

    pub(crate) fn fitness(&self, member: NodeId, now: Instant) -> Option<&Fitness> {
        Some(&self.report(member, now)?.fitness)
    }

    pub(crate) fn sync_times_of_others(&self, now: Instant) -> Vec<Duration> {
        let others = self.reports.keys().filter(|member| **member != self.me);
        others
            .filter_map(|member| self.fitness(*member, now)?.sync_micros)
            .map(Duration::from_micros)
            .collect()
    }

    /// How many of the members that are up `member` has no link with.
    pub(crate) fn broken_links(&self, member: NodeId, now: Instant) -> usize {
        match member == self.me {
            true => self.unlinked_since.values().filter(|since| now - **since >= self.patience).count(),
            false => self.report(member, now).map_or(0, |report| report.broken_links as usize),
        }
    }

    /// Each group's size at its largest replica, and its requests at all of them.
    pub(crate) fn loads(&self, now: Instant) -> BTreeMap<GroupId, ShardLoad> {
        let mut loads = BTreeMap::<_, ShardLoad>::new();
        for replica in
            self.reports.keys().filter_map(|member| self.report(*member, now)).flat_map(|it| &it.replicas)
        {
            let load = loads.entry(replica.group).or_default();
            (load.bytes, load.requests) =
                (load.bytes.max(replica.bytes), load.requests.saturating_add(replica.requests));
        }
        loads
    }

    pub(crate) fn are_rates_settled(&self, now: Instant) -> bool {
        self.disturbed_at.is_some_and(|at| now - at >= Traffic::WINDOW + 2 * INTERVAL)
    }

    /// A member's report, unless it is old.
    pub(crate) fn report(&self, member: NodeId, now: Instant) -> Option<&Vitals> {
        self.reports.get(&member).filter(|(at, _)| now - *at < self.patience).map(|(_, vitals)| vitals)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    /// Member 1 hears member 2, if that reports whom it hears.
    fn run(census: &mut Census, now: &mut Instant, seconds: u32, second_hears: Option<&[u64]>) {
        for _ in 0..seconds {
            *now += INTERVAL;
            if let Some(hears) = second_hears {
                census.record(
                    NodeId(2),
                    Vitals { hears: hears.iter().copied().map(NodeId).collect(), ..Vitals::default() },
                    *now,
                );
                census.record_probe(NodeId(2), *now);
            }
            census.update(&MEMBERS, &[], second_hears.map(|_| NodeId(2)).as_slice(), *now);
        }
    }

    #[test]
    fn a_member_that_another_hears_has_a_broken_link_and_is_not_silent() {
        let (mut census, mut now) = (Census::new(NodeId(1), INTERVAL, Some(10 * INTERVAL)), Instant::now());
        run(&mut census, &mut now, 2, Some(&[1, 3]));
        assert_eq!(census.broken_links(NodeId(1), now), 0);
        run(&mut census, &mut now, 20, Some(&[1, 3]));
        assert_eq!((census.broken_links(NodeId(1), now), census.overdue()), (1, [].into()));
        run(&mut census, &mut now, 10, Some(&[1]));
        assert_eq!((census.broken_links(NodeId(1), now), census.overdue()), (0, [NodeId(3)].into()));
    }

    #[test]
    fn a_link_that_carries_reports_and_no_large_probes_is_broken() {
        let (mut census, mut now) = (Census::new(NodeId(1), INTERVAL, None), Instant::now());
        for (is_arriving, broken) in [(false, 1), (true, 0)] {
            for _ in 0..15 {
                now += INTERVAL;
                let vitals = Vitals { hears: vec![NodeId(1)], ..Vitals::default() };
                census.record(NodeId(2), vitals, now);
                if is_arriving {
                    census.record_probe(NodeId(2), now);
                }
                census.update(&MEMBERS[..2], &[], &[NodeId(2)], now);
            }
            assert_eq!([census.missed_probes(now).len(), census.broken_links(NodeId(1), now)], [broken; 2]);
        }
    }

    #[test]
    fn a_member_that_keeps_coming_back_for_a_moment_is_overdue() {
        let (mut census, mut now) = (Census::new(NodeId(1), INTERVAL, Some(30 * INTERVAL)), Instant::now());
        for _ in 0..8 {
            assert_eq!(census.overdue(), [].into());
            run(&mut census, &mut now, 5, Some(&[1, 3]));
            run(&mut census, &mut now, 4, Some(&[1]));
        }
        assert_eq!(census.overdue(), [NodeId(3)].into());
    }

    #[test]
    fn the_time_for_which_this_member_was_cut_off_or_paused_counts_against_nobody() {
        let (mut census, mut now) = (Census::new(NodeId(1), INTERVAL, Some(3 * INTERVAL)), Instant::now());
        run(&mut census, &mut now, 60, None);
        run(&mut census, &mut now, 2, Some(&[1]));
        assert_eq!(census.overdue(), [].into());
        now += 60 * INTERVAL;
        run(&mut census, &mut now, 2, Some(&[1]));
        assert_eq!(census.overdue(), [].into());
    }
}
