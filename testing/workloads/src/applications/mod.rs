//! Applications that keep books. A history can be linearizable and still lose a job, because an unanswered command may do anything.
//!
//! | application | what must hold |
//! |---|---|
//! | [`Jobs`] | Every acknowledged job is delivered once, or is still queued |
//! | [`Orders`] | No write runs long after its client has left |
//! | [`Holders`] | A lock's holder is told before its successor starts |
//! | [`Tickets`] | No ticket is sold twice, and none goes missing unless a reply does |
//! | [`check_overlapping_readers`] | Transactions that keep reading a key do not keep its writer out, nor an expired lock alive |
//!
//! Some faults excuse a missing answer, so the harness tells the checkers about its [`incidents`].

mod holders;
pub mod incidents;
mod jobs;
mod orders;
mod readers;
mod tickets;

pub use holders::Holders;
pub use jobs::Jobs;
pub use orders::Orders;
pub use readers::check_overlapping_readers;
pub use tickets::{Counter, Tickets};
