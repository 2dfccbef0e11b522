//! Traces across OpenTelemetry's Python SDK, the gateways, the store and the coordinators, with slow disks and crashes.

mod setup;

use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::{Context, ensure};
use cluster::http::call;
use cluster::tools::Althing;
use cluster::tracer::Tracer;
use cluster::wait::eventually;
use rustix::process::Signal;
use serde_json::{Value, json};

use self::setup::{Stage, ensure_chain, spans, title};

const SYNC_DELAY_US: u64 = 300_000;

/// From the client's span to the log's sync.
const WHOLE_CHAIN: [&str; 9] = [
    "browser: checkout",
    "gateway: POST shop",
    "gateway: attempt 127.0.0.1:",
    "shop: POST /orders",
    "shop: save order",
    "etcd: Put",
    "store: write",
    "store: replication",
    "store: sync",
];

/// # Errors
/// A trace lacks something, or blames the wrong span.
pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut stage = Stage::start(althing)?;
    one_trace(&stage).context("through the stand-alone gateway")?;
    branches(&stage).context("with a transaction and a saga")?;
    failed_request(&stage).context("with a failed request")?;
    slow_disks(&stage).context("with slow disks")?;
    slow_followers(&stage).context("with slow disks at the followers")?;
    crashes(&mut stage).context("with killed members")
}

fn one_trace(stage: &Stage) -> anyhow::Result<()> {
    let id = stage.order(stage.standalone_gateway)?;
    let trace = whole_trace(stage, &id)?;
    for step in ["store: queue", "store: apply"] {
        ensure_chain(&trace, &["store: write", step])?;
    }
    println!(
        "ok   the SDK's request through the stand-alone gateway and a backend to the store is one trace"
    );
    eventually(|| {
        let collected = call(stage.backend, "GET /", "")?;
        for span in ["althing-gateway POST shop", "althing-etcd Put", "althing-store sync"] {
            ensure!(
                collected.contains(&format!("{id} {span}")),
                "{span} of {id} is not exported:\n{collected}"
            );
        }
        ensure!(!collected.contains("checkout"), "an application's span is exported:\n{collected}");
        Ok(())
    })?;
    println!("ok   OpenTelemetry's Protobuf classes read the spans that the members export");
    Ok(())
}

/// Both go to a member that does not lead, so the context has to reach the leader. It is lost to a saga if that takes too long.
fn branches(stage: &Stage) -> anyhow::Result<()> {
    let follower = || anyhow::Ok((stage.cluster.leader_of("system")? + 1) % stage.cluster.nodes.len());
    // A single branch would commit in one phase.
    stage.althing(&["keyspace", "create", "stock"])?;
    let put = |keyspace: &str| json!({ "keyspace": keyspace, "put": "orders/2", "value": "desk" });
    let operations = json!({ "operations": [put("default"), put("stock")] });
    eventually(|| {
        let (id, status) = stage.post_traced(follower()?, "/althing/v1/transactions", &operations)?;
        ensure!(status == 200, "the transaction was answered with {status}");
        let trace = stage.trace_json(&[&id])?;
        ensure_chain(
            &trace,
            &["api: POST /althing/v1/transactions", "coordinator: forwarded", "coordinator: record decision"],
        )?;
        ensure_chain(&trace, &["coordinator: prepare keyspace default", "store: write"])?;
        ensure_chain(&trace, &["coordinator: commit keyspace default", "store: write"])
    })?;

    let action = format!("http://127.0.0.1:{}/orders", stage.backend);
    let mut ids = Vec::new();
    eventually(|| {
        let gid = format!("saga-{}", ids.len());
        let saga = json!({ "gid": gid, "trans_type": "saga", "steps": [{ "action": action }], "payloads": ["{}"], "wait_result": true });
        ids.push(stage.post_traced(follower()?, "/api/dtmsvr/submit", &saga)?.0);
        // The backend sends its spans a little later, so the one before is looked at.
        let id = &ids[ids.len().saturating_sub(2)];
        ensure_chain(
            &stage.trace_json(&[id])?,
            &["api: POST /api/dtmsvr/submit", "dtm: action", "shop: POST /orders"],
        )
    })?;
    println!("ok   each branch of a transaction and of a saga is a span of the request's trace");
    Ok(())
}

fn failed_request(stage: &Stage) -> anyhow::Result<()> {
    let (id, status) =
        stage.post_traced(0, "/v3/kv/range", &json!({ "key": "YQ==", "revision": 1 << 30 }))?;
    ensure!(status == 400, "a read of a future revision was answered with {status}");
    let listed = stage.trace(&["--reason=error"])?;
    ensure!(listed.contains(&id), "{id} is not among the errors:\n{listed}");
    let shown = stage.trace(&[&format!("request-{id}")])?;
    ensure!(shown.contains("future revision"), "the error is not shown:\n{shown}");
    // Such lines are rate-limited, and start-up may have used the allowance.
    eventually(|| {
        let (id, _) = stage.post_traced(0, "/v3/kv/range", &json!({ "key": "YQ==", "revision": 1 << 30 }))?;
        let log = std::fs::read_to_string(&stage.cluster.nodes[0].log)?;
        let has_ids = |line: &str| line.matches(&id).count() == 2 && line.contains(&format!("request-{id}"));
        ensure!(log.lines().any(has_ids), "no log line has the trace id and the request id {id}:\n{log}");
        Ok(())
    })?;
    println!("ok   a failed request is kept, is found by its request id, and has both ids in the log");
    Ok(())
}

fn slow_disks(stage: &Stage) -> anyhow::Result<()> {
    let _slow = slow_down(stage, 0..stage.cluster.nodes.len())?;
    // strace takes a moment to attach.
    let id = eventually(|| {
        let id = stage.order(stage.member_gateway)?;
        let trace = whole_trace(stage, &id)?;
        slow_sync(&trace)?;
        ensure!(trace["reason"] == "slow", "it is not kept as slow: {trace:#}");
        Ok(id)
    })?;
    println!("ok   a slow disk is on the critical path\n\n{}", stage.trace(&[&id])?);

    eventually(|| {
        let mut redis = TcpStream::connect(("127.0.0.1", stage.redis))?;
        redis.write_all(b"SET a 1\r\n")?;
        redis.read_exact(&mut [0; 5])?;
        let list = stage.trace_json(&["--service=redis", "--reason=slow"])?;
        slow_sync(
            &stage
                .trace_json(&[list["traces"][0]["trace_id"].as_str().context("no slow Redis request")?])?,
        )
        .map(drop)
    })?;
    println!("ok   so it is for a Redis write, which carries no trace context");
    Ok(())
}

/// The leader's own sync is fast, so only the followers' spans can explain the time.
fn slow_followers(stage: &Stage) -> anyhow::Result<()> {
    eventually(|| {
        let leader = stage.cluster.leader_of("default")?;
        let _slow = slow_down(stage, (0..stage.cluster.nodes.len()).filter(|member| *member != leader))?;
        let mut ids = Vec::new();
        // The followers add their spans after the answer, so later writes give them time.
        for _ in 0..3 {
            ids.push(stage.post_traced(leader, "/v3/kv/put", &json!({ "key": "YQ==", "value": "Yg==" }))?.0);
        }
        let member = ids.iter().find_map(|id| slow_sync(&stage.trace_json(&[id]).ok()?).ok());
        let member = member.with_context(|| stage.trace(&[&ids[1]]).unwrap_or_default())?;
        ensure!(member != stage.cluster.nodes[leader].name, "the leader's disk is blamed");
        Ok(())
    })?;
    println!("ok   when only the followers' disks are slow, one of them is named");
    Ok(())
}

fn crashes(stage: &mut Stage) -> anyhow::Result<()> {
    let (id, _) = stage.post_traced(1, "/v3/kv/range", &json!({ "key": "YQ==", "serializable": true }))?;
    stage.cluster.stop(0, Signal::KILL)?;
    let trace = stage.trace_json(&[&id])?;
    let is_named = trace["unreachable"]
        .as_array()
        .is_some_and(|names| names.contains(&json!(stage.cluster.nodes[0].name)));
    ensure!(is_named, "the killed member is not named: {trace:#}");

    let count = stage.cluster.nodes.len();
    (1..count).try_for_each(|member| stage.cluster.stop(member, Signal::KILL).map(drop))?;
    (0..count).try_for_each(|member| stage.cluster.spawn(member))?;
    (0..count).try_for_each(|member| stage.cluster.wait_until_serving(member))?;
    let error = stage.trace(&[&id]).err().context("a trace outlived the memory that held it")?;
    ensure!(format!("{error:#}").contains("there is no trace"), "{error:#}");
    let (id, _) = stage.post_traced(0, "/v3/kv/put", &json!({ "key": "YQ==", "value": "Yw==" }))?;
    ensure_chain(&stage.trace_json(&[&id])?, &["etcd: Put", "store: write"])?;
    println!("ok   a killed member is named as missing, and a restarted cluster traces its first request");
    Ok(())
}

fn whole_trace(stage: &Stage, id: &str) -> anyhow::Result<Value> {
    eventually(|| {
        let trace = stage.trace_json(&[id])?;
        ensure_chain(&trace, &WHOLE_CHAIN)?;
        ensure!(
            spans(&trace).filter(|span| span["depth"] == 0).count() == 1,
            "it has several roots: {trace:#}"
        );
        Ok(trace)
    })
}

/// Checks that a sync is on the critical path with most of the injected delay, and returns its member. On a busy machine other
/// spans may be longer.
fn slow_sync(trace: &Value) -> anyhow::Result<String> {
    let is_slow_sync = |span: &&Value| {
        title(span) == "store: sync" && span["critical_us"].as_u64() > Some(SYNC_DELAY_US * 9 / 10)
    };
    let sync = spans(trace)
        .find(is_slow_sync)
        .with_context(|| format!("no slow sync is on the critical path: {trace}"))?;
    Ok(sync["member"].as_str().unwrap_or_default().to_owned())
}

fn slow_down(stage: &Stage, members: impl Iterator<Item = usize>) -> anyhow::Result<Vec<Tracer>> {
    let inject = format!("fdatasync:delay_exit={SYNC_DELAY_US}");
    members.map(|member| Tracer::attach(stage.cluster.pid(member).context("not running")?, &inject)).collect()
}
