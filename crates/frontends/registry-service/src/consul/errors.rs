//! Consul's statuses and first words for invalid requests, which its clients match on.
//!
//! The parsers also serve configuration files and Althing's own API, and say `Field: reason`. That follows Consul's words here.

use http::StatusCode;
use service_kit::ApiError;

use crate::rejection::rejected;

pub(super) const DECODE_FAILED: &str = "Request decode failed";
pub(super) const SCRIPTS_DISABLED: &str = "Scripts are disabled on this agent from remote calls";

const BAD_REQUEST: StatusCode = StatusCode::BAD_REQUEST;
/// What Consul answers when a server, and not the agent, finds a request invalid.
const SERVER_ERROR: StatusCode = StatusCode::INTERNAL_SERVER_ERROR;

/// The start of an endpoint, a part of our message, and Consul's answer. The first match applies.
#[rustfmt::skip]
const WORDINGS: [(&str, &str, StatusCode, &str); 20] = [
    ("txn", "", BAD_REQUEST, "Failed to parse body"),
    ("", ": unknown field", BAD_REQUEST, DECODE_FAILED),
    ("", ": invalid type", BAD_REQUEST, DECODE_FAILED),
    ("", "is not a duration", BAD_REQUEST, DECODE_FAILED),
    ("", "the body ", BAD_REQUEST, DECODE_FAILED),
    ("agent/service/register", "Status: ", BAD_REQUEST, "Status for checks must 'passing', 'warning', 'critical'"),
    ("agent/service/register", "Name: is required", BAD_REQUEST, "Missing service name"),
    ("agent/service/register", "Address: ", BAD_REQUEST, "Invalid service address"),
    ("agent/service/register", "Meta: ", BAD_REQUEST, "Invalid Service Meta"),
    ("agent/service/register", "Weights.", BAD_REQUEST, "Invalid Weights"),
    ("agent/service/register", "Check", BAD_REQUEST, "Invalid check"),
    ("agent/check/register", "Name: is required", BAD_REQUEST, "Missing check name"),
    ("agent/check/register", "Status: ", BAD_REQUEST, "Bad check status"),
    ("agent/check/register", "", BAD_REQUEST, "Invalid check"),
    ("agent/check/update", "Status: ", BAD_REQUEST, "Invalid check status"),
    ("agent/", "enable: is required", BAD_REQUEST, "Missing value for enable"),
    ("catalog/", "Node: is required", SERVER_ERROR, "Must provide node"),
    ("catalog/", "Address: is required", SERVER_ERROR, "Must provide address if SkipNodeUpdate is not set"),
    ("catalog/", "Service: is required", SERVER_ERROR, "Must provide service name with ID"),
    ("", "filter: ", SERVER_ERROR, "Failed to create boolean expression evaluator"),
];

pub(super) fn in_consuls_words(endpoint: &str, error: ApiError) -> ApiError {
    let is_worded = error.status != BAD_REQUEST
        || error.message.starts_with(SCRIPTS_DISABLED)
        || (error.message.starts_with(DECODE_FAILED) && endpoint != "txn");
    match WORDINGS
        .iter()
        .find(|(start, part, ..)| endpoint.starts_with(start) && error.message.contains(part))
    {
        Some((.., SERVER_ERROR, words)) if !is_worded => rejected(format_args!("{words}: {error}")),
        Some((.., status, words)) if !is_worded => {
            ApiError::new(*status, error.code, format_args!("{words}: {error}"))
        }
        _ => error,
    }
}

/// For a path that lacks the name or id at its end.
pub(super) fn missing_argument(endpoint: &str) -> ApiError {
    let what = match endpoint {
        "health/state" => "check state",
        _ if endpoint.contains("/node") => "node name",
        _ if endpoint.starts_with("session/") => "session",
        _ if endpoint.starts_with("agent/check/") => "check ID",
        _ if endpoint.starts_with("agent/") => "service ID",
        _ => "service name",
    };
    ApiError::invalid(format_args!("Missing {what}"))
}
