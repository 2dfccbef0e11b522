//! Admission control: limits the writes in flight at a member, and shares that limit fairly among tenants.
//!
//! Invariants:
//! - BoundedWait     A tenant with few writes waits for a bounded number of others' writes, however many they have queued.
//! - PatientIsServed Unless the queue is full, a write is refused only at its own deadline. It then has no effect.
//! - WorkConserving  No write waits while there is room.

mod clock;
mod intake;
mod limiter;
mod prefixes;
mod tenant;
mod window;

pub(crate) use intake::Waits;
pub use intake::{Intake, Ticket};
pub use limiter::{Limiter, Permit};
pub use prefixes::{PrefixError, Prefixes};
pub use tenant::{Flow, Priority, Tenant, UnknownPriority};
