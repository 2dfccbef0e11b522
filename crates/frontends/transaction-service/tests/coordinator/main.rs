//! The coordinator on a real member, with HTTP services as participants. The databases are tested by `e2e transactions`.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

mod commit;
mod fixture;
mod ids;
mod input;
mod invariants;
mod joining;
mod outbox;
mod recovery;
mod retention;
mod rights;
mod stop;
mod subscriptions;
