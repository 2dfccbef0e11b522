//! PBFT's own scenarios, on the in-memory cluster of the conformance suite (`consensus::conformance`). `cluster` adds Byzantine replicas
//! and PBFT's checks to it. `bank` holds the regression tests for known bugs.

use crate::byzantine;

mod bad_messages;
mod bank;
mod catching_up;
mod checkpoints;
mod cluster;
mod conformance;
mod normal;
mod random_faults;
mod recovery;
mod requests;
mod view_changes;
