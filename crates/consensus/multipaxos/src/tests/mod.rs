//! Scenarios on a small deterministic cluster; the wider weather is the simulator's.

mod accept;
mod bank;
mod conformance;
mod connectivity;
mod hostile;
mod prepare;
mod stage;
mod weather;
