//! Scripted scenarios on a small deterministic cluster. Random faults are left to the conformance suite, which all protocols share, and
//! the simulator.

mod bank;
mod checkpoints;
mod conformance;
mod election;
mod fixture;
mod incarnations;
mod leases;
mod membership;
mod quiesce;
mod recovery;
mod replication;
mod requests;
