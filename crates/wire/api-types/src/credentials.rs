//! The messages of `/althing/v1/tokens` and `/althing/v1/passwords`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The route that lists and creates tokens.
pub const TOKENS_PATH: &str = "/althing/v1/tokens";
/// The route that revokes a token.
pub const REVOKE_PATH: &str = "/althing/v1/tokens/revoke";
/// The route that begins a rotation.
pub const ROTATE_PATH: &str = "/althing/v1/passwords/rotate";
/// The route that ends it.
pub const DISCARD_PATH: &str = "/althing/v1/passwords/discard-old";

/// Names one token.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenName {
    /// The user whose rights it has.
    pub user: String,
    /// Unique among that user's tokens.
    pub name: String,
}

/// A token that was just created.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct NewToken {
    /// Its text, which cannot be read again.
    pub token: String,
}

/// All tokens, and the rotations that are under way.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct TokenList {
    /// By user, then oldest first.
    pub tokens: Vec<TokenInfo>,
    /// The users whose old password still works.
    pub old_passwords: Vec<String>,
    /// The users that Redis' `ACL SETUSER` has switched off. Neither their passwords nor their tokens work.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disabled_users: Vec<String>,
}

/// What is known of a token.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TokenInfo {
    /// The user whose rights it has.
    pub user: String,
    /// Its name.
    pub name: String,
    /// When it was created, in seconds since 1970.
    pub created_unix: u64,
}

/// Gives a user a second password.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RotatePassword {
    /// The user.
    pub user: String,
    /// The new password, of 1 to 72 bytes.
    pub password: String,
}

/// Ends a rotation.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DiscardOldPassword {
    /// The user.
    pub user: String,
}
