//! The files of a backup: how they are saved, recognised and verified.
//!
//! ```text
//!   a running cluster, or stopped members ──▶ save ──▶ one file for each keyspace, and a manifest ──▶ a bundle, or a directory
//! ```
//!
//! Each file is in a [`Format`](format::Format). Those of eventual keyspaces and of unknown models are here.
//!
//! Not here: the formats of etcd, Redis and ZooKeeper (`migrate`), the members' side (`backup`), and loading files (`restore`).

pub mod bundle;
pub mod directory;
mod eventual;
pub mod file;
pub mod format;
mod generic;
pub mod prefix;
pub mod retry;
mod save;
mod source;

pub use eventual::EventualFormat;
pub use generic::GenericFormat;
pub use save::{export, is_encrypted, save, save_all, save_bundle, save_bundle_from, save_from};
