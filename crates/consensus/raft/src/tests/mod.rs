//! Scenarios on a small deterministic cluster; the wider weather is the simulator's.

mod bank;
mod checkpoints;
mod conformance;
mod election;
mod incarnations;
mod leases;
mod membership;
mod quiesce;
mod recovery;
mod replication;
mod requests;
mod stage;
