//! Makes a resource's grant end with its role, so that it does not pass to a later role of the same name.
//!
//! Roles are in `default` and resources in `system`, so no command changes both. A grant is therefore *bound*: its role gets a marker,
//! which is a permission to the name `RESOURCE/ROLE` in the scope `resources`. No resource can have that name, so the marker alone allows
//! nothing. It is deleted with the role, and a bound grant holds only while it is there.
//!
//! A grant may be older than its role, or be from a release that did not bind grants. It then holds by the name alone until the leader binds it.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use etcd_machine::{
    ANONYMOUS_ROLE, AuthChange, AuthError, Command, Grant, KeyValue, KvError, Permission, PermissionKind,
    ROOT, Scope, TxnRequest, Verb,
};
use service_kit::{ApiError, DEFAULT, Host, StoreError, ops};

use crate::participants::name_of;
use crate::resource::Resource;
use crate::rows;
use crate::term::Term;

/// Between two looks for grants whose role has been created. A look reads only this member's state.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The name to which a role needs the permission, for its bound grant of a resource to hold.
pub fn marker(resource: &str, role: &str) -> String {
    format!("{resource}/{role}")
}

/// Grants the resource `name` to `role`. The caller stores the row afterwards.
pub async fn grant(host: &Host, name: &str, resource: &mut Resource, role: &str) -> Result<(), ApiError> {
    resource.roles.insert(role.to_owned());
    // These two are never replaced by another role of their name.
    let is_permanent = [ROOT, ANONYMOUS_ROLE].contains(&role);
    if !is_permanent && set_marker(host, name, role, true).await? {
        resource.bound.insert(role.to_owned());
    } else {
        resource.bound.remove(role);
    }
    Ok(())
}

/// Tidies up after grants that the row no longer has. A marker that stays allows nothing.
pub async fn remove_markers(host: &Host, name: &str, roles: &BTreeSet<String>) {
    for role in roles {
        if let Err(error) = set_marker(host, name, role, false).await {
            tracing::warn!(resource = name, role, "the role keeps the marker of a revoked grant: {error}");
        }
    }
}

/// The roles whose grants hold.
pub fn holders(host: &Host, name: &str, resource: &Resource) -> Result<BTreeSet<String>, ApiError> {
    let (users, mut roles) = (host.keyspace(DEFAULT)?.reader(), resource.roles.clone());
    for role in &resource.bound {
        let policy = users.role_policy(role).map_err(StoreError::from)?;
        if !policy.allows(&Scope::Resources, Verb::Write, marker(name, role).as_bytes(), b"") {
            roles.remove(role);
        }
    }
    Ok(roles)
}

/// Binds each grant once its role exists. Never returns.
pub async fn bind_repeatedly(term: &Term) {
    loop {
        if let Err(error) = bind_all(term).await {
            tracing::debug!("cannot bind the grants of resources to their roles: {error}");
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

async fn bind_all(term: &Term) -> Result<(), ApiError> {
    for row in term.participants.rows()? {
        bind(term, &row).await?;
    }
    Ok(())
}

async fn bind(term: &Term, row: &KeyValue) -> Result<(), ApiError> {
    // The scan reports a row that is unreadable.
    let Ok(mut resource) = rows::decode::<Resource>(row) else { return Ok(()) };
    let bound_before = resource.bound.len();
    for role in &resource.roles - &resource.bound {
        if term.host.keyspace(DEFAULT)?.reader().role(&role).map_err(StoreError::from)?.is_some() {
            grant(&term.host, &name_of(row), &mut resource, &role).await?;
        }
    }
    if resource.bound.len() > bound_before {
        // If the row has changed meanwhile, the next look begins again.
        let compare = vec![ops::unchanged(row.key.clone(), row.mod_revision)];
        let success = vec![ops::put(row.key.clone(), rows::encode(&resource))];
        term.store.txn(TxnRequest { compare, success, failure: Vec::new() }).await?;
    }
    Ok(())
}

/// Returns false if there is no such role, or no marker to remove.
async fn set_marker(host: &Host, name: &str, role: &str, is_set: bool) -> Result<bool, ApiError> {
    let permission = Permission {
        kind: PermissionKind::ReadWrite,
        key: marker(name, role).into(),
        range_end: Bytes::new(),
    };
    let grant = Grant { scope: Scope::Resources, permission };
    let change = AuthChange::Scoped { role: role.to_owned(), grant, revokes: !is_set };
    match host.keyspace(DEFAULT)?.propose(Command::Auth(change)).await {
        Ok(_) => Ok(true),
        Err(StoreError::Refused(KvError::Auth(
            AuthError::RoleNotFound | AuthError::PermissionNotGranted,
        ))) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
