//! The catalog in rows, and the limits that come with them.

use types::{NodeId, Wire, WireError};

use super::placement::{cluster, placed};
use super::{created, spec, voters};
use crate::*;

#[test]
fn a_member_runs_a_thousand_groups_only_once_the_catalog_has_rows() {
    let (members, legacy) = (voters(&[1, 2, 3]), created());
    assert_eq!(
        legacy.create(&spec("b", 15), &members).unwrap_err().to_string(),
        "too many groups: a member runs 2 of at most 16 (1000 after `althing upgrade finalize`), and the keyspace needs 15"
    );
    let full = legacy.with_rows().create(&spec("b", 998), &members).unwrap();
    assert_eq!(
        full.add_shards("b", 1, &members).unwrap_err().to_string(),
        "too many groups: a member runs 1000 of at most 1000, and the keyspace needs 1"
    );
}

#[test]
fn a_keyspace_has_at_most_a_thousand_shards_however_many_members_there_are() {
    let mut large = cluster("abcabc");
    large.catalog = large.catalog.with_rows();
    for shards in [1001, u32::MAX] {
        assert_eq!(
            large.with_keyspace(&placed("a", shards, 3)),
            Err(CatalogError::TooManyShards(shards as usize))
        );
    }
    let Topology { catalog, members } = large.with_keyspace(&placed("a", 1000, 3)).unwrap();
    assert_eq!(catalog.add_shards("a", 1, &members), Err(CatalogError::TooManyShards(1001)));
}

#[test]
fn rows_give_the_same_catalog_and_a_move_changes_one_of_them() {
    let mut topology = cluster("abca");
    topology.catalog = topology.catalog.with_rows().with_mode(Mode::On);
    let topology =
        topology.with_keyspace(&placed("b", 300, 3)).unwrap().with_keyspace(&placed("a", 2, 1)).unwrap();
    let (before, mut after) = (topology.catalog.clone(), topology.catalog);
    after.keyspaces[1].groups[7].begin_move(None, Some(NodeId(9)));

    let [old, new] = [&before, &after].map(Catalog::to_rows);
    assert_eq!((read(&old), read(&new)), (Ok(before), Ok(after)));
    assert_eq!(
        (old.rows.len(), old.rows.iter().filter(|(key, value)| new.rows[*key] != **value).count()),
        (304, 1)
    );
}

#[test]
fn a_catalog_in_one_value_is_read_without_rows() {
    let rows = Rows { head: created().to_bytes().to_vec(), ..created().delete("events").unwrap().to_rows() };
    assert_eq!(read(&rows), Ok(created()));
}

#[test]
fn a_group_is_found_after_its_keyspace_has_changed_places() {
    let members = voters(&[1]);
    let catalog = Catalog::default().create(&spec("m", 2), &members).unwrap();
    let name = |catalog: &Catalog, id| {
        catalog.group(GroupId(id)).map(|(keyspace, group)| (keyspace.name.clone(), group.id.0))
    };
    assert_eq!(name(&catalog, 2), Some(("m".into(), 2)));
    let next = catalog.create(&spec("a", 1), &members).unwrap().truncate_shards("m", 1).unwrap();
    assert_eq!([1, 2, 3].map(|id| name(&next, id)), [Some(("m".into(), 1)), None, Some(("a".into(), 3))]);
    assert_eq!(name(&catalog, 2), Some(("m".into(), 2)), "the copy that it was made from is unchanged");
}

/// `docs/internals/state-format.md`.
#[test]
fn the_bytes_of_the_rows_are_the_specified_ones() {
    let catalog = Catalog::default().create(&spec("a", 1), &voters(&[7])).unwrap().with_ready(|_| true);
    let (one, seven) = (&1u64.to_le_bytes()[..], &7u64.to_le_bytes()[..]);
    let (count, zero) = (&1u32.to_le_bytes()[..], &[0u8; 4][..]);
    let head = [b"\x03", one, b"\0", zero, count, seven, b"\0\0\x01\0", b"\0", &[0; 20]].concat();
    let group = [one, count, seven, zero, zero, b"\0\0", zero].concat();
    let keyspace = [count, b"a\x04\0\0\0etcd\x04", zero, b"\0\0", zero, zero, b"\0\x01", count, one].concat();
    let mut rows =
        Rows { head, rows: [(b"g\0\0\0\0\0\0\0\x01".to_vec(), group), (b"ka".to_vec(), keyspace)].into() };
    assert_eq!(catalog.to_rows(), rows);

    rows.rows.pop_first();
    assert_eq!(read(&rows), Err(WireError::Range { what: "group of a keyspace" }));
}

fn read(Rows { head, rows }: &Rows) -> Result<Catalog, WireError> {
    Catalog::from_stored(head, rows.iter().map(|(key, value)| (&key[..], &value[..])))
}
