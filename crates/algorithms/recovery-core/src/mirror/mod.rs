//! The decisions of a mirror cluster and of its source: each change of role, and which cut is applied next.
//!
//! ```text
//!   the source:  Primary ──freeze──▶ Frozen ──the mirror has committed──▶ Mirror
//!                   │ ▲──it has given up─┘ │                                ▲
//!                   └─it was forced─▶ Superseded ───────── start ───────────┘
//!
//!   the mirror:  Mirror ──promote──▶ Switching ──commit──▶ Opening ──▶ Primary
//!                   └──promote by force──▶ Forcing ───────────▲
//! ```
//!
//! A decision takes the stored [`Role`] and what the driver has observed, and returns a [`Change`] or a refusal. Nothing else can make a
//! `Change`. The driver stores it by compare-and-set, so a decision that was made for an earlier role has no effect.
//!
//! Invariants, asserted whenever a `Change` is made:
//! - `KnownTransition`: the phase moves only along the edges of `Phase::successors`.
//! - `IdentityIsFixed`: a cluster's id never changes.
//! - `PromotionForks`: each promotion begins a new timeline.
//! - `NeverFollowsAStranger`: otherwise the timeline changes only together with a new relay log. So a mirror never mixes two histories.
//! - `ForcedIsMarked`: a promotion that is no switchover records the time after which writes may be lost.
//! - `FrozenBeforeOpened`: a switchover commits only after the source was frozen and its last cut was applied.
//!
//! Asserted whenever a [`Progress`] moves:
//! - `WholeCutsOnly`: once a mirror has had a consistent state, each target is a cut that the relay log holds whole. So it can always
//!   reach a consistent state without its source.
//! - `ProgressNeverRetreats`: the target, the applied items and the fence only advance, and nothing beyond the target is applied.
//!
//! Checked by the seeded search over two clusters in `search/`:
//! - `OneWriter`: unless a promotion was forced, at most one cluster takes writes, and it has every acknowledged write.
//! - `FencedMeansStopped`: after a forced promotion, the old source is called fenced only while it takes no writes.
//!
//! Not here: calls, waiting and the relay log's storage (the crate `mirror`), and how a group executes a step (`state-machine`).

mod followers;
mod progress;
mod promotion;
mod restart;
mod role;
#[cfg(test)]
mod search;
mod start;
mod succession;
mod switchover;

pub use followers::{BEHIND_MS, Contact, Follower, Followers};
pub use progress::{Mark, Moment, Progress, Seal};
pub use promotion::{Promote, PromoteRefusal, Promotion, Received};
pub use restart::{Admission, Inquiry, RESTART_WAIT, Standing};
pub use role::{Change, Part, Phase, Role, Shard, is_url};
pub use start::{Holdings, SourceAddress, Start, StartRefusal, Versions};
pub use succession::{Outcome, Successor, Supersession, YieldRefusal};
pub use switchover::{Stage, Switchover};
