//! Real members in one process.

#![expect(clippy::unwrap_used, reason = "the helpers of tests")]

mod additions;
mod deletion;
mod harness;
mod rows;
mod upgrade;
