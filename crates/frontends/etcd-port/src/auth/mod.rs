//! Authentication and authorization (`etcd-api.md` §4.8).
//!
//! ```text
//!   a call's headers ──identity──▶ Caller ──access──▶ the RPC's level: public, user or root
//!                        ▲                                │
//!   Authenticate ──▶ token                                └──▶ kv: permissions on keys (`etcd_machine::needs_of`)
//! ```
//!
//! Invariants:
//! - AccessChecked  Every RPC has a level in `access`, which is checked before the RPC is answered.
//! - NoSecretsKept  Passwords are never stored or logged, and tokens are never logged.
//!
//! Not here: users, roles and their permissions (`etcd-machine`).

mod access;
mod access_log;
mod grants;
mod guard;
mod identity;
mod port;
mod service;

pub(crate) use access::{AccessLevel, access_level};
pub(crate) use access_log::{Administration, note_denial, note_keys, note_read, note_txn_reads};
pub(crate) use grants::{change_grant, list_grants};
pub(crate) use guard::check_keyspace;
pub(crate) use identity::{admit, admit_root, sync_users};
pub(crate) use port::check_port;
pub(crate) use service::*;
