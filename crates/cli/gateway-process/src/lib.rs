//! The process of `althing gateway`: follows a cluster, and hands its sockets over to a successor.
//!
//! Proxied requests wait for the calls that it carries to the cluster, so this crate is optimised for speed.

mod handover;
mod standalone;
mod transport;

pub use handover::Sockets;
pub use standalone::{Configure, Options, run};
