//! What the members' answers say about each keyspace other than `default`.

use std::collections::{BTreeMap, BTreeSet};

use super::can_stop::Votes;
use super::cluster::{BEHIND_MAX, QUOTA_USED_MAX};
use super::facts::{Facts, Finding, Member};
use api_types::groups::GroupStatus;
use api_types::placement::PlacedShard;
use keyspaces::LISTED_GROUPS_MAX;
use recovery_core::restore::keyspace::is_staging;
use report::output::size;

const ABOUT: &str = "keyspace";

/// For each group, what is wrong with it, or that nothing is.
pub fn findings(facts: &Facts) -> Vec<Finding> {
    let mut groups: BTreeMap<String, Vec<(&Member, &GroupStatus)>> = BTreeMap::new();
    for (member, state) in facts.answering() {
        for group in &state.told.groups {
            groups.entry(group.name()).or_default().push((member, group));
        }
    }
    // A placed shard whose hosts are all down or gone has no replica to speak for it.
    let mut findings = Vec::new();
    for PlacedShard { keyspace, shard, hosts, .. } in
        facts.placement.iter().flat_map(|placement| &placement.shards)
    {
        let group =
            GroupStatus { keyspace: keyspace.clone(), shard: *shard as u64, ..GroupStatus::default() };
        if hosts.is_empty() {
            let what = format!("{}: all of its replicas were lost in a repair-quorum", group.name());
            findings.push(
                Finding::wrong(ABOUT, what, "delete the keyspace, and restore it from a backup").critical(),
            );
        } else {
            groups.entry(group.name()).or_default();
        }
    }
    let names: BTreeSet<_> = groups.keys().map(|group| keyspace_of(group)).collect();
    findings.extend(names.into_iter().filter(|name| is_staging(name)).map(unfinished_replacement));
    let of_groups = groups
        .iter()
        .flat_map(|(name, replicas)| of_group(facts, name, replicas).into_iter().map(move |it| (name, it)));
    let kind = |(name, finding): &(&String, Finding)| {
        (keyspace_of(name).to_owned(), finding.severity.map(|it| it.word()), finding.remedy.clone())
    };
    for ((_, mut finding), others) in summarized(of_groups.collect(), kind) {
        if others > 0 {
            finding.what += &format!(" (and {others} more such findings in this keyspace)");
        }
        findings.push(finding);
    }
    findings
}

fn unseen_replicas(name: &str) -> Finding {
    let what = format!("{name}: it has replicas that cannot be asked from here");
    Finding::unknown(ABOUT, what, "see the findings about its members")
}

fn unfinished_replacement(name: &str) -> Finding {
    let what = format!("{name}: a `snapshot restore --replace` has not finished, and has replaced nothing");
    Finding::wrong(
        ABOUT,
        what,
        format!("unless it still runs, repeat it, or: althing keyspace delete {name}"),
    )
}

/// Keeps only the first of many `items` of one `kind`. Each comes with the number of those that were left out for it.
pub(super) fn summarized<T, K: Ord>(items: Vec<T>, kind: impl Fn(&T) -> K) -> Vec<(T, usize)> {
    let mut counts = BTreeMap::<_, usize>::new();
    items.iter().for_each(|item| *counts.entry(kind(item)).or_default() += 1);
    let keep = |item: T| match *counts.get(&kind(&item))? {
        ..=LISTED_GROUPS_MAX => Some((item, 0)),
        _ => counts.remove(&kind(&item)).map(|count| (item, count - 1)),
    };
    items.into_iter().filter_map(keep).collect()
}

/// The keyspace in a group's name.
pub(super) fn keyspace_of(name: &str) -> &str {
    name.split_once('/').map_or(name, |(keyspace, _)| keyspace)
}

fn of_group(facts: &Facts, name: &str, replicas: &[(&Member, &GroupStatus)]) -> Vec<Finding> {
    let keyspace = keyspace_of(name);
    let mut findings = Vec::new();
    let wrong = |what: String, remedy: &str| {
        Finding::wrong(ABOUT, format!("{name}: {what}"), remedy).concerning("keyspace", keyspace)
    };
    let leader = replicas.iter().filter(|(_, group)| group.is_leader).max_by_key(|(_, group)| group.term);
    if facts.unreached_are_up && replicas.is_empty() {
        return vec![unseen_replicas(name)];
    }
    let is_leaderless = replicas.iter().all(|(_, group)| !group.has_leader);
    let without_vote = replicas.iter().filter(|(_, group)| group.is_recovering).count();
    let too_few_vote = |(_, group): &(_, &GroupStatus)| group.voters.len() < group.quorum + without_vote;
    if is_leaderless && without_vote > 0 && replicas.iter().any(too_few_vote) {
        // Starting members would give it no quorum.
        let what = format!("no leader: {without_vote} of its replicas have lost writes, and may not vote");
        let remedy =
            format!("see the findings about its members; if that lasts: althing keyspace repair {keyspace}");
        findings.push(wrong(what, &remedy).critical());
    } else if is_leaderless {
        findings.push(
            wrong(
                "no leader".to_owned(),
                "start the members that are down; a new keyspace needs all of them",
            )
            .critical()
            .follows_unreachable(),
        );
    } else if let Some(votes) = Votes::of(facts, replicas, None) {
        if votes.up < votes.needed && leader.is_none() && !facts.unreached_are_up {
            findings.push(
                wrong(format!("{votes}: nothing can be written"), "see the findings about its members")
                    .critical()
                    .follows_unreachable(),
            );
        } else if replicas.iter().any(|(_, group)| group.is_recovering) {
            findings.push(wrong(votes.to_string(), "stop no other member until each replica votes again"));
        }
    }
    let hosts = facts.placement.as_ref().zip(replicas.first());
    let hosts =
        hosts.and_then(|(placement, (_, group))| placement.hosts(&group.keyspace, group.shard as usize));
    let should_run = |member: &Member| hosts.is_none_or(|hosts| hosts.iter().any(|host| host.is(member.id)));
    for (member, _) in facts.answering().filter(|(member, _)| !replicas.is_empty() && should_run(member)) {
        if replicas.iter().all(|(host, _)| host.id != member.id) {
            findings.push(wrong(format!("{} does not run it", member.name), "see that member's log"));
        }
    }
    let incomplete = hosts.filter(|hosts| replicas.len() < hosts.len());
    if incomplete.is_some() && facts.unreached_are_up {
        findings.push(unseen_replicas(name));
    } else if let Some(hosts) = incomplete {
        let what = format!("{} of {} replicas are up", replicas.len(), hosts.len());
        findings.push(
            wrong(
                what,
                "start the members that are down, or remove them so that their replicas are replaced",
            )
            .follows_unreachable(),
        );
    }
    let is_this = |shard: &&PlacedShard| {
        replicas
            .first()
            .is_some_and(|(_, it)| it.keyspace == shard.keyspace && it.shard == shard.shard as u64)
    };
    let placed = facts.placement.iter().flat_map(|placement| &placement.shards).find(is_this);
    // The source of a move is no longer among the hosts, and its target not yet.
    let exist =
        replicas.iter().map(|(_, group)| group.voters.len()).chain(hosts.map(<[_]>::len)).max().unwrap_or(0);
    if let Some(asked) = placed.and_then(|shard| shard.replicas).filter(|asked| exist < *asked) {
        let remedy = "althing keyspace plan shows whether they are being added; if not, add a member or lower --replicas";
        findings.push(wrong(format!("it has {exist} of the {asked} replicas that were asked for"), remedy));
    }
    if let Some((_, leading)) = leader.filter(|(_, group)| !group.voters.is_empty()) {
        for host in hosts.into_iter().flatten().filter(|host| !leading.voters.contains(&host.id)) {
            findings.push(wrong(
                format!("{} should vote in it, and does not", host.label()),
                "see the log of its leader",
            ));
        }
    }
    let committed = replicas.iter().map(|(_, group)| group.index).max().unwrap_or_default();
    for (member, group) in replicas {
        let behind = committed.saturating_sub(group.applied);
        if behind > BEHIND_MAX || leader.is_some() && !group.is_serving() {
            findings.push(wrong(
                format!("{} is {behind} entries behind ({})", member.name, group.role()),
                "wait, then check its disk and network",
            ));
        }
        if group.is_damaged {
            findings.push(
                wrong(
                    format!("{} has found damaged or diverged data", member.name),
                    "see that member's log, and check its disk",
                )
                .critical(),
            );
        }
    }
    let is_nearly_full = |group: &&GroupStatus| {
        group.quota_bytes > 0 && group.size_bytes as f64 > group.quota_bytes as f64 * QUOTA_USED_MAX
    };
    if let Some(full) = replicas.iter().map(|(_, group)| *group).find(is_nearly_full) {
        let remedy = format!(
            "delete keys; if its model is etcd, then althing compact REVISION --keyspace {}",
            full.keyspace
        );
        findings.push(
            wrong(format!("uses {} of {}", size(full.size_bytes), size(full.quota_bytes)), &remedy)
                .merged_as(format_args!("keyspace_full {keyspace}")),
        );
    }
    if findings.is_empty() {
        let leader = leader.map_or("a member that does not answer", |(member, _)| &member.name);
        findings.push(Finding::fine(
            ABOUT,
            format_args!("{name}: {} replicas up, led by {leader}", replicas.len()),
        ));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::facts::testing::{change, healthy, says, wrongs};
    use api_types::placement::{MemberName, Placement};

    #[test]
    fn a_thousand_shards_with_one_fault_are_one_finding() {
        let mut facts = healthy();
        let shard = |shard| GroupStatus { keyspace: "large".to_owned(), shard, ..GroupStatus::default() };
        (1..=3).for_each(|id| {
            change(&mut facts, id, |state| state.told.groups = (0..1000).map(shard).collect())
        });
        let said: Vec<_> = findings(&facts).into_iter().map(|finding| finding.what).collect();
        assert_eq!(said, ["large: no leader (and 999 more such findings in this keyspace)"]);
    }

    #[test]
    fn the_keyspace_of_an_interrupted_replacement_is_named() {
        let mut facts = healthy();
        let staged = GroupStatus { keyspace: "restoring-0000abcd-jobs".to_owned(), ..GroupStatus::default() };
        change(&mut facts, 1, |state| state.told.groups = vec![staged]);
        says(&facts, "restoring-0000abcd-jobs: a `snapshot restore --replace` has not finished");
    }

    fn with_events() -> Facts {
        let mut facts = healthy();
        for id in 1..=3 {
            let events = GroupStatus {
                keyspace: "events".to_owned(),
                has_leader: true,
                is_leader: id == 2,
                ..GroupStatus::default()
            };
            change(&mut facts, id, |state| state.told.groups = vec![events]);
        }
        facts
    }

    #[test]
    fn a_healthy_keyspace_has_one_line_that_names_its_leader() {
        let findings = findings(&with_events());
        assert_eq!((wrongs(&findings), findings.len()), (String::new(), 1));
        assert_eq!(findings[0].what, "events: 3 replicas up, led by n2");
    }

    #[test]
    fn a_placed_keyspace_is_expected_on_its_hosts_only() {
        let placed_on = |hosts: &[u64], running: &[u64]| {
            let mut facts = with_events();
            let name = |id: &u64| MemberName { id: id.to_string(), name: String::new() };
            let shard = PlacedShard {
                keyspace: "events".to_owned(),
                shard: 0,
                hosts: hosts.iter().map(name).collect(),
                replicas: Some(hosts.len()),
            };
            facts.placement = Some(Placement { shards: vec![shard], ..Placement::default() });
            for id in (1..=3).filter(|id| !running.contains(id)) {
                change(&mut facts, id, |state| state.told.groups.clear());
            }
            facts
        };
        assert_eq!(wrongs(&findings(&placed_on(&[2], &[2]))), "");
        says(&placed_on(&[2, 3], &[2]), "events: 1 of 2 replicas are up");
        says(&placed_on(&[2], &[]), "events: no leader");
        says(&placed_on(&[], &[]), "events: all of its replicas were lost");
        let mut short = placed_on(&[2], &[2]);
        short.placement.as_mut().unwrap().shards[0].replicas = Some(2);
        says(&short, "events: it has 1 of the 2 replicas that were asked for");
    }

    #[test]
    fn each_fault_of_a_keyspace_is_named() {
        let with = |ids: &[u64], harm: fn(&mut Vec<GroupStatus>)| {
            let mut facts = with_events();
            ids.iter().for_each(|id| change(&mut facts, *id, |state| harm(&mut state.told.groups)));
            facts
        };
        says(&with(&[1, 2, 3], |groups| groups[0].has_leader = false), "events: no leader");
        says(&with(&[3], |groups| groups[0].is_recovering = true), "events: 2 of 3 voters");
        let lose_vote = |groups: &mut Vec<GroupStatus>| {
            let voters = ["1", "2", "3"].map(str::to_owned).into();
            groups[0] = GroupStatus {
                has_leader: false,
                is_recovering: true,
                voters,
                quorum: 2,
                ..groups[0].clone()
            };
        };
        says(&with(&[1, 2, 3], lose_vote), "althing keyspace repair events");
        says(&with(&[3], Vec::clear), "events: n3 does not run it");
        says(
            &with(&[1, 2], |groups| (groups[0].index, groups[0].applied) = (20_000, 20_000)),
            "n3 is 20000 entries behind",
        );
        says(&with(&[1], |groups| groups[0].is_damaged = true), "n1 has found damaged");
        says(
            &with(&[1], |groups| (groups[0].size_bytes, groups[0].quota_bytes) = (9, 10)),
            "--keyspace events",
        );
    }
}
