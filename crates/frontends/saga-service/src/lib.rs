//! Sagas, TCC, XA by callback and transactional messages, on dtm's HTTP API.
//!
//! ```text
//!   client ──▶ any member: routes ──▶ commands ──▶ records in `system`
//!                                                     │ watch
//!              the leader of `system`: driver ◀───────┘──▶ queue ──▶ callback ──▶ the services' URLs
//! ```
//!
//! A request only changes a record. The leader reads the record, makes the calls that the crate `saga-core` names, and stores their answers
//! by compare-and-swap. A new leader goes on from the records, so a branch may be called twice and is never forgotten.

mod admission;
mod answer_body;
mod callback;
mod commands;
mod delivery;
mod driver;
mod error;
mod failing;
mod gid;
mod in_doubt;
mod instances;
mod invariants;
mod outlet;
mod parents;
mod planted;
mod queries;
mod queue;
mod records;
mod request;
mod retention;
mod routes;
mod stats;
#[cfg(test)]
mod tests;
mod topics;
mod work;

pub use delivery::CatalogSource;
pub use outlet::TopicOutlet;
pub use routes::{Dtm, Settings};
pub use topics::BacklogCounter;
pub use work::WORK;
