//! Minimal xDS: the aggregated, state-of-the-world discovery service, for Envoy and for gRPC clients.

mod limits;
mod messages;
mod resources;
mod server;
mod session;

pub(crate) use limits::Limits;
pub(crate) use server::routes;
