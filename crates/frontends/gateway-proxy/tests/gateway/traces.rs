//! The spans of a request and of its attempts.

use std::future::pending;
use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use gateway_control::wire::Report;
use gateway_proxy::{Reply, Reporter, Transport};
use serde_json::json;
use trace_spans::{Context, FixedRecord, Reason, Trace, TracePart};

use crate::harness::{Backend, Fixture, dead_port, header, until};

/// Keeps the traces that it is sent.
struct Member {
    traces: Mutex<Vec<TracePart>>,
}

impl Transport for Member {
    fn post(&self, _: &'static str, body: Bytes) -> Reply {
        let Report { gateway, traces, records, .. } = serde_json::from_slice(&body).unwrap();
        let records = FixedRecord::read_all(&STANDARD.decode(records).unwrap()).unwrap();
        let formatted = records.iter().map(|record| record.part(Some(&gateway)));
        self.traces.lock().unwrap().extend(formatted.chain(traces.into_owned()));
        Box::pin(async { Ok(Bytes::new()) })
    }
}

#[sim_test::test]
async fn a_member_gets_each_trace_of_a_stand_alone_gateway_once() {
    let fixture = Fixture::start().await;
    fixture.register(Backend::named("a").await.port).await;
    fixture.route(json!({})).await;
    let mut sent = Vec::new();
    for _ in 0..3 {
        let response = fixture.get("/").await;
        let trace_id = Context::parse(header(response.headers(), "traceparent")).unwrap().trace_id;
        until(|| trace_spans::recorder().part(trace_id).is_some()).await;
        sent.push(trace_id);
    }
    let member = Arc::new(Member { traces: Mutex::default() });
    let reporter = Reporter::new(member.clone(), "edge".to_owned());
    reporter.finish().await;
    reporter.finish().await;
    let traces = member.traces.lock().unwrap();
    for trace_id in sent {
        let spans = traces.iter().filter(|part| part.trace_id == trace_id).flat_map(|part| &part.spans);
        assert_eq!(Vec::from_iter(spans.map(|span| span.member.as_deref())), [Some("edge"); 2],);
    }
}

#[sim_test::test]
async fn a_retry_is_a_span_of_its_own_and_keeps_the_trace() {
    let fixture = Fixture::start().await;
    let (alive, (_socket, dead)) = (Backend::named("a").await, dead_port());
    fixture.register(alive.port).await;
    fixture.register(dead).await;
    fixture.route(json!({ "policy": "round-robin" })).await;

    let trace = second_attempt(&fixture, &alive, dead).await;
    let [request, first, second] = &trace.spans[..] else { panic!("{trace:?}") };
    assert_eq!((request.name.as_str(), trace.summary.reason), ("GET web", Some(Reason::Error)));
    assert_eq!([request, first, second].map(|span| span.error.is_some()), [false, true, false]);
}

#[sim_test::test]
async fn the_loser_of_a_hedge_is_not_on_the_critical_path() {
    let fixture = Fixture::start().await;
    let (alive, silent) = (Backend::named("a").await, Backend::start(|_| pending()).await);
    fixture.register(alive.port).await;
    fixture.register(silent.port).await;
    fixture
        .route(json!({ "policy": "round-robin", "timeout": 0, "retries": 0, "hedge_after": "200ms" }))
        .await;

    let trace = second_attempt(&fixture, &alive, silent.port).await;
    let [_, loser, winner] = &trace.spans[..] else { panic!("{trace:?}") };
    assert!(loser.attributes.contains_key("althing.cancelled"), "{trace:?}");
    assert_eq!((loser.critical_us, winner.critical_us), (0, winner.duration_us));
}

/// The trace of a request that tries `first_port` and is then answered by `alive`.
async fn second_attempt(fixture: &Fixture, alive: &Backend, first_port: u16) -> Trace {
    for _ in 0..10 {
        let caller = Context::new_trace();
        let traceparent = caller.traceparent();
        let response =
            fixture.send("GET", "/", &[("traceparent", traceparent.to_str().expect("hex"))], "").await;
        until(|| trace_spans::recorder().part(caller.trace_id).is_some()).await;
        let trace =
            Trace::assemble(Vec::from_iter(trace_spans::recorder().part(caller.trace_id))).expect("spans");
        assert_eq!(trace.spans[0].parent_id, Some(caller.span_id));

        let named = header(response.headers(), "traceparent");
        assert_eq!(header(alive.last().headers(), "traceparent"), named);
        let named = Context::parse(named).expect("a traceparent").span_id;
        let answered = trace.spans.iter().find(|span| span.span_id == named).expect("the attempt");
        assert_eq!(answered.name, format!("attempt 127.0.0.1:{}", alive.port));
        if trace.spans[1].name == format!("attempt 127.0.0.1:{first_port}") {
            return trace;
        }
    }
    panic!("no request went to port {first_port} first");
}
