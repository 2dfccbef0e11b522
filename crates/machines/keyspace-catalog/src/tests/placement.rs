//! Where replicas, voters and leaders end up, and what is refused.

use std::collections::BTreeMap;

use types::{NodeId, Rng};

use super::spec;
use crate::*;

#[test]
fn a_new_keyspace_is_spread_over_zones_and_members() {
    let topology = cluster("aabbcc").with_keyspace(&placed("cache", 4, 3)).unwrap();
    for (_, group) in topology.catalog.groups() {
        assert_eq!(zones(&topology, &group.hosts()), "abc");
    }
    assert!(topology.loads().iter().all(|load| load.replicas == 2 && load.leaders <= 1));
    assert_eq!(topology.plan().actions, []);
}

#[test]
fn a_member_that_joins_takes_its_share_from_its_own_zone() {
    let before = cluster("aabbcc").with_keyspace(&placed("cache", 6, 3)).unwrap();
    let plan = before.with_member(NodeId(7), Some("a")).plan();
    assert_eq!(moves(&plan), [(Some(1), Some(7)), (Some(2), Some(7))]);
    assert_eq!(replicas(&plan.result), [2, 2, 3, 3, 3, 3, 2]);
}

#[test]
fn a_drained_member_gives_up_its_replicas_its_vote_and_its_leaders() {
    let before = cluster("aabbcca").with_keyspace(&placed("cache", 4, 3)).unwrap();
    let voter = before.loads().into_iter().find(|load| load.is_voter && load.replicas > 0).unwrap().member;
    let draining = before.with_drained(voter).unwrap();
    let after = draining.plan().result;
    assert!(!draining.is_drained(voter) && after.is_drained(voter));
    let load = after.loads().into_iter().find(|load| load.member == voter).unwrap();
    assert_eq!((load.replicas, load.leaders, load.is_voter), (0, 0, false));
    assert!(after.zone_losses().iter().all(|loss| loss.stopped.is_empty()));
    assert!(after.with_undrained(voter).unwrap().plan().result.catalog.holds_data(voter));
}

#[test]
fn a_drained_voter_keeps_its_vote_until_another_member_can_take_it() {
    let alone = cluster("abc").with_drained(NodeId(3)).unwrap();
    assert!(alone.plan().actions.is_empty() && alone.is_drained(NodeId(3)));
    let relieved = cluster("abcab").with_drained(NodeId(3)).unwrap().with_member(NodeId(6), Some("c"));
    assert_eq!(
        relieved.plan().actions,
        [Action::Vote { promote: Some(NodeId(6)), demote: Some(NodeId(3)), reason: Reason::Drain }]
    );
}

#[test]
fn five_voters_survive_the_loss_of_any_of_three_zones() {
    let mut bootstrapped = cluster("aabbcc");
    bootstrapped.members.iter_mut().for_each(|member| member.is_voter = true);
    for topology in [bootstrapped.plan().result, cluster("aaaaabbc"), cluster("aaabbbccc")] {
        assert_eq!(topology.members.iter().filter(|member| member.is_voter).count(), 5);
        assert!(topology.zone_losses().iter().all(|loss| loss.stopped.is_empty()), "{topology:?}");
    }
}

#[test]
fn a_learner_that_was_added_as_one_gets_neither_replicas_nor_a_vote() {
    let mut topology = cluster("ab").with_keyspace(&placed("cache", 4, 2)).unwrap();
    topology.members.push(Member { id: NodeId(3), is_voter: false, peer_urls: Vec::new() });
    topology.catalog = topology.catalog.with_zone(NodeId(3), Some("c"));
    assert_eq!(topology.plan().actions, []);
}

#[test]
fn leaders_are_balanced_inside_their_zone() {
    let spec = Spec { leader_zone: Some("d".into()), ..placed("cache", 4, 2) };
    let topology = cluster("abcdd").with_keyspace(&spec).unwrap();
    assert_eq!(topology.loads().iter().map(|load| load.leaders).collect::<Vec<_>>(), [0, 0, 0, 2, 2]);
}

#[test]
fn a_leader_hands_over_only_to_a_member_that_ranks_better() {
    let spec = Spec { leader_zone: Some("a".into()), ..placed("cache", 1, 4) };
    let catalog = cluster("aabc").with_keyspace(&spec).unwrap().catalog;
    let better = |leader, candidates: &[u64]| {
        let candidates: Vec<_> = candidates.iter().copied().map(NodeId).collect();
        catalog.better_leader(GroupId(1), NodeId(leader), &candidates, &[], |_| 0).map(|member| member.0)
    };
    assert_eq!(better(3, &[4, 2, 1]), Some(1));
    assert_eq!(better(3, &[4, 2]), Some(2), "the preferred one is down, and its zone is not");
    assert_eq!(better(3, &[4]), None);
    assert_eq!(better(1, &[2, 3, 4]), None);
}

#[test]
fn a_slow_leader_hands_over_but_not_out_of_its_leader_zone() {
    let spec = Spec { leader_zone: Some("a".into()), ..placed("cache", 1, 4) };
    let catalog = cluster("aabc").with_keyspace(&spec).unwrap().catalog;
    let better =
        |group, to| catalog.better_leader(GroupId(group), NodeId(1), &[NodeId(to)], &[NodeId(1)], |_| 0);
    assert_eq!([better(1, 2), better(1, 3), better(0, 3)], [Some(NodeId(2)), None, Some(NodeId(3))]);
}

#[test]
fn the_loss_of_a_zone_stops_the_keyspaces_that_have_no_majority_outside_it() {
    let mut topology = cluster("aab").with_keyspace(&spec("everywhere", 1)).unwrap();
    for spec in [placed("pair", 1, 2), placed("triple", 1, 3), Spec::new("ring", EVENTUAL, 0)] {
        topology = topology.with_keyspace(&spec).unwrap();
    }
    let losses = topology.zone_losses();
    assert_eq!(
        (&losses[0].zone[..], losses[0].stopped.join(" ")),
        ("a", "default everywhere pair ring triple".into())
    );
    assert_eq!((&losses[1].zone[..], losses[1].stopped.join(" ")), ("b", "pair".into()));
}

#[test]
fn the_loss_of_a_zone_stops_a_ring_that_loses_keys_or_a_quorum() {
    let stopping_zones = |zones, replicas, options: &[(&str, &str)]| -> String {
        let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let spec = Spec { replicas: Some(replicas), options, ..Spec::new("ring", EVENTUAL, 0) };
        let losses = cluster(zones).with_keyspace(&spec).unwrap().zone_losses().into_iter();
        losses.filter(|loss| loss.stopped.contains(&spec.name)).map(|loss| loss.zone).collect()
    };
    assert_eq!(stopping_zones("abc", 3, &[]), "");
    assert_eq!(stopping_zones("abc", 1, &[]), "abc");
    assert_eq!(stopping_zones("abc", 3, &[("write-quorum", "3")]), "abc");
    assert_eq!(stopping_zones("abc", 2, &[]), "", "another member stands in");
    assert_eq!(stopping_zones("abc", 2, &[("quorum", "strict")]), "abc");
    assert_eq!(stopping_zones("aaab", 3, &[("quorum", "strict")]), "a");
}

#[test]
fn a_placement_that_cannot_be_met_is_refused() {
    use PlacementError::*;
    let topology = cluster("aabbc");
    let refusal = |spec: Spec| match topology.with_keyspace(&spec) {
        Err(CatalogError::Placement(error)) => error,
        other => panic!("{other:?}"),
    };
    assert_eq!(refusal(placed("k", 1, 0)), NoReplicas);
    assert_eq!(refusal(placed("k", 1, 6)), TooFewMembers { keyspace: "k".into(), replicas: 6, available: 5 });
    assert_eq!(refusal(placed("k", 16, 3)), no_room(), "zone c has one member");
    assert_eq!(refusal(placed("k", 1000, 1)), no_room());
    assert_eq!(refusal(Spec { leader_zone: Some("x".into()), ..spec("k", 1) }), EmptyLeaderZone("x".into()));
    assert_eq!(refusal(placed(SYSTEM, 1, 3)), PlacesSystem);
    assert_eq!(refusal(Spec { shards: 2, ..Spec::new("k", EVENTUAL, 0) }), RingHasNoGroups);
}

#[test]
fn a_drain_that_the_others_cannot_take_is_refused() {
    let refusal = |topology: Topology, member| topology.with_drained(NodeId(member)).unwrap_err();
    let too_few = PlacementError::TooFewMembers { keyspace: "k".into(), replicas: 3, available: 2 };
    assert_eq!(refusal(cluster("abc").with_keyspace(&placed("k", 1, 3)).unwrap(), 1), too_few.clone().into());
    assert_eq!(
        refusal(cluster("abc").with_keyspace(&Spec::new("k", EVENTUAL, 0)).unwrap(), 1),
        too_few.into()
    );
    let full = cluster("ab").with_keyspace(&placed("k", 20, 1)).unwrap();
    assert_eq!(refusal(full, 1), no_room().into());
    let zone_is_full = cluster("aabbbccc").with_keyspace(&placed("k", 16, 3)).unwrap();
    assert_eq!(refusal(zone_is_full, 1), no_room().into());
    assert_eq!(refusal(cluster("a"), 1), PlacementError::LastMember.into());
    assert_eq!(refusal(cluster("a"), 2), PlacementError::UnknownMember(NodeId(2)).into());
}

#[test]
fn the_limit_on_groups_holds_for_each_member() {
    let topology = cluster("aaabbbccc").with_keyspace(&placed("large", 45, 3)).unwrap();
    assert_eq!(replicas(&topology), [15; 9]);
    let refusal = CatalogError::TooManyGroups { used: 16, needed: 1, limit: 16 };
    assert_eq!(topology.with_keyspace(&spec("everywhere", 1)), Err(refusal));
}

#[test]
fn a_drained_host_of_a_ring_holds_data_until_it_has_handed_over() {
    let before = cluster("abca").with_keyspace(&Spec::new("ring", EVENTUAL, 0)).unwrap();
    let mut topology = before.with_drained(NodeId(4)).unwrap();
    let ring = topology.catalog.keyspace("ring").unwrap().ring.clone().unwrap();
    assert_eq!((ring.hosts.len(), &ring.handing_over[..]), (3, &[NodeId(4)][..]));
    assert!(!topology.is_drained(NodeId(4)) && !topology.catalog.is_deleted(ring.id));
    topology.catalog = topology.catalog.with_handed_over("ring", NodeId(4)).unwrap();
    assert!(topology.is_drained(NodeId(4)));
    assert!(topology.catalog.delete("ring").unwrap().is_deleted(ring.id));
}

#[test]
fn shards_are_added_to_a_keyspace_that_stays_ready() {
    let Topology { catalog, members } = cluster("aabbcc").with_keyspace(&placed("cache", 2, 3)).unwrap();
    let grown = Topology { catalog: catalog.add_shards("cache", 2, &members).unwrap(), members };
    let keyspace = grown.catalog.keyspace("cache").unwrap();
    assert!(keyspace.is_ready());
    assert_eq!(keyspace.groups.iter().map(Group::is_ready).collect::<Vec<_>>(), [true, true, false, false]);
    assert_eq!(replicas(&grown), [2; 6]);
    let shrunk = grown.catalog.truncate_shards("cache", 3).unwrap();
    assert_eq!([3, 4].map(|id| shrunk.is_deleted(GroupId(id))), [false, true]);
}

#[test]
fn zone_names_are_label_values() {
    assert!(["a", "eu-west-1a", "Rack_7.b"].into_iter().all(|zone| check_zone(zone).is_ok()));
    assert!(
        ["", "-a", "a-", "a b", "a/b", "é", &"a".repeat(64)]
            .into_iter()
            .all(|zone| check_zone(zone).is_err())
    );
}

/// Members join and are drained in random clusters. After each change the plan ends, and leaves nothing to improve.
#[test]
fn every_plan_converges_to_a_spread_and_balanced_placement() {
    let mut moved = 0;
    for seed in 0..40 {
        let mut rng = Rng::new(seed);
        let zone_count = rng.between(1, 4) as usize;
        let zone = |rng: &mut Rng| *rng.pick(&["a", "b", "c", "d"][..zone_count]).unwrap();
        let layout: String = (0..rng.between(4, 8)).map(|_| zone(&mut rng)).collect();
        let mut topology = cluster(&layout);
        topology.catalog = topology.catalog.with_mode(if seed % 2 == 0 { Mode::On } else { Mode::Off });
        for name in ["x", "y"] {
            let spec = placed(name, rng.between(1, 6) as u32, rng.between(1, 4) as u32);
            topology = topology.with_keyspace(&spec).unwrap().plan().result;
        }
        for _ in 0..5 {
            let count = topology.members.len() as u64;
            let is_joining = rng.below(2) == 0;
            let changed = match is_joining {
                true => topology.clone().with_member(NodeId(count + 1), Some(zone(&mut rng))),
                false => topology.with_drained(NodeId(rng.between(1, count))).unwrap_or(topology.clone()),
            };
            let plan = changed.plan();
            assert_eq!(plan.result.plan().actions, [], "seed {seed}");
            assert_spread(&plan.result, seed);
            assert_balanced(&plan.result, seed);
            moved += moves(&plan).len();
            topology = plan.result;
        }
    }
    assert!(moved > 200, "{moved}");
}

/// No zone has two replicas more than one that has a free member, and drained members have none.
pub(super) fn assert_spread(topology: &Topology, seed: u64) {
    let catalog = &topology.catalog;
    for (keyspace, group) in catalog.groups() {
        let hosts = group.hosts();
        assert_eq!(Some(hosts.len() as u32), keyspace.replicas, "seed {seed}");
        assert!(hosts.iter().all(|host| !catalog.is_draining(*host)), "seed {seed}");
        let in_zone_of =
            |member| hosts.iter().filter(|host| catalog.zone(**host) == catalog.zone(member)).count();
        let most = hosts.iter().copied().map(in_zone_of).max().unwrap();
        let mut free = catalog.eligible().into_iter().filter(|member| !hosts.contains(member));
        assert!(free.all(|member| in_zone_of(member) + 1 >= most), "seed {seed}: {group:?}");
    }
}

/// The members of a zone differ by at most one replica, in each keyspace and in all.
pub(super) fn assert_balanced(topology: &Topology, seed: u64) {
    let catalog = &topology.catalog;
    for counted in [&["x"][..], &["y"], &["x", "y"]] {
        let groups = || catalog.groups().filter(|(keyspace, _)| counted.contains(&keyspace.name.as_str()));
        let mut by_zone: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for member in catalog.eligible() {
            let held = groups().filter(|(_, group)| group.replica_on(member).is_some()).count();
            by_zone.entry(catalog.zone(member)).or_default().push(held);
        }
        for held in by_zone.values() {
            assert!(held.iter().max().unwrap() - held.iter().min().unwrap() <= 1, "seed {seed}: {held:?}");
        }
    }
}

/// Members 1, 2, … in the zones that the letters name, once the voters have settled.
pub(super) fn cluster(zones: &str) -> Topology {
    let mut topology = Topology::default();
    for (id, zone) in (1..).zip(zones.chars()) {
        topology = topology.with_member(NodeId(id), Some(&zone.to_string()));
    }
    topology.plan().result
}

fn no_room() -> PlacementError {
    PlacementError::NoRoom { keyspace: "k".into(), limit: 16 }
}

pub(super) fn placed(name: &str, shards: u32, replicas: u32) -> Spec {
    Spec { replicas: Some(replicas), ..spec(name, shards) }
}

fn zones(topology: &Topology, members: &[NodeId]) -> String {
    members.iter().filter_map(|member| topology.catalog.zone(*member)).collect()
}

fn replicas(topology: &Topology) -> Vec<usize> {
    topology.loads().iter().map(|load| load.replicas).collect()
}

pub(super) fn moves(plan: &Plan) -> Vec<(Option<u64>, Option<u64>)> {
    let ends = |action: &Action| match action {
        Action::Move { from, to, .. } => Some((from.map(|id| id.0), to.map(|id| id.0))),
        Action::Vote { .. } | Action::Leader { .. } => None,
    };
    plan.actions.iter().filter_map(ends).collect()
}
