//! A route's backends: which one gets a request, the connections to it, and the body of its response.

mod addresses;
mod backend;
mod body;
mod connection;
mod dialer;
mod driver;
mod events;
mod lenient;
mod loan;
mod pool;
mod private;
mod prober;

pub(crate) use backend::{Backend, BackendCache};
pub(crate) use body::{BackendBody, Recorder};
pub(crate) use connection::{Connection, Demand};
pub(crate) use dialer::{ConnectError, Dialer};
pub(crate) use pool::{Lease, Role, Upstream};
pub(crate) use private::PrivateConnections;
pub(crate) use prober::{ProbeSettings, Prober};
