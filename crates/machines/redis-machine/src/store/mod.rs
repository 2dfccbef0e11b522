//! The data: databases, and the types of their values.
//!
//! Everything is built on copy-on-write trees, so a clone is a snapshot. Order, ranks and sizes depend on content alone, never on the
//! shape of a tree, so a replica that was restored from a snapshot behaves like one that applied every entry. Nor do they depend on how a
//! collection is cut into blocks.

mod blob;
mod block;
mod byte_map;
mod cell;
mod database;
mod databases;
mod entry;
mod groups;
mod hash;
mod key_tree;
mod list;
mod live_fields;
mod relocation;
mod rows;
mod set;
mod size;
mod sorted_set;
mod stream;
mod stream_entries;
mod tree;
mod value;
pub(crate) mod visits;

pub(crate) use blob::{Blob, Name, hash_of_key, murmur64};
pub(crate) use cell::Element;
pub(crate) use database::Database;
pub(crate) use databases::Databases;
pub(crate) use entry::{Entry, Measure};
pub(crate) use groups::Group;
pub(crate) use hash::{Field, Hash};
pub(crate) use key_tree::PREFETCH_MAX;
pub(crate) use list::{End, List};
pub(crate) use live_fields::LiveFields;
pub use relocation::{Allocation, Mover};
pub(crate) use relocation::{Resume, Walk};
pub(crate) use rows::{CHUNK_LEN_MAX, chunks, is_full_chunk};
pub(crate) use set::Set;
pub(crate) use sorted_set::SortedSet;
pub(crate) use stream::{Stream, StreamId};
pub(crate) use stream_entries::Fields;
pub(crate) use tree::Tree;
pub(crate) use value::{Kind, Value};
