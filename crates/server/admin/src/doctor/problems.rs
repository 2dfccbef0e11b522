//! Merges the findings that have one cause into one problem, and ranks the problems.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde_json::{Value, json};
use serving::health::Severity;
use types::ColdSort;

use super::facts::{Finding, Origin, Subject, Verdict};
use super::scope::is_of_whole_protocol;

/// The key of the members that do not answer.
pub const MEMBERS_DOWN: &str = "members down";
/// The key of the broken links between members that are up.
pub const LINKS_BROKEN: &str = "links broken";
/// The keys of the disks that hang, and of those that are slow.
pub const DISKS_HUNG: &str = "disks hung";
pub const DISKS_SLOW: &str = "disks slow";
/// The keys of what the members' machines lack.
pub const INODES_SHORT: &str = "inodes short";
pub const PACKETS_LOST: &str = "packets lost";
pub const CPU_SHORT: &str = "cpu short";
/// The key of the members whose processes keep being paused.
pub const PROCESSES_PAUSED: &str = "processes paused";

/// The topic of what a member reports about itself. Such a finding begins with the member's name and a colon.
pub const CONDITION: &str = "condition";

/// One cause, with everything that follows from it.
#[derive(Debug)]
pub struct Problem<'a> {
    /// The findings that state the cause, such as one for each member that has it. Never empty.
    pub causes: Vec<&'a Finding>,
    /// What follows from it, the worst first.
    pub effects: Vec<&'a Finding>,
}

/// Every finding that has a severity is in exactly one problem. Outages come first, and mere warnings last.
pub fn problems(findings: &[Finding]) -> Vec<Problem<'_>> {
    let mut waiting: Vec<&Finding> = findings.iter().filter(|finding| finding.severity.is_some()).collect();
    // Causes come before what may follow from them.
    waiting.cold_sort_by_key(|finding| match finding.origin {
        Origin::Own | Origin::Shared(_) => (0, Reverse(finding.severity)),
        Origin::EffectOf(_) | Origin::Unreachable => (1, Reverse(finding.severity)),
        Origin::Symptom if !is_of_whole_protocol(finding) => (2, Reverse(finding.severity)),
        Origin::Symptom => (3, Reverse(finding.severity)),
    });
    let mut problems: Vec<Problem<'_>> = Vec::new();
    for finding in waiting {
        match place_of(finding, &problems) {
            Some(place) if problems[place].causes[0].origin == finding.origin => {
                problems[place].causes.push(finding)
            }
            Some(place) => problems[place].effects.push(finding),
            None => problems.push(Problem { causes: vec![finding], effects: Vec::new() }),
        }
    }
    for problem in &mut problems {
        problem.effects.cold_sort_by_key(|finding| Reverse(finding.severity));
    }
    problems.cold_sort_by_key(|problem| {
        // An old disk is reported for an hour after its repair, and must not hide what is wrong now.
        let is_old_disk = problem.causes[0].condition.as_deref() == Some("old_disk");
        (Reverse(problem.severity()), !problem.has_key(MEMBERS_DOWN), !problem.is_wrong(), is_old_disk)
    });
    problems
}

/// The index of the problem that `finding` belongs to.
fn place_of(finding: &Finding, problems: &[Problem<'_>]) -> Option<usize> {
    let with_key = |key: &str| problems.iter().position(|problem| problem.has_key(key));
    match &finding.origin {
        Origin::Own => None,
        Origin::Shared(key) => with_key(key),
        Origin::EffectOf(key) => with_key(key),
        Origin::Unreachable => {
            [MEMBERS_DOWN, LINKS_BROKEN, DISKS_HUNG, PACKETS_LOST, PROCESSES_PAUSED, CPU_SHORT]
                .into_iter()
                .find_map(with_key)
        }
        Origin::Symptom => place_of_symptom(finding, problems),
    }
}

fn place_of_symptom(symptom: &Finding, problems: &[Problem<'_>]) -> Option<usize> {
    let mut related = (0..problems.len()).filter(|place| problems[*place].explains(symptom));
    let of_machine = problems.iter().position(|problem| {
        [PACKETS_LOST, PROCESSES_PAUSED, CPU_SHORT].into_iter().any(|key| problem.has_key(key))
            && problem.causes.iter().any(|cause| cause.scope.overlaps(&symptom.scope))
    });
    match (related.next(), related.next()) {
        (Some(only), None) => Some(only),
        (None, _) if of_machine.is_some() => of_machine,
        // Nothing says which of several it follows from. It joins only the same symptom at other members.
        _ => problems.iter().position(|problem| is_same_symptom(problem.causes[0], symptom)),
    }
}

fn is_same_symptom(one: &Finding, other: &Finding) -> bool {
    let subject = |finding: &Finding| finding.subject.clone().filter(|subject| subject.kind != "member");
    one.condition == other.condition
        && one.remedy == other.remedy
        && one.route == other.route
        && subject(one) == subject(other)
}

impl Problem<'_> {
    /// That of its worst finding.
    pub fn severity(&self) -> Severity {
        let findings = self.causes.iter().chain(&self.effects);
        findings.filter_map(|finding| finding.severity).max().unwrap_or(Severity::Warning)
    }

    /// Whether it harms the requests that `symptom` counts. A warning harms none, unless it names their route.
    fn explains(&self, symptom: &Finding) -> bool {
        self.causes.iter().chain(&self.effects).any(|finding| match finding.origin {
            Origin::Symptom => {
                !is_of_whole_protocol(finding) && finding.scope.shares_route_or_keyspace(&symptom.scope)
            }
            _ => {
                let is_harmful = finding.severity == Some(Severity::Critical) || finding.route.is_some();
                is_harmful && finding.scope.overlaps(&symptom.scope)
            }
        })
    }

    fn is_wrong(&self) -> bool {
        self.causes.iter().chain(&self.effects).any(|finding| finding.verdict == Verdict::Wrong)
    }

    /// Its causes and then its effects, as they are shown: a condition that several members report is listed once.
    pub fn merged(&self) -> [Vec<Finding>; 2] {
        [merged(&self.causes), merged(&self.effects)]
    }

    /// As the route returns it.
    pub fn to_json(&self) -> Value {
        let Finding { about, remedy, subject, .. } = self.causes[0];
        let mut effects = match self.names_of_members_down()[..] {
            [ref first @ .., last] if !first.is_empty() => {
                vec![format!("{} and {last} do not answer", first.join(", "))]
            }
            _ => lines(&self.causes),
        };
        let cause = effects.remove(0);
        effects.extend(lines(&self.effects));
        let subject = subject.as_ref().map(|Subject { kind, id, .. }| json!({ "kind": kind, "id": id }));
        let severity = self.severity().word();
        let routes: BTreeSet<&str> =
            self.causes.iter().chain(&self.effects).filter_map(|finding| finding.route.as_deref()).collect();
        json!({
            "about": about, "severity": severity, "cause": cause, "effects": effects, "remedy": remedy, "subject": subject,
            "routes": routes,
        })
    }

    fn has_key(&self, key: &str) -> bool {
        matches!(&self.causes[0].origin, Origin::Shared(own) if own == key)
    }

    fn names_of_members_down(&self) -> Vec<&str> {
        let causes = self.causes.iter().filter(|_| self.has_key(MEMBERS_DOWN));
        let mut names: Vec<_> =
            causes.filter_map(|finding| Some(finding.subject.as_ref()?.name.as_str())).collect();
        names.cold_sort();
        names
    }
}

fn lines(findings: &[&Finding]) -> Vec<String> {
    merged(findings).into_iter().map(|finding| finding.what).collect()
}

/// A condition that several members report becomes one finding, which begins with their names.
fn merged(findings: &[&Finding]) -> Vec<Finding> {
    struct Line<'a> {
        first: &'a Finding,
        members: Vec<&'a str>,
        text: &'a str,
    }
    let mut lines: Vec<Line<'_>> = Vec::new();
    for &first in findings {
        let Some((member, text)) = first.what.split_once(": ").filter(|_| first.about == CONDITION) else {
            lines.push(Line { first, members: Vec::new(), text: &first.what });
            continue;
        };
        match lines.iter_mut().find(|line| !line.members.is_empty() && line.text == text) {
            Some(line) => line.members.push(member),
            None => lines.push(Line { first, members: vec![member], text }),
        }
    }
    let finding = |Line { first, mut members, text }: Line<'_>| {
        members.cold_sort();
        let what =
            if members.is_empty() { text.to_owned() } else { format!("{}: {text}", members.join(", ")) };
        Finding { what, ..first.clone() }
    };
    lines.into_iter().map(finding).collect()
}

#[cfg(test)]
mod tests {
    use api_types::member_status::{ModelStatus, ReplicaStatus};
    use serving::health::Condition;

    use super::*;
    use crate::doctor::facts::Facts;
    use crate::doctor::facts::testing::{change, healthy, silence};

    fn ranked(facts: &Facts) -> Vec<Value> {
        problems(&crate::doctor::findings(facts)).iter().map(Problem::to_json).collect()
    }

    fn report(facts: &mut Facts, id: u64, condition: Condition) {
        change(facts, id, |state| state.told.conditions.push(condition));
    }

    fn host(facts: &mut Facts, id: u64, model: &str, keyspace: &str) {
        let replica =
            ReplicaStatus { keyspace: keyspace.to_owned(), shard: 0, size_bytes: 0, quota_bytes: 0 };
        let model = ModelStatus { name: model.to_owned(), replicas: vec![replica] };
        change(facts, id, |state| state.told.models.push(model));
    }

    fn failing(protocol: &str) -> Condition {
        Condition::critical("requests_failing", format_args!("9 {protocol} requests failed"), "look")
            .about("protocol", protocol)
    }

    /// Each problem as its cause, followed by its effects.
    fn outline(conditions: Vec<Condition>) -> Vec<String> {
        let mut facts = healthy();
        host(&mut facts, 1, "redis", "cache");
        host(&mut facts, 1, "redis", "jobs");
        conditions.into_iter().for_each(|condition| report(&mut facts, 1, condition));
        let line = |problem: &Value| {
            let texts = [&problem["cause"]].into_iter().chain(problem["effects"].as_array().unwrap());
            Vec::from_iter(texts.map(|text| text.as_str().unwrap().trim_start_matches("n1: "))).join(" > ")
        };
        ranked(&facts).iter().map(line).collect()
    }

    #[test]
    fn the_errors_of_a_route_are_never_blamed_on_another_route() {
        let old = Condition::critical("route_without_instance", "old has no instance", "start one")
            .about("service", "old")
            .failing_route("old");
        let stuck =
            Condition::warning("backend_stuck", "a backend of web fails", "look").failing_route("web");
        let errors = |route: &str| {
            Condition::critical("operation_failing", format_args!("{route} fails"), "look")
                .failing_route(route)
        };
        assert_eq!(
            outline(vec![old.clone(), errors("web"), failing("gateway")]),
            ["old has no instance", "web fails > 9 gateway requests failed"]
        );
        assert_eq!(
            outline(vec![old.clone(), stuck, errors("web"), failing("gateway")]),
            ["old has no instance", "a backend of web fails > web fails > 9 gateway requests failed"]
        );
        assert_eq!(
            outline(vec![old.clone(), errors("old"), failing("gateway")]),
            ["old has no instance > old fails > 9 gateway requests failed"]
        );
        assert_eq!(
            outline(vec![old, errors("old"), errors("web"), failing("gateway")]),
            ["old has no instance > old fails", "web fails", "9 gateway requests failed"]
        );
    }

    #[test]
    fn failing_requests_are_not_blamed_on_another_keyspace_or_on_a_late_backup() {
        let full = Condition::critical("keyspace_full", "cache is full", "delete").in_keyspace("cache");
        let jobs = Condition::critical("operation_failing", "jobs fails", "look").in_keyspace("jobs");
        let late = Condition::critical("backup_too_old", "the backup is late", "look");
        let hung = Condition::critical("disk_hung", "its disk hangs", "look");
        assert_eq!(outline(vec![full.clone(), failing("etcd")]), ["cache is full", "9 etcd requests failed"]);
        assert_eq!(
            outline(vec![full, jobs, failing("redis")]),
            ["cache is full", "jobs fails > 9 redis requests failed"]
        );
        assert_eq!(outline(vec![late, failing("redis")]), ["the backup is late", "9 redis requests failed"]);
        assert_eq!(outline(vec![hung, failing("redis")]), ["its disk hangs > 9 redis requests failed"]);
    }

    #[test]
    fn dead_members_are_one_problem_which_is_an_outage_only_without_a_quorum() {
        let mut facts = healthy();
        assert!(ranked(&facts).is_empty());
        silence(&mut facts, 3, "refused");
        let [one] = &ranked(&facts)[..] else { panic!("{:?}", ranked(&facts)) };
        assert_eq!([&one["cause"], &one["severity"]], ["n3 does not answer: refused", "warning"]);
        assert_eq!(one["subject"], json!({ "kind": "member", "id": "3" }));

        silence(&mut facts, 2, "refused");
        facts.has_quorum = false;
        change(&mut facts, 1, |state| state.leader = 0);
        report(&mut facts, 1, Condition::critical("replica_cut_off", "it reaches no leader", "wait"));
        report(&mut facts, 1, Condition::critical("requests_failing", "9 etcd requests failed", "look"));
        let [two] = &ranked(&facts)[..] else { panic!("{:?}", ranked(&facts)) };
        assert_eq!([&two["cause"], &two["severity"]], ["n2 and n3 do not answer", "critical"]);
        assert_eq!(two["effects"][0], "1 of 3 voters are up, 2 are needed: nothing can be written");
        assert_eq!(two["effects"].as_array().unwrap().len(), 4);
    }

    #[test]
    fn an_outage_comes_before_a_warning_and_is_listed_once_for_all_members() {
        let mut facts = healthy();
        report(&mut facts, 1, Condition::warning("backup_failed", "the backup failed", "look"));
        for id in 1..=3 {
            host(&mut facts, id, "redis", "cache");
            report(&mut facts, id, failing("redis"));
            report(
                &mut facts,
                id,
                Condition::critical("keyspace_full", "cache is full", "delete").in_keyspace("cache"),
            );
        }
        let [full, backup] = &ranked(&facts)[..] else { panic!("{:?}", ranked(&facts)) };
        assert_eq!(
            [&full["cause"], &backup["cause"]],
            ["n1, n2, n3: cache is full", "n1: the backup failed"]
        );
        assert_eq!(full["subject"], json!({ "kind": "keyspace", "id": "cache" }));
        assert_eq!(full["effects"], json!(["n1, n2, n3: 9 redis requests failed"]));
    }

    #[test]
    fn a_hung_disk_or_a_link_that_drops_large_packets_comes_before_its_effects() {
        let causes = |harm: fn(&mut Facts)| {
            let mut facts = healthy();
            (1..=3).for_each(|id| change(&mut facts, id, |state| state.told.uptime_seconds = 60));
            let waiting = Condition::critical("requests_waiting", "requests wait", "look");
            report(&mut facts, 1, waiting.in_keyspace("default"));
            report(&mut facts, 2, Condition::critical("replica_stalled", "it is behind", "look"));
            report(&mut facts, 3, Condition::critical("replica_cut_off", "it reaches no leader", "look"));
            harm(&mut facts);
            Vec::from_iter(ranked(&facts).iter().map(|problem| problem["cause"].clone()))
        };
        let hang =
            |facts: &mut Facts| report(facts, 2, Condition::critical("disk_hung", "its disk hangs", "look"));
        assert_eq!(causes(hang), ["n2: its disk hangs"]);
        let lose = |facts: &mut Facts| {
            change(facts, 2, |state| state.told.large_packets_lost_from = vec!["1".to_owned()])
        };
        assert_eq!(causes(lose), ["the link between n1 and n2 drops large packets"]);
    }

    #[test]
    fn a_reached_quota_is_one_outage_that_names_the_full_member() {
        let mut facts = healthy();
        change(&mut facts, 2, |state| state.size_bytes = 1100 << 20);
        for id in 1..=3 {
            change(&mut facts, id, |state| state.errors = vec!["memberID:2 alarm:NOSPACE ".to_owned()]);
        }
        let [full] = &ranked(&facts)[..] else { panic!("{:?}", ranked(&facts)) };
        assert_eq!(full["cause"], "n2 has reached its quota, and refuses writes (alarm NOSPACE)");
        assert_eq!([&full["severity"], &full["subject"]["id"]], ["critical", "2"]);
        assert_eq!(full["effects"].as_array().unwrap().len(), 1);
    }

    #[test]
    fn a_problem_lists_each_route_that_it_breaks_once() {
        let mut facts = healthy();
        for (id, route) in [(1, "shop"), (1, "api"), (2, "shop")] {
            let condition = Condition::critical("route_without_instance", "no instance", "start one");
            report(&mut facts, id, condition.about("service", "cart").failing_route(route));
        }
        report(&mut facts, 1, Condition::warning("backup_failed", "the backup failed", "look"));
        let routes: Vec<Value> = ranked(&facts).iter().map(|problem| problem["routes"].clone()).collect();
        assert_eq!(routes, [json!(["api", "shop"]), json!([])]);
    }

    #[test]
    fn failing_requests_are_not_blamed_on_one_of_several_outages() {
        let mut facts = healthy();
        for service in ["cart", "search"] {
            report(
                &mut facts,
                1,
                Condition::critical("route_without_instance", service, "start it").about("service", service),
            );
        }
        for id in 1..=2 {
            report(&mut facts, id, Condition::critical("requests_failing", "9 failed", "look"));
        }
        let causes: Vec<Value> = ranked(&facts).iter().map(|problem| problem["cause"].clone()).collect();
        assert_eq!(causes, ["n1: cart", "n1: search", "n1, n2: 9 failed"]);
    }
}
