//! Redis' RDB format: whole files, and the payloads of `DUMP` and `RESTORE`.

mod checksum;
mod compare;
mod export;
mod file;
mod follower;
mod import;
mod input;
mod module;
mod packed;
mod parts;
mod read;
#[cfg(test)]
mod tests;
mod write;

pub(crate) use checksum::open_payload;
pub use compare::{Comparison, Difference};
pub use export::{Export, RdbTrailer};
pub use file::{RdbFile, RdbKey};
pub use follower::{FollowerSnapshot, RdbDialect};
pub(crate) use import::load;
pub use input::RdbError;
pub use parts::{DumpedKey, Import, Part, Parts, PartsWriter, Setting};
pub(crate) use read::{is_newer_than_7_2, restore_libraries, restore_value};
pub(crate) use write::{dump_libraries, dump_value, dump_without_field_times};
