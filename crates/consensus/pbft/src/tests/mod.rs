//! PBFT's own scenarios, on the cluster of the conformance suite. `cluster` adds Byzantine replicas and PBFT's checks to it.

use crate::byzantine;

mod bad_messages;
mod bank;
mod checkpoints;
mod cluster;
mod conformance;
mod normal;
mod random_faults;
mod recovery;
mod requests;
mod view_changes;
