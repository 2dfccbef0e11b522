//! `--watch`: finds the endpoints that clients call in the agent's debug log, which it streams on request.

use std::time::Duration;

use http::StatusCode;
use http_body_util::BodyExt;
use migrate::Consul;
use registry_service::compatibility::unsupported_api;
use tokio::time::{Instant, timeout_at};
use types::with_sources;

use crate::assessment::{Assessment, Finding};

const LOG_BYTES_MAX: usize = 256 << 20;

/// For operators and their tools. If one is missing, a tool or a habit has to change, and not the application.
const ADMINISTRATIVE: [&str; 12] = [
    "acl",
    "agent/host",
    "agent/join",
    "agent/leave",
    "agent/metrics",
    "agent/monitor",
    "agent/reload",
    "agent/token",
    "agent/version",
    "internal",
    "operator",
    "snapshot",
];

pub(super) async fn watch(consul: &Consul, duration: Duration, assessment: &mut Assessment) {
    let mut requests = 0;
    // An old agent sends not even the headers before its first line.
    match timeout_at(Instant::now() + duration, read_log(consul, &mut requests, assessment)).await {
        Ok(Err(why)) => assessment.not_seen(format_args!("which endpoints clients call: {why}")),
        _ => assessment.not_seen(format_args!("other requests than the {requests} that were watched")),
    }
}

async fn read_log(consul: &Consul, requests: &mut u64, assessment: &mut Assessment) -> Result<(), String> {
    let response = consul.open("agent/monitor?loglevel=debug").await.map_err(|error| with_sources(&error))?;
    if response.status() != StatusCode::OK {
        return Err(format!("/v1/agent/monitor answers {}", response.status()));
    }
    let (mut body, mut pending, mut bytes) = (response.into_body(), Vec::new(), 0);
    while bytes < LOG_BYTES_MAX {
        let frame =
            body.frame().await.ok_or("the agent ended its log")?.map_err(|error| with_sources(&error))?;
        let data = frame.into_data().unwrap_or_default();
        bytes += data.len();
        pending.extend_from_slice(&data);
        let whole = pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        for line in String::from_utf8_lossy(&pending[..whole]).lines() {
            *requests += u64::from(check(line, assessment));
        }
        pending.drain(..whole);
    }
    Ok(())
}

/// Returns whether the line is about a request. Its URL may hold secrets, so only the registry's own name for it is kept.
fn check(line: &str, assessment: &mut Assessment) -> bool {
    let Some(start) = line.find("/v1/").filter(|_| line.contains("Request finished")) else { return false };
    if let Some(api) = line[start..].split([' ', '?', '"']).next().and_then(unsupported_api) {
        let finding = |detail: &str| Finding::new("api", format_args!("/v1/{api}"), detail);
        match ADMINISTRATIVE.contains(&api) {
            true => {
                assessment.warn(finding("Althing does not have it; usually only operators' tools call it"))
            }
            false => assessment.block(finding("Althing does not have it")),
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_named_by_its_group_of_endpoints() {
        let mut assessment = Assessment::empty();
        for url in
            ["/v1/kv/query", "/v1/query/secret/execute", "\"/v1/snapshot?token=secret\"", "/v1/configure"]
        {
            let line = format!("[DEBUG] agent.http: Request finished: method=GET url={url} from=127.0.0.1:7");
            assert!(check(&line, &mut assessment));
        }
        assert_eq!(assessment.names(), "/v1/query; /v1/snapshot");
    }
}
