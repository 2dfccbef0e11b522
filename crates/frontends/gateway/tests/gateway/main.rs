//! A real store, a real gateway and small backends in one process, all on loopback.

#![allow(clippy::unwrap_used)]

mod cache;
mod callers;
mod certificates;
mod connections;
mod failures;
mod harness;
mod limits;
mod parking;
mod protocols;
mod routing;
mod sites;
mod traces;
