//! Retries, hedging, ejection, the breaker, time-outs and draining.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::Notify;

use crate::harness::{
    Backend, Fixture, dead_port, header, listen, read_head, reply, send, until, until_async,
};

#[sim_test::test]
async fn a_dead_backend_fails_no_request_and_is_ejected() {
    let fixture = Fixture::start().await;
    let (alive, (_socket, dead)) = (Backend::named("a").await, dead_port());
    fixture.register(alive.port).await;
    fixture.register(dead).await;
    fixture.route(json!({ "policy": "round-robin", "eject_for": "1h" })).await;
    // Too large to be kept for a retry, but a failed connect has not touched it.
    let body = "x".repeat(100_000);
    for _ in 0..12 {
        assert_eq!(fixture.send("POST", "/", &[], &body).await.status(), 200);
        assert_eq!(alive.last().body().len(), body.len());
    }
    assert_eq!((fixture.metric("retries_total"), fixture.metric("ejections_total")), (1, 1));
}

#[sim_test::test]
async fn only_idempotent_requests_are_sent_twice() {
    let fixture = Fixture::start().await;
    let healthy = Backend::named("a").await;
    let hangs_up = listen(|mut stream| async move { drop(read_head(&mut stream).await) }).await;
    for port in [healthy.port, hangs_up] {
        fixture.register(port).await;
    }
    fixture.route(json!({ "policy": "round-robin", "eject_after": 0 })).await;
    let mut statuses = Vec::new();
    for _ in 0..4 {
        statuses.push(fixture.send("POST", "/", &[], "once").await.status().as_u16());
    }
    statuses.sort_unstable();
    assert_eq!((statuses, healthy.count()), (vec![200, 200, 502, 502], 2));
    for _ in 0..4 {
        assert_eq!(fixture.send("PUT", "/", &[], "again").await.status(), 200);
        assert_eq!(healthy.last().body(), "again");
        // A retry has the forwarding headers too, and only once.
        assert_eq!(healthy.last().headers().get_all("x-forwarded-for").iter().count(), 1);
    }
}

#[sim_test::test]
async fn a_silent_backend_is_hedged_or_timed_out() {
    let fixture = Fixture::start().await;
    let silent = Backend::start(|_| pending()).await;
    fixture.register(silent.port).await;
    fixture.route(json!({ "timeout": "50ms" })).await;
    assert_eq!(fixture.get("/").await.status(), 504);

    fixture.register(Backend::named("a").await.port).await;
    fixture
        .route(json!({ "policy": "round-robin", "timeout": 0, "retries": 0, "hedge_after": "20ms" }))
        .await;
    for _ in 0..4 {
        assert_eq!(fixture.get("/").await.body(), "a");
    }
    assert!(fixture.metric("hedges_total") >= 2);
    until(|| fixture.metric("requests_in_flight") == 0).await;

    fixture.route(json!({ "policy": "round-robin", "timeout": 0, "attempt_timeout": "1s" })).await;
    assert_eq!([fixture.get("/").await.into_body(), fixture.get("/").await.into_body()], ["a", "a"]);
    assert!(fixture.metric("retries_total") >= 1);
}

#[sim_test::test]
async fn a_retry_at_an_ejected_backend_hides_no_error_from_the_client_or_the_breaker() {
    let fixture = Fixture::start().await;
    let backend = Backend::start(|request| {
        std::future::ready(reply(if request.uri().path() == "/" { 200 } else { 503 }, &[], "live"))
    })
    .await;
    let (_socket, dead) = dead_port();
    fixture.register(backend.port).await;
    fixture.register(dead).await;
    fixture
        .route(json!({ "policy": "round-robin", "eject_for": "1h", "breaker_after": 2, "breaker_for": "1h" }))
        .await;
    for _ in 0..12 {
        assert_eq!(fixture.get("/").await.status(), 200);
    }
    assert_eq!(fixture.metric("ejections_total"), 1);
    for _ in 0..2 {
        let response = fixture.get("/failing").await;
        assert!(response.status() == 503 && response.body().contains("live"), "{}", response.body());
    }
    assert_eq!(fixture.metric("breaker_state"), 2);
}

#[sim_test::test]
async fn a_breaker_that_refused_connections_have_opened_names_them() {
    let fixture = Fixture::start().await;
    let (_socket, dead) = dead_port();
    fixture.register(dead).await;
    fixture.route(json!({ "breaker_after": 1, "breaker_for": "1h" })).await;
    assert_eq!(fixture.get("/").await.status(), 502);
    assert!(fixture.get("/").await.body().contains("breaker_open"));
    assert!(fixture.reasons().contains("open, because connections"), "{}", fixture.reasons());
}

#[sim_test::test]
async fn the_breaker_opens_probes_and_closes() {
    let fixture = Fixture::start().await;
    let status = Arc::new(AtomicU16::new(500));
    let current = status.clone();
    let backend =
        Backend::start(move |_| std::future::ready(reply(current.load(Ordering::Relaxed), &[], ""))).await;
    fixture.register(backend.port).await;
    fixture.route(json!({ "breaker_after": 3, "breaker_for": "1h" })).await;
    for _ in 0..3 {
        assert_eq!(fixture.get("/").await.status(), 500);
    }
    let refused = fixture.get("/").await;
    assert!(refused.body().contains("breaker_open") && !header(refused.headers(), "retry-after").is_empty());
    assert_eq!(backend.count(), 3);
    assert!(fixture.reasons().contains("open, because the backends answer"), "{}", fixture.reasons());

    fixture.route(json!({ "breaker_after": 1, "breaker_for": "50ms" })).await;
    assert_eq!((fixture.get("/").await.status().as_u16(), fixture.metric("breaker_state")), (500, 2));
    status.store(200, Ordering::Relaxed);
    until_async(async || fixture.get("/").await.status() == 200).await;
    assert_eq!((backend.count(), fixture.metric("breaker_state")), (5, 0));
}

#[sim_test::test]
async fn a_request_outlives_its_backends_deregistration_its_route_and_a_drain() {
    let fixture = Fixture::start().await;
    let release = Arc::new(Notify::new());
    let gate = release.clone();
    let slow = Backend::start(move |_| {
        let gate = gate.clone();
        async move {
            gate.notified().await;
            reply(200, &[], "slow")
        }
    })
    .await;
    fixture.register(slow.port).await;
    fixture.route(json!({ "timeout": 0 })).await;
    let address = fixture.address;
    let request = tokio::spawn(send(address, "GET", "/", &[], ""));
    until(|| slow.count() == 1).await;

    fixture.deregister(slow.port).await;
    assert!(fixture.get("/").await.body().contains("no_backend"));
    fixture.route(json!({ "service": "other" })).await;
    let stopping = tokio::spawn(fixture.gateway.stop(Duration::from_secs(60)));
    until_async(async || TcpStream::connect(address).await.is_err()).await;
    assert!(!stopping.is_finished());
    release.notify_one();
    assert_eq!(request.await.unwrap().body(), "slow");
    stopping.await.unwrap();
}

#[sim_test::test]
async fn a_stalled_upload_is_the_clients_fault() {
    let fixture = Fixture::start().await;
    fixture.register(Backend::named("a").await.port).await;
    fixture.route(json!({ "timeout": "1s", "breaker_after": 1 })).await;
    let answer =
        fixture.raw("POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n").await;
    assert!(answer.starts_with("HTTP/1.1 408"), "{answer}");
    assert_eq!(fixture.metric("breaker_state"), 0);
}

#[sim_test::test]
async fn a_malformed_or_cut_response_never_looks_complete() {
    let fixture = Fixture::start().await;
    let port = listen(|mut stream| async move {
        let answer = match read_head(&mut stream).await.split(' ').nth(1) {
            Some("/lengths") => "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab",
            Some("/upgrade") => {
                "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: upgrade\r\n\r\n"
            }
            _ => "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n",
        };
        stream.write_all(answer.as_bytes()).await.unwrap();
    })
    .await;
    fixture.register(port).await;
    fixture.route(json!({})).await;
    assert_eq!(fixture.get("/lengths").await.status(), 502);
    assert_eq!(fixture.get("/upgrade").await.status(), 502);
    assert!(!fixture.raw("GET /cut HTTP/1.1\r\nHost: a\r\n\r\n").await.ends_with("0\r\n\r\n"));
}

#[sim_test::test]
async fn a_backend_that_dies_within_a_small_response_fails_no_idempotent_request() {
    let fixture = Fixture::start().await;
    let dying = listen(|mut stream| async move {
        read_head(&mut stream).await;
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf").await.unwrap();
        stream.shutdown().await.unwrap();
    });
    fixture.register(dying.await).await;
    fixture.register(Backend::named("whole").await.port).await;
    fixture.route(json!({ "policy": "round-robin" })).await;
    for _ in 0..2 {
        assert_eq!(fixture.get("/").await.body(), "whole");
    }
}

#[sim_test::test]
async fn a_small_response_that_pauses_is_streamed() {
    let fixture = Fixture::start().await;
    let pausing = listen(|mut stream| async move {
        read_head(&mut stream).await;
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf").await.unwrap();
        pending::<()>().await;
    });
    fixture.register(pausing.await).await;
    fixture.route(json!({ "idle_timeout": "50ms" })).await;
    assert!(fixture.raw("GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.ends_with("\r\n\r\nhalf"));
}
