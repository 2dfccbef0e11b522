//! From the metrics of each member to the events of the cluster. Times are Unix milliseconds.

mod diagnosis;
mod event_log;
mod liveness;
mod observer;
mod tracker;

pub use event_log::{Change, EVENTS_MAX, EventLog};
pub use liveness::PeerTraffic;
pub use observer::{Observer, Report};
