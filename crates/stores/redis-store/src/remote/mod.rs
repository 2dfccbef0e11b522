//! Lets a member use a shard that it does not host, over the peer RPC.
//!
//! It opens a session with one host and polls it for events. Requests go to the same host, so its replies and events have one order, as
//! those of a local replica do. No call is ever repeated: one that fails ends the session, and the member opens another.
//!
//! A planned change of the host loses no reply. No further request is begun, those in flight end, the member fetches their events, and
//! only then does the session end. Otherwise an element that was popped for a blocked client would reach nobody.

mod client;
mod messages;
mod server;
mod session;

pub(crate) use client::{CallError, Remote};
pub(crate) use messages::DRAIN_MAX;
pub use messages::Leadership;
pub use server::ForwardedSessions;
pub(crate) use server::Server;
