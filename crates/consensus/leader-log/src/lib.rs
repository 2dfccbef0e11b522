//! What every replica with a leader shares, whatever finds the leader: log, reads, leases, membership, checkpoints, repair.
//!
//! ```text
//!   a protocol's core ──derefs to──▶ Replica   what it knows        (`self.commit`, `self.log`)
//!        ▲                              │
//!        └──── asked by ──── Core ◀─────┘      the order of things  (`receive_common`, `take`, `end_batch`)
//!         "nobody leads", "take over", "follow"
//! ```
//!
//! A protocol decides who leads, whose history wins, and what of it is committed when. All that follows from having a leader
//! is told here once. Promises, quoted by number in comments; a protocol's documentation says how it keeps those that rest on
//! how it elects:
//!
//! - R1  At most one leader per epoch: promises are durable before they are sent.
//! - R2  A leader never rewrites its own log; nobody rewrites a committed slot.
//! - R3  Epoch, promises and entries are durable before the answer that rests on them.
//! - R4  A leader commits by counting only once a quorum holds all that it inherited, and only durable copies count.
//! - R5  A slot is handed to the state machine once, in order, committed, and durable here.
//! - R6  A read point is at or above everything that was committed when the read was asked for.
//! - R7  An acknowledgement covers only what matches the leader's log, without gaps, durably.
//! - R8  Epochs never decrease along a log.
//! - R9  A replica that lost durable memory takes no part in a quorum that its memory could matter to.
//! - R10 A leader without a quorum for an election timeout steps down; a follower that hears a leader ignores
//!   those who want to replace it, unless the leader sent them.
//! - R11 Membership changes one step at a time, and two configurations in a row share a majority: the one in force is the
//!   latest in the log, committed or not, and no change begins before it is committed.
//! - R12 A lease read is answered only while no other leader can have been elected.
//! - R13 A member counts only by the disk that it founded the group, or was promoted, with.
//!
//! A protocol implements [`Core`], and [`protocol!`] makes it one that drivers can run. For its messages there is
//! [`wire_variants!`], for its part of the bug bank [`planted!`] and [`gated!`]. `docs/internals/protocols/adding.md` says it step by step.
//!
//! The files:
//!
//! | file | subject |
//! |---|---|
//! | `core` | what a protocol must answer, and the order in which a batch is taken and ended |
//! | `protocol` | what it then is to its driver |
//! | `election_timer` | how long a replica waits for a leader, and which leaders it accepts |
//! | `propose` | commands become entries; followers forward theirs |
//! | `replicate`, `progress` | the leader's side of replication, and what it knows of each peer |
//! | `append` | the follower's side |
//! | `commit` | counting, handing entries to the state machine, compaction |
//! | `read`, `lease` | read rounds, and reads without them |
//! | `configurations`, `reconfigure` | who takes part, and changes of it |
//! | `incarnations` | which disk speaks for a member; founding a group |
//! | `handover` | the leader chooses its successor |
//! | `quiesce` | silence of an idle group |
//! | `transfer`, `install` | both sides of a checkpoint on its way to a lagging peer |
//! | `recovery` | restart, damage and repair |
//! | `log`, `writes` | the log in memory, the FIFO of durable writes |

#[macro_use]
mod planted;

mod configurations;
mod core;
mod log;
mod message;
mod protocol;
mod record;
mod replica;
mod writes;

pub use configurations::Configurations;
pub use core::Core;
pub use log::Log;
pub use message::{Common, NUMBER_MAX, OWN_TAGS, is_sensible_log};
#[cfg(feature = "planted")]
pub use planted::Planted;
pub use protocol::CAPABILITIES;
pub use record::{HardState, Integrity, Record, Stamp};
pub use replica::Replica;
pub use replica::append::{Append, Following};
pub use replica::election_timer::ElectionTimer;
pub use replica::invariants::Invariants;
pub use replica::progress::Progress;
pub use replica::recovery::Salvage;
pub use replica::replicate::Leading;
pub use writes::Writes;
