//! Moves slots between the shards of a keyspace while clients go on.
//!
//! The catalog holds a [`Layout`]: which shard had which slots when progress was last recorded, and which is to have them. It only
//! routes. Each shard's machine knows which slots it owns, and refuses commands for others. A [`Mover`] hands over a few slots at a time:
//!
//! ```text
//!   source:  Freeze ───────────────────▶ Surrender ──────────────────▶ Release
//!            reads only  │              ▲ keys hidden  │             ▲ keys deleted
//!   target:              └▶ Load … Load ┘              └▶ Activate ──┘
//!                           staged, not visible           owned, on every replica
//! ```
//!
//! Before `Feature::RepairableReshards`, and in a keyspace without files, `Release` takes the place of `Surrender`.
//!
//! Invariants:
//! - SingleOwner: at most one shard owns a slot. The target activates only what the source has given up.
//! - CopiedBeforeReleased: the source gives slots up only for its latest attempt, and only a later attempt makes the target discard a copy.
//! - KeptUntilReplicated: the source deletes surrendered keys only once every replica of both shards has logged the attempt. A quorum
//!   repair takes each log back to where a survivor's copy ends, and one of the two shards then still has the keys.
//! - MovesOnce: within one epoch a slot moves at most once, and a shard takes no step of another epoch. So a step that is repeated, or
//!   comes late from a former mover, changes nothing.
//! - CancelledAfterFence: a cancelled reshard gives a slot up only once its source has entered the next epoch with the slot unfrozen.
//!
//! Not here: running a mover, and recording its progress (`redis-store`).

mod apply;
mod layout;
mod mover;
mod ownership;
mod slot_map;
mod slot_set;
mod step;

pub(crate) use apply::{apply, seed_steps};
pub use layout::{Cancellation, Layout, Reshard};
pub use mover::{MoveLimits, Mover, Side, SourceKeys};
pub(crate) use ownership::Ownership;
pub use slot_map::{SlotMap, Transfer};
pub use slot_set::{SlotRange, SlotSet};
pub use step::{Attempt, Chunk, MemoryShare, Report, Step};
