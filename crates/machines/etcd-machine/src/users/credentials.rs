//! What a user can log in with besides its password: lasting tokens, and the old password during a rotation.

use super::{Secret, User};

/// How many tokens one user may have.
pub const TOKENS_MAX: usize = 100;

/// The top bits of a caller's revision that names a token. No auth revision grows that high.
const TOKEN_TAG: u64 = 0xc4ed << 48;
const TAG_MASK: u64 = 0xffff << 48;

/// A lasting token. It has the rights of its user.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Token {
    /// Unique among its user's tokens.
    pub name: String,
    /// The SHA-256 of its text.
    pub hash: Secret,
    /// When it was created, in seconds since 1970.
    pub created: u64,
    /// The auth revision that added it.
    id: u64,
}

/// The password before a rotation, which works until it is discarded.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OldPassword {
    /// Its hash.
    pub hash: Secret,
    /// The auth revision of the rotation.
    pub(super) replaced_at: u64,
}

/// A change of one user's credentials.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum CredentialChange {
    /// Sets the password with this hash, and keeps the current one and its logins.
    RotatePassword(Secret),
    /// Ends a rotation, and voids the logins that used the old password.
    DiscardOldPassword,
    /// Adds a [`Token`].
    AddToken {
        /// As [`Token::name`].
        name: String,
        /// As [`Token::hash`].
        hash: Secret,
        /// As [`Token::created`].
        created: u64,
    },
    /// Removes the token of this name, and voids the logins that used it.
    RevokeToken(String),
}

/// Why a [`CredentialChange`] is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum CredentialError {
    /// A rotation for a user without a password.
    #[error("the user has no password")]
    NoPassword,
    /// A rotation during another.
    #[error("the user has two passwords already: discard the old one first")]
    TwoPasswords,
    /// There is no rotation to end.
    #[error("the user has no old password")]
    NoOldPassword,
    /// The name or the hash is taken.
    #[error("the user has this token already")]
    TokenExists,
    /// There is no such token.
    #[error("the user has no token of this name")]
    TokenNotFound,
    /// The limit is reached.
    #[error("a user can have at most {TOKENS_MAX} tokens")]
    TooManyTokens,
}

impl Token {
    /// The revision of a [`Caller`](crate::Caller) that has shown this token.
    pub fn login_revision(&self) -> u64 {
        TOKEN_TAG | self.id
    }
}

impl OldPassword {
    /// The revision of a [`Caller`](crate::Caller) that has shown this password: as if it had logged in before the rotation.
    pub fn login_revision(&self) -> u64 {
        self.replaced_at.saturating_sub(1)
    }
}

impl User {
    /// Whether the login of a [`Caller`](crate::Caller) with this revision still holds: its password or token has not been withdrawn,
    /// and the user is enabled.
    pub fn accepts(&self, revision: u64) -> bool {
        // A token's revision is above every auth revision.
        self.acl.is_none_or(|acl| !acl.is_disabled && acl.withdrawn_at <= revision)
            && self.keeps_connection(revision)
    }

    /// The same for a Redis connection that has logged in. It outlasts what `ACL SETUSER` withdraws (`ConnectionsStay`).
    pub(crate) fn keeps_connection(&self, revision: u64) -> bool {
        match revision & TAG_MASK {
            TOKEN_TAG => self.tokens.iter().any(|token| token.login_revision() == revision),
            _ => self.since <= revision,
        }
    }

    /// Makes the change that will be auth revision `revision`.
    pub(crate) fn change(&mut self, change: CredentialChange, revision: u64) -> Result<(), CredentialError> {
        match change {
            CredentialChange::RotatePassword(_) if self.old_password.is_some() => {
                return Err(CredentialError::TwoPasswords);
            }
            CredentialChange::RotatePassword(new) => {
                let current = self.password.as_mut().ok_or(CredentialError::NoPassword)?;
                self.old_password =
                    Some(OldPassword { hash: std::mem::replace(current, new), replaced_at: revision });
            }
            CredentialChange::DiscardOldPassword => {
                self.since = self.old_password.take().ok_or(CredentialError::NoOldPassword)?.replaced_at;
            }
            CredentialChange::AddToken { name, hash, created } => {
                if self.tokens.iter().any(|token| token.name == name || token.hash == hash) {
                    return Err(CredentialError::TokenExists);
                }
                if self.tokens.len() >= TOKENS_MAX {
                    return Err(CredentialError::TooManyTokens);
                }
                self.tokens.push(Token { name, hash, created, id: revision });
            }
            CredentialChange::RevokeToken(name) => {
                let at = self.tokens.iter().position(|token| token.name == name);
                self.tokens.remove(at.ok_or(CredentialError::TokenNotFound)?);
            }
        }
        Ok(())
    }
}

types::wire_fields! {
    Token { name, hash, created, id }
    OldPassword { hash, replaced_at }
}

types::wire_enum!(CredentialChange as "change of credentials" {
    1 => RotatePassword(hash),
    2 => DiscardOldPassword,
    3 => AddToken { name, hash, created },
    4 => RevokeToken(name),
});
