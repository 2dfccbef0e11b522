//! Multi-Paxos: one ballot for all slots, values accepted out of order and executed in order, with no I/O.
//!
//! ```text
//!   phase 1, once for all slots that are not known to be chosen
//!     proposer ── Prepare{ballot, first} ──▶ acceptors ── Promise{chosen, accepted} ──▶ the value of the highest ballot
//!   phase 2, for every slot                                                             for each slot, no-ops in the gaps
//!     leader   ── Append: accept! ─────────▶ acceptors ── Appended, Accepted ─────────▶ a quorum for a slot: chosen
//!
//!   slots   1 ───────────── chosen ──────── 7 │ 8   9   .   11  12  .   14
//!           the log: one value for ever       │ accepted in some ballot, with gaps: the window
//! ```
//!
//! Multi-Paxos adds to [`leader_log::Replica`] how a leader is found, and an acceptor that takes slots in any order. Its ballots
//! are the epochs that are meant there. It keeps the promises that are listed there like this:
//!
//! - R1  A ballot bears the name of its proposer, and a promise is durable before it is sent: at most one leader a ballot.
//! - R2  Nothing above what is chosen is ever cut off: a value that was accepted stays until a later ballot replaces it.
//! - R3  Promise and values are durable before the answer that rests on them.
//! - R4  The leader proposes all that it inherited again, in its own ballot; so each slot is chosen by a quorum for itself.
//! - R8  A log says of each slot in which ballot this replica accepted it, and ballots only grow.
//! - R10 A proposer first asks a quorum whether it misses a leader too, and whoever hears one promises nothing.
//! - R11 A configuration is proposed only when all below it is chosen, and accepted only behind all below it.
//!
//! And these of its own:
//!
//! - X1  The value that a leader proposes for a slot is the one of the highest ballot that a quorum has accepted anything in.
//! - X2  Whoever promises tells what is chosen as well as what is accepted; if it cannot any more, it does not promise.
//! - X3  A log holds what is chosen, then what was accepted in this replica's own ballot without gaps; all else that it
//!   accepted is in the window.
//!
//! | file | story |
//! |---|---|
//! | `multipaxos` | what Multi-Paxos adds to a replica |
//! | `pre_vote` | whether a quorum has lost the leader, before any ballot rises |
//! | `prepare` | phase 1 |
//! | `accept` | phase 2 at the acceptor: the window |
//! | `choose` | phase 2 at the leader: slots that are chosen beyond a gap |
//! | `recovery` | the window after a restart |
//! | `message`, `record` | what is said, and what is durable |
//!
//! Not here: all that follows from having a leader (`replica`), sockets, disks and clocks (the drivers), sessions and
//! retries (`consensus::Submitter`), what commands mean (`kv`).
//!
//! # Source
//! Lamport, "The Part-Time Parliament" (1998) and "Paxos Made Simple" (2001); Chandra, Griesemer and Redstone, "Paxos Made
//! Live" (2007); Ng, Haridi and Carbone, "Omni-Paxos" (EuroSys'23) for leaders that are connected to a quorum.

mod message;
mod multipaxos;
#[cfg(feature = "planted")]
mod planted;
mod record;

pub use consensus::Config;
pub use message::Message;
pub use multipaxos::MultiPaxos;
#[cfg(feature = "planted")]
pub use planted::Planted;
pub use record::Meta;

#[cfg(test)]
mod tests;
