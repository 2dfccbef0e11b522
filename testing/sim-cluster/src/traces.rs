//! Traces in the healthy cluster: a job reports to several members, loses its first span, fails, and outlives a power loss.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use cluster::wait::until_ok;
use cluster::{http, items};
use operator::Machines;
use serde_json::{Value, json};
use workloads::net;

use crate::scenario::await_replicas;
use crate::site::Site;

pub const SERVICE: &str = "traces";
/// The members' `--trace-memory`. [`FLOOD_TRACES`] do not fit into it.
pub const MEMORY: &str = "1MiB";
const FLOOD_TRACES: u64 = 600;
/// Each trace holds a copy of its resource, which has three different values of this length.
const RESOURCE_VALUE_BYTES: usize = 1000;
const JOB: u64 = 1 << 40;
const SAVED_WITHIN: Duration = Duration::from_secs(3);

pub fn check(site: &mut Site) -> anyhow::Result<String> {
    // A slow sync can hold up the thread that saves traces.
    site.await_slow_syncs();
    let victim = site.setup.members - 1;
    let ports = site.cluster.addresses("default");
    let (first, last) = (ports[0], ports[victim]);

    send(first, &[span(JOB, 2, "download")])?;
    send(last, &[span(JOB, 3, "convert")])?;
    let list = get(first, "?attribute=step=download&attribute=step=convert")?;
    ensure!(items(&list["traces"]).count() == 1, "a search misses a trace that is held: {list}");

    let found =
        ask(first, "/api/traces?service=unknown_service&tags=%7B%22step%22%3A%22convert%22%7D", "errors")?;
    ensure!(
        items(&found["data"][0]["spans"]).count() == 2,
        "Jaeger's search misses a trace or a span: {found}"
    );

    send(first, &Vec::from_iter((1..=FLOOD_TRACES).map(|trace| span(trace, 2, "other"))))?;
    let mut failed = span(JOB, 4, "upload");
    failed["status"] = json!({ "code": 2, "message": "disk full" });
    send(last, &[failed])?;
    check_job(last)?;

    sleep(SAVED_WITHIN);
    site.lose_power(victim, Duration::ZERO)?;
    site.revive(victim)?;
    await_replicas(&site.admin())?;
    check_job(last)?;
    Ok("a job was found across members, was marked as incomplete, and outlived a power loss".to_owned())
}

fn check_job(member: SocketAddr) -> anyhow::Result<()> {
    let trace = get(member, &format!("/{JOB:032x}"))?;
    ensure!(trace["error"] == "disk full", "a failed trace has lost its error: {trace}");
    ensure!(
        items(&trace["incomplete"]).any(|gap| gap["kind"] == "evicted"),
        "evicted spans go unreported: {trace}"
    );
    Ok(())
}

fn get(member: SocketAddr, rest: &str) -> anyhow::Result<Value> {
    ask(member, &format!("/althing/v1/traces{rest}"), "unreachable")
}

/// `silent` is the field that names the members that did not answer.
fn ask(member: SocketAddr, path: &str, silent: &str) -> anyhow::Result<Value> {
    until_ok("all members answer for their traces", || {
        let answer = net::json(member, &format!("GET {path}"), &Value::Null)?;
        ensure!(items(&answer[silent]).count() == 0, "{answer}");
        Ok(answer)
    })
}

/// Its root is never sent, so only a failure makes the members keep its trace.
fn span(trace: u64, id: u64, step: &str) -> Value {
    json!({
        "traceId": format!("{trace:032x}"), "spanId": format!("{id:016x}"), "parentSpanId": "0000000000000001", "name": step,
        "startTimeUnixNano": "1798761600000000000", "endTimeUnixNano": "1798761601000000000",
        "attributes": [{ "key": "step", "value": { "stringValue": step } }],
    })
}

fn send(member: SocketAddr, spans: &[Value]) -> anyhow::Result<()> {
    let attribute =
        |key: &str| json!({ "key": key, "value": { "stringValue": key.repeat(RESOURCE_VALUE_BYTES) } });
    let resource = json!({ "attributes": (["a", "b", "c"].map(attribute)) });
    let body = json!({ "resourceSpans": [{ "resource": resource, "scopeSpans": [{ "spans": spans }] }] });
    http::json_over(net::connect(member)?, "POST /v1/traces", "Content-Type: application/json\r\n", &body)
        .map(drop)
}
