//! Redis' `ACL` users as the cluster's users and roles.
//!
//! ```text
//!   text ──rule.rs──▶ AclRule ──┬─ permissions.rs ─▶ AclPermissions ─▶ the grants of the role
//!                               └─ login.rs ───────▶ AclLogin ───────▶ the user's flag and passwords
//! ```
//!
//! Invariant `ExactOrRefused`: a rule means what it does in Redis 7.4, or the whole change is refused.
//!
//! Not here: hashing and proposing (`redis-port`), and checking commands (`redis-machine`).

mod login;
mod pattern;
mod permissions;
mod plain_role;
mod rule;

pub use login::{AclLogin, AclPassword};
pub use permissions::AclPermissions;
pub use rule::{AclError, AclRule, NamedPassword};
