//! Broken links between members that are up, and whatever keeps the cluster from healing itself.

use super::facts::{Facts, Finding};
use super::problems::LINKS_BROKEN;

/// The others may not have noticed yet that a younger member is back.
const UPTIME_MIN_SECONDS: u64 = 10;

pub fn findings(facts: &Facts) -> Vec<Finding> {
    broken_links(facts).into_iter().chain(automation(facts)).collect()
}

fn broken_links(facts: &Facts) -> Vec<Finding> {
    let members: Vec<_> =
        facts.answering().filter(|(_, state)| state.told.uptime_seconds >= UPTIME_MIN_SECONDS).collect();
    let mut findings = Vec::new();
    for (position, (one, of_one)) in members.iter().enumerate() {
        for (other, of_other) in &members[position + 1..] {
            let [forward, back] = [(of_one, other), (of_other, one)]
                .map(|(from, to)| from.told.silent_members.contains(&format!("{:x}", to.id)));
            let (one, other) = (&one.name, &other.name);
            let what = match (forward, back) {
                (true, true) => format!("the link between {one} and {other} is broken, although both are up"),
                (true, false) => format!("the link from {one} to {other} is broken, although both are up"),
                (false, true) => format!("the link from {other} to {one} is broken, although both are up"),
                (false, false) => continue,
            };
            findings.push(
                Finding::wrong(
                    "network",
                    what,
                    "check the routes, firewalls and certificates between their peer ports",
                )
                .merged_as(LINKS_BROKEN),
            );
        }
    }
    findings
}

/// Says nothing while it is on and free to act, or has nothing to look after.
fn automation(facts: &Facts) -> Option<Finding> {
    const ABOUT: &str = "automation";
    let placement = facts.placement.as_ref().filter(|placement| !placement.shards.is_empty())?;
    let automation = placement.automation.as_ref()?;
    Some(match (automation.state.as_str(), &automation.held_off_by) {
        ("on", None) => return None,
        ("on", Some(outage)) => Finding::wrong(
            ABOUT,
            format_args!("no member is replaced, because {outage}"),
            "start the members; if they are lost for good, use althing members drain or remove",
        )
        .follows_unreachable(),
        (state, _) => Finding::fine(
            ABOUT,
            format_args!("it is {state}, so no dead member is replaced: althing automation on"),
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::facts::testing::{change, healthy, says, silence};

    #[test]
    fn a_link_is_named_only_if_both_of_its_ends_are_up() {
        let mut facts = healthy();
        (1..=3).for_each(|id| change(&mut facts, id, |state| state.told.uptime_seconds = 60));
        change(&mut facts, 3, |state| state.told.silent_members = vec!["1".to_owned()]);
        says(&facts, "the link from n3 to n1 is broken");
        change(&mut facts, 1, |state| state.told.silent_members = vec!["3".to_owned()]);
        says(&facts, "the link between n1 and n3 is broken");
        silence(&mut facts, 3, "refused");
        assert_eq!(findings(&facts), []);
    }
}
