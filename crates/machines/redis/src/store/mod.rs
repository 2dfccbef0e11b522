//! The data: databases, and the types of their values.
//!
//! Everything is built on copy-on-write trees, so a clone is a snapshot. Order, ranks and sizes depend on content alone, never on the
//! shape of a tree, so a replica that was restored from a snapshot behaves like one that applied every entry. Nor do they depend on whether a
//! small collection is packed.

mod blob;
mod database;
mod entry;
mod hash;
mod key_tree;
mod list;
mod packed;
mod set;
mod size;
mod sorted_set;
mod stream;
mod stream_entries;
mod tree;
mod value;

pub(crate) use blob::{Blob, Name, murmur64};
pub(crate) use database::Database;
pub(crate) use entry::{Entry, Measure};
pub(crate) use hash::Hash;
pub(crate) use key_tree::PREFETCH_MAX;
pub(crate) use list::{End, List};
pub(crate) use set::Set;
pub(crate) use sorted_set::SortedSet;
pub(crate) use stream::{Group, Stream, StreamId};
pub(crate) use stream_entries::Fields;
pub(crate) use tree::{Tree, scan};
pub(crate) use value::{Kind, Value};
