//! What is ZAB's own, by the phases of the protocol; what every protocol promises is `conformance`.

#[macro_use]
mod stage;

mod conformance;
mod connectivity;
mod discovery;
mod election;
mod hostile;
mod synchronisation;
mod weather;
