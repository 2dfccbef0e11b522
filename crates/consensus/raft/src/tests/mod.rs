//! Scripted scenarios on a small deterministic cluster. Random faults are left to the conformance suite and the simulator.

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
