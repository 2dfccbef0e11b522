//! Clusters of real nodes, in one test program.

mod common;
mod failures;
mod groups;
mod invariants;
mod members;
mod rebuild;
mod replication;
mod restarts;
mod tls;
