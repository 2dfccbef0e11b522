//! Decides from the answers of a shard's hosts whether it goes on from its longest log.

use std::collections::BTreeMap;

use consensus::Membership;
use keyspace_catalog::{Group, GroupId, Replica};
use sim_hooks::planted;
use types::NodeId;

/// What a member says about a replica that it runs.
#[derive(Clone, Debug)]
pub(super) struct Report {
    pub(super) group: GroupId,
    pub(super) replica: Replica,
    /// Whether it may not vote, because its machine went down while it skipped syncs.
    pub(super) has_lost_tail: bool,
    /// Whether it may not vote, for that or any other reason.
    pub(super) is_recovering: bool,
    pub(super) is_leader: bool,
    /// Its configuration. That of a replica without a log is not pinned to any disks.
    pub(super) membership: Membership,
}

types::wire_fields! { Report { group, replica, has_lost_tail, is_recovering, is_leader, membership } }

/// The members that have answered, each with its report if it runs a replica of the shard.
pub(super) type Answers = BTreeMap<NodeId, Option<Report>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// No replica that has answered lost the end of its log.
    NoPowerCut,
    /// The shard has a leader, or can elect one.
    HasQuorum,
    /// These members may have a longer log, or complete a quorum.
    WaitsFor(Vec<NodeId>),
    /// A quorum has lost more than unsynced writes, so writes of any age may be gone. Only an operator may accept that.
    FilesLost,
    /// The `driver` compares the logs of the `survivors`.
    GoOn { driver: NodeId, survivors: Vec<NodeId> },
}

impl Report {
    fn may_vote(&self) -> bool {
        !self.is_recovering && self.membership.is_pinned()
    }
}

/// `standbys` are the members without a vote in group 0, if the group is on every member.
pub(super) fn judge(group: &Group, standbys: &[NodeId], answers: &Answers) -> Verdict {
    let report_of =
        |replica: Replica| answers.get(&replica.member)?.as_ref().filter(|it| it.replica == replica);
    let reports = Vec::from_iter(group.all_replicas().filter_map(report_of));
    let Some(driver) = reports.iter().filter(|it| it.has_lost_tail).map(|it| it.replica.member).min() else {
        return Verdict::NoPowerCut;
    };
    let are_quorum = |membership: &Membership, counts: fn(&Report) -> bool| {
        membership.is_quorum(|id| reports.iter().any(|it| it.replica.id() == id && counts(it)))
    };
    if reports.iter().any(|it| it.is_leader || it.may_vote() && are_quorum(&it.membership, Report::may_vote))
    {
        return Verdict::HasQuorum;
    }

    // The catalog says who is awaited, since a power cut can also take the latest configurations out of a log.
    let pinned = || reports.iter().map(|it| &it.membership).filter(|it| it.is_pinned());
    let is_awaited = |replica: &Replica| {
        let is_standby = standbys.contains(&replica.member) && !pinned().any(|it| it.votes(replica.id()));
        // The source of a move stops for good once the group has removed it.
        let has_left =
            group.moving.is_some_and(|it| it.from == Some(*replica)) && answers.contains_key(&replica.member);
        report_of(*replica).is_none() && !is_standby && !has_left
    };
    let awaited = Vec::from_iter(group.all_replicas().filter(is_awaited).map(|replica| replica.member));
    planted!(PowerCutWaitsForNobody => let awaited = Vec::new());
    if !awaited.is_empty() {
        return Verdict::WaitsFor(awaited);
    }
    if pinned().any(|membership| are_quorum(membership, |it| !it.may_vote() && !it.has_lost_tail)) {
        return Verdict::FilesLost;
    }
    let survivors = reports.iter().filter(|it| it.has_lost_tail || it.membership.is_pinned());
    Verdict::GoOn { driver, survivors: survivors.map(|it| it.replica.member).collect() }
}

#[cfg(test)]
mod tests {
    use keyspace_catalog::{Spec, Topology};

    use super::*;

    /// A character for each host: it votes (`v`), leads (`L`), has lost power (`p`) or its files (`x`), has a new replica (`n`), does
    /// not run its replica (`-`), does not answer (`?`), or is a standby that does not answer (`s`).
    fn verdict_of(hosts: &str) -> Verdict {
        let hosts = || (1..).map(NodeId).zip(hosts.chars());
        let cluster = hosts().fold(Topology::default(), |cluster, (id, _)| cluster.with_member(id, None));
        let catalog = cluster.with_keyspace(&Spec::new("cache", "redis", 1)).unwrap().catalog;
        let mut group = catalog.group(GroupId(1)).unwrap().1.clone();
        group.replicas =
            hosts().map(|(member, host)| Replica { member, serial: u32::from(host == 'n') }).collect();
        let voters = Membership::of_disks(hosts().filter(|(_, host)| *host != 's').map(|(id, _)| (id, 1)));
        let answer = |(member, host): (NodeId, char)| {
            let report = Report {
                group: group.id,
                replica: group.replica_on(member).unwrap(),
                has_lost_tail: host == 'p',
                is_recovering: host == 'p',
                is_leader: host == 'L',
                membership: if "xn".contains(host) { Membership::of([member]) } else { voters.clone() },
            };
            (member, (host != '-').then_some(report))
        };
        let standbys = Vec::from_iter(hosts().filter(|(_, host)| *host == 's').map(|(id, _)| id));
        judge(&group, &standbys, &hosts().filter(|(_, host)| !"?s".contains(*host)).map(answer).collect())
    }

    fn goes_on(driver: u64, survivors: &[u64]) -> Verdict {
        Verdict::GoOn { driver: NodeId(driver), survivors: survivors.iter().copied().map(NodeId).collect() }
    }

    #[test]
    fn nothing_is_done_without_a_power_cut_or_beside_a_quorum() {
        for hosts in ["vvv", "v??", "vxx"] {
            assert_eq!(verdict_of(hosts), Verdict::NoPowerCut, "{hosts}");
        }
        for hosts in ["vvp", "Lpp", "vvvp?", "ppvvv"] {
            assert_eq!(verdict_of(hosts), Verdict::HasQuorum, "{hosts}");
        }
    }

    #[test]
    fn a_shard_waits_for_every_voter_and_for_no_standby() {
        for hosts in ["pp?", "vp?", "pp-", "pp?pp"] {
            assert_eq!(verdict_of(hosts), Verdict::WaitsFor(vec![NodeId(3)]), "{hosts}");
        }
        assert_eq!(verdict_of("ppps"), goes_on(1, &[1, 2, 3]));
    }

    #[test]
    fn a_shard_goes_on_only_if_every_quorum_has_a_replica_with_its_files() {
        assert_eq!(verdict_of("p"), goes_on(1, &[1]));
        assert_eq!(verdict_of("vpp"), goes_on(2, &[1, 2, 3]));
        assert_eq!(verdict_of("xvp"), goes_on(3, &[2, 3]));
        assert_eq!(verdict_of("pxx"), Verdict::FilesLost);
    }

    #[test]
    fn a_recovery_that_was_interrupted_after_it_had_retired_the_other_replicas_is_repeated() {
        assert_eq!(verdict_of("npn"), goes_on(2, &[2]));
    }
}
