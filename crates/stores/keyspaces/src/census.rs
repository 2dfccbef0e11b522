//! What the members tell each other about their loads, disks and links, and what follows from that over time. It reads no clock.
//!
//! Like the status messages, these are hints: nothing that is stored or acknowledged depends on them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use catalog::{GroupId, ShardLoad};
use node::Traffic;
use types::NodeId;

/// Between two reports of a member.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);

/// A report is used for this many intervals or election timeouts, whichever are longer. A link counts as broken after as many.
const PATIENCE: u32 = 3;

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
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplicaLoad {
    pub(crate) group: GroupId,
    pub(crate) bytes: u64,
    pub(crate) requests: u64,
}

types::wire_fields! {
    Vitals { hears, broken_links, disk_room, replicas }
    ReplicaLoad { group, bytes, requests }
}

#[derive(Debug)]
pub(crate) struct Census {
    me: NodeId,
    patience: Duration,
    /// The last report of each member, this one included.
    reports: BTreeMap<NodeId, (Instant, Vitals)>,
    /// When each member was last heard by anybody that this one hears.
    heard_at: BTreeMap<NodeId, Instant>,
    /// The members that are up and have no link with this one, each with the time at which that began.
    unlinked_since: BTreeMap<NodeId, Instant>,
    updated_at: Option<Instant>,
    /// The last event after which the request rates are misleading for a window.
    disturbed_at: Option<Instant>,
}

impl Census {
    pub(crate) fn new(me: NodeId, election_timeout: Duration) -> Census {
        let (reports, heard_at, unlinked_since) = Default::default();
        let patience = PATIENCE * election_timeout.max(INTERVAL);
        Census { me, patience, reports, heard_at, unlinked_since, updated_at: None, disturbed_at: None }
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
        let was_paused = self.updated_at.replace(now).is_none_or(|before| now - before > self.patience);
        let is_blind = was_paused || 2 * counted().filter(|it| up.contains(it)).count() <= counted().count();
        let is_silent = |member: &NodeId| !is_blind && !up.contains(member) && !dead.contains(member);
        let heard_at =
            |member: &NodeId| self.heard_at.get(member).copied().filter(|_| is_silent(member)).unwrap_or(now);
        self.heard_at = members.iter().map(|member| (*member, heard_at(member))).collect();

        let is_linked = |member: &NodeId| {
            hears.contains(member)
                && self.report(*member, now).is_none_or(|report| report.hears.contains(&self.me))
        };
        let unlinked = members.iter().filter(|it| **it != self.me && up.contains(it) && !is_linked(it));
        self.unlinked_since =
            unlinked.map(|it| (*it, self.unlinked_since.get(it).copied().unwrap_or(now))).collect();
        self.reports.retain(|member, _| members.contains(member));
    }

    /// The members that nobody has heard for `limit`.
    pub(crate) fn silent_for(&self, limit: Duration) -> BTreeSet<NodeId> {
        let is_silent = |at: &Instant| self.updated_at.is_some_and(|now| now - *at >= limit);
        self.heard_at.iter().filter(|(_, at)| is_silent(at)).map(|(member, _)| *member).collect()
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
            }
            census.update(&MEMBERS, &[], second_hears.map(|_| NodeId(2)).as_slice(), *now);
        }
    }

    #[test]
    fn a_member_that_another_hears_has_a_broken_link_and_is_not_silent() {
        let (mut census, mut now) = (Census::new(NodeId(1), INTERVAL), Instant::now());
        run(&mut census, &mut now, 2, Some(&[1, 3]));
        assert_eq!(census.broken_links(NodeId(1), now), 0);
        run(&mut census, &mut now, 20, Some(&[1, 3]));
        assert_eq!((census.broken_links(NodeId(1), now), census.silent_for(INTERVAL)), (1, [].into()));
        run(&mut census, &mut now, 10, Some(&[1]));
        assert_eq!(
            (census.broken_links(NodeId(1), now), census.silent_for(10 * INTERVAL)),
            (0, [NodeId(3)].into())
        );
    }

    #[test]
    fn the_time_for_which_this_member_was_cut_off_or_paused_counts_against_nobody() {
        let (mut census, mut now) = (Census::new(NodeId(1), INTERVAL), Instant::now());
        run(&mut census, &mut now, 60, None);
        run(&mut census, &mut now, 2, Some(&[1]));
        assert_eq!(census.silent_for(3 * INTERVAL), [].into());
        now += 60 * INTERVAL;
        run(&mut census, &mut now, 2, Some(&[1]));
        assert_eq!(census.silent_for(3 * INTERVAL), [].into());
    }
}
