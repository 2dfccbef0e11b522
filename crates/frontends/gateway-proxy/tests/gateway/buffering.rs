//! Buffering shields a backend from slow clients, within bounds.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::harness::{Backend, Fixture, header, listen, read_head, reply, until};

/// More than the sockets between a backend and a client hold.
const LARGE_BYTES: usize = 24 << 20;

#[sim_test::test]
async fn a_backend_gets_an_upload_only_when_it_is_complete() {
    let (fixture, backend) = (Fixture::start().await, Backend::named("app").await);
    fixture.register(backend.port).await;
    fixture.route(json!({ "buffer_requests": true })).await;
    let mut client = TcpStream::connect(fixture.address).await.unwrap();
    let chunk = "0123456789abcdef".repeat(1 << 16);
    let start = format!(
        "POST / HTTP/1.1\r\nhost: web.test\r\ntransfer-encoding: chunked\r\n\r\n100000\r\n{chunk}\r\n"
    );
    client.write_all(start.as_bytes()).await.unwrap();
    until(|| fixture.metric("buffered_disk_bytes") > 0).await;
    client.write_all(b"0\r\n\r\n").await.unwrap();
    assert!(read_head(&mut client).await.starts_with("HTTP/1.1 200"));
    assert!(backend.last().body() == chunk.as_bytes());
    assert_eq!(header(backend.last().headers(), "content-length"), "1048576");
    until(|| fixture.metric("buffered_disk_bytes") == 0).await;
}

#[sim_test::test]
async fn an_upload_beyond_the_buffer_space_is_streamed() {
    let fixture = Fixture::start_with(|config| config.web.buffer_bytes = 1 << 20).await;
    let backend = Backend::named("app").await;
    fixture.register(backend.port).await;
    fixture.route(json!({ "buffer_requests": true })).await;
    let body = "0123456789a".repeat(200_000);
    assert_eq!(fixture.send("POST", "/", &[], &body).await.status(), 200);
    assert!(backend.last().body() == body.as_bytes());
    until(|| fixture.metric("buffered_disk_bytes") == 0).await;
}

#[sim_test::test]
async fn a_response_is_read_whole_while_the_client_reads_nothing() {
    let (fixture, sent) = (Fixture::start().await, Arc::new(AtomicUsize::new(0)));
    let content: Arc<[u8]> = b"0123456789a".repeat(LARGE_BYTES / 11).into();
    let shared = (sent.clone(), content.clone());
    let port = listen(move |mut stream| {
        let (sent, content) = shared.clone();
        async move {
            read_head(&mut stream).await;
            stream
                .write_all(format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", content.len()).as_bytes())
                .await
                .unwrap();
            stream.write_all(&content).await.unwrap();
            sent.fetch_add(1, Ordering::Relaxed);
        }
    });
    fixture.register(port.await).await;
    fixture.route(json!({ "buffer_responses": true })).await;
    let mut client = TcpStream::connect(fixture.address).await.unwrap();
    client.write_all(b"GET / HTTP/1.1\r\nhost: web.test\r\nconnection: close\r\n\r\n").await.unwrap();
    until(|| sent.load(Ordering::Relaxed) == 1).await;
    assert!(fixture.metric("buffered_disk_bytes") > 0);
    let mut body = Vec::new();
    read_head(&mut client).await;
    client.read_to_end(&mut body).await.unwrap();
    assert!(body == *content);
    until(|| fixture.metric("buffered_disk_bytes") == 0).await;
}

#[sim_test::test]
async fn buffering_holds_back_no_part_of_a_response() {
    let fixture = Fixture::start().await;
    let port = listen(|mut stream| async move {
        read_head(&mut stream).await;
        stream
            .write_all(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n7\r\nfirst\r\n\r\n")
            .await
            .unwrap();
        stream.read_u8().await.ok();
    });
    fixture.register(port.await).await;
    fixture.route(json!({ "buffer_responses": true })).await;
    let mut client = TcpStream::connect(fixture.address).await.unwrap();
    client.write_all(b"GET / HTTP/1.1\r\nhost: web.test\r\n\r\n").await.unwrap();
    read_head(&mut client).await;
    assert!(read_head(&mut client).await.contains("first"));
}

#[sim_test::test]
async fn a_client_cannot_turn_buffering_off() {
    let (fixture, backend) = (Fixture::start().await, Backend::named("app").await);
    fixture.register(backend.port).await;
    fixture.route(json!({ "buffer_requests": true })).await;
    for streaming_header in
        ["x-accel-buffering: no", "content-type: application/x-ndjson", "content-type: application/grpc"]
    {
        let head = format!(
            "POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n{streaming_header}\r\ntransfer-encoding: chunked\r\n\r\n"
        );
        fixture.raw(&format!("{head}2\r\nab\r\n0\r\n\r\n")).await;
        assert_eq!(header(backend.last().headers(), "content-length"), "2", "{streaming_header}");
    }
}

#[sim_test::test]
async fn a_named_route_gets_the_whole_upload_after_an_error_or_a_redirect() {
    let (fixture, other) = (Fixture::start().await, Backend::named("other").await);
    let first = Backend::start(|request| {
        let is_missing = request.uri() == "/missing";
        async move {
            if is_missing {
                reply(404, &[], "")
            } else {
                reply(200, &[("x-accel-redirect", "@in_nginx")], "")
            }
        }
    })
    .await;
    let address = |backend: &Backend| format!("127.0.0.1:{}", backend.port);
    // As in nginx, its own limit does not apply to a length that the first route has accepted.
    let named = json!({
        "name": "other", "location_name": "in_nginx", "match": "none", "defaults": "nginx", "backends": address(&other), "max_body": "1k",
    });
    fixture.route(named).await;
    fixture.route(json!({ "defaults": "nginx", "backends": address(&first), "error_pages": "404 = @other", "intercept_errors": true })).await;
    let body = "0123456789a".repeat(60_000);
    for path in ["/missing", "/moved"] {
        assert_eq!(fixture.send("POST", path, &[], &body).await.body(), "other");
        assert!(other.last().method() == "POST" && other.last().body() == body.as_bytes(), "{path}");
    }
}
