//! Deletes the users that belong to one Redis keyspace, so that their passwords do not open a later keyspace of the same name.

use std::collections::BTreeMap;

use etcd_machine::{AuthChange, AuthError, Caller, Command, KvError, Reader};
use keyspaces::Keyspaces;
use service_kit::{ApiError, Host, StoreError};

/// A user `NAME@KEYSPACE`.
struct OwnUser {
    name: String,
    /// Whether the role of the same name has no rights elsewhere, and so goes with the user.
    owns_role: bool,
}

/// Deletes the users of `keyspace`, and returns their names once no member accepts them. It can be interrupted and repeated.
pub(super) async fn delete_own(
    host: &Host,
    keyspaces: &Keyspaces,
    keyspace: &str,
) -> Result<Vec<String>, ApiError> {
    let store = host.keyspace(service_kit::DEFAULT)?.by(&Caller::Server);
    store.barrier().await?;
    let users = own_users(&keyspaces.default_store().reader(), keyspace)?;
    for OwnUser { name, owns_role } in &users {
        // The role goes first, since a repeat finds it only through its user.
        let role = owns_role.then(|| AuthChange::RoleDelete { name: name.clone() });
        for change in role.into_iter().chain([AuthChange::UserDelete { name: name.clone() }]) {
            match store.propose(Command::Auth(change)).await {
                Ok(_)
                | Err(StoreError::Refused(KvError::Auth(
                    AuthError::RoleNotFound | AuthError::UserNotFound,
                ))) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    if !users.is_empty() {
        tokio::join!(keyspaces.publish_users(), host.announce_users());
    }
    Ok(users.into_iter().map(|user| user.name).collect())
}

/// The users that `ACL SETUSER` or an import has made. A user of the cluster may have such a name too, so a user that `ACL SETUSER` has
/// not written counts only if it has no rights elsewhere.
fn own_users(table: &Reader, keyspace: &str) -> Result<Vec<OwnUser>, ApiError> {
    let suffix = format!("@{keyspace}");
    let grants = BTreeMap::from_iter(table.grants().map_err(ApiError::unavailable)?);
    let mut own = Vec::new();
    for (name, user) in table.users().map_err(ApiError::unavailable)? {
        if !name.ends_with(&suffix) {
            continue;
        }
        let unscoped = table.role(&name).map_err(ApiError::unavailable)?.unwrap_or_default();
        let mut scoped = grants.get(&name).into_iter().flatten();
        let owns_role = unscoped.is_empty() && scoped.all(|grant| grant.scope.keyspace() == Some(keyspace));
        let is_confined = owns_role && user.roles.iter().all(|role| *role == name);
        if user.acl.is_some() || is_confined {
            own.push(OwnUser { name, owns_role });
        }
    }
    Ok(own)
}
