//! The decisions of a restore, once [`archive`](crate::archive) has chosen a history.
//!
//! ```text
//!   source: is this the moment that is meant? ──┬──▶ cluster: all keyspaces, into a new cluster
//!                                               └──▶ keyspace: one, into a cluster that is in use
//! ```
//!
//! Both raise revisions by [`Bumps`]. Each module names its invariants.
//!
//! Not here: files and requests (the crate `restore`).

mod bump;
pub mod cluster;
pub mod keyspace;
mod placement;
pub mod source;

pub use bump::{Bump, Bumps};
pub use placement::{Unplaceable, check_placement};
