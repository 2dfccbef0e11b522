//! Broken links between members that are up, and whatever keeps the cluster from healing itself.

use std::collections::BTreeMap;

use api_types::placement::Placement;

use super::facts::{Facts, Finding};
use super::problems::LINKS_BROKEN;

/// The others may not have noticed yet that a younger member is back.
const UPTIME_MIN_SECONDS: u64 = 10;

pub fn findings(facts: &Facts) -> Vec<Finding> {
    let of_room = facts.placement.iter().flat_map(|it| waiting_repairs(it).into_iter().chain(misfits(it)));
    broken_links(facts).into_iter().chain(automation(facts)).chain(of_room).collect()
}

const MAKE_ROOM: &str = "add a member, give the members more, or delete data";

fn waiting_repairs(placement: &Placement) -> Vec<Finding> {
    let mut counts = BTreeMap::<_, usize>::new();
    placement.waiting.iter().for_each(|it| *counts.entry((&it.keyspace, &it.lack)).or_default() += 1);
    let finding = |((keyspace, lack), count): ((&String, &String), usize)| {
        let what = format!(
            "{keyspace}: the repair of {count} of its shards waits, because no member has the {lack} for it"
        );
        Finding::wrong("placement", what, MAKE_ROOM).concerning("keyspace", keyspace)
    };
    counts.into_iter().map(finding).collect()
}

/// Nothing while a repair waits, which says more.
fn misfits(placement: &Placement) -> Vec<Finding> {
    let mut losses = BTreeMap::<_, Vec<String>>::new();
    for misfit in placement.misfits.iter().filter(|_| placement.waiting.is_empty()) {
        let zone = misfit.zone.as_ref().map(|zone| format!("zone {zone}"));
        let lost = zone.or_else(|| Some(misfit.members.first()?.label().to_owned()));
        losses.entry((&misfit.keyspace, &misfit.lack)).or_default().extend(lost);
    }
    let finding = |((keyspace, lack), lost): ((&String, &String), Vec<String>)| {
        let what = format!(
            "{keyspace}: if {} is lost, the others lack the {lack} to replace its replicas",
            lost.join(" or ")
        );
        Finding::risk("placement", what, MAKE_ROOM).concerning("keyspace", keyspace)
    };
    losses.into_iter().map(finding).collect()
}

fn broken_links(facts: &Facts) -> Vec<Finding> {
    let members: Vec<_> =
        facts.answering().filter(|(_, state)| state.told.uptime_seconds >= UPTIME_MIN_SECONDS).collect();
    let mut findings = Vec::new();
    for (position, (one, of_one)) in members.iter().enumerate() {
        for (other, of_other) in &members[position + 1..] {
            let [forward, back] = [(of_one, other), (of_other, one)]
                .map(|(from, to)| from.told.silent_members.contains(&format!("{:x}", to.id)));
            let drops_large_packets = [(of_one, other), (of_other, one)]
                .iter()
                .any(|(at, from)| at.told.large_packets_lost_from.contains(&format!("{:x}", from.id)));
            let (one, other) = (&one.name, &other.name);
            if drops_large_packets {
                let what = format!("the link between {one} and {other} drops large packets");
                let next = "compare the MTUs along its path; ping -M do -s 1472 must pass between them";
                findings.push(Finding::wrong("network", what, next).merged_as(LINKS_BROKEN));
                continue;
            }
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
    fn a_loss_that_would_not_fit_is_a_warning_and_a_repair_that_does_not_is_wrong() {
        use api_types::placement::{MemberName, Misfit, WaitingRepair};
        let (keyspace, lack) = ("shop".to_owned(), "memory".to_owned());
        let misfit = |zone: Option<&str>| Misfit {
            members: vec![MemberName { id: "1".to_owned(), name: "n1".to_owned() }],
            zone: zone.map(str::to_owned),
            keyspace: keyspace.clone(),
            lack: lack.clone(),
        };
        let mut placement =
            Placement { misfits: vec![misfit(None), misfit(Some("a"))], ..Placement::default() };
        let [risk] = &findings(&Facts { placement: Some(placement.clone()), ..healthy() })[..] else {
            panic!()
        };
        assert_eq!(
            risk.what,
            "shop: if n1 or zone a is lost, the others lack the memory to replace its replicas"
        );
        assert_eq!((risk.verdict.word(), risk.severity.is_some()), ("ok", true));
        placement.waiting = vec![WaitingRepair { keyspace, shard: 0, reason: String::new(), lack }; 2];
        says(&Facts { placement: Some(placement), ..healthy() }, "shop: the repair of 2 of its shards waits");
    }

    #[test]
    fn a_link_is_named_only_if_both_of_its_ends_are_up() {
        let mut facts = healthy();
        (1..=3).for_each(|id| change(&mut facts, id, |state| state.told.uptime_seconds = 60));
        change(&mut facts, 3, |state| state.told.silent_members = vec!["1".to_owned()]);
        says(&facts, "the link from n3 to n1 is broken");
        change(&mut facts, 1, |state| state.told.silent_members = vec!["3".to_owned()]);
        says(&facts, "the link between n1 and n3 is broken");
        change(&mut facts, 1, |state| state.told.large_packets_lost_from = vec!["3".to_owned()]);
        says(&facts, "the link between n1 and n3 drops large packets");
        silence(&mut facts, 3, "refused");
        assert_eq!(findings(&facts), []);
    }
}
