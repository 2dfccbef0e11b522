//! A real store, a real gateway and small backends in one process, all on loopback.

#![allow(clippy::unwrap_used)]

mod buffering;
mod cache;
mod callers;
mod certificates;
mod connection_logins;
mod connections;
mod event_streams;
mod failures;
mod files;
mod guards;
mod harness;
mod limits;
mod logins;
mod parking;
mod placement;
mod probes;
mod protocols;
mod recovery;
mod routing;
mod rules;
mod sites;
mod spelling;
mod traces;
