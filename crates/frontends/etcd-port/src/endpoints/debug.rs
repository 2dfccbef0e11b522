//! The debugging endpoints: `/debug/vars`, and with `--enable-pprof` a CPU profile.
//!
//! They reveal the command line and cost processor time, so they take `root` while authentication is on, on every port.

use http::request::Parts;
use http::{HeaderValue, Request, Response, StatusCode, header};
use serde::Serialize;
use serving::http::{ApiError, Body, query_values};
use serving::{process, profile};
use tonic::Code;

use super::response::{JSON, TEXT, response};
use crate::auth;
use crate::config::ETCD_API_VERSION;
use crate::context::ServerContext;

/// Where programs of Go tell their variables; names are etcd's where it has the same.
#[derive(Serialize)]
struct Variables {
    cmdline: Vec<String>,
    file_descriptor_limit: u64,
    #[serde(rename = "raft.status")]
    replication: Replication,
    /// Of Althing, not of etcd's API.
    version: &'static str,
    api_version: &'static str,
    uptime_seconds: u64,
    resident_memory_bytes: u64,
    cpu_seconds: f64,
}

/// Ids in hexadecimal, as in etcd's.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Replication {
    id: String,
    term: u64,
    commit: u64,
    applied: u64,
    lead: String,
    raft_state: String,
    consensus: String,
}

/// Refuses a request that may not see these pages.
pub(super) async fn admit(context: &ServerContext, request: &Parts) -> Result<(), ApiError> {
    // The authentication state of a member that is catching up may be an old one.
    if let Some(waiting) = context.handle.waiting() {
        return Err(ApiError::unavailable(crate::catch_up::reason(context, waiting)));
    }
    auth::admit_root(context, request).await.map_err(|status| {
        let text = format!(
            "{}\n/debug/ takes role root: send such a user's token as `Authorization: TOKEN`",
            status.message()
        );
        match status.code() {
            // A request without credentials is an invalid argument in etcd's API.
            Code::InvalidArgument | Code::Unauthenticated => ApiError::unauthenticated(text),
            Code::PermissionDenied => ApiError::denied(text),
            _ => ApiError::unavailable(text),
        }
    })
}

/// A refusal in plain text.
pub(super) fn refuse(_: &Request<Body>, refusal: ApiError) -> Response<Body> {
    let mut response = response(refusal.status, TEXT, refusal.message + "\n");
    if refusal.status == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

pub(super) fn variables(context: &ServerContext) -> Response<Body> {
    let process = process::read().unwrap_or_default();
    let status = context.handle.status();
    let replication = &status.replication;
    let variables = Variables {
        cmdline: std::env::args().collect(),
        file_descriptor_limit: process.max_fds,
        replication: Replication {
            id: format!("{:x}", context.handle.id().0),
            term: replication.epoch.number,
            commit: replication.committed.0,
            applied: replication.applied.0,
            lead: format!("{:x}", replication.leader.map_or(0, |leader| leader.0)),
            raft_state: format!("State{:?}", replication.role),
            consensus: context.handle.protocol().to_string(),
        },
        version: env!("CARGO_PKG_VERSION"),
        api_version: ETCD_API_VERSION,
        uptime_seconds: context.started.elapsed().as_secs(),
        resident_memory_bytes: process.resident_bytes,
        cpu_seconds: process.cpu_seconds,
    };
    response(StatusCode::OK, JSON, serde_json::to_vec_pretty(&variables).unwrap_or_default())
}

/// `/debug/pprof/profile?seconds=30`, for `go tool pprof` and whatever else reads its files.
pub(super) async fn profile(context: &ServerContext, request: &Request<()>) -> Response<Body> {
    let seconds = query_values(request, "seconds").next().map_or(Some(30), |text| text.parse().ok());
    let Some(seconds) = seconds.filter(|seconds| (1..=300).contains(seconds)) else {
        return response(StatusCode::BAD_REQUEST, TEXT, "seconds is a number from 1 to 300\n");
    };
    let taken = tokio::select! {
        taken = profile::take(seconds) => taken,
        () = context.stopped() => Err("the server stops".to_owned()),
    };
    match taken {
        Ok(profile) => response(StatusCode::OK, "application/octet-stream", profile),
        Err(why) => response(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("no profile: {why}\n")),
    }
}
