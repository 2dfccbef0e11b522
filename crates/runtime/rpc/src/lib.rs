//! Typed, bounded calls and streams between members, on HTTP/2 connections that carry no consensus traffic.
//!
//! ```text
//!   Rpc::call, Rpc::open ──▶ client ══ HTTP/2, through the peer port ══▶ server ──▶ the method's handler
//! ```
//!
//! Invariants:
//! - AtMostOnce   A request is sent once. After [`CallError::NotSent`] it has had no effect, and never will.
//! - Bounded      Messages, calls in flight and buffered bytes have limits (`limits`). A sender at a limit waits.
//! - Cancelled    A handler is dropped when its caller has left. Handlers must be cancel safe.
//! - NotStale     After a pause of the process, a handler first waits a moment for the news that its caller has left.
//! - MembersOnly  Only a current member is served.
//!
//! Not here: sockets, greetings and TLS (`transport`), and the choice of the member to call.

mod client;
mod declined;
mod endpoint;
mod error;
mod keepalive;
mod limits;
mod method;
mod registry;
mod server;
mod stream;

pub use declined::Declined;
pub use endpoint::{Listener, Rpc};
pub use error::{CallError, Cause};
pub use method::{Codec, Method, StreamMethod};
pub use registry::Registration;
pub use stream::Stream;
