//! Tracks what is not yet synced in a real directory, so that a test can cut its power.
//!
//! Changes go to real files. [`Unsynced`] keeps the old contents of a file's sectors, and [`Names`] keeps an undo log of directory
//! operations. A power loss undoes a seeded part of both. `nemesis` drives the model through FUSE, and `sim-env` through the C library.

mod faults;
mod names;
mod unsynced;

pub use faults::Faults;
pub use names::{Names, ROOT};
pub use unsynced::{SECTOR, Unsynced};
