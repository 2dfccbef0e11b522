//! The coordinator of sagas, TCC, XA and transactional messages, as a pure state machine.
//!
//! ```text
//!   stored Transaction ──next_step──▶ calls ──Scheduler──▶ answers ──advance──▶ stored Transaction
//! ```
//!
//! The driver must store a record before it makes the calls that follow from it. The server and the simulator both run this
//! code. Not here: HTTP, and where records are stored (`saga-service`).
//!
//! # Source
//! Garcia-Molina and Salem, "Sagas", SIGMOD 1987. The statuses and the rules for retries are those of dtm.

mod admission;
mod fork;
mod progress;
mod scheduler;
mod transaction;

pub use admission::{Estimate, Overloaded};
pub use progress::{Answer, Step, Target};
pub use scheduler::{Backlog, Call, Destination, Limits, Priority, Scheduler, Ticket};
pub use transaction::{
    BRANCHES_MAX, Branch, Callback, ChangeError, Millis, Options, RECORD_BYTES_MAX, Retry, Status, TransType,
    Transaction, VERSION,
};
