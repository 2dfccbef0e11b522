//! Compares the members' settings and ports. Members of 0.6.0 and earlier tell no settings, and are left out.

use std::collections::{BTreeMap, BTreeSet};

use api_types::member_status::MemberStatus;

use super::facts::{Facts, Finding, Member};

const ABOUT: &str = "settings";

/// The number of each of a member's ports, by its name in `--listen`.
type Ports<'a> = BTreeMap<&'a str, i32>;

pub fn findings(facts: &Facts) -> Vec<Finding> {
    let members: Vec<_> = facts
        .answering()
        .map(|(member, state)| (member, &state.told))
        .filter(|(_, told)| !told.settings.is_empty())
        .collect();
    if members.len() < 2 {
        return Vec::new();
    }
    let mut findings = differing_flags(&members);
    for (member, told) in &members {
        let others = || members.iter().filter(|(other, _)| other.id != member.id).map(|(_, told)| *told);
        let listened: Vec<_> = others().map(listened_ports).collect();
        let advertised: Vec<_> = others().map(advertised_ports).collect();
        let found = mixed_up(member, &listened_ports(told), &listened)
            .or_else(|| mixed_up(member, &advertised_ports(told), &advertised))
            .or_else(|| missing(member, &listened_ports(told), &listened));
        findings.extend(found.map(|finding| finding.concerning_member(member)));
    }
    if findings.is_empty() {
        let what = format!(
            "{} members agree on {} flags, and none has mixed up --listen",
            members.len(),
            members[0].1.settings.len()
        );
        findings.push(Finding::fine(ABOUT, what));
    }
    findings
}

fn differing_flags(members: &[(&Member, &MemberStatus)]) -> Vec<Finding> {
    let mut flags = BTreeMap::<_, BTreeMap<&str, BTreeSet<&str>>>::new();
    for (member, told) in members {
        for setting in &told.settings {
            let values = flags.entry((&setting.name, setting.must_agree)).or_default();
            values.entry(&setting.value).or_default().insert(&member.name);
        }
    }
    let mut findings = Vec::new();
    for ((name, must_agree), values) in flags.into_iter().filter(|(_, values)| values.len() > 1) {
        let values: Vec<_> = values
            .into_iter()
            .map(|(value, names)| format!("{value} on {}", Vec::from_iter(names).join(", ")))
            .collect();
        let what = format!("--{name} differs: {}", values.join("; "));
        let next = "give all members the same value, and restart those that change, one at a time";
        findings.push(if must_agree {
            Finding::wrong(ABOUT, what, next)
        } else {
            Finding::risk(ABOUT, what, next)
        });
    }
    findings
}

fn listened_ports(told: &MemberStatus) -> Ports<'_> {
    told.listened_ports.iter().map(|(name, port)| (name.as_str(), i32::from(*port))).collect()
}

fn advertised_ports(told: &MemberStatus) -> Ports<'_> {
    let ports = told.advertised_ports.iter().flatten();
    ports
        .filter_map(|port| Some((port.name.as_str(), port.address.rsplit_once(':')?.1.parse().ok()?)))
        .collect()
}

/// Members on one machine have different port numbers, so for them the distance between two ports is compared.
fn mixed_up(member: &Member, own: &Ports<'_>, others: &[Ports<'_>]) -> Option<Finding> {
    let most = |holds: &dyn Fn(&Ports<'_>) -> bool| {
        2 * others.iter().filter(|ports| holds(ports)).count() > others.len()
    };
    let names: BTreeSet<&str> = others.iter().flat_map(|ports| ports.keys().copied()).collect();
    for (&name, &port) in own.iter().filter(|(_, port)| **port != 0) {
        // Two names can share a number on different addresses.
        for &expected in names.iter().filter(|other| own.get(**other) != Some(&port)) {
            let distance = |ports: &Ports<'_>| Some(ports.get(name)? - ports.get(expected)?);
            let is_reversed = |own: i32| others.len() > 1 && most(&|ports| distance(ports) == Some(-own));
            if most(&|ports| ports.get(expected) == Some(&port)) || distance(own).is_some_and(is_reversed) {
                let what = format!(
                    "{} serves {name} on port {port}, where the other members' ports lead clients to expect {expected}",
                    member.name
                );
                let next = "correct its --listen and --advertise; then look for data that went to the wrong keyspace";
                return Some(Finding::wrong(ABOUT, what, next));
            }
        }
    }
    None
}

/// A port that all others have, and that this member lacks or has under another number. Either may be meant.
fn missing(member: &Member, own: &Ports<'_>, others: &[Ports<'_>]) -> Option<Finding> {
    let [first, _, ..] = others else { return None };
    let what = first.iter().find_map(|(&name, port)| match own.get(name) {
        None if others.iter().all(|ports| ports.contains_key(name)) => {
            Some(format!("{} has no port for {name}, unlike all other members", member.name))
        }
        Some(number) if number != port && others.iter().all(|ports| ports.get(name) == Some(port)) => {
            Some(format!("{} serves {name} on port {number}, and all other members on {port}", member.name))
        }
        _ => None,
    })?;
    Some(Finding::risk(ABOUT, what, "unless that is meant, correct its --listen"))
}

#[cfg(test)]
mod tests {
    use api_types::member_status::SharedSetting;

    use super::*;
    use crate::doctor::facts::testing::{change, healthy};

    #[test]
    fn the_member_whose_ports_are_swapped_or_missing_is_named() {
        let cases: [([&[u16]; 3], &str); 6] = [
            ([&[1, 2], &[1, 2], &[1, 2]], "ok: 3 members agree"),
            ([&[11, 12], &[21, 22], &[31, 32]], "ok: 3 members agree"),
            ([&[1, 2], &[1, 2], &[2, 1]], "wrong: n3 serves cache on port 2, where"),
            ([&[11, 12], &[22, 21], &[31, 32]], "wrong: n2 serves cache on port 22, where"),
            ([&[1, 2], &[1], &[1, 2]], "ok: n2 has no port for jobs"),
            ([&[1, 9], &[1, 2], &[1, 2]], "ok: n1 serves jobs on port 9"),
        ];
        for (ports, expected) in cases {
            let found = only_finding(ports, ["dc1"; 3]);
            assert!(found.starts_with(expected), "{ports:?}: {found}");
        }
    }

    #[test]
    fn a_flag_that_differs_is_shown_with_each_value() {
        assert_eq!(
            only_finding([&[]; 3], ["a", "b", "a"]),
            "wrong: --datacenter differs: a on n1, n3; b on n2"
        );
    }

    fn only_finding(ports: [&[u16]; 3], datacenters: [&str; 3]) -> String {
        let mut facts = healthy();
        for ((id, ports), value) in (1..).zip(ports).zip(datacenters) {
            change(&mut facts, id, |state| {
                state.told.listened_ports =
                    ["cache", "jobs"].map(str::to_owned).into_iter().zip(ports.iter().copied()).collect();
                state.told.settings = vec![SharedSetting {
                    name: "datacenter".to_owned(),
                    value: value.to_owned(),
                    must_agree: true,
                }];
            });
        }
        let [only] = &findings(&facts)[..] else { panic!("{:?}", findings(&facts)) };
        format!("{}: {}", only.verdict.word(), only.what)
    }
}
