//! What a finding touches. Failing requests are shown as the effect of a cause only if both touch the same route, keyspace or member.

use std::collections::BTreeSet;

use keyspaces::{DEFAULT, ETCD, SYSTEM};
use serving::health::Condition;

use super::cluster::QUOTA_REACHED;
use super::facts::{Facts, Finding, Member, Origin};

/// The kind of subject of a condition about all requests of one protocol.
const PROTOCOL: &str = "protocol";
const GATEWAY: &str = "gateway";

/// The topics, and the starts of conditions' names, that can hold up any request at their member. A late backup, for one, cannot.
const MEMBER_WIDE: [&str; 13] = [
    "alarm",
    "cpu",
    "network",
    "awaiting_decision",
    "data_files_missing",
    "descriptors_short",
    "disk_",
    "inodes_short",
    "memory_short",
    "power_cut",
    "process_paused",
    "replica_",
    "task_stopped",
];

/// The requests that a cause can harm, or those that a symptom counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    members: BTreeSet<u64>,
    keyspaces: BTreeSet<String>,
    routes: BTreeSet<String>,
}

impl Scope {
    /// Of requests that fail, wait or are slow at `member`.
    pub fn of_symptom(facts: &Facts, member: &Member, condition: &Condition) -> Scope {
        let protocol = condition.subject.as_ref().filter(|subject| subject.kind == PROTOCOL);
        let Some(protocol) = protocol else {
            // The gateway needs no keyspace to serve a route, so its member's troubles do not explain a route's errors.
            return match &condition.route {
                Some(route) => Scope { routes: [route.clone()].into(), ..Scope::default() },
                None => Scope::at(member, condition.keyspace.iter().cloned().collect()),
            };
        };
        // The member's narrower symptoms say where the protocol's requests fail.
        let own = member.state.iter().flat_map(|state| &state.told.conditions);
        let narrower = own.filter(|it| matches!(it.name.as_str(), "operation_failing" | "requests_waiting"));
        if protocol.id == GATEWAY {
            return Scope {
                routes: narrower.filter_map(|it| it.route.clone()).collect(),
                ..Scope::default()
            };
        }
        let all = keyspaces_of(facts, &protocol.id);
        let failing: BTreeSet<String> =
            narrower.filter_map(|it| it.keyspace.clone()).filter(|name| all.contains(name)).collect();
        Scope::at(member, if failing.is_empty() { all } else { failing })
    }

    fn of_cause(facts: &Facts, finding: &Finding) -> Scope {
        let keyspace = |name: &str| Scope { keyspaces: [name.to_owned()].into(), ..Scope::default() };
        let mut members = facts.members.iter().flatten();
        if let Some(route) = &finding.route {
            return Scope { routes: [route.clone()].into(), ..Scope::default() };
        }
        if matches!(&finding.origin, Origin::Shared(key) if key == QUOTA_REACHED) {
            return keyspace(DEFAULT);
        }
        if matches!(finding.about, "quorum" | "leader") {
            return Scope { members: members.map(|member| member.id).collect(), ..Scope::default() };
        }
        let name = finding.condition.as_deref().unwrap_or(finding.about);
        let is_member_wide = MEMBER_WIDE.iter().any(|start| name.starts_with(start));
        match &finding.subject {
            Some(subject) if subject.kind == "keyspace" => keyspace(&subject.id),
            Some(subject) if subject.kind == "member" && is_member_wide => {
                members.find(|member| member.hex_id() == subject.id).map(Scope::of_member).unwrap_or_default()
            }
            _ => Scope::default(),
        }
    }

    /// Requests at other members wait for this one's replicas.
    fn of_member(member: &Member) -> Scope {
        let groups = member.state.iter().flat_map(|state| &state.told.groups);
        Scope::at(member, groups.map(|group| group.keyspace.clone()).chain([DEFAULT.to_owned()]).collect())
    }

    fn at(member: &Member, keyspaces: BTreeSet<String>) -> Scope {
        Scope { members: [member.id].into(), keyspaces, routes: BTreeSet::new() }
    }

    /// Whether its requests depend on the members, as those of the gateway do not.
    pub fn needs_members(&self) -> bool {
        !self.members.is_empty()
    }

    /// Whether they have a route, a keyspace or a member in common.
    pub fn overlaps(&self, other: &Scope) -> bool {
        self.shares_route_or_keyspace(other) || !self.members.is_disjoint(&other.members)
    }

    /// Two symptoms at one member need more in common than that member.
    pub fn shares_route_or_keyspace(&self, other: &Scope) -> bool {
        !self.routes.is_disjoint(&other.routes) || !self.keyspaces.is_disjoint(&other.keyspaces)
    }
}

/// Gives each possible cause its scope. A symptom has got its own from its condition.
pub fn assign(facts: &Facts, findings: &mut [Finding]) {
    for finding in findings.iter_mut().filter(|finding| finding.origin != Origin::Symptom) {
        finding.scope = Scope::of_cause(facts, finding);
    }
}

/// Whether a symptom counts all requests of a protocol.
pub fn is_of_whole_protocol(symptom: &Finding) -> bool {
    symptom.subject.as_ref().is_some_and(|subject| subject.kind == PROTOCOL)
}

/// A protocol serves the keyspaces of its model, or the one of its name. The other services keep their state in `default` and `system`.
fn keyspaces_of(facts: &Facts, protocol: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for model in facts.answering().flat_map(|(_, state)| &state.told.models) {
        let served = model.replicas.iter().filter(|it| model.name == protocol || it.keyspace == protocol);
        names.extend(served.map(|replica| replica.keyspace.clone()));
    }
    if names.is_empty() || protocol == ETCD {
        names.extend([DEFAULT, SYSTEM].map(str::to_owned));
    }
    names
}
