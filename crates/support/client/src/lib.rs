//! A client of a cluster: endpoints, failover and login, for etcd's gRPC API and for the JSON APIs.
//!
//! Not here: flags and printing, and the messages (`etcd-proto`, `api-types`).

pub mod api;
mod calls;
mod connect;
pub mod dial;
mod endpoint;
mod errors;
mod etcd_status;
pub mod eventual;
mod failover;
pub mod members;
pub mod placement;
pub mod ports;
pub mod proto;
pub mod session;
pub mod srv;
mod status;

pub use calls::EncodedRequest;
pub use connect::{Client, Credentials};
pub use endpoint::{authority, is_secure, is_unix};
pub use errors::{CallError, Cause, is_outage, refused};
pub use etcd_proto::Channel;
use report::failure::Failure;
pub use status::ServerStatus;

/// A runtime for a client: one thread, since it waits more than it works.
///
/// # Errors
/// The operating system refuses.
pub fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::new(format_args!("cannot start the runtime: {error}")))
}
