//! The replication layer that Raft, Multi-Paxos, VSR and ZAB share: the log, reads, leases, membership, checkpoints and repair.
//!
//! It does no I/O. A *driver*, which is the server or a simulator, feeds it inputs in batches, ends each batch with a *flush*, and
//! performs the writes and sends that result.
//!
//! ```text
//!   driver ──▶ Core: routes inputs, ends a batch ──▶ Replica: shared state and handlers
//!                └──▶ the protocol's own handlers: elections, and which log a new leader starts with
//! ```
//!
//! A protocol implements [`Core`], and [`protocol!`] turns it into something that drivers can run. Its type dereferences to
//! [`Replica`], so its handlers can use `self.log` and `self.commit`. `docs/internals/protocols/adding.md` has the steps.
//!
//! # Terms
//!
//! - A *slot* is a log index. An *epoch* is a term, ballot or view.
//! - The *meta record* is the durable state besides the log, such as the epoch and the vote.
//! - A *gate* is the write that must be durable before the driver releases a message or event.
//! - A *checkpoint* is a durable snapshot of the state machine.
//! - An *incarnation* is a random number that identifies a disk. A configuration *pins* the incarnation of each voter.
//! - `buggify!` marks a rare but legal behaviour, such as a delayed reply, that only a simulator switches on.
//! - `planted!` marks where a test can plant a known bug. In a shipped build it does nothing.
//!
//! # Invariants
//!
//! - `ElectionSafety`: an epoch has at most one leader.
//! - `LeaderAppendOnly`: a leader never rewrites its own log.
//! - `CommittedNeverTruncated`: no replica rewrites a committed slot.
//! - `VerifiedNeverTruncated`: within an epoch, a follower keeps every entry that it has matched with the leader's log.
//! - `EpochNeverFalls`, `CommitNeverFalls`: a running replica's epoch and commit index only grow.
//! - `DurableBeforeReply`: the epoch, the vote and the entries are durable before any reply that depends on them is sent.
//! - `CommitByQuorum`: a leader commits a slot only when a quorum durably holds that slot and every entry that the leader inherited from
//!   earlier epochs.
//! - `CommitWithinLog`: the commit index never exceeds the end of the log.
//! - `CommitWithinVerified`: a follower commits only entries that it has matched with the leader's log.
//! - `ApplyInOrder`: the state machine gets each slot once, in order, and only after it is committed.
//! - `DurableBeforeApply`: the state machine gets a slot only after it is durable on this replica.
//! - `CheckpointMovesForward`: installing a checkpoint never takes the state machine back.
//! - `ReadIndexCoversCommit`: a read index covers everything that was committed when the read was requested.
//! - `AckMatchesLeader`: an acknowledgement covers only a gapless prefix of the leader's log.
//! - `LogContiguous`: there is no gap within the log, or between the state machine and the log.
//! - `LogEpochsOrdered`: epochs never decrease along a log, and none exceeds the replica's current epoch.
//! - `ProgressWithinLog`: a leader sends, and counts as acknowledged, only slots that its log holds.
//! - `InflightWithinWindow`: the appends in flight to a peer are counted correctly, and stay within the pipelining limit.
//! - `HandlerMatchesRole`: a leader's handlers run only on a leader, and a follower's only on a follower of the sender.
//! - `DamagedReplicaAbstains`: a replica that lost durable state joins no quorum that depends on that state.
//! - `CheckQuorum`: a leader that has not heard from a quorum for an election timeout steps down.
//! - `LeaderStickiness`: a follower that has heard from its leader within an election timeout ignores candidates, except the target of
//!   a leadership transfer.
//! - `OneChangeAtATime`: a membership change starts only after the previous one is committed, and changes voters by joint consensus.
//! - `LeaseExcludesElection`: a lease read is answered only while no other leader can have been elected.
//! - `VoterDiskPinned`: a voter counts only with the disk that it had at bootstrap or at its promotion.
//!
//! The invariants that one replica can observe are asserted in every build. The others are checked by the simulator and the conformance
//! suite. Input from a peer or a disk never trips an assertion: it is validated first, and dropped if it is invalid.
//!
//! # Files
//!
//! | file | subject |
//! |---|---|
//! | `core` | what a protocol implements; the order of work within a batch |
//! | `protocol` | the macro that implements the driver's traits |
//! | `message`, `record` | the shared messages and durable state |
//! | `log`, `writes` | the log in memory; the queue of disk writes |
//! | `election_timer` | election timeouts, and becoming a follower |
//! | `election_round` | waiting for the disks during an election, and backing off |
//! | `propose` | turning commands into entries, and forwarding them to the leader |
//! | `replicate`, `progress` | the leader's side of replication, and its record of each peer |
//! | `append` | the follower's side of replication |
//! | `commit` | advancing the commit index, feeding the state machine, compaction |
//! | `read`, `lease` | ReadIndex reads and lease reads |
//! | `configurations`, `reconfigure` | the membership, and changes to it |
//! | `incarnations` | disk identity and bootstrap |
//! | `handover` | leadership transfer |
//! | `quiesce` | stopping the heartbeats of an idle group |
//! | `transfer`, `install` | sending a checkpoint to a lagging peer, and receiving one |
//! | `recovery` | restart, and repair of a damaged log |
//! | `invariants` | the checks that span several handlers |
//! | `planted` | known bugs that tests can switch on |

#[cfg(development)]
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
#[cfg(development)]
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
