//! The store as the records of a checkpoint: every row of every space that can still be read, in the order of space and key.
//! Values are inside their pairs, wherever the engine has them.

mod readable;
mod restore;
mod snapshot;

pub(crate) use readable::{is_readable, position};
pub(crate) use restore::{replace, start_over};
pub use snapshot::StoreSnapshot;
pub(crate) use snapshot::digest;
