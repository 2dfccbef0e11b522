//! Which stored row a client means, by Consul's rules: names have no case, and a node's id outlives its name.
//!
//! A row keeps its first spelling. Rows that differ only in case may exist from before, and each answers to its exact name.

use registry_catalog::{Catalog, Key, Node, NodeKind, RowKey, Status};
use service_kit::ApiError;
use sim_hooks::reached;

use super::catalog::LIVENESS_CHECK;
use super::transaction::Transaction;
use crate::rejection::rejected;

/// The stored spelling of a node's name, or else the given one.
pub(crate) fn node_name(catalog: &Catalog, name: &str) -> String {
    spelling(catalog, &RowKey::Node(name.to_owned()))
}

/// The same for an instance. `node` is in its stored spelling.
pub(crate) fn instance_key(catalog: &Catalog, node: &str, id: &str) -> Key {
    Key::new(node, &spelling(catalog, &RowKey::Instance(Key::new(node, id))))
}

/// The same for a check. `node` is in its stored spelling.
pub(crate) fn check_key(catalog: &Catalog, node: &str, id: &str) -> Key {
    Key::new(node, &spelling(catalog, &RowKey::Check(Key::new(node, id))))
}

fn spelling(catalog: &Catalog, key: &RowKey) -> String {
    catalog.spelling(key).unwrap_or(key.name()).to_owned()
}

/// The name under which to write a row: that of the row that exists in any case, or else the given one.
pub(crate) fn claim_name(txn: &mut Transaction<'_>, key: &RowKey) -> String {
    let Some(stored) = txn.state().catalog.spelling(key) else {
        txn.claim(&key.folded().encode());
        return key.name().to_owned();
    };
    if stored != key.name() {
        reached!("a registration names a row in another case");
    }
    stored.to_owned()
}

/// Prepares to write `node`. Returns the name of the node that has its id now, which the caller must deregister.
pub(crate) fn claim_node_id(txn: &mut Transaction<'_>, node: &Node) -> Result<Option<String>, ApiError> {
    let known = &txn.state().catalog;
    let namesake = txn.node(&node.name);
    if node.id.is_empty() || namesake.is_some_and(|old| old.id.eq_ignore_ascii_case(&node.id)) {
        return Ok(None);
    }
    let refusal = |reason: String| {
        rejected(format_args!("failed inserting node: Error while renaming Node ID: {:?}: {reason}", node.id))
    };
    let renamed = known.node_with_id(&node.id);
    if let Some(owner) = renamed.filter(|old| old.kind != NodeKind::External) {
        return Err(refusal(format!("it belongs to the agent {}", owner.name)));
    }
    if let Some(namesake) = namesake.filter(|old| !old.id.is_empty() || renamed.is_some()) {
        let liveness = txn.check(&check_key(known, &node.name, LIVENESS_CHECK));
        if liveness.is_some_and(|check| check.status != Status::Critical) {
            return Err(refusal(format!("Node name {} is reserved by node {}", node.name, namesake.id)));
        }
    }
    txn.claim(node.id.to_lowercase().as_bytes());
    Ok(renamed.map(|old| old.name.clone()))
}

/// Refuses an id that is no UUID, unless the node has it already.
pub(crate) fn check_node_id(catalog: &Catalog, node: &Node) -> Result<(), ApiError> {
    let id = &node.id;
    let is_uuid = id.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && id.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit());
    if id.is_empty() || is_uuid || catalog.node(&node.name).is_some_and(|old| old.id == *id) {
        return Ok(());
    }
    Err(rejected(format_args!("Bad node ID: {id:?} is not a UUID")))
}
