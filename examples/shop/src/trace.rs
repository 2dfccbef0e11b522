//! Adds a service's spans to a request's trace. A larger program would use an OpenTelemetry SDK for this.

use std::time::UNIX_EPOCH;

use althing_client::Client;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use serde_json::{Value, json};

// From OTLP, OpenTelemetry's protocol.
const KIND_SERVER: u8 = 2;
const STATUS_UNSET: u8 = 0;
const STATUS_ERROR: u8 = 2;

/// Gives the handler its client. If the request is traced, that client's calls become children of a new span.
pub async fn record(
    State((service, client)): State<(&'static str, Client)>,
    mut request: Request,
    next: Next,
) -> Response {
    let Some((trace_id, parent_id)) = sampled_parent(&request) else {
        request.extensions_mut().insert(client);
        return next.run(request).await;
    };
    let span_id = format!("{:016x}", fastrand::u64(1..));
    let traceparent = format!("00-{trace_id}-{span_id}-01");
    request.extensions_mut().insert(client.with_traceparent(&traceparent));
    // The handler passes this on to the services that it calls.
    request.headers_mut().insert("traceparent", traceparent.parse().expect("it came from a header"));

    let name = format!("{} {}", request.method(), request.uri().path());
    let start = unix_nanos();
    let response = next.run(request).await;
    let span = json!({
        "traceId": trace_id,
        "spanId": span_id,
        "parentSpanId": parent_id,
        "name": name,
        "kind": KIND_SERVER,
        "startTimeUnixNano": start,
        "endTimeUnixNano": unix_nanos(),
        "status": {"code": if response.status().is_server_error() { STATUS_ERROR } else { STATUS_UNSET }},
    });
    tokio::spawn(export(client, service, span));
    response
}

/// Returns the ids of the trace and of the caller's span, if W3C's header `traceparent` asks for tracing.
fn sampled_parent(request: &Request) -> Option<(String, String)> {
    let header = request.headers().get("traceparent")?.to_str().ok()?;
    let ["00", trace_id, span_id, flags] = header.split('-').collect::<Vec<_>>()[..] else { return None };
    let is_sampled = u8::from_str_radix(flags, 16).ok()? & 1 == 1;
    is_sampled.then(|| (trace_id.to_owned(), span_id.to_owned()))
}

async fn export(client: Client, service: &str, span: Value) {
    let resource = json!({"attributes": [{"key": "service.name", "value": {"stringValue": service}}]});
    let batch = json!({"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": [span]}]}]});
    if let Err(error) = client.request("POST", "/v1/traces", Some(&batch)).await {
        eprintln!("cannot export a span: {error}");
    }
}

fn unix_nanos() -> String {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos().to_string()
}
