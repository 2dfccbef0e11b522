//! Users that Redis' `ACL` command manages. One change replaces the user's passwords and its role of the same name.
//!
//! Invariants:
//! - `DisabledEverywhere`: [`User::accepts`] no login of a disabled user, whether by password, token or certificate.
//! - `ConnectionsStay`: as in Redis, an [`AclChange`] ends no Redis connection that has logged in, unless it deletes the user.

use super::{Grant, OldPassword, Secret, User};

/// What only users have that an [`AclChange`] has written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct AclState {
    /// Whether the user is `off`.
    pub is_disabled: bool,
    /// The auth revision that last removed a password or disabled the user. Earlier logins are void, but for Redis connections.
    pub(super) withdrawn_at: u64,
}

/// Replaces or deletes a user and its role. Needs `Feature::AclUsers`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AclChange {
    /// The name of both.
    pub name: String,
    /// The auth revision at which the proposer read the user, and checked its client's rights. At any other, the change is refused
    /// with [`AuthError::OldRevision`](super::AuthError::OldRevision).
    pub revision: u64,
    /// `None` deletes both.
    pub account: Option<AclAccount>,
}

/// A user and its role after an [`AclChange`]. Its tokens stay.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AclAccount {
    /// As [`AclState::is_disabled`].
    pub is_disabled: bool,
    /// The hashes of at most [`PASSWORDS_MAX`](Self::PASSWORDS_MAX) passwords, oldest first.
    pub passwords: Vec<Secret>,
    /// The role's scoped permissions, in order.
    pub grants: Vec<Grant>,
}

types::wire_fields! {
    AclState { is_disabled, withdrawn_at }
    AclChange { name, revision, account }
    AclAccount { is_disabled, passwords, grants }
}

impl AclAccount {
    /// The current password, and the old one during a rotation.
    pub const PASSWORDS_MAX: usize = 2;
}

impl User {
    /// Whether it is `off`.
    pub fn is_disabled(&self) -> bool {
        self.acl.is_some_and(|acl| acl.is_disabled)
    }

    /// The hashes of its passwords, oldest first.
    pub fn passwords(&self) -> impl Iterator<Item = &Secret> {
        self.old_password.iter().map(|old| &old.hash).chain(&self.password)
    }

    /// Takes the flag and the passwords of `account` in auth revision `revision`.
    ///
    /// Logins with the old password get `revision` too, so the change must also use up the next one, which tells the new password's
    /// logins from them.
    pub(crate) fn set_account(&mut self, account: &AclAccount, revision: u64) {
        let loses_password = self.passwords().any(|hash| !account.passwords.contains(hash));
        if !self.passwords().eq(&account.passwords) || account.is_disabled {
            let mut newest_first = account.passwords.iter().rev().cloned();
            self.password = newest_first.next();
            self.old_password =
                newest_first.next().map(|hash| OldPassword { hash, replaced_at: revision.saturating_add(1) });
        }
        let acl = self.acl.get_or_insert_default();
        acl.is_disabled = account.is_disabled;
        if loses_password || account.is_disabled {
            acl.withdrawn_at = revision;
        }
    }
}
