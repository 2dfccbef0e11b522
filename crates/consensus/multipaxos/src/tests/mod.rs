//! Scenarios on a small deterministic cluster. Large random fault schedules are left to the simulator.

mod accept;
mod bank;
mod conformance;
mod connectivity;
mod helpers;
mod hostile;
mod prepare;
mod random_faults;
