//! The catalog as group 0 stores it with `Feature::CatalogRows`: a head, a row for each keyspace, and a row for each group.
//!
//! A change then writes only the rows that differ. The bytes are specified in `docs/internals/state-format.md`. Archives and mirrors
//! still carry the catalog as one value.

use std::collections::BTreeMap;

use types::{NodeId, Wire, WireError};

use crate::automation::Automation;
use crate::catalog::{Catalog, ListenerAddress};
use crate::group::{Group, GroupId};
use crate::keyspace::Keyspace;
use crate::keyspace_list::KeyspaceList;
use crate::member::MemberRecord;

/// The first byte of a head. Those of a catalog in one value are lower.
const FORMAT: u8 = 3;

/// The first byte of a row's key.
const GROUP: u8 = b'g';
const KEYSPACE: u8 = b'k';

/// A catalog in parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rows {
    /// All that belongs to no keyspace.
    pub head: Vec<u8>,
    /// The keyspaces and groups, by key.
    pub rows: BTreeMap<Vec<u8>, Vec<u8>>,
}

struct Head {
    format: u8,
    last_group: u64,
    leaving: Option<NodeId>,
    addresses: Vec<ListenerAddress>,
    members: Vec<MemberRecord>,
    automation: Automation,
}

struct KeyspaceRow {
    /// Without its groups.
    keyspace: Keyspace,
    groups: Vec<GroupId>,
}

types::wire_fields! {
    Head { format, last_group, leaving, addresses, members, automation }
    KeyspaceRow { keyspace, groups }
}

impl Catalog {
    /// Whether it is stored in rows. Only then may a member run [`GROUPS_MAX`](crate::GROUPS_MAX) groups.
    pub fn has_rows(&self) -> bool {
        self.has_rows
    }

    /// The same catalog, to be stored in rows from now on.
    #[must_use]
    pub fn with_rows(mut self) -> Catalog {
        self.has_rows = true;
        self
    }

    /// Its head and rows.
    pub fn to_rows(&self) -> Rows {
        let mut rows = BTreeMap::new();
        for keyspace in self.keyspaces() {
            let mut keyspace = keyspace.clone();
            let groups = std::mem::take(&mut keyspace.groups);
            rows.extend(groups.iter().map(|group| (group_key(group.id), encoded(group))));
            let key = [&[KEYSPACE], keyspace.name.as_bytes()].concat();
            rows.insert(
                key,
                encoded(&KeyspaceRow { keyspace, groups: groups.iter().map(|it| it.id).collect() }),
            );
        }
        let Catalog { last_group, leaving, addresses, members, automation, .. } = self.clone();
        Rows {
            head: encoded(&Head { format: FORMAT, last_group, leaving, addresses, members, automation }),
            rows,
        }
    }

    /// Decodes what group 0 stores: a head and its rows, ascending by key, or the whole catalog in place of the head.
    ///
    /// # Errors
    /// A part cannot be decoded, or a keyspace names a group that has no row.
    pub fn from_stored<'a>(
        head: &[u8],
        rows: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    ) -> Result<Catalog, WireError> {
        if head.first() != Some(&FORMAT) {
            return decoded(head);
        }
        let Head { last_group, leaving, addresses, members, automation, .. } = decoded(head)?;
        let (mut groups, mut keyspaces) = (BTreeMap::new(), Vec::new());
        // The rows of groups sort before those of keyspaces.
        for (key, value) in rows {
            match key.first().copied().unwrap_or_default() {
                GROUP => {
                    let group: Group = decoded(value)?;
                    groups.insert(group.id, group);
                }
                KEYSPACE => {
                    let KeyspaceRow { mut keyspace, groups: ids } = decoded(value)?;
                    let found: Option<_> = ids.iter().map(|id| groups.remove(id)).collect();
                    keyspace.groups = found.ok_or(WireError::Range { what: "group of a keyspace" })?;
                    keyspaces.push(keyspace);
                }
                tag => return Err(WireError::Tag { what: "row of the catalog", tag }),
            }
        }
        let keyspaces = KeyspaceList::new(keyspaces);
        Ok(Catalog {
            last_group,
            keyspaces,
            leaving,
            addresses,
            members,
            automation,
            has_rows: true,
            groups_max: None,
        })
    }
}

fn group_key(id: GroupId) -> Vec<u8> {
    [&[GROUP], &id.0.to_be_bytes()[..]].concat()
}

fn encoded(value: &impl Wire) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode(&mut bytes);
    bytes
}

fn decoded<T: Wire>(bytes: &[u8]) -> Result<T, WireError> {
    T::from_bytes(bytes.to_vec().into())
}
