//! ZAB, ZooKeeper's atomic broadcast: fast leader election, discovery, synchronisation and broadcast, with no I/O.
//!
//! ```text
//!   Looking ──a quorum votes for it──▶ Discovering ──a quorum accepts its epoch──▶ Elected ──epoch durable──▶ Leader
//!    ▲   ▲                                  │   └── somebody's history is more recent: that one leads the epoch
//!    │   └──────── nobody leads in time ────┴──────── Accepted ──NEWLEADER──▶ Follower ── no leader heard ──┐
//!    └──────────────────────────────────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! ZAB adds to [`leader_log::Replica`] how a leader is found and whose history it begins with, and keeps the promises that are
//! listed there:
//!
//! - R1  An epoch is accepted durably, and for one candidate only, before anybody hears of it (Phase 1).
//! - R2  A leader begins with the most recent history of a quorum: nothing that may be committed is missing.
//! - R3  `current`, which says whose history this is, is durable with that history or after it, never before (Phase 2).
//! - R4  Nothing is committed by counting before a quorum holds, durably, the leader's history *and* its epoch as `current`.
//! - R10 Whoever hears its leader, or waits for one whose epoch it has accepted, answers nobody who looks for one.
//!
//! And one of its own:
//!
//! - Z1  Primary order: above the history that its leader began with, a log holds a prefix of what that leader proposed, and
//!   nothing else.
//!
//! What the paper's words are here:
//!
//! | ZAB | here |
//! |---|---|
//! | zxid, acceptedEpoch, currentEpoch | [`Zxid`]: epoch and slot; `Replica::epoch`; `Zab::current` |
//! | election notification, CEPOCH | [`Message::Vote`]: a vote for somebody also says which epoch was accepted |
//! | NEWEPOCH, ACKEPOCH | [`Message::NewEpoch`], [`Message::AckEpoch`] |
//! | NEWLEADER and its ACK | the first `Append` that says where the history ends; `Appended` up to there |
//! | PROPOSE, ACK, COMMIT | `Append`, `Appended`, `Commit` |
//! | DIFF, TRUNC, SNAP | entries from where the logs meet; cutting off the rest; chunks of a checkpoint |
//! | observer | a learner |
//!
//! | file | story |
//! |---|---|
//! | `zab` | what ZAB adds to a replica |
//! | `election` | Phase 0: whom to follow |
//! | `discovery` | Phase 1: a new epoch, and the most recent history |
//! | `synchronisation` | Phase 2: taking over a history |
//! | `message`, `record` | what is said, and what is durable |
//!
//! Phase 3, broadcast, is what every protocol does once there is a leader: `replica`. Not here: sockets, disks and
//! clocks (the drivers), sessions and retries (`consensus::Submitter`), what commands mean (`kv`).
//!
//! # Source
//! Junqueira, Reed and Serafini, "Zab: High-performance broadcast for primary-backup systems", DSN'11; Medeiros,
//! "ZooKeeper's atomic broadcast protocol: theory and practice", 2012, for the election.

mod message;
#[cfg(feature = "planted")]
mod planted;
mod record;
mod zab;

pub use consensus::Config;
pub use message::{Acceptor, Ballot, History, Message, Zxid};
#[cfg(feature = "planted")]
pub use planted::Planted;
pub use record::Meta;
pub use zab::Zab;

#[cfg(test)]
mod tests;
