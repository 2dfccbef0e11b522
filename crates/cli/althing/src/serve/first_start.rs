//! What a new cluster does before it serves its first client.

pub use super::restore_from::Pending;
