//! A client's connection is parked after its first response, which the client must not notice.

use std::time::Duration;

use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::harness::{Backend, Fixture, header, read_head, reply};

const LAST: &str = "GET /last HTTP/1.1\r\nHost: b.test\r\nConnection: close\r\n\r\n";
const FIRST: &str = "GET / HTTP/1.1\r\nHost: a.test\r\n\r\n";

#[sim_test::test]
async fn the_next_request_is_served_however_much_of_it_came_with_the_first() {
    let (fixture, backend) = start(0).await;
    for (early, late) in [0, 1, 25, LAST.len()].map(|at| LAST.split_at(at)) {
        let stream = exchange(&fixture, &format!("{FIRST}{early}"), 200).await;
        assert!(finish(stream, late).await.starts_with("HTTP/1.1 200"));
        let last = backend.last();
        assert_eq!((last.method().as_str(), last.uri().path()), ("GET", "/last"));
        assert_eq!(header(last.headers(), "forwarded"), "for=127.0.0.1;proto=http;host=\"b.test\"");
    }
}

#[sim_test::test]
async fn the_body_of_a_refused_request_is_not_taken_for_a_request() {
    let (fixture, backend) = start(0).await;
    let refused = format!("POST / HTTP/1.1\r\nHost: unknown\r\nContent-Length: {}\r\n\r\n", FIRST.len());
    finish(exchange(&fixture, &refused, 404).await, &format!("{FIRST}{LAST}")).await;
    assert_eq!((backend.count(), backend.last().uri().path()), (1, "/last"));
}

#[sim_test::test]
async fn a_client_that_reads_late_gets_every_byte() {
    for (bytes, count) in [(6 << 20, 1), (3000, 2000)] {
        let (fixture, _backend) = start(bytes).await;
        let stream = exchange(&fixture, &FIRST.repeat(count), 200).await;
        sleep(Duration::from_millis(500)).await;
        assert_eq!(
            finish(stream, LAST).await.bytes().filter(|byte| *byte == b'~').count(),
            bytes * (count + 1)
        );
    }
}

#[sim_test::test]
async fn a_parked_connection_does_not_delay_a_drain() {
    let (fixture, _backend) = start(0).await;
    let stream = exchange(&fixture, FIRST, 200).await;
    timeout(Duration::from_secs(30), fixture.gateway.stop(Duration::from_secs(600))).await.unwrap();
    assert_eq!(finish(stream, "").await, "");
}

async fn start(body_bytes: usize) -> (Fixture, Backend) {
    let fixture = Fixture::start().await;
    let backend = Backend::start(move |_| async move { reply(200, &[], &"~".repeat(body_bytes)) }).await;
    fixture.register(backend.port).await;
    fixture.route(json!({ "host": "*.test" })).await;
    (fixture, backend)
}

/// Sends `request` on a new connection, and reads the head of the response.
async fn exchange(fixture: &Fixture, request: &str, status: u16) -> TcpStream {
    let mut stream = TcpStream::connect(fixture.address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let head = read_head(&mut stream).await;
    assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{head}");
    sleep(Duration::from_millis(20)).await;
    stream
}

async fn finish(mut stream: TcpStream, request: &str) -> String {
    let mut rest = String::new();
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.read_to_string(&mut rest).await.unwrap();
    rest
}
