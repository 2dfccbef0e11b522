//! Finds the writes that fail because of what exists, and so need no entry: a `create` of a node that is there, and a `delete` of one that
//! is not. Locks and `ensurePath` send those all day.
//!
//! **Invariant** `SameAsInLog`: it names an error only if every check that [`Writer`](super::Writer) makes earlier would pass.

use super::acl::acl_bytes;
use super::credentials::Credentials;
use super::path;
use super::tree::Nodes;
use super::write::REQUEST_ACL_BYTES_MAX;
use crate::protocol::{Create, ErrorCode, Operation, Write, permission};

/// `None` if the log must decide.
pub(crate) fn certain_failure(
    nodes: &Nodes,
    credentials: &Credentials,
    write: Write<'_>,
) -> Option<ErrorCode> {
    match write {
        Write::Single(Operation::Create(create)) => failure_of_create(nodes, credentials, create),
        Write::Single(Operation::Delete { path, .. }) => failure_of_delete(nodes, credentials, &path),
        _ => None,
    }
}

fn failure_of_create(nodes: &Nodes, credentials: &Credentials, create: Create<'_>) -> Option<ErrorCode> {
    // A sequential node gets a name of its own, and a TTL has further checks.
    let is_plain = matches!(create.flags, 0 | 1 | 4) && create.ttl_ms.is_none();
    if !is_plain || !path::is_valid_path(&create.path) {
        return None;
    }
    nodes.get(&create.path)?;
    credentials.rights.check_write(&create.path).ok()?;
    if acl_bytes(&credentials.resolve_acl(create.acl).ok()?) > REQUEST_ACL_BYTES_MAX {
        return None;
    }
    let parent = nodes.get(path::parent(&create.path)?)?;
    credentials.check_acl(parent.acl, permission::CREATE).ok()?;
    Some(ErrorCode::NodeExists)
}

fn failure_of_delete(nodes: &Nodes, credentials: &Credentials, path: &str) -> Option<ErrorCode> {
    if !path::is_valid_path(path) || path::BUILT_IN.contains(&path) || nodes.get(path).is_some() {
        return None;
    }
    credentials.rights.check_write(path).ok()?;
    if let Some(parent) = nodes.get(path::parent(path)?) {
        credentials.check_acl(parent.acl, permission::DELETE).ok()?;
    }
    Some(ErrorCode::NoNode)
}
