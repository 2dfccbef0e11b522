//! Changes the number of a keyspace's shards. [`begin_reshard`] only writes the wish into the catalog; the members do the rest.
//!
//! The leader of shard 0 prepares and finishes, and the leader of each source moves its slots. Two members that both believe that they
//! lead do no harm, because the shards fence every step (`redis_machine::reshard`).

mod begin;
mod driver;
mod elastic;
mod invariants;
mod policy;
mod replicas;
mod steps;

pub use begin::{ReshardError, begin_reshard, cancel_reshard, current_layout};
pub(crate) use driver::supervise;
pub(crate) use elastic::start as start_elastic;
pub(crate) use replicas::serve as serve_confirmations;
