//! Users, roles, and who may do what.
//!
//! ```text
//!   a command, and who asks ──needs.rs──▶ Write "/a", Read "/b", … ──guard.rs──▶ done, or refused
//!                                                                     ▲
//!   user ──roles──▶ role ──permissions──▶ ranges of keys ──rights.rs──┘
//! ```
//!
//! Invariants:
//! - `AuthorizedAtApply`: a command is authorized against the state that it is executed on, whatever an earlier check said.
//! - `OnePermissionTable`: one table says what each operation needs. It has no default, so a missing operation does not compile.
//! - Only hashes of passwords are stored, and they are never printed.
//!
//! Not here: authentication (`etcd-port`).

mod change;
mod codec;
mod guard;
mod needs;
mod rights;
mod rows;

pub(crate) use change::change;
pub(crate) use guard::Guard;
pub(crate) use needs::needs_of_prepare;
pub use needs::{Need, needs_of, needs_of_range, needs_of_txn};
pub(crate) use rights::{RightsCache, role_policy};
pub(crate) use rows::{all_grants, is_auth_row, role, roles, token_secret, user, users};
