//! Changes of nodes, instances and checks.
//!
//! Adding a check rewrites its instance's row. That invalidates a concurrent deregistration, which would otherwise leave the
//! new check behind.

use registry_catalog::{Check, CheckKind, Instance, Key, Node, Row, RowKey, Status};
use service_kit::ApiError;

use super::transaction::Transaction;

/// The id of the check that tells whether a node is alive. Consul's clients expect this name.
pub const LIVENESS_CHECK: &str = "serfHealth";
/// The service under which Consul's clients expect the servers.
pub(crate) const MEMBERS_SERVICE: &str = "consul";
const CHECKS_PER_INSTANCE_MAX: usize = 64;
/// Longer outputs are cut, as in Consul.
pub(crate) const OUTPUT_BYTES_MAX: usize = 4096;

/// Writes a node if it differs, and gives it a passing liveness check if it has none.
pub(crate) fn register_own_node(txn: &mut Transaction<'_>, node: &Node) {
    register_node(txn, node);
    if txn.check(&Key::new(&node.name, LIVENESS_CHECK)).is_none() {
        txn.put(&Row::Check(Check {
            node: node.name.clone(),
            id: LIVENESS_CHECK.to_owned(),
            name: "Node liveness".to_owned(),
            status: Status::Passing,
            ..Check::default()
        }));
    }
}

pub(crate) fn register_node(txn: &mut Transaction<'_>, node: &Node) {
    if txn.node(&node.name).is_none_or(|old| **old != *node) {
        txn.put(&Row::Node(node.clone()));
    }
}

/// Returns whether the node existed.
pub(crate) fn deregister_node(txn: &mut Transaction<'_>, name: &str) -> bool {
    let exists = txn.node(name).is_some();
    if exists {
        txn.delete_node(name);
    }
    exists
}

/// Makes `members` the instances of [`MEMBERS_SERVICE`] on `node`.
pub(crate) fn set_members(txn: &mut Transaction<'_>, node: &str, members: &[Instance]) {
    let registered =
        txn.state().catalog.service(MEMBERS_SERVICE).into_iter().flat_map(|service| service.endpoints());
    for old in registered.map(|endpoint| &endpoint.instance) {
        if old.node == node && !members.iter().any(|member| member.id == old.id) {
            deregister_instance(txn, &old.key());
        }
    }
    for member in members {
        if txn.instance(&member.key()).is_none_or(|old| **old != *member) {
            txn.put(&Row::Instance(member.clone()));
        }
    }
}

/// Writes an instance with some checks. Its other checks stay, unless `replaces_checks`.
pub(crate) fn register_instance(
    txn: &mut Transaction<'_>,
    instance: &Instance,
    checks: &[Check],
    replaces_checks: bool,
) -> Result<(), ApiError> {
    let key = instance.key();
    txn.instance(&key);
    txn.put(&Row::Instance(instance.clone()));
    let mut count = checks.len();
    for old in txn.state().catalog.checks_of(&key).filter(|old| checks.iter().all(|new| new.id != old.id)) {
        // Maintenance mode is not part of a definition.
        if replaces_checks && old.kind != CheckKind::Manual {
            txn.check(&old.key());
            txn.delete(&RowKey::Check(old.key()));
        } else {
            count += 1;
        }
    }
    if count > CHECKS_PER_INSTANCE_MAX {
        return Err(ApiError::invalid(format_args!(
            "Checks: an instance can have {CHECKS_PER_INSTANCE_MAX} checks, and this one would have {count}"
        )));
    }
    checks.iter().try_for_each(|check| put_check(txn, check))
}

/// Deletes an instance with its checks. Returns whether it existed.
pub(crate) fn deregister_instance(txn: &mut Transaction<'_>, key: &Key) -> bool {
    let exists = txn.instance(key).is_some();
    if exists {
        txn.delete(&RowKey::Instance(key.clone()));
        for check in txn.state().catalog.checks_of(key) {
            txn.check(&check.key());
            txn.delete(&RowKey::Check(check.key()));
        }
    }
    exists
}

/// Adds a check to its node, or to an instance that is already registered.
pub(crate) fn register_check(txn: &mut Transaction<'_>, check: &Check) -> Result<(), ApiError> {
    if check.instance.is_empty() {
        return put_check(txn, check);
    }
    let instance = txn
        .instance(&Key::new(&check.node, &check.instance))
        .ok_or_else(|| unknown_instance(&check.instance))?;
    register_instance(txn, instance, std::slice::from_ref(check), false)
}

/// Returns whether the check existed.
pub(crate) fn deregister_check(txn: &mut Transaction<'_>, key: &Key) -> bool {
    let Some(check) = txn.check(key) else { return false };
    if !check.instance.is_empty() {
        // The caller's rights were judged by the instance's service.
        txn.instance(&Key::new(&check.node, &check.instance));
    }
    txn.delete(&RowKey::Check(key.clone()));
    true
}

/// Records a result. It writes even an unchanged one, because the write restarts a TTL.
pub(crate) fn set_status(txn: &mut Transaction<'_>, check: &Check, status: Status, output: &str) {
    txn.put(&Row::Check(Check { status, output: cut_output(output).to_owned(), ..check.clone() }));
}

pub(crate) fn cut_output(output: &str) -> &str {
    let end = (0..=OUTPUT_BYTES_MAX.min(output.len())).rfind(|end| output.is_char_boundary(*end));
    &output[..end.unwrap_or_default()]
}

pub(crate) fn unknown_instance(id: &str) -> ApiError {
    ApiError::not_found(format_args!("Unknown service ID {id:?}"))
}

/// Clients recognise this text, and register again.
pub(crate) fn unknown_check(id: &str) -> ApiError {
    ApiError::not_found(format_args!("Unknown check ID {id:?}"))
}

/// A check that is registered again keeps its result, so that a restarting application does not flap.
fn put_check(txn: &mut Transaction<'_>, check: &Check) -> Result<(), ApiError> {
    match txn.check(&check.key()) {
        Some(old) if old.instance != check.instance => {
            return Err(ApiError::conflict(format_args!(
                "CheckID: {:?} is taken by a check of another instance or of the node",
                check.id
            )));
        }
        Some(old) if check.kind != CheckKind::Manual => set_status(txn, check, old.status, &old.output),
        _ => set_status(txn, check, check.status, &check.output),
    }
    Ok(())
}
