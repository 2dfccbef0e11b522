//! Users, roles, permissions and their changes, as data. `auth` stores and enforces them.

mod acl;
mod credentials;
mod policy;
mod scope;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

pub use acl::{AclAccount, AclChange, AclState};
pub use credentials::{CredentialChange, CredentialError, OldPassword, TOKENS_MAX, Token};
pub use policy::{
    ANONYMOUS_ROLE, BACKUP_ROLE, BUILT_IN_ROLES, MIRROR_ROLE, MONITORING_ROLE, Policy, Rule, Verb,
};
pub(crate) use scope::OWN_KEYSPACE;
pub use scope::{COMMAND_CATEGORIES, COMMAND_PREFIX, Grant, GrantError, Scope, host_covers};

/// The user that must exist before anybody else is kept out, and the role that may do everything.
pub const ROOT: &str = "root";

/// Whether authentication is on, and how often users or roles have changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct AuthStatus {
    /// Whether it is on.
    pub enabled: bool,
    /// One more with every change, and two with an [`AclChange`]; 1 at first, as in etcd.
    pub revision: u64,
}

impl Default for AuthStatus {
    fn default() -> AuthStatus {
        AuthStatus { enabled: false, revision: 1 }
    }
}

/// On whose behalf something is asked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum Caller {
    /// Somebody who has not said who they are.
    #[default]
    Nobody,
    /// A user who has shown who they are.
    User {
        /// The name.
        name: Arc<str>,
        /// The auth revision at which they did, or their token's [`Token::login_revision`]. See [`User::accepts`].
        revision: u64,
    },
    /// The server itself, which may do everything.
    Server,
}

/// Bytes that are never printed.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Secret(pub Bytes);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// A user, without the name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct User {
    /// A hash of the password; `None` for a user who has none and is known by a certificate.
    pub password: Option<Secret>,
    /// The auth revision at which the user was made, or the password was last set.
    pub since: u64,
    /// The names of their roles, sorted.
    pub roles: Vec<String>,
    /// The second password, during a rotation.
    pub old_password: Option<OldPassword>,
    /// Their lasting tokens, oldest first.
    pub tokens: Vec<Token>,
    /// Set once Redis' `ACL SETUSER` has changed the user.
    pub acl: Option<AclState>,
}

/// What a permission lets one do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PermissionKind {
    /// Read.
    Read,
    /// Write.
    Write,
    /// Both.
    ReadWrite,
}

/// What a role may do with a range of keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Permission {
    /// What.
    pub kind: PermissionKind,
    /// The first key, as in [`crate::RangeRequest`].
    pub key: Bytes,
    /// As in [`crate::RangeRequest`].
    pub range_end: Bytes,
}

/// A change of users or roles. Field names are those of etcd's requests.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum AuthChange {
    /// Tell users apart from now on.
    Enable {
        /// What tokens are signed with, chosen at random by the proposer.
        token_secret: Secret,
    },
    /// Let everybody do everything again.
    Disable,
    /// Make a user.
    UserAdd {
        /// The name.
        name: String,
        /// A hash of the password, or `None` for a user without one.
        password: Option<Secret>,
    },
    /// Remove a user.
    UserDelete {
        /// The name.
        name: String,
    },
    /// Set a user's password.
    UserChangePassword {
        /// The name.
        name: String,
        /// A hash of the password.
        password: Secret,
    },
    /// Change a user's tokens, or rotate its password. Needs `Feature::Credentials`.
    Credential {
        /// The user's name.
        user: String,
        /// What changes.
        change: CredentialChange,
    },
    /// Replace or delete a Redis user.
    Acl(AclChange),
    /// Give a user a role.
    UserGrantRole {
        /// The user's name.
        user: String,
        /// The role's name.
        role: String,
    },
    /// Take a role from a user.
    UserRevokeRole {
        /// The user's name.
        user: String,
        /// The role's name.
        role: String,
    },
    /// Make a role.
    RoleAdd {
        /// The name.
        name: String,
    },
    /// Remove a role, and take it from everybody.
    RoleDelete {
        /// The name.
        name: String,
    },
    /// Let a role do something with a range of keys.
    RoleGrantPermission {
        /// The role's name.
        role: String,
        /// What. It replaces a permission for the same range.
        permission: Permission,
    },
    /// Give a role a scoped permission, or take it away. Needs `Feature::ScopedPermissions`.
    Scoped {
        /// The role's name.
        role: String,
        /// It replaces or revokes the grant with the same scope and range.
        grant: Grant,
        /// Whether it is taken away.
        revokes: bool,
    },
    /// Take a permission from a role.
    RoleRevokePermission {
        /// The role's name.
        role: String,
        /// The range for which it was given.
        key: Bytes,
        /// The same.
        range_end: Bytes,
    },
}

/// Why a change of users or roles, or anything that somebody may not do, is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum AuthError {
    /// `Enable` without a user `root`.
    #[error("root user does not exist")]
    RootUserMissing,
    /// `Enable` while user `root` lacks role `root`.
    #[error("root user does not have root role")]
    RootRoleMissing,
    /// A user without a name; also a caller who has not said who they are.
    #[error("user name is empty")]
    UserEmpty,
    /// The user is there already.
    #[error("user name already exists")]
    UserExists,
    /// There is no such user.
    #[error("user name not found")]
    UserNotFound,
    /// A role without a name.
    #[error("role name is empty")]
    RoleEmpty,
    /// The role is there already.
    #[error("role name already exists")]
    RoleExists,
    /// There is no such role.
    #[error("role name not found")]
    RoleNotFound,
    /// The user does not have the role.
    #[error("role is not granted to the user")]
    RoleNotGranted,
    /// The role does not have the permission.
    #[error("permission is not granted to the role")]
    PermissionNotGranted,
    /// It would lock everybody out, or make no sense.
    #[error("invalid auth management")]
    InvalidManagement,
    /// The caller may not do that.
    #[error("permission denied")]
    Denied,
    /// The caller's password was set anew since they showed who they are.
    #[error("revision of auth store is old")]
    OldRevision,
    /// A change of tokens or passwords does not fit those that the user has.
    #[error(transparent)]
    Credential(#[from] CredentialError),
}
