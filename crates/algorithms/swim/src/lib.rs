//! Gossip membership as a pure core: SWIM with Lifeguard, member metadata and periodic full exchanges.
//!
//! ```text
//!   Alive ──no ack, directly or through relays──▶ Suspect ──time-out──▶ Dead          Left: announced by the member
//!     ▲──────────── the member refutes with a higher incarnation ────────┘
//! ```
//!
//! A [`Swim`] has no clock or socket. Its driver feeds it packets and time-outs, and carries out its [`Output`]s.
//!
//! Invariants, which the simulator checks:
//!
//! - `Monotonicity`: what a node believes about a member only moves to a later incarnation or a worse state.
//! - `Completeness`: every running node comes to see a crashed member as dead.
//! - `Convergence`: once faults have ended, running nodes see each other alive, with their latest metadata.
//! - `Accuracy`: on a network that loses nothing, one broken link causes no suspicion.
//!
//! Not here: sockets and encryption (`gossip`).
//!
//! # Source
//! Das, Gupta and Motivala, "SWIM", DSN 2002. Dadgar, Phillips and Currey, "Lifeguard", arXiv 1707.00788.

mod broadcasts;
mod config;
mod member;
mod node;
mod packet;
mod planted;
mod suspicion;
mod table;
#[cfg(test)]
mod tests;

pub use config::Config;
pub use member::{LimitError, METADATA_BYTES_MAX, Member, NAME_BYTES_MAX, Name, State};
pub use node::{Output, Swim};
pub use packet::{Message, PACKET_BYTES_MAX, Packet, Peer, Update};
#[cfg(development)]
pub use planted::Planted;
