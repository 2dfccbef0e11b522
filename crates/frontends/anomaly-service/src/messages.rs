//! What members ask each other, and what the API returns. All of it is JSON.

use std::collections::BTreeMap;

use anomaly_core::{Event, Report, SharedProfile};
use rpc::{Codec, Method};
use serde::{Deserialize, Serialize};

use crate::silences::Silence;

/// The answer of `GET /althing/v1/anomalies`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EventList {
    /// Newest first.
    pub events: Vec<Event>,
    /// The members that did not answer: down or paused.
    pub unanswered: Vec<String>,
    /// The silences in force.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silences: Vec<Silence>,
    /// The ids of the events that they cover.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silenced: Vec<String>,
}

pub(crate) const STATUS: Method<StatusRequest, Status> =
    Method::new("monitor.status", Codec::JSON, Codec::JSON);
pub(crate) const PROFILES: Method<ProfilesRequest, Profiles> =
    Method::new("monitor.profiles", Codec::JSON, Codec::JSON);
pub(crate) const STOPPING: Method<Stopping, ()> = Method::new("monitor.stopping", Codec::JSON, Codec::JSON);

/// The sender is about to stop on purpose.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Stopping {
    /// Its name.
    pub(crate) member: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StatusRequest {
    /// Whether the asker has seen something that the reporter should look at.
    pub(crate) has_news: bool,
    /// The revision of each event that the asker has.
    pub(crate) known: BTreeMap<String, u64>,
    /// The routes whose readings are wanted even if they are normal.
    pub(crate) routes: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) silences: Vec<Silence>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ProfilesRequest {
    pub(crate) users: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Status {
    pub(crate) report: Report,
    /// The newest of the events that the asker lacks.
    pub(crate) events: Vec<Event>,
    /// Whether it lacks more.
    pub(crate) has_more: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) silences: Vec<Silence>,
}

pub(crate) type Profiles = Vec<SharedProfile>;
