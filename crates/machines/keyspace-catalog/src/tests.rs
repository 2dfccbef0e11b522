mod balance;
mod broken;
mod healing;
mod large;
mod moves;
mod placement;
mod room;
mod rows;

use types::{NodeId, Wire};

use super::*;

#[test]
fn a_refused_keyspace_is_told_why() {
    let catalog = created();
    let refusal = |name: &str, shards| catalog.create(&spec(name, shards), &voters(&[1])).unwrap_err();
    for name in ["", "A", "1a", "a b", "a/b", "..", "é", &"a".repeat(64)] {
        assert!(matches!(refusal(name, 1), CatalogError::BadName { .. }), "{name}");
    }
    assert_eq!(refusal("events", 1), CatalogError::Exists("events".into()));
    assert_eq!(refusal("default", 1), CatalogError::Exists("default".into()));
    assert_eq!(refusal("b", 0), CatalogError::NoShards);
    assert_eq!(refusal("b", 15), CatalogError::TooManyGroups { used: 2, needed: 15, limit: 16 });
    assert!(catalog.create(&spec("b", 14), &voters(&[1])).is_ok());
    assert_eq!(catalog.delete("default"), Err(CatalogError::DeletesDefault));
}

#[test]
fn a_name_that_is_used_again_gets_new_groups() {
    let again = created().delete("events").unwrap().create(&spec("events", 1), &voters(&[1])).unwrap();
    assert_eq!([0, 1, 2, 3].map(|id| again.is_deleted(GroupId(id))), [false, true, false, false]);
}

#[test]
fn a_member_leaves_group_0_last() {
    let mut seen = ready();
    seen.catalog = seen.begin_removal(NodeId(3), |_| true).unwrap();
    let remove = |group| vec![Step::Change(GroupId(group), GroupChange::Remove(NodeId(3)))];
    assert_eq!(seen.steps(|_| true), remove(1));
    assert_eq!(seen.steps(|_| false), []);
    assert_eq!(seen.check_new_voter(), Err(VoterChangeError::Removing(NodeId(3))));
    seen.groups.clear();
    assert_eq!(seen.steps(|_| true), [], "a group that cannot be read may still have it");
    seen.groups.insert(GroupId(1), voters(&[1, 2]));
    assert_eq!(seen.steps(|_| false), remove(0));
}

#[test]
fn only_the_member_that_is_behind_may_be_removed() {
    let seen = Observation { members: voters(&[1, 2, 3, 4]), ..ready() };
    let behind = VoterChangeError::Behind { keyspace: "events".into(), member: NodeId(4) };
    assert_eq!(seen.check_new_voter(), Err(behind.clone()));
    assert_eq!(seen.begin_removal(NodeId(1), |_| true), Err(behind));
    assert!(seen.begin_removal(NodeId(4), |id| id != NodeId(4)).is_ok());
}

#[test]
fn a_removal_that_would_cost_the_quorum_is_refused() {
    assert_eq!(ready().begin_removal(NodeId(1), |id| id != NodeId(2)), Err(VoterChangeError::Unhealthy));
}

#[test]
fn a_keyspace_that_loses_an_initial_member_starts_over() {
    let seen = Observation { catalog: created(), groups: [].into(), ..ready() };
    let next = seen.begin_removal(NodeId(3), |_| true).unwrap();
    assert!(next.is_deleted(GroupId(1)));
    assert_eq!(next.keyspace("events").unwrap().groups[0].initial_members, voters(&[1, 2]));
}

/// `docs/internals/state-format.md`.
#[test]
fn the_bytes_of_the_catalog_are_the_specified_ones() {
    let spec = Spec {
        options: [("k".to_owned(), "v".to_owned())].into(),
        replicas: Some(1),
        leader_zone: Some("z".into()),
        ..spec("a", 1)
    };
    let address =
        ListenerAddress { member: NodeId(7), listener: "a".into(), address: "h:1".into(), is_tls: true };
    let catalog = Catalog::default()
        .with_zone(NodeId(7), Some("z"))
        .create(&spec, &voters(&[7]))
        .unwrap()
        .with_addresses(NodeId(7), &[address]);
    let (one, seven, count) = (&1u64.to_le_bytes()[..], &7u64.to_le_bytes()[..], &b"\x01\0\0\0"[..]);
    let zero = &[0u8; 4][..];
    let settings = [count, b"a\x04\0\0\0etcd\x04", count, count, b"k", count, b"v"].concat();
    let placement = [b"\x01", count, b"\x01", count, b"z", zero].concat();
    let initial_members = [count, seven, b"\x01", zero].concat();
    let group = [one, count, seven, zero, zero, b"\0\x01", seven, &initial_members].concat();
    let keyspace = [&settings, &placement, count, &group, b"\0\0"].concat();
    let members = [count, seven, b"\x01\x01", count, b"z\x01\0"].concat();
    let addresses = [count, seven, count, b"a\x03\0\0\0h:1\x01"].concat();
    let bytes = catalog.to_bytes();
    assert_eq!(bytes, [b"\x01", one, count, &keyspace, b"\0", &addresses, &members].concat());
    assert_eq!(Catalog::from_bytes(bytes.clone()), Ok(catalog));
    assert!((0..bytes.len()).all(|len| Catalog::from_bytes(bytes.slice(..len)).is_err()));
}

fn spec(name: &str, shards: u32) -> Spec {
    Spec { shards, ..Spec::new(name, "etcd", 4) }
}

fn voters(ids: &[u64]) -> Vec<Member> {
    ids.iter().map(|id| Member { id: NodeId(*id), is_voter: true, peer_urls: Vec::new() }).collect()
}

fn created() -> Catalog {
    Catalog::default().create(&spec("events", 1), &voters(&[1, 2, 3])).unwrap()
}

fn ready() -> Observation {
    let members = voters(&[1, 2, 3]);
    Observation {
        catalog: created().with_ready(|_| true),
        groups: [(GroupId(1), members.clone())].into(),
        live: members.iter().map(|member| member.id).collect(),
        members,
        signals: Signals::default(),
    }
}
