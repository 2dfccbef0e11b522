//! The registry's rows in memory, and the changes that can be planned on them. Nothing here does I/O.

pub(crate) mod catalog;
pub(crate) mod entries;
pub(crate) mod identity;
mod rows;
pub(crate) mod sessions;
mod tombstones;
mod transaction;
mod view;

pub(crate) use rows::{
    AsWritten, Behavior, CATALOG_ROWS, CATALOG_VERSION, ENTRIES, Entry, KV_VERSION, ROWS, SESSIONS, Session,
};
pub(crate) use transaction::{Transaction, WriteSet};
pub use view::entry_bytes;
pub(crate) use view::{Script, State, Update};
