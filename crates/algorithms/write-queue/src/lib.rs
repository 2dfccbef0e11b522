//! The queue before a shard's log, as a pure core: which waiting write enters the log next, and when.
//!
//! ```text
//!   a write ──the log has room──────────────────────────────────────────▶ the log
//!      └─────▶ its flow ──its turn, and room for its count and bytes──────▲   │ a script holds the shard
//!                 ▲  └──its client leaves, or its deadline passes──▶ out      │
//!                 └───────────────── with its time of arrival ────────────────┘
//! ```
//!
//! Only outside the log can a write still be dropped, so the log is kept short. Each replica has a [`WriteQueue`] for its own clients.
//! [`Turns`] tells it which member may begin the next script. The writes wait in a [`WaitQueue`], as all other requests of a member do.
//!
//! A [`RoundRule`] decides when the writes that have gathered for an entry go on together.
//!
//! Invariants:
//!   PatientIsServed  a write leaves the queue only for the log, at its own deadline, or because its client has left
//!   ArrivalOrder     a flow is served in the order of arrival, unless a client has just left
//!   OldestAdvances   newer writes of its flow overtake a write only while other clients give up, and only for a bounded time
//!   LeftIsNotBegun   a write whose client has left is never admitted
//!   LogStaysShort    while an entry is late, only a few writes are admitted for each pass through the unapplied entries
//!   HeldUpGoesFirst  the plain writes that a script has held up are admitted before the next script
//!   OvertakersLeaveRoom  however many commands overtake the queue, a few waiting writes may be in flight
//!
//! Not here: clocks, the log, and what a write is (`node`).

mod planted;
mod queue;
mod round_rule;
#[cfg(test)]
mod tests;
mod turns;
mod wait_queue;
mod windows;

#[cfg(development)]
pub use planted::Planted;
pub use queue::{Arrival, Client, Log, Pass, Verdict, WriteQueue};
pub use round_rule::{ClosedRound, RoundRule};
pub use turns::{Effect, Hold, Member, Turns};
pub use wait_queue::{Place, WaitQueue, Waiter};
pub use windows::LARGE_BYTES;
