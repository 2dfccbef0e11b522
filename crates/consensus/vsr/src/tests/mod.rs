//! Scenarios on a small deterministic cluster. Large random fault schedules are left to the simulator.

mod bank;
mod conformance;
mod connectivity;
mod damage;
mod helpers;
mod hostile;
mod state_transfer;
mod view_changes;
