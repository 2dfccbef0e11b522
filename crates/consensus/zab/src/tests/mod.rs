//! Scenarios on a small deterministic cluster. Large random fault schedules are left to the simulator.

mod conformance;
mod connectivity;
mod discovery;
mod election;
mod helpers;
mod hostile;
mod random_faults;
mod synchronisation;
