//! Everything between this node and its peers: one outgoing connection a lane and peer, and the incoming ones.
//!
//! ```text
//!   any thread ──Outbox──▶ Link (control) ─┐                      ┌─▶ reader thread ──▶ Deliver
//!                     └──▶ Link (bulk) ────┴── TCP ── Acceptor ───┴─▶ reader thread ──▶ Deliver
//!
//!   log, state, strangers ──▶ Roster ──▶ links are made, re-made and ended while the node runs
//! ```

mod address;
mod frame;
mod link;
mod listen;
mod member_context;
mod outbox;
mod peer_metrics;
mod peer_set;
mod roster;
mod rpc;
pub(crate) mod rtt;
mod stream;

pub(crate) use address::{Address, InvalidUrl};
pub(crate) use frame::{
    Frame, FrameError, HELLO_LEN, Hello, JoinResponse, Purpose, UNSIGNED, VERDICT_LEN, Verdict, answer_frame,
    introduction_frame, next_frame, protocol_frame, question_frame,
};
#[cfg(feature = "fuzzing")]
pub(crate) use frame::{HEADER_LEN, frame_header, renew_seal};
pub(crate) use link::LinkEvents;
pub(crate) use listen::{Acceptor, Deliver, Listening};
pub use member_context::MemberContext;
pub(crate) use member_context::{key_of, peer_urls};
pub(crate) use outbox::Outbox;
pub use peer_metrics::PeerMetrics;
pub(crate) use peer_metrics::PeerRegistry;
pub(crate) use peer_set::{Peers, PeersConfig};
pub(crate) use roster::Roster;
pub(crate) use rpc::PeerRpc;
pub(crate) use stream::PeerStream;
pub use stream::PeerTls;
