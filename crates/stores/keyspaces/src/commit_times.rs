//! Decides whether this member commits so much more slowly than the others that it should not lead. It reads no clock.
//!
//! Leading is work, so a member may be slow only while it leads. These rules keep leadership from going round in circles:
//!   OutliersOnly  Only a member that is lastingly and far slower than most others is slow.
//!   MinorityOnly  A member does not ask to be avoided if half of the members then would be.
//!   Backoff       A member that turns slow again soon is avoided for longer.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use sim_hooks::planted;
use types::{ColdSort, NodeId};

/// A member is slow if at most `QUICK_SAMPLES_MAX` of its last `SAMPLES` were quick.
const SAMPLES: usize = 10;
const QUICK_SAMPLES_MAX: usize = 2;

/// A commit is slow if it takes this long, this part of an election timeout, and so many times as long as the others' median.
const SLOW_MIN: Duration = Duration::from_millis(100);
const COMMITS_PER_TIMEOUT: u32 = 10;
const OUTLIER_FACTOR: u32 = 4;

/// For how long a member is avoided after it was last slow.
const HOLD_MIN: Duration = Duration::from_secs(30);
const HOLD_MAX: Duration = Duration::from_secs(480);
const HOLD_FACTOR: u32 = 4;

/// What a member answers to a probe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommitReport {
    /// The median of its commit times.
    commit_micros: Option<u64>,
    is_avoided: bool,
}

types::wire_fields! { CommitReport { commit_micros, is_avoided } }

/// A member's commit time, which is far above the others'.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlowCommits {
    /// Most of its commits take at least this long.
    pub own: Duration,
    /// The median of the other members.
    pub usual: Duration,
}

#[derive(Debug)]
pub(crate) struct CommitTimes {
    me: NodeId,
    election_timeout: Duration,
    /// The newest last.
    samples: VecDeque<Duration>,
    others: BTreeMap<NodeId, Peer>,
    /// The latest one, which may be over.
    avoidance: Option<Avoidance>,
}

#[derive(Clone, Copy, Debug)]
struct Peer {
    commit_time: Option<Duration>,
    /// It outlasts probes that are not answered, as those of a slow member may not be.
    avoided_until: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Avoidance {
    since: Instant,
    until: Instant,
    hold: Duration,
}

impl CommitTimes {
    pub(crate) fn new(me: NodeId, election_timeout: Duration) -> CommitTimes {
        CommitTimes {
            me,
            election_timeout,
            samples: VecDeque::new(),
            others: BTreeMap::new(),
            avoidance: None,
        }
    }

    /// Takes in one round of probes, with what each other member answered. There is no `sample` if no quorum did.
    pub(crate) fn record(
        &mut self,
        sample: Option<Duration>,
        answers: &[(NodeId, Option<CommitReport>)],
        now: Instant,
    ) {
        self.samples.extend(sample);
        if sample.is_none() || self.samples.len() > SAMPLES {
            self.samples.pop_front();
        }
        let peer = |member: &NodeId, answer: Option<CommitReport>| Peer {
            commit_time: answer.and_then(|report| report.commit_micros).map(Duration::from_micros),
            avoided_until: match answer {
                Some(report) => report.is_avoided.then(|| now + HOLD_MIN),
                None => self.others.get(member).and_then(|peer| peer.avoided_until),
            },
        };
        self.others = answers.iter().map(|(member, answer)| (*member, peer(member, *answer))).collect();
        if self.slowness().is_some() {
            self.avoid(now);
        }
    }

    pub(crate) fn report(&self, now: Instant) -> CommitReport {
        let median = nth_shortest(self.samples.iter().copied().collect(), self.samples.len() / 2);
        CommitReport {
            commit_micros: median.map(|time| time.as_micros() as u64),
            is_avoided: self.is_avoided(self.me, now),
        }
    }

    /// `OutliersOnly`. A low percentile is held against the others' medians, so when all turn slow or quick together, each member sees
    /// itself as the last to slow down and the first to recover.
    pub(crate) fn slowness(&self) -> Option<SlowCommits> {
        let own = nth_shortest(self.samples.iter().copied().collect(), QUICK_SAMPLES_MAX)?;
        let others: Vec<_> = self.others.values().filter_map(|peer| peer.commit_time).collect();
        let middle = others.len() / 2;
        let usual = nth_shortest(others, middle)?;
        let is_long = own >= SLOW_MIN.max(self.election_timeout / COMMITS_PER_TIMEOUT);
        let is_outlier = own / OUTLIER_FACTOR >= usual;
        planted!(CommitTimesAreNotCompared => let is_outlier = true);
        (self.samples.len() == SAMPLES && is_long && is_outlier).then_some(SlowCommits { own, usual })
    }

    pub(crate) fn is_avoided(&self, member: NodeId, now: Instant) -> bool {
        let until = match member == self.me {
            true => self.avoidance.map(|avoidance| avoidance.until),
            false => self.others.get(&member).and_then(|peer| peer.avoided_until),
        };
        until.is_some_and(|until| now < until)
    }

    /// The members that should not lead. This one is listed only after the others have had `notice`, or they would hand its groups back.
    pub(crate) fn avoided(&self, notice: Duration, now: Instant) -> Vec<NodeId> {
        let me = self.avoidance.filter(|avoidance| now >= avoidance.since + notice).map(|_| self.me);
        self.others.keys().copied().chain(me).filter(|member| self.is_avoided(*member, now)).collect()
    }

    fn avoid(&mut self, now: Instant) {
        let is_minority = self.avoided(Duration::ZERO, now).len() < self.others.len() / 2;
        let (since, hold) = match self.avoidance {
            Some(Avoidance { since, until, hold }) if now < until => (since, hold),
            _ if !is_minority => return,
            Some(Avoidance { until, hold, .. }) if now < until + 2 * HOLD_MAX => {
                (now, HOLD_MAX.min(hold * HOLD_FACTOR))
            }
            _ => (now, HOLD_MIN),
        };
        self.avoidance = Some(Avoidance { since, until: now + hold, hold });
    }
}

/// `rank` counts from 0.
pub(crate) fn nth_shortest(mut times: Vec<Duration>, rank: usize) -> Option<Duration> {
    times.cold_sort();
    times.get(rank).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const MEMBERS: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];

    #[test]
    fn a_slow_member_hands_over_once_and_leads_again_when_it_has_been_quick_for_a_while() {
        assert_eq!(
            transfers(|second, member, _| if member == 0 && second < 100 { 300 } else { 2 }),
            [(11, 1), (131, 0)]
        );
    }

    #[test]
    fn nothing_moves_when_all_turn_slow_and_quick_together() {
        assert_eq!(transfers(|second, member, _| if (second + member) / 40 % 2 == 1 { 600 } else { 2 }), []);
    }

    #[test]
    fn nothing_moves_for_short_or_small_delays() {
        assert_eq!(transfers(|second, member, _| if member == 0 && second % 20 < 7 { 900 } else { 2 }), []);
        assert_eq!(transfers(|_, member, _| if member == 0 { 90 } else { 1 }), []);
    }

    #[test]
    fn nothing_moves_on_a_machine_that_delays_every_member_at_random() {
        let mut rng = types::Rng::new(1);
        assert_eq!(transfers(|_, _, _| rng.between(1, 800)), []);
    }

    #[test]
    fn leadership_comes_to_rest_if_whoever_leads_is_slow() {
        let transfers = transfers(|_, member, leader| if member == leader { 400 } else { 2 });
        let late = transfers.iter().filter(|(second, _)| *second >= 1800).count();
        assert!(!transfers.is_empty() && late <= 4, "{transfers:?}");
    }

    /// When and to whom a group that prefers member 0 moves within an hour. `commit_ms` takes the second, a member and the leader.
    fn transfers(mut commit_ms: impl FnMut(u64, u64, u64) -> u64) -> Vec<(u64, u64)> {
        let mut members = MEMBERS.map(|id| CommitTimes::new(id, SECOND));
        let mut now = Instant::now();
        let mut leader = MEMBERS[0];
        let mut transfers = Vec::new();
        for second in 0..3600 {
            now += SECOND;
            for id in MEMBERS {
                let others = members.iter().filter(|other| other.me != id);
                let answers: Vec<_> = others.map(|other| (other.me, Some(other.report(now)))).collect();
                let sample = Duration::from_millis(commit_ms(second, id.0, leader.0));
                members[id.0 as usize].record(Some(sample), &answers, now);
            }
            let avoided = members[leader.0 as usize].avoided(2 * SECOND, now);
            let best = MEMBERS.into_iter().find(|id| !avoided.contains(id)).unwrap();
            if std::mem::replace(&mut leader, best) != best {
                transfers.push((second, best.0));
            }
        }
        transfers
    }
}
