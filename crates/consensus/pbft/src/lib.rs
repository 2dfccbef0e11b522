//! Practical Byzantine Fault Tolerance: `3f + 1` replicas agree although `f` of them are Byzantine, with no I/O.
//!
//! ```text
//!            ┌── PRE-PREPARE ─▶ PREPARE ══▶ COMMIT ══▶ executed, in order
//!   view v ──┤
//!            └── the primary fails ─▶ VIEW-CHANGE ══▶ NEW-VIEW ══▶ view v + 1, under the next replica
//! ```
//!
//! Promises, quoted by number in comments, asserted by `check_invariants` where one replica can see them. *Honest* is who
//! runs this code on a disk that keeps what it confirmed:
//!
//! - P1  An honest replica accepts at most one proposal for a slot in a view, whatever happens to it.
//! - P2  It commits only to what it can prove that a quorum accepted; every later view begins with what was committed.
//! - P3  Nothing that it signs about slots or views leaves before all that it rests on is durable.
//! - P4  The state machine gets every slot once, in order, ordered by a quorum, and durable here.
//! - P5  A replica that lost durable memory signs nothing that its memory could matter to.
//! - P6  A state from a peer is installed only if `f + 1` replicas signed its digest, and every chunk fits.
//! - P7  A read point is above everything that anybody had executed when the read was asked for.
//! - P8  Nothing in a message counts before its signatures are checked; who relays it does not matter.
//! - P9  What one liar can make an honest replica keep, or send, is bounded, and takes nobody else's share.
//! - P10 If `f` replicas at most are faulty and messages arrive in the end, every request of an honest replica is executed.
//!
//! One file per story, each reached from `Pbft::step` or `Pbft::flush`:
//!
//! | file | story |
//! |---|---|
//! | `ask`, `pool` | from a client's wish to a request, and who watches over it |
//! | `order`, `cell` | the three rounds of the normal case, and what is known of each slot |
//! | `execute` | handing out what is ordered |
//! | `view_change`, `proof` | leaving a primary, and the proofs that the next one begins with |
//! | `checkpoint` | how far everybody is, and what can be forgotten |
//! | `state`, `transfer` | digesting one's state, and taking one from peers |
//! | `status` | telling those who lack something |
//! | `recovery` | restart and damage |
//! | `statement`, `keys`, `digest` | what is signed, and how |
//! | `request`, `message`, `record`, `writes`, `outbox` | what is ordered, sent and kept, and in which order |
//!
//! Not here: sockets, disks and clocks (the drivers), sessions and retries (`consensus::Submitter`), what commands mean
//! (`kv`).

#[macro_use]
mod planted;
#[macro_use]
mod wire;

#[cfg(any(test, feature = "byzantine"))]
pub mod byzantine;
mod config;
mod digest;
mod log;
mod message;
mod pbft;
mod pool;
mod proof;
mod record;
mod request;
mod statement;

pub use config::Config;
pub use consensus::{Keys, Signature};
pub use digest::Digest;
pub use message::{Body, Message, Status};
pub use pbft::Pbft;
#[cfg(feature = "planted")]
pub use planted::Planted;
pub use proof::{NewView, ViewChange};
pub use record::{Integrity, Meta, Record, Vote};
pub use request::{Batch, Named, Request};
pub use statement::{Certificate, Manifest, Reached, Signed, Stable, Statement};

#[cfg(test)]
mod tests;
