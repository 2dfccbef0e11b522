//! Scenarios on a small deterministic cluster; the wider weather is the simulator's.

mod bank;
mod conformance;
mod connectivity;
mod damage;
mod hostile;
mod stage;
mod state_transfer;
mod view_changes;
