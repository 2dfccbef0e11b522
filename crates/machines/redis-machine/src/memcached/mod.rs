//! Memcached's operations, which all three of its protocols come down to.
//!
//! An item is a string of database 0 with a header in front, so expiry, eviction and backups treat it like any other key.

mod conditions;
mod item;
mod operation;
mod read;
#[cfg(test)]
mod tests;
mod write;

pub(crate) use item::is_item;
pub use item::item_value;
pub use operation::{
    Action, Batch, Count, Delete, Expiry, Get, Item, Mode, Operation, Reply, Status, Store, VALUE_BYTES_MAX,
};
pub(crate) use read::{read_batch, read_item};
pub use write::DEFAULT_MEMORY_MIB;
pub(crate) use write::run_batch;
