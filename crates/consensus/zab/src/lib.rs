//! ZAB, ZooKeeper's atomic broadcast, without I/O: fast leader election, discovery, synchronisation and broadcast.
//!
//! ```text
//!   Looking ──wins a quorum's votes──▶ Discovering ──a quorum accepts its epoch──▶ Elected ──currentEpoch durable──▶ Leader
//!    ▲   │                                  └── another replica's history is more recent: the candidate hands the epoch to that replica
//!    │   └──NEWEPOCH──▶ Accepted ──NEWLEADER──▶ Follower
//!    └── timeout, in any state but Elected; or the leader loses its quorum
//! ```
//!
//! An *epoch* is like a Raft term, a *slot* is a log index, and a replica's *history* is its log. A replica stores two epochs:
//! acceptedEpoch is the latest that it has agreed to, and currentEpoch the latest whose leader's starting log it has adopted.
//!
//! [`leader_log::Replica`] does everything that needs only an established leader: broadcast (phase 3), reads, membership changes and
//! checkpoints. This crate adds phases 0 to 2, which find a leader and its *initial history*: the log with which it starts its epoch.
//!
//! | ZAB | here |
//! |---|---|
//! | zxid | [`Zxid`]: an epoch and a slot |
//! | acceptedEpoch, currentEpoch | `Replica::epoch`, `Zab::current_epoch` |
//! | election notification, CEPOCH | [`Message::Vote`], which also carries the voter's accepted epoch |
//! | NEWEPOCH, ACKEPOCH | [`Message::NewEpoch`], [`Message::AckEpoch`] |
//! | NEWLEADER | the leader's first `Append`, which says where the initial history ends |
//! | ACK of NEWLEADER | an `Appended` that covers the whole initial history |
//! | PROPOSE, ACK, COMMIT | `Append`, `Appended`, `Commit` |
//! | DIFF, TRUNC, SNAP | entries after the last matching slot; truncation; the chunks of a checkpoint |
//! | observer | learner |
//!
//! # Invariants
//! ZAB maintains the shared layer's invariants as follows:
//!
//! - `ElectionSafety`: a replica accepts an epoch from one candidate only, and acknowledges it only once that is durable.
//! - `LeaderCompleteness`: a leader starts with the most recent history of a quorum, which holds every committed entry.
//! - `DurableBeforeReply`: currentEpoch is durable before the leader leads, and before a follower acknowledges the initial history.
//! - `CommitByQuorum`: a leader commits nothing until a quorum durably holds its initial history, with its epoch as currentEpoch.
//! - `LeaderStickiness`: a replica that has recently heard from its leader, or has just accepted a candidate's epoch, ignores other
//!   replicas' votes.
//!
//! It adds these:
//!
//! - `HistoryWithinEpoch`: currentEpoch never exceeds acceptedEpoch, and equals it on the leader.
//! - `FullHistoryAdopted`: a follower sets currentEpoch only when it holds that epoch's whole initial history.
//! - `PrimaryOrder`: once a replica has adopted the initial history, the rest of its log is a prefix of the leader's proposals.
//!
//! # Files
//! | file | subject |
//! |---|---|
//! | `zab` | the replica's state, and the routing of messages to handlers |
//! | `election` | phase 0: choosing a candidate |
//! | `discovery` | phase 1: establishing a new epoch, and finding the most recent history |
//! | `synchronisation` | phase 2: adopting the leader's history |
//! | `message`, `record` | peer messages, and durable state |
//! | `planted` | known bugs that tests can switch on, to show that the checks catch them |
//!
//! Not here: sockets, disks and clocks (the server or a simulator), sessions and retries (`consensus::Submitter`), the meaning of
//! commands (`etcd-machine`).
//!
//! # Source
//! Junqueira, Reed and Serafini, "Zab: High-performance broadcast for primary-backup systems", DSN'11; Medeiros,
//! "ZooKeeper's atomic broadcast protocol: theory and practice", 2012, for the election.

mod message;
#[cfg(development)]
mod planted;
mod record;
mod zab;

pub use consensus::Config;
pub use message::{Acceptor, Ballot, History, Message, Zxid};
#[cfg(development)]
pub use planted::Planted;
pub use record::Meta;
pub use zab::Zab;

#[cfg(test)]
mod tests;
