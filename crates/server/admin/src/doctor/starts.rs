//! Starts that followed no clean stop. A member that keeps crashing looks healthy whenever it is up.

use super::facts::{Facts, Finding, Member, State};

const ABOUT: &str = "starts";

const RECENT_SECONDS: f64 = 600.0;

/// One crash is an ordinary event that the cluster is built for. A second is a warning, and more are a crash loop.
const WARNING_COUNT: usize = 2;

pub fn findings(facts: &Facts) -> Vec<Finding> {
    facts.answering().filter_map(|(member, state)| finding(member, state)).collect()
}

fn finding(member: &Member, State { told, .. }: &State) -> Option<Finding> {
    // Both times are of the member's own clock.
    let now = told.clock_seconds?;
    let ages = told.unclean_starts.iter().map(|at| (now - at).abs()).filter(|age| *age < RECENT_SECONDS);
    let (count, latest) = (ages.clone().count(), ages.reduce(f64::min)?);
    let name = &member.name;
    if count < WARNING_COUNT {
        return Some(Finding::fine(
            ABOUT,
            format_args!("{name} started after a crash or a kill, {latest:.0} s ago"),
        ));
    }
    let what = format!(
        "{name} has started {count} times after a crash or a kill in ten minutes, last {latest:.0} s ago"
    );
    let next =
        "see why it ends: journalctl -u althing, and dmesg for the OOM killer; check its liveness probe";
    let judge = if count == WARNING_COUNT { Finding::risk } else { Finding::wrong };
    Some(judge(ABOUT, what, next).concerning_member(member))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::facts::Verdict;
    use crate::doctor::facts::testing::{change, healthy, says};

    #[test]
    fn a_crash_loop_is_wrong_and_one_crash_or_old_ones_are_not() {
        let judged = |ages: &[f64]| {
            Vec::from_iter(findings(&after(ages)).iter().map(|it| (it.verdict, it.severity.is_some())))
        };
        assert_eq!(judged(&[]), []);
        assert_eq!(judged(&[900.0, 800.0, 700.0]), []);
        assert_eq!(judged(&[700.0, 5.0]), [(Verdict::Fine, false)]);
        assert_eq!(judged(&[17.0, 5.0]), [(Verdict::Fine, true)]);
        says(
            &after(&[29.0, 17.0, 5.0]),
            "n2 has started 3 times after a crash or a kill in ten minutes, last 5 s ago",
        );
    }

    fn after(ages: &[f64]) -> Facts {
        let mut facts = healthy();
        change(&mut facts, 2, |state| state.told.unclean_starts = ages.iter().map(|age| -age).collect());
        facts
    }
}
