//! Sorted sets.

pub(super) mod combine;
pub(super) mod members;
pub(super) mod range;
mod reply;
