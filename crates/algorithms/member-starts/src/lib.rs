//! Decides from the starts that disks count which process is a member, and whether a disk is old.
//!
//! ```text
//!   a process starts ──▶ its disk counts the start ──────View──────▶ each peer: PeerTable::admit
//!                                                                       │ an earlier process still answers ──▶ refused
//!                                                                       │ it follows a copy of a live process ──▶ refused
//!         OwnDisk::hear ◀──Claim: the starts and entries that the peer knows of
//!               └─ the disk lacks some ──▶ OldDisk: the member abstains until it is repaired
//! ```
//!
//! A copy of a disk has the starts of its original up to the moment of copying. Every later start of either has a random id that the
//! other lacks. So their histories differ however often each has started, whereas two plain counters could be equal.
//!
//! Invariants:
//! - `CountedBeforeAnnounced`: the driver announces only starts that are durable, so a crash never makes a disk look old.
//! - `LiveProcessStays`: a process that answers is not replaced, unless the log records a start that it lacks.
//! - `OneCluster`: a member with a working quorum neither admits nor believes a new process that follows a copy of a live one.
//! - `EnoughWitnesses`: under BFT a disk is old only if more peers say so than can be faulty.
//!
//! Not here: how a replica abstains and is repaired (`leader-log`, `pbft`), connections (`transport`) and files (`node`).

mod history;
mod own_disk;
mod peer;
mod table;
#[cfg(test)]
mod tests;

pub use history::{Announcement, Claim, History, Position, Start};
pub use own_disk::{OldDisk, OwnDisk};
pub use peer::{Admission, Peer, PeerRecord, Rival};
pub use table::{Contacts, Followed, Greeting, PeerTable, View, Vouch};
