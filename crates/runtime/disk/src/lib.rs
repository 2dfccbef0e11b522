//! Storage on real files: the disk that holds the log, and the LSM engine that holds the state.
//!
//! It implements the traits of the `storage` crate. Each has an in-memory variant for `--ephemeral`, and an encrypted one.

mod conversion;
mod engine;
mod full;
mod hard_links;
mod keyed_log;
mod mem_disk;
mod on_demand;
mod real_disk;
mod reclaimer;
mod room;
mod spare;
mod sync_switch;

pub use conversion::{Conversion, ConversionError, DirectoryState};
pub use engine::{StateEngine, StateView, damaged, hurried, is_damage, is_in_use};
pub use full::WaitsForRoom;
pub use keyed_log::{KeyedLog, OpenKeyedLogError};
pub use mem_disk::{MemDisk, MemFile};
pub use on_demand::OnDemandThread;
pub use real_disk::{OpenDiskError, RealDisk, RealFile};
pub use sync_switch::SyncSwitch;
