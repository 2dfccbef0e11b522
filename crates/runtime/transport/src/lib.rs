//! Connections between members: framing, handshakes, TLS and reconnection, with one connection per lane and peer.
//!
//! ```text
//!   any thread ──Outbox──▶ Link (control) ─┐                      ┌─▶ reader thread ──▶ Deliver
//!                     └──▶ Link (bulk) ────┴── TCP ── Acceptor ───┴─▶ reader thread ──▶ Deliver
//!
//!   log, state, strangers ──▶ Roster ──▶ links are made, re-made and ended while the node runs
//! ```
//!
//! Group 0 and eventual keyspaces have such connections of their own. All other groups share one set (`shared`).
//! Of each member, only the process with the newest start is talked to (`starts`).

mod address;
mod dialer;
mod duplicates;
mod frame;
#[cfg(development)]
pub mod fuzzing;
mod introduction;
mod link;
mod link_threads;
mod listen;
mod member_context;
mod outbox;
mod peer_metrics;
mod peer_set;
mod planted;
mod port;
mod roster;
mod rpc;
mod rpc_port;
pub mod rtt;
mod shared;
mod signal;
mod staged;
mod starts;
mod stream;
mod version;
mod visitors;

pub use address::{Address, InvalidUrl};
pub use duplicates::{Duplicate, Duplicates};
pub use frame::{
    Frame, FrameError, HELLO_LEN, Hello, JoinResponse, Purpose, UNSIGNED, VERDICT_LEN, Verdict, answer_frame,
    introduction_frame, next_frame, protocol_frame, question_frame,
};
pub use link::LinkEvents;
pub use listen::{Acceptor, Deliver, Listening};
pub use member_context::{MemberContext, key_of, peer_urls};
pub use outbox::Outbox;
pub use peer_metrics::{DialFailure, PeerMetrics, PeerRegistry};
pub use peer_set::{Peers, PeersConfig};
pub use port::PeerPort;
pub use roster::Roster;
pub use rpc::PeerRpc;
pub use rpc_port::{RpcListener, RpcSocket};
pub use shared::HostOf;
pub use starts::{Starts, StartsConfig, StartsStore, StoredPeer, process_id};
pub use stream::{PeerStream, PeerTls};
pub use version::{MemberVersion, ReplicaVersion, VersionReport, split_version, with_version};
pub use visitors::{Visitor, Visitors};
