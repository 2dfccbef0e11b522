//! Anomaly and intrusion detection on a running cluster.
//!
//! ```text
//!   Source, AccessLog ──sampler, every second──▶ anomaly_core::Observer ──news?──▶ exchange with all peers ──▶ anomaly_core::EventLog
//!                                                                              │                            ├─▶ routes
//!                                        the lowest id that answers reports ◀──┘                            └─▶ audit line, metrics
//! ```
//!
//! Invariants:
//! - SilentWhenQuiet  After its start, a member sends nothing until it has seen something unusual, an administrator asks, or it stops.
//! - NoConsensus      Nothing is proposed, so it works without a quorum and beside members of any version.
//!
//! Not here: the detector, the rules, and what makes an incident (`anomaly-core`).

mod exchange;
mod messages;
mod openapi;
mod planned_stops;
mod planted;
mod routes;
mod sampler;
mod silence_file;
mod silence_routes;
mod silences;
mod source;
mod state;
mod strangers;

pub use messages::EventList;
pub use routes::PATH;
pub use silence_routes::SILENCES_PATH;
pub use silences::{NewSilence, Silence};
pub use source::{RouteTotals, Source};
pub use state::Monitor;
