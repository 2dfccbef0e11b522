//! Who asks, and whether they may (`etcd-api.md` §4.8).
//!
//! ```text
//!   a call's headers ──identity──▶ Caller ──access──▶ at the door: anybody, a user, or root?
//!                        ▲                                │
//!   Authenticate ──▶ token                                └──▶ kv: what each key takes (`kv::needs_of`)
//! ```
//!
//! Promises:
//! - S1  Every RPC has a line in `access`, and nothing is answered before its line was read.
//! - S2  A password is hashed off the threads that serve sockets, is never kept, and is never logged; nor is a token.
//! - S3  Guessing passwords becomes slow, and does not lock out whoever knows theirs, unless they share an address.
//!
//! Not here: users, roles and what they may do with keys (`kv`).

mod access;
mod elliptic;
mod identity;
mod jwt;
mod passwords;
mod service;
mod tokens;

pub(crate) use access::{Door, door};
pub(crate) use identity::{Peer, admit, admit_root};
pub use jwt::{Jwt, JwtError};
pub(crate) use passwords::Passwords;
pub(crate) use service::*;
pub(crate) use tokens::Tokens;
