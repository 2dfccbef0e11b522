//! What the cluster's roles mean for a ZooKeeper keyspace: their keys are paths.

use etcd_machine::{KeyRange, Permission, PermissionKind};
use zookeeper_machine::{Grant, Rights};

/// The rights of a user whose roles have these permissions.
pub fn rights_from(permissions: &[Permission]) -> Rights {
    Rights::Paths(permissions.iter().filter_map(grant).collect())
}

fn grant(permission: &Permission) -> Option<Grant> {
    let (start, end) = match KeyRange::new(&permission.key, &permission.range_end) {
        KeyRange::Point(key) => (key.clone(), Some([&key[..], b"\0"].concat().into())),
        KeyRange::Between(start, end) => (start, Some(end)),
        KeyRange::From(start) => (start, None),
        KeyRange::Empty => return None,
    };
    let (reads, writes) = (permission.kind != PermissionKind::Write, permission.kind != PermissionKind::Read);
    Some(Grant { reads, writes, start, end })
}
