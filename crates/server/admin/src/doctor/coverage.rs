//! Says what was checked where nothing is wrong. A member reports only its problems, and silence alone would not show what it watches.

use api_types::member_status::MemberStatus;

use super::facts::{Facts, Finding, Verdict};

/// What the members have watched for. Those of 0.6.0 and earlier, which tell no settings, watch for less.
pub fn findings(facts: &Facts) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (member, state) in facts.answering() {
        for rare in &state.told.rare_failures {
            let finding =
                Finding::risk("requests", format_args!("{}: {}", member.name, rare.cause), &rare.advice);
            findings.push(finding.merged_as(&rare.advice).concerning_member(member));
        }
    }
    let told: Vec<_> = facts.answering().map(|(_, state)| &state.told).collect();
    let is_complete = !told.is_empty()
        && told.len() == facts.members.iter().flatten().count()
        && told.iter().all(|told| !told.settings.is_empty());
    if is_complete && findings.is_empty() && told.iter().all(|told| told.conditions.is_empty()) {
        findings.push(requests(&told));
    }
    if is_complete && told.iter().all(|told| told.restart_obstacles.is_empty()) {
        findings.push(restart(&told));
    }
    if is_complete && told.iter().all(|told| told.open_work.is_some()) {
        let mut work = told.iter().filter_map(|told| told.open_work.as_ref());
        findings.push(Finding::fine("work", api_types::work::oldest_wait(&mut work)));
    }
    // In a newer member, each obstacle is a condition.
    for (member, state) in facts.answering().filter(|(_, state)| state.told.settings.is_empty()) {
        findings.extend(state.told.restart_obstacles.iter().map(|obstacle| {
            let what = format!("{} could not start again: {obstacle}", member.name);
            Finding::wrong("restart", what, "make a backup, and mend that before the member stops")
                .concerning_member(member)
        }));
    }
    findings
}

fn requests(told: &[&MemberStatus]) -> Finding {
    let waits =
        told.iter().flat_map(|told| &told.symptoms).filter(|symptoms| symptoms.longest_wait_seconds > 0);
    let wait = waits.max_by_key(|symptoms| symptoms.longest_wait_seconds).map(|symptoms| {
        format!("; the longest recent wait was {} s, in {}", symptoms.longest_wait_seconds, symptoms.service)
    });
    Finding::fine(
        "requests",
        format_args!("none keep failing or waiting, on any port{}", wait.unwrap_or_default()),
    )
}

fn restart(told: &[&MemberStatus]) -> Finding {
    if told.iter().all(|told| told.rereads_configuration) {
        return Finding::fine("restart", "each member has its data, and accepts its configuration");
    }
    let what = "each member has its data, but not all can read their configuration again";
    Finding::unknown("restart", what, "althing serve --check, with a member's flags")
}

/// The last finding, if none of the `others` needs attention.
pub fn summary(others: &[Finding]) -> Option<Finding> {
    if others.iter().any(|finding| finding.severity.is_some()) {
        return None;
    }
    let unknown = others.iter().filter(|finding| finding.verdict == Verdict::Unknown).count();
    let knows_requests = others.iter().any(|finding| finding.about == "requests");
    let what = format!(
        "{} in {} checks; {unknown} could not be made",
        if knows_requests { "all clear" } else { "requests were not examined; nothing found" },
        others.len() - unknown
    );
    Some(Finding::fine("summary", what))
}

#[cfg(test)]
mod tests {
    use api_types::member_status::SharedSetting;
    use serving::health::Condition;

    use super::*;
    use crate::doctor::facts::testing::{change, healthy, says};

    #[test]
    fn all_clear_needs_every_members_word_and_no_warning() {
        let said = |facts: &Facts| summary(&crate::doctor::findings(facts)).map(|finding| finding.what);
        let mut facts = healthy();
        for id in 1..=3 {
            assert!(said(&facts).unwrap().starts_with("requests were not examined"));
            change(&mut facts, id, |state| state.told.settings = vec![SharedSetting::default()]);
        }
        assert!(said(&facts).unwrap().starts_with("all clear in"));
        change(&mut facts, 2, |state| {
            state.told.rare_failures = vec![Condition::warning("requests_rejected", "", "")]
        });
        assert_eq!(said(&facts), None);
    }

    #[test]
    fn the_obstacles_of_an_earlier_release_are_findings() {
        let mut facts = healthy();
        change(&mut facts, 2, |state| {
            state.told.restart_obstacles = vec!["its data directory is gone".to_owned()]
        });
        says(&facts, "restart: n2 could not start again: its data directory is gone");
    }
}
