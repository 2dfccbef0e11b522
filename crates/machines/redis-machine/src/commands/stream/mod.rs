//! Streams and their consumer groups.

pub(super) mod entries;
pub(super) mod groups;
pub(super) mod info;
pub(super) mod pending;
mod progress;
pub(super) mod read;
pub(super) mod references;
mod syntax;
