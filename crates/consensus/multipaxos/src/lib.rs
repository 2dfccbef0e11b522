//! Multi-Paxos without I/O: one ballot covers all slots, and values are accepted out of order but executed in order.
//!
//! ```text
//!   phase 1, once for all slots that are not known to be chosen
//!     proposer ── Prepare{ballot, first} ──▶ acceptors ── Promise{chosen, accepted} ──▶ per slot: the highest ballot's value, or a no-op
//!
//!   phase 2, for every slot
//!     leader   ── Append ──────────────────▶ acceptors ── Appended or Accepted ───────▶ a slot is chosen once a quorum has accepted it
//!
//!   slots   1   2   3   4   5 │ 6   7                 │ .   9   10  .   12
//!           log: chosen       │ log: current ballot   │ window: beyond a gap, or in an older ballot
//! ```
//!
//! In Raft's terms, a *slot* is a log index, a *ballot* is a term, phase 1 is the election, and a *chosen* value is a committed entry.
//! Every replica is both a proposer and an acceptor.
//!
//! An acceptor's log has no gaps. It keeps all other accepted values in a buffer, the *window*. `Append` is the Paxos accept request.
//! `Appended` acknowledges the log up to a slot, and `Accepted` acknowledges slots beyond a gap.
//!
//! [`leader_log::Replica`] does everything that needs only an established leader: replication, reads, membership changes and checkpoints.
//! This crate adds leader election, and an acceptor that takes slots in any order. The shared layer calls a ballot an *epoch*, a chosen
//! slot *committed*, and a snapshot of the state machine a *checkpoint*.
//!
//! # Invariants
//! Multi-Paxos maintains the shared layer's invariants as follows:
//!
//! - `ElectionSafety`: a ballot contains its proposer's id and is durable before it is used, so it has at most one leader.
//! - `DurableBeforeReply`: promises and accepted values are durable before any message reports them.
//! - `CommitByQuorum`: a new leader proposes every inherited value again in its own ballot, so each slot is chosen by its own quorum.
//! - `LogEpochsOrdered`: the log records the ballot in which this replica accepted each slot, and a replica's ballot never decreases.
//! - `LeaderStickiness`: a proposer first runs a pre-vote, and an acceptor that has recently heard from a leader makes no promise.
//! - `OneChangeAtATime`: a configuration is proposed only when all earlier slots are chosen, and is never accepted beyond a gap.
//!
//! It adds these:
//!
//! - `HighestBallotWins`: for each slot, a new leader proposes the value with the highest ballot that a quorum has reported.
//! - `NoGapsAfterPhase1`: a new leader proposes a value or a no-op for every slot up to the last one reported.
//! - `PromiseIsComplete`: a promise reports chosen as well as accepted values. An acceptor that no longer has all the requested
//!   slots in memory does not promise.
//! - `AcceptedValueIsKept`: an accepted value is never truncated. Only a later ballot or a checkpoint replaces it.
//! - `LogInCurrentBallot`: the log holds the chosen values, then those accepted without gaps in the current ballot. All other accepted
//!   values are in the window.
//!
//! # Files
//! | file | subject |
//! |---|---|
//! | `multipaxos` | the replica's state, and the routing of messages to handlers |
//! | `pre_vote` | checking that a quorum has lost the leader, before any ballot rises |
//! | `prepare` | phase 1 at the proposer |
//! | `promise` | phase 1 at the acceptor |
//! | `accept` | phase 2 at the acceptor, and the window |
//! | `choose` | phase 2 at the leader: counting slots that were accepted beyond a gap |
//! | `recovery` | rebuilding the log and the window after a restart |
//! | `message`, `record` | peer messages, and durable state |
//! | `planted` | known bugs that tests can switch on, to show that the checks catch them |
//!
//! Not here: sockets, disks and clocks (the server or a simulator), sessions and retries (`consensus::Submitter`), the meaning of
//! commands (`etcd-machine`).
//!
//! # Source
//! Lamport, "The Part-Time Parliament" (1998) and "Paxos Made Simple" (2001); Chandra, Griesemer and Redstone, "Paxos Made
//! Live" (2007); Ng, Haridi and Carbone, "Omni-Paxos" (EuroSys'23) for electing leaders that are connected to a quorum.

mod message;
mod multipaxos;
#[cfg(development)]
mod planted;
mod record;

pub use consensus::Config;
pub use message::Message;
pub use multipaxos::MultiPaxos;
#[cfg(development)]
pub use planted::Planted;
pub use record::Meta;

#[cfg(test)]
mod tests;
