//! Changes of users and roles, as etcd's auth store makes them (`server/auth/store.go`).

use state_machine::{Feature, Version};
use storage::EngineError;
use types::{ColdSort, Wire};

use super::rows::{grants, put_role, put_user, role, user, users};
use crate::layout::{AUTH, GRANTS, ROLE, TOKEN_SECRET_KEY, USER, named_key};
use crate::store::Store;
use crate::users::{
    ANONYMOUS_ROLE, AclAccount, AclChange, AuthChange, AuthError, AuthStatus, BUILT_IN_ROLES, Grant,
    MIRROR_ROLE, Permission, ROOT, User,
};
use crate::write::Fallible;

/// Makes a change. Each that changes something is a revision of its own, but for the one that turns the checks on.
pub(crate) fn change(
    store: &mut Store,
    status: &mut AuthStatus,
    version: Version,
    change: AuthChange,
) -> Fallible<()> {
    let next = status.revision.saturating_add(1);
    let done = match change {
        AuthChange::Enable { token_secret } => {
            if status.enabled {
                return Ok(Ok(()));
            }
            let Some(root) = user(store, ROOT)? else { return Ok(Err(AuthError::RootUserMissing.into())) };
            if !root.roles.iter().any(|role| role == ROOT) {
                return Ok(Err(AuthError::RootRoleMissing.into()));
            }
            store.put(AUTH, TOKEN_SECRET_KEY.into(), token_secret.0);
            status.enabled = true;
            return Ok(Ok(()));
        }
        AuthChange::Disable if !status.enabled => return Ok(Ok(())),
        AuthChange::Disable => {
            status.enabled = false;
            Ok(Changed::Yes)
        }
        AuthChange::UserAdd { name, password } => {
            if user(store, &name)?.is_some() {
                Err(AuthError::UserExists)
            } else {
                put_user(store, &name, &User { password, since: next, ..User::default() });
                Ok(Changed::Yes)
            }
        }
        AuthChange::UserDelete { name } if status.enabled && name == ROOT => {
            Err(AuthError::InvalidManagement)
        }
        AuthChange::UserDelete { name } => with_user(store, &name, |store, _| {
            store.remove(AUTH, named_key(USER, &name));
            Ok(Changed::Yes)
        })?,
        AuthChange::UserChangePassword { name, password } => with_user(store, &name, |store, user| {
            // As in etcd, a user that was added without a password stays without, and has to log in again.
            let password = (user.password.is_some() || user.acl.is_some()).then_some(password);
            put_user(store, &name, &User { password, since: next, old_password: None, ..user });
            Ok(Changed::Yes)
        })?,
        AuthChange::Credential { user, change } => with_user(store, &user, |store, mut found| {
            found.change(change, next)?;
            put_user(store, &user, &found);
            Ok(Changed::Yes)
        })?,
        AuthChange::Acl(change) if change.revision != status.revision => Err(AuthError::OldRevision),
        AuthChange::Acl(AclChange { name, account, .. }) => {
            match account {
                Some(account) => put_account(store, &name, &account, next)?,
                None => delete_account(store, &name)?,
            }
            // `User::set_account` needs two revisions.
            status.revision = next.saturating_add(1);
            return Ok(Ok(()));
        }
        AuthChange::UserGrantRole { user, role } => grant_role(store, version, &user, role)?,
        AuthChange::Scoped { role, grant, revokes } => change_grant(store, &role, grant, revokes)?,
        AuthChange::UserRevokeRole { user, role } if status.enabled && user == ROOT && role == ROOT => {
            Err(AuthError::InvalidManagement)
        }
        AuthChange::UserRevokeRole { user, role } => {
            with_user(store, &user, |store, found| match without(&found, &role) {
                Some(rest) => {
                    put_user(store, &user, &rest);
                    Ok(Changed::Yes)
                }
                None => Err(AuthError::RoleNotGranted),
            })?
        }
        AuthChange::RoleAdd { name } => {
            if role(store, &name)?.is_some() {
                Err(AuthError::RoleExists)
            } else {
                put_role(store, &name, &Vec::new());
                Ok(Changed::Yes)
            }
        }
        AuthChange::RoleDelete { name } if status.enabled && name == ROOT => {
            Err(AuthError::InvalidManagement)
        }
        AuthChange::RoleDelete { name } => delete_role(store, &name)?,
        AuthChange::RoleGrantPermission { role, permission } => with_role(store, &role, |permissions| {
            let is_same = |old: &&mut Permission| is_of(old, &permission.key, &permission.range_end);
            match permissions.iter_mut().find(is_same) {
                Some(old) => old.kind = permission.kind,
                None => permissions.push(permission),
            }
            permissions.cold_sort_by(|a, b| a.key.cmp(&b.key));
            Ok(Changed::Yes)
        })?,
        AuthChange::RoleRevokePermission { role, key, range_end } => {
            with_role(store, &role, |permissions| {
                let before = permissions.len();
                permissions.retain(|old| !is_of(old, &key, &range_end));
                if permissions.len() < before {
                    Ok(Changed::Yes)
                } else {
                    Err(AuthError::PermissionNotGranted)
                }
            })?
        }
    };
    Ok(match done {
        Ok(Changed::Yes) => {
            status.revision = next;
            Ok(())
        }
        Ok(Changed::No) => Ok(()),
        Err(refusal) => Err(refusal.into()),
    })
}

/// Whether an accepted request made a difference.
enum Changed {
    Yes,
    No,
}

type Done = Result<Changed, AuthError>;

fn with_user(
    store: &mut Store,
    name: &str,
    job: impl FnOnce(&mut Store, User) -> Done,
) -> Result<Done, EngineError> {
    Ok(match user(store, name)? {
        Some(user) => job(store, user),
        None => Err(AuthError::UserNotFound),
    })
}

fn with_role(
    store: &mut Store,
    name: &str,
    job: impl FnOnce(&mut Vec<Permission>) -> Done,
) -> Result<Done, EngineError> {
    let Some(mut permissions) = role(store, name)? else { return Ok(Err(AuthError::RoleNotFound)) };
    let done = job(&mut permissions);
    if done.is_ok() {
        put_role(store, name, &permissions);
    }
    Ok(done)
}

fn change_grant(store: &mut Store, name: &str, grant: Grant, revokes: bool) -> Result<Done, EngineError> {
    if name != ANONYMOUS_ROLE && role(store, name)?.is_none() {
        return Ok(Err(AuthError::RoleNotFound));
    }
    let (mut all, Permission { key, range_end, .. }) = (grants(store, name)?, &grant.permission);
    match all.iter().position(|old| old.scope == grant.scope && is_of(&old.permission, key, range_end)) {
        None if revokes => return Ok(Err(AuthError::PermissionNotGranted)),
        Some(at) if revokes => drop(all.remove(at)),
        Some(at) => all[at] = grant,
        None => all.push(grant),
    }
    put_grants(store, name, &all);
    Ok(Ok(Changed::Yes))
}

fn put_grants(store: &mut Store, role: &str, all: &Vec<Grant>) {
    match all.is_empty() {
        true => store.remove(AUTH, named_key(GRANTS, role)),
        false => store.put(AUTH, named_key(GRANTS, role), all.to_bytes()),
    }
}

/// Adds the user and its role if they are missing.
fn put_account(
    store: &mut Store,
    name: &str,
    account: &AclAccount,
    revision: u64,
) -> Result<(), EngineError> {
    if role(store, name)?.is_none() {
        put_role(store, name, &Vec::new());
    }
    put_grants(store, name, &account.grants);
    let mut user = user(store, name)?.unwrap_or(User { since: revision, ..User::default() });
    user.set_account(account, revision);
    if let Err(at) = user.roles.binary_search_by(|role| role.as_str().cmp(name)) {
        user.roles.insert(at, name.to_owned());
    }
    put_user(store, name, &user);
    Ok(())
}

/// Either of the user and its role may be missing.
fn delete_account(store: &mut Store, name: &str) -> Result<(), EngineError> {
    if user(store, name)?.is_some() {
        store.remove(AUTH, named_key(USER, name));
    }
    delete_role(store, name).map(drop)
}

/// Role `root` and the built-in roles can be given without being made.
fn grant_role(store: &mut Store, version: Version, name: &str, granted: String) -> Result<Done, EngineError> {
    let feature = if granted == MIRROR_ROLE { Feature::Mirrors } else { Feature::ScopedPermissions };
    let is_built_in = version.has(feature) && BUILT_IN_ROLES.contains(&granted.as_str());
    let exists = is_built_in || granted == ROOT || role(store, &granted)?.is_some();
    with_user(store, name, |store, mut user| match user.roles.binary_search(&granted) {
        _ if !exists => Err(AuthError::RoleNotFound),
        Ok(_) => Ok(Changed::No),
        Err(at) => {
            user.roles.insert(at, granted);
            put_user(store, name, &user);
            Ok(Changed::Yes)
        }
    })
}

fn delete_role(store: &mut Store, name: &str) -> Result<Done, EngineError> {
    if role(store, name)?.is_none() {
        return Ok(Err(AuthError::RoleNotFound));
    }
    store.remove(AUTH, named_key(ROLE, name));
    if !grants(store, name)?.is_empty() {
        store.remove(AUTH, named_key(GRANTS, name));
    }
    for (user, found) in users(store)? {
        if let Some(rest) = without(&found, name) {
            put_user(store, &user, &rest);
        }
    }
    Ok(Ok(Changed::Yes))
}

/// The user without a role; `None` if they do not have it.
fn without(user: &User, role: &str) -> Option<User> {
    let at = user.roles.iter().position(|own| own == role)?;
    let mut rest = user.clone();
    rest.roles.remove(at);
    Some(rest)
}

fn is_of(permission: &Permission, key: &[u8], range_end: &[u8]) -> bool {
    permission.key == key && permission.range_end == range_end
}
