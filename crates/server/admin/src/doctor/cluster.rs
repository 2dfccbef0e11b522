//! What the members' answers say about the cluster: whether it serves, and what it can bear.

use consensus_dispatch::ProtocolName;
use types::ColdSort;

use super::facts::{Facts, Finding, Member, Origin};
use super::peer_tests;
use super::problems::{
    CONDITION, DISKS_HUNG, DISKS_SLOW, INODES_SHORT, LINKS_BROKEN, MEMBERS_DOWN, PROCESSES_PAUSED,
};
use super::scope::Scope;
use client::{CallError, Cause};
use report::escape::shell_word;
use report::output::size;
use serving::health::Condition;

/// Log entries that a member may be behind while all is well.
pub const BEHIND_MAX: u64 = 10_000;

/// Part of the quota beyond which something should be done.
pub const QUOTA_USED_MAX: f64 = 0.8;

/// How to get space back.
const FREE_SPACE: &str = "delete keys, then althing compact REVISION and althing defrag --cluster";

/// The key of the findings about the quota of `default`.
pub const QUOTA_REACHED: &str = "quota reached";

/// What to do when members hold different states.
const REPLACE_DIVERGED: &str =
    "the diverged member exits and logs why: replace it with althing members replace";

/// Everything about the cluster.
pub fn findings(facts: &Facts) -> Vec<Finding> {
    let members = match &facts.members {
        Ok(members) => members,
        Err(error) => {
            let finding = unasked(error).critical();
            let Some(cause) = peer_tests::cause_of_outage(facts) else { return vec![finding] };
            // The general advice ends with a repair, which would lose writes and mend nothing.
            let remedy = Some("see the findings about the members' disks and connections".to_owned());
            return vec![Finding { origin: Origin::EffectOf(cause), remedy, ..finding }];
        }
    };
    let mut findings = vec![quorum(facts, members)];
    let is_any_answering = facts.answering().next().is_some();
    findings.extend((is_any_answering || !facts.has_quorum).then(|| leader(facts)));
    findings.extend(members.iter().filter_map(|member| silent(facts, member)));
    if is_any_answering {
        findings.extend(progress(facts));
        findings.extend(complaints(facts));
        findings.extend([quota(facts), versions(facts)]);
    }
    findings
}

/// No endpoint told who the members are.
fn unasked(CallError { cause, detail, advice, .. }: &CallError) -> Finding {
    let advice = advice.unwrap_or("althing status");
    match cause {
        Cause::Unreachable => {
            let next = "check --endpoints HOST:PORT,…, or start the members with althing serve";
            Finding::wrong("cluster", format_args!("no member answers: {detail}"), next)
        }
        Cause::Unavailable | Cause::Refused => Finding::wrong("cluster", detail, advice),
        Cause::Tls => Finding::wrong("tls", detail, advice),
        Cause::Credentials => Finding::wrong("credentials", detail, advice),
    }
}

/// How many voters have to take part. A member of etcd's does not say what it runs: it is Raft.
pub fn needed(voters: usize, consensus: &str) -> usize {
    let protocol: ProtocolName = consensus.parse().unwrap_or_default();
    protocol.capabilities().fault.quorum(voters as u64) as usize
}

fn quorum(facts: &Facts, members: &[Member]) -> Finding {
    let consensus = facts.answering().next().map_or("", |(_, state)| &state.consensus);
    // Althing gives an added member its vote when it has caught up. etcd, which names no protocol, does so at once.
    let has_vote = |member: &&Member| match &member.state {
        Ok(state) => !state.told.has_no_vote,
        Err(_) => member.has_started || consensus.is_empty(),
    };
    let voters: Vec<&Member> = members.iter().filter(|member| !member.is_learner).filter(has_vote).collect();
    let takes_part = |member: &&&Member| {
        member.state.as_ref().is_ok_and(|state| {
            let is_cut_off = facts.has_quorum && state.leader == 0;
            !state.told.is_recovering && !state.told.is_stalled && !is_cut_off
        })
    };
    let up = voters.iter().filter(takes_part).count();
    let (all, needed) = (voters.len(), needed(voters.len(), consensus));
    let what = format!("{up} of {all} voters are up, {needed} are needed");
    let start = "restart the members that are down, with their existing data";
    let is_any_hidden = facts.unreached_are_up && voters.iter().any(|member| member.state.is_err());
    if facts.has_quorum && (up < needed || is_any_hidden) {
        let what =
            format!("the cluster has a quorum, but only {up} of {all} voters could be confirmed from here");
        return Finding::unknown("quorum", what, "see the findings about each member");
    }
    match up.checked_sub(needed) {
        None => Finding::wrong("quorum", format_args!("{what}: nothing can be written"), start)
            .critical()
            .follows_unreachable(),
        Some(0) if up < all => {
            Finding::wrong("quorum", format_args!("{what}: one more failure stops the cluster"), start)
                .follows_unreachable()
        }
        Some(0) if all == 1 => Finding::fine("quorum", "a single-member cluster: it tolerates no failure"),
        Some(0) => {
            let next = "use althing members add until there are 3 voters";
            Finding::wrong("quorum", format_args!("{what}: any failure stops the cluster"), next)
        }
        Some(spare) => Finding::fine("quorum", format_args!("{what}: {spare} may fail")),
    }
}

fn leader(facts: &Facts) -> Finding {
    let mut leaders: Vec<u64> = facts.answering().map(|(_, state)| state.leader).collect();
    leaders.cold_sort();
    leaders.dedup();
    match leaders[..] {
        [0] | [] => Finding::wrong(
            "leader",
            "no leader: writes and linearizable reads are unavailable",
            "see quorum; if enough members are up, they cannot reach each other's peer URLs (althing members)",
        ).critical().follows_unreachable(),
        [leader] => {
            let is_leader = |(member, _): &(&Member, _)| member.id == leader;
            let name = facts.answering().find(is_leader).map(|(member, _)| member.name.clone());
            Finding::fine("leader", name.unwrap_or_else(|| format!("{leader:x}")))
        }
        _ => Finding::wrong(
            "leader",
            "the members disagree about the leader",
            "run again in a few seconds; if this persists, some members cannot reach each other",
        ).follows_unreachable(),
    }
}

fn silent(facts: &Facts, member: &Member) -> Option<Finding> {
    let CallError { cause, detail, advice, .. } = member.state.as_ref().err()?;
    let name = &member.name;
    let finding = match cause {
        _ if !member.has_started => {
            let next = format!(
                "start it with the command from althing members add, or run althing members remove {}",
                shell_word(name)
            );
            Finding::wrong("member", format_args!("{name} was added and has never started"), next)
        }
        Cause::Unreachable if facts.unreached_are_up => {
            let what = format!("{name} does not answer on its client port, but its peers reach it: {detail}");
            Finding::wrong("member", what, "check firewalls, and its client URL (althing members)")
                .merged_as(MEMBERS_DOWN)
        }
        Cause::Unreachable => {
            let next =
                "on its machine, check the process (journalctl), the port, and the URL (althing members)";
            Finding::wrong("member", format_args!("{name} does not answer: {detail}"), next)
                .merged_as(MEMBERS_DOWN)
        }
        // The client's advice is for a cluster without a quorum.
        Cause::Unavailable if facts.has_quorum => {
            let next = "wait if it has just started; otherwise see its log, and check its peer URLs";
            Finding::wrong("member", format_args!("{name}: {detail}"), next)
        }
        _ => Finding::wrong("member", format_args!("{name}: {detail}"), advice.unwrap_or("see its log")),
    };
    Some(finding.concerning_member(member))
}

fn progress(facts: &Facts) -> Vec<Finding> {
    let committed = facts.answering().map(|(_, state)| state.committed).max().unwrap_or(0);
    let behind = |(member, state): (&Member, &super::facts::State)| {
        let behind = committed.saturating_sub(state.applied);
        (behind > BEHIND_MAX).then(|| {
            Finding::wrong(
                "progress",
                format_args!("{} is {behind} log entries behind", member.name),
                "wait if it has just started; otherwise run althing doctor --data-dir on its machine",
            )
        })
    };
    facts.answering().filter_map(behind).collect()
}

/// What members say is wrong with themselves or with each other.
fn complaints(facts: &Facts) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (member, state) in facts.answering() {
        let name = &member.name;
        for error in state.errors.iter().filter(|error| !error.contains("no leader")) {
            if error.contains("NOSPACE") {
                // Every member lists a replicated alarm.
                let alarm = no_space(facts, member, error);
                if !findings.contains(&alarm) {
                    findings.push(alarm);
                }
                continue;
            }
            let next = match error {
                error if error.contains("CORRUPT") => {
                    format!("{REPLACE_DIVERGED}; then althing alarm disarm")
                }
                error if error.contains("damaged") => {
                    "wait for it to rebuild its state; if it cannot, its log says why and what to do"
                        .to_owned()
                }
                _ => "see its log: journalctl".to_owned(),
            };
            let alarm = Finding::wrong("alarm", format_args!("{name}: {}", error.trim()), next);
            findings.push(alarm.critical().merged_as(error).concerning_member(member));
        }
        findings.extend(state.told.conditions.iter().map(|condition| of_condition(facts, member, condition)));
        if state.told.is_recovering {
            let what = format!("{name} cannot vote: its disk lost data or was replaced");
            let next = "wait for the repair; if it does not finish, stop it, and use althing members replace";
            findings.push(Finding::wrong("data", what, next));
        }
        if state.told.damaged_records > 0 {
            let what = format!(
                "the log of {name} had {} damaged records; peers repair them",
                state.told.damaged_records
            );
            findings.push(Finding::wrong("data", what, "check the disk with smartctl -a: such damage tends to recur; it is reported until a restart after its segment is compacted"));
        }
        if state.told.rebuilds > 0 {
            let what = format!("the state of {name} had damaged files and was rebuilt");
            findings.push(Finding::wrong(
                "data",
                what,
                "check the disk with smartctl -a: such damage tends to recur; it is reported until a restart",
            ));
        }
        if state.told.mismatches > 0 {
            let what = format!("{name} found that another member's state has diverged");
            findings.push(Finding::wrong("data", what, REPLACE_DIVERGED).critical().merged_as("diverged"));
        }
    }
    findings
}

/// `error` is etcd's `memberID:ID alarm:NOSPACE`. The member that it names need not be the `reporter`.
fn no_space(facts: &Facts, reporter: &Member, error: &str) -> Finding {
    let is_named = |member: &&Member| error.starts_with(&format!("memberID:{} ", member.id));
    let member = facts.members.iter().flatten().find(is_named).unwrap_or(reporter);
    let what = format!("{} has reached its quota, and refuses writes (alarm NOSPACE)", member.name);
    let next = format!("make room: {FREE_SPACE}; or raise --quota-backend-bytes; then althing alarm disarm");
    Finding::wrong("alarm", what, next).critical().merged_as(QUOTA_REACHED).concerning_member(member)
}

fn of_condition(facts: &Facts, member: &Member, condition: &Condition) -> Finding {
    let Condition { name, severity, keyspace, subject, route, cause, advice, .. } = condition;
    let finding = Finding::wrong(CONDITION, format_args!("{}: {cause}", member.name), advice);
    let (finding, thing) = match (subject, keyspace) {
        (Some(subject), _) => (finding.concerning(&subject.kind, &subject.id), subject.id.as_str()),
        (None, Some(keyspace)) => (finding.concerning("keyspace", keyspace), keyspace.as_str()),
        (None, None) => (finding.concerning_member(member), route.as_deref().unwrap_or_default()),
    };
    let has = |name: &str| member.state.iter().flat_map(|it| &it.told.conditions).any(|it| it.name == name);
    let loses_packets = facts.answering().any(|(_, state)| !state.told.large_packets_lost_from.is_empty());
    let scope = Scope::of_symptom(facts, member, condition);
    let origin = match name.as_str() {
        "disk_hung" => Origin::Shared(DISKS_HUNG.to_owned()),
        "inodes_short" => Origin::Shared(INODES_SHORT.to_owned()),
        "replica_failed" | "replica_stalled" | "replica_stuck" | "task_failing" if has("inodes_short") => {
            Origin::EffectOf(INODES_SHORT)
        }
        "process_paused" => Origin::Shared(PROCESSES_PAUSED.to_owned()),
        "disk_slow" => Origin::Shared(DISKS_SLOW.to_owned()),
        "replica_stalled" | "replica_stuck" if has("disk_hung") => Origin::EffectOf(DISKS_HUNG),
        "replica_stalled" | "replica_stuck" if has("disk_slow") => Origin::EffectOf(DISKS_SLOW),
        "replica_stalled" | "requests_failing" | "operation_failing" | "requests_waiting"
            if loses_packets && scope.needs_members() =>
        {
            Origin::EffectOf(LINKS_BROKEN)
        }
        "invariant_broken" if thing.is_empty() => Origin::Shared(cause.clone()),
        "route_without_instance" | "service_without_instance" => Origin::Shared(format!("service {thing}")),
        "replica_cut_off" | "replicas_missing" => Origin::Unreachable,
        "gossip_member_unseen" if loses_packets => Origin::EffectOf(LINKS_BROKEN),
        "requests_failing" | "operation_failing" | "requests_waiting" | "requests_slow" => Origin::Symptom,
        "requests_rejected" => Origin::Shared(format!("{thing} {advice}")),
        _ => Origin::Shared(format!("{name} {thing}")),
    };
    Finding {
        severity: Some(*severity),
        origin,
        scope,
        route: route.clone(),
        condition: Some(name.clone()),
        ..finding
    }
}

fn quota(facts: &Facts) -> Finding {
    let used = |quota: u64, size: u64| size as f64 / quota as f64;
    let with_quota = facts.answering().filter(|(_, state)| state.quota_bytes > 0);
    let fullest = with_quota.max_by(|(_, a), (_, b)| {
        used(a.quota_bytes, a.size_bytes).total_cmp(&used(b.quota_bytes, b.size_bytes))
    });
    let Some((member, state)) = fullest else {
        return Finding::fine("quota", "no quota is set or reported");
    };
    let part = used(state.quota_bytes, state.size_bytes);
    let (held, quota) = (size(state.size_bytes), size(state.quota_bytes));
    let what = format!("{} uses {held} of {quota}", member.name);
    if part <= QUOTA_USED_MAX {
        return Finding::fine("quota", what);
    }
    let next =
        format!("{FREE_SPACE}; or serve with --auto-compaction-retention or a larger --quota-backend-bytes");
    Finding::wrong("quota", format_args!("{what}; writes are refused above the quota"), next)
        .merged_as(QUOTA_REACHED)
        .concerning_member(member)
}

fn versions(facts: &Facts) -> Finding {
    let version = |state: &super::facts::State| match &state.told.release {
        Some(release) => format!("althing {release}"),
        None => format!("etcd API {}", state.version),
    };
    let mut versions: Vec<String> = facts.answering().map(|(_, state)| version(state)).collect();
    versions.cold_sort();
    versions.dedup();
    match &versions[..] {
        [one] => Finding::fine("versions", one),
        several => Finding::wrong(
            "versions",
            several.join(", "),
            "upgrade the members to the same version, one at a time",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::facts::testing::{change, healthy, says, silence, wrongs};
    use super::*;

    #[test]
    fn a_member_that_is_cut_off_from_the_leader_is_not_counted_as_up() {
        let mut facts = healthy();
        change(&mut facts, 2, |state| state.leader = 0);
        says(&facts, "quorum: 2 of 3 voters are up");
    }

    #[test]
    fn a_healthy_cluster_has_nothing_wrong_and_says_how_many_may_fail() {
        let findings = findings(&healthy());
        assert_eq!(wrongs(&findings), "");
        assert_eq!(findings[0].what, "3 of 3 voters are up, 2 are needed: 1 may fail");
    }

    #[test]
    fn lost_members_are_named_and_what_another_loss_would_do() {
        let mut facts = healthy();
        silence(&mut facts, 3, "connection refused");
        says(&facts, "quorum: 2 of 3 voters are up, 2 are needed: one more failure stops the cluster");
        says(&facts, "member: n3 does not answer: connection refused => on its machine");
        silence(&mut facts, 2, "connection refused");
        change(&mut facts, 1, |state| state.leader = 0);
        facts.has_quorum = false;
        says(&facts, "1 of 3 voters are up, 2 are needed: nothing can be written");
        says(&facts, "leader: no leader");
    }

    #[test]
    fn a_member_behind_a_firewall_is_not_counted_as_down() {
        let mut facts = Facts { unreached_are_up: true, ..healthy() };
        silence(&mut facts, 3, "timed out");
        assert_eq!(findings(&facts)[0].verdict.word(), "unknown");
        says(
            &facts,
            "n3 does not answer on its client port, but its peers reach it: timed out => check firewalls",
        );
    }

    #[test]
    fn nobody_there_is_one_finding() {
        let facts = Facts { members: Err(CallError::unreachable("connection refused")), ..healthy() };
        assert_eq!(findings(&facts).len(), 1);
        says(&facts, "cluster: no member answers: connection refused => check --endpoints");
    }

    #[test]
    fn two_members_are_worse_than_one_and_learners_do_not_count() {
        let mut facts = healthy();
        facts.members.as_mut().unwrap()[2].is_learner = true;
        says(
            &facts,
            "2 of 2 voters are up, 2 are needed: any failure stops the cluster => use althing members add",
        );
        facts.members.as_mut().unwrap().truncate(1);
        assert_eq!(wrongs(&findings(&facts)), "", "one member is a choice");
    }

    #[test]
    fn where_members_may_lie_more_are_needed() {
        assert_eq!([3, 4, 5].map(|voters| needed(voters, "raft")), [2, 3, 3]);
        assert_eq!([4, 7].map(|voters| needed(voters, "pbft")), [3, 5]);
    }

    #[test]
    fn a_member_that_was_added_counts_only_once_it_has_a_vote() {
        let mut facts = healthy();
        facts.members.as_mut().unwrap().truncate(2);
        change(&mut facts, 2, |state| state.told.has_no_vote = true);
        assert_eq!(wrongs(&findings(&facts)), "");
        silence(&mut facts, 2, "it has never started");
        facts.members.as_mut().unwrap()[1].has_started = false;
        assert!(findings(&facts)[0].what.starts_with("a single-member cluster"));
        says(&facts, "member: n2 was added and has never started => start it");
        change(&mut facts, 1, |state| state.consensus.clear());
        facts.has_quorum = false;
        says(&facts, "1 of 2 voters are up, 2 are needed: nothing can be written"); // etcd counts it at once
    }

    #[test]
    fn members_that_cannot_be_asked_from_here_are_no_outage() {
        let mut facts = healthy();
        facts.members.iter_mut().flatten().for_each(|member| member.state = Err(CallError::tls_required()));
        let wrongs = wrongs(&findings(&facts));
        assert!(
            wrongs.lines().all(|line| line.contains("the server expects TLS => --endpoints https://")),
            "{wrongs}"
        );
        assert_eq!(findings(&facts)[0].verdict.word(), "unknown");
    }

    #[test]
    fn members_that_disagree_or_lag_or_complain_are_named() {
        let mut facts = healthy();
        change(&mut facts, 1, |state| state.committed = 50_100);
        change(&mut facts, 1, |state| state.applied = 50_100);
        change(&mut facts, 2, |state| state.applied = 49_000);
        says(&facts, "progress: n3 is 50000 log entries behind");
        assert!(!wrongs(&findings(&facts)).contains("n2"), "n2 only follows");
        change(&mut facts, 2, |state| state.leader = 2);
        says(&facts, "leader: the members disagree");
        change(&mut facts, 2, |state| state.errors = vec!["memberID:2 alarm:NOSPACE ".to_owned()]);
        says(&facts, "alarm: n2 has reached its quota, and refuses writes (alarm NOSPACE) => make room");
    }

    #[test]
    fn harm_to_data_is_told() {
        let mut facts = healthy();
        change(&mut facts, 2, |state| {
            let told = &mut state.told;
            (told.is_recovering, told.damaged_records, told.rebuilds, told.mismatches) = (true, 2, 1, 1);
        });
        says(&facts, "data: n2 cannot vote");
        says(&facts, "data: the log of n2 had 2 damaged records");
        says(&facts, "data: the state of n2 had damaged files and was rebuilt");
        says(&facts, "data: n2 found that another member's state has diverged");
        says(&facts, "quorum: 2 of 3 voters are up");
    }

    #[test]
    fn a_quota_that_is_nearly_reached_and_an_upgrade_half_done_are_told() {
        let mut facts = healthy();
        change(&mut facts, 2, |state| state.size_bytes = 900 << 20);
        says(
            &facts,
            "quota: n2 uses 900.0 MiB of 1.0 GiB; writes are refused above the quota => delete keys, then althing compact",
        );
        change(&mut facts, 2, |state| state.told.release = Some("0.2.0".to_owned()));
        says(&facts, "versions: althing 0.1.0, althing 0.2.0 => upgrade the members");
    }
}
