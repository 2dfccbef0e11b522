//! Finds anomalies in series of measurements and intrusions in what clients do, online and in bounded memory.
//!
//! One series is scored by a [`Detector`]:
//!
//! ```text
//!   value ─┬─▶ itself, its step, three moving averages, its volatility ─┬─▶ an Envelope each ─▶ weighted sum ─▶ one alarm
//!          └─▶ error of the forecast for this time of day ──────────────┘    (how far outside?)        ▲        an incident
//!                          └─▶ Shortfall (has the usual traffic not come?) ───────────────────────────┘
//! ```
//!
//! In a cluster each member has an [`Observer`], and one of them turns the reports of all into events:
//!
//! ```text
//!   metrics ─────▶ a Tracker each (Detector, effect size, persistence) ─┐
//!   peer traffic ─▶ Liveness ───────────────────────────────────────────┼─▶ Report ─▶ diagnosis ─▶ EventLog
//!   logins, denials, reads ─▶ Profiles, Tallies ────────────────────────┘   (from every member)    one event an incident
//! ```
//!
//! Invariants:
//! - NoLookAhead     a score depends only on its own sample and earlier ones
//! - ScaleInvariant  the unit and the offset of the values do not matter to a `Detector`
//! - BoundedMemory   no input makes a table or a list of evidence grow past its limit
//!
//! Only the four basic operations are used, so scores are the same on every platform.

mod cluster;
mod detector;
mod envelope;
mod event;
mod forecast;
mod intrusion;
mod metric;
mod shortfall;

pub use cluster::{Change, EVENTS_MAX, EventLog, Observer, PeerTraffic, Report};
pub use detector::{ALARM_SCORE, Detector, LEARNING_SAMPLES, VALUE_MAX, Verdict};
pub use event::{Band, Event, Evidence, Finding};
pub use intrusion::{Intrusions, SharedProfile};
pub use metric::{Cause, Kind, Metric, Unit};
