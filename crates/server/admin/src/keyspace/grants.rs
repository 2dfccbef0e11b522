//! Revokes the grants that name one keyspace, so that they do not open a later keyspace of the same name.

use std::collections::BTreeSet;

use etcd_machine::{AuthChange, AuthError, Caller, Command, Grant, KvError, Permission, Scope};
use keyspaces::Keyspaces;
use service_kit::{ApiError, Host, Identity, StoreError};

/// The keyspace in which `grant` gives rights.
///
/// A denial gives none, and outlasts its keyspace. Without it, a role's unscoped permissions would allow more in a restored keyspace.
pub(crate) fn opened_keyspace(grant: &Grant) -> Option<&str> {
    match &grant.scope {
        Scope::DeniedCommands(_) => None,
        scope => scope.keyspace(),
    }
}

/// Revokes all rights in `keyspace`, and returns the roles that had any once no member accepts them. It can be interrupted and repeated.
pub(super) async fn revoke_all(
    host: &Host,
    keyspaces: &Keyspaces,
    caller: &Identity,
    keyspace: &str,
) -> Result<BTreeSet<String>, ApiError> {
    let store = host.keyspace(service_kit::DEFAULT)?.by(&Caller::Server);
    store.barrier().await?;
    let mut revoked = Vec::new();
    for (role, grants) in keyspaces.default_store().reader().grants().map_err(ApiError::unavailable)? {
        let inside = grants.into_iter().filter(|grant| opened_keyspace(grant) == Some(keyspace));
        revoked.extend(inside.map(|grant| (role.clone(), grant)));
    }
    // Redis' rules go last, since some of them limit what may be done with the granted keys.
    revoked.sort_by_key(|(_, grant)| matches!(grant.scope, Scope::Acl(_)));
    for (role, grant) in &revoked {
        let change = AuthChange::Scoped { role: role.clone(), grant: grant.clone(), revokes: true };
        match store.propose(Command::Auth(change)).await {
            Ok(_)
            | Err(StoreError::Refused(KvError::Auth(
                AuthError::RoleNotFound | AuthError::PermissionNotGranted,
            ))) => {}
            Err(error) => return Err(error.into()),
        }
        // With its range, so that an operator who restores the keyspace can grant it again.
        let Grant { scope, permission: Permission { kind, key, range_end } } = grant;
        caller.audit(format_args!(
            "revoked {kind:?} of key \"{}\", range end \"{}\" in {scope} from the role {role:?}",
            key.escape_ascii(),
            range_end.escape_ascii()
        ));
    }
    if !revoked.is_empty() {
        tokio::join!(keyspaces.publish_users(), host.announce_users());
    }
    Ok(revoked.into_iter().map(|(role, _)| role).collect())
}
