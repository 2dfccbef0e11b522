//! Finds the kinds of request that keep failing, each with its commonest reason. It reads no clock.

use std::cmp::Reverse;

use serving::failures::{Reason, RequestKind};
use serving::health::{Condition, Report};
use sim_hooks::{planted, reached};
use types::ColdSort;

/// How many intervals are judged.
const WINDOW: usize = 30;

/// Failures last if they come in so many intervals. An election, or a typing mistake, is over sooner.
const LASTING_INTERVALS: usize = 4;

/// The same for a reason that healthy applications meet too, and for failures below [`PERCENT_MIN`].
const LONG_LASTING_INTERVALS: usize = 8;

/// Failures have ended after twice their usual gap, and so many intervals.
const QUIET_INTERVALS: usize = 2;

/// The shares of failures that make a warning, and an outage.
const PERCENT_MIN: u64 = 5;
const PERCENT_CRITICAL: u64 = 90;

/// The status names at most so many kinds of request in each list.
const LISTED_MAX: usize = 8;

/// What keeps failing.
#[derive(Debug, Default)]
pub struct Verdict {
    pub conditions: Vec<Condition>,
    /// Failures that are too small a share to be a condition.
    pub rare: Vec<Condition>,
}

/// The failures of one kind of request for one reason, since the first in the window.
struct Streak<'a> {
    kind: &'a RequestKind,
    reason: Reason,
    failed: u64,
    all: Option<u64>,
    /// Those that had a failure.
    intervals: usize,
}

/// `history` has the reports at the ends of consecutive intervals.
pub fn judge(history: &[Report]) -> Verdict {
    planted!(FailuresAreNotReported => return Verdict::default());
    let recent = &history[history.len().saturating_sub(WINDOW + 1)..];
    let keys = recent.last().into_iter().flat_map(|report| report.failures.keys());
    let mut streaks: Vec<_> = keys.filter_map(|key| Streak::find(key, recent)).collect();
    streaks.cold_sort_by_key(|streak| Reverse((streak.percent(), streak.failed)));
    let mut verdict = Verdict::default();
    let mut listed: Vec<&Streak<'_>> = Vec::new();
    for streak in &streaks {
        let is_long = streak.intervals >= LONG_LASTING_INTERVALS;
        let list = match streak.reason.usual_percent {
            Some(usual) if is_long && streak.percent() >= usual => &mut verdict.conditions,
            None if streak.percent() >= PERCENT_MIN => &mut verdict.conditions,
            None if is_long => &mut verdict.rare,
            _ => continue,
        };
        if list.len() < LISTED_MAX && !listed.iter().any(|worse| worse.covers(streak)) {
            reached!("one kind of request keeps failing");
            list.push(streak.condition());
            listed.push(streak);
        }
    }
    verdict
}

impl<'a> Streak<'a> {
    /// `None` unless the failures have lasted, and go on.
    fn find(key: &'a (RequestKind, Reason), recent: &[Report]) -> Option<Streak<'a>> {
        let steps: Vec<_> = recent.windows(2).map(|ends| increase(key, &ends[0], &ends[1])).collect();
        let steps = &steps[steps.iter().position(|(failed, _)| *failed > 0)?..];
        let intervals = steps.iter().filter(|(failed, _)| *failed > 0).count();
        if intervals < LASTING_INTERVALS {
            return None;
        }
        let quiet = steps.iter().rev().take_while(|(failed, _)| *failed == 0).count();
        let gaps = steps.len() - quiet - intervals;
        (quiet < QUIET_INTERVALS + (2 * gaps).div_ceil(intervals - 1)).then(|| Streak {
            kind: &key.0,
            reason: key.1,
            failed: steps.iter().map(|(failed, _)| failed).sum(),
            all: steps.iter().map(|(_, all)| *all).sum(),
            intervals,
        })
    }

    fn percent(&self) -> u64 {
        self.all.map_or(100, |all| 100 * self.failed / all)
    }

    /// One reason is enough for a kind of request, and one kind for a reason in a keyspace.
    fn covers(&self, other: &Streak<'_>) -> bool {
        self.kind == other.kind
            || (self.reason.error == other.reason.error
                && self.kind.keyspace == other.kind.keyspace
                && self.kind.route == other.kind.route)
    }

    fn condition(&self) -> Condition {
        let Streak { kind: RequestKind { name, keyspace, route }, reason, failed, .. } = self;
        let among = self.all.map_or_else(|| "recent".to_owned(), |all| format!("of the last {all}"));
        let place = keyspace.as_ref().map(|keyspace| format!(" in keyspace {keyspace}")).unwrap_or_default();
        let cause = format!("{failed} {among} {name}{place} failed: {}", reason.error);
        let condition = if reason.is_rejection {
            Condition::warning("requests_rejected", cause, reason.advice)
        } else if self.all.is_some() && self.percent() >= PERCENT_CRITICAL {
            Condition::critical("operation_failing", cause, reason.advice)
        } else {
            Condition::warning("operation_failing", cause, reason.advice)
        };
        let condition = Condition { keyspace: keyspace.clone(), route: route.clone(), ..condition };
        let Some(route) = route else { return condition };
        let unnamed = format!("{failed} {among} requests to a route failed: {}", reason.error);
        condition.for_readers("routes", route, unnamed)
    }
}

/// The failures in one interval, and all requests if they are counted. A report has totals only once there is a failure, so the
/// successes in the interval of the first failure are left out.
fn increase(key: &(RequestKind, Reason), before: &Report, after: &Report) -> (u64, Option<u64>) {
    let Some(after) = after.failures.get(key) else { return (0, Some(0)) };
    let before = before.failures.get(key);
    let failed = after.failed.saturating_sub(before.map_or(0, |before| before.failed));
    let since = |all: u64| before.and_then(|before| all.checked_sub(before.all?)).unwrap_or(0).max(failed);
    (failed, after.all.map(since))
}

#[cfg(test)]
mod tests {
    use serving::failures::Tally;

    use super::*;

    const COMPACTED: Reason = Reason::mistake("compacted");

    #[test]
    fn failures_are_a_condition_while_they_last_and_are_common() {
        for (pattern, requests, conditions, rare) in [
            ("xxx", 1, 0, 0),
            ("xxxx", 1, 1, 0),
            ("xxxx.", 1, 1, 0),
            ("xxxx..", 1, 0, 0),
            ("x....x....x....x.....", 0, 1, 0),
            ("x....x....x....x..........", 0, 0, 0),
            ("xxxx", 20, 1, 0),
            ("xxxx", 1000, 0, 0),
            ("xxxxxxxx", 1000, 0, 1),
        ] {
            let verdict = judge(&history(pattern, requests, &[("reads", COMPACTED)]));
            assert_eq!(
                (verdict.conditions.len(), verdict.rare.len()),
                (conditions, rare),
                "{pattern} {requests}"
            );
        }
    }

    #[test]
    fn a_usual_answer_counts_only_above_its_share_and_after_longer() {
        let count = |pattern, requests| {
            let verdict = judge(&history(pattern, requests, &[("requests", COMPACTED.usual_below(50))]));
            verdict.conditions.len() + verdict.rare.len()
        };
        assert_eq!([count("xxxx", 1), count("xxxxxxxx", 3), count("xxxxxxxx", 2)], [0, 0, 1]);
    }

    #[test]
    fn a_reason_is_named_once_however_many_operations_it_fails() {
        let full = Reason::outage("OOM");
        let verdict = judge(&history("xxxx", 1, &[("adds", full), ("reads", COMPACTED), ("sets", full)]));
        let said: Vec<_> =
            verdict.conditions.iter().map(|it| format!("{}: {}", it.severity.word(), it.cause)).collect();
        assert_eq!(
            said,
            [
                "critical: 4 of the last 4 adds failed: OOM",
                "warning: 4 of the last 4 reads failed: compacted"
            ]
        );
    }

    /// Each `x` is an interval with one failure among `requests`, and each `.` one without.
    fn history(pattern: &str, requests: u64, kinds: &[(&str, Reason)]) -> Vec<Report> {
        let report = |end: usize| {
            let tally = Tally {
                failed: pattern[..end].matches('x').count() as u64,
                all: Some(requests * end as u64),
            };
            let failures = kinds.iter().map(|(name, reason)| ((RequestKind::named(*name), *reason), tally));
            Report { failures: failures.collect(), ..Report::default() }
        };
        (0..=pattern.len()).map(report).collect()
    }
}
