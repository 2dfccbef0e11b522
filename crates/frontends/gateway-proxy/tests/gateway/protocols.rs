//! Headers, framing, HTTP/2, gRPC, WebSocket, TCP and TLS.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gateway_proxy::AccessLogTarget;
use http::{HeaderMap, Request, Response, Version};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use tls::Tls;
use tls::testing::{Authority, Wish};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::harness::{Backend, Fixture, dead_port, header, listen, read_head, reply, serve_http};

#[sim_test::test]
async fn ids_reach_the_backend_the_answer_and_the_access_log() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let fixture =
        Fixture::start_with(|config| config.access_log = Some(AccessLogTarget::File(log.path().into())))
            .await;
    let backend = Backend::named("a").await;
    fixture.register(backend.port).await;
    fixture.route(json!({})).await;
    let response = fixture.send("GET", "/p?secret", &[("x-request-id", "not \"an\" id")], "").await;
    fixture.gateway.stop(Duration::from_secs(60)).await;

    let line: Value = serde_json::from_slice(&std::fs::read(log.path()).unwrap()).unwrap();
    for (name, field, length) in [("x-request-id", "request_id", 32), ("traceparent", "traceparent", 55)] {
        let value = header(response.headers(), name);
        assert_eq!((value.len(), &line[field]), (length, &json!(value)));
    }
    assert_eq!(header(backend.last().headers(), "x-request-id"), header(response.headers(), "x-request-id"));
    assert!(!backend.last().headers().contains_key("traceparent"), "the backend's own sampler decides");
    assert_eq!([&line["path"], &line["route"], &line["status"]], [&json!("/p"), &json!("web"), &json!(200)]);
}

#[sim_test::test]
async fn hop_by_hop_headers_stop_here_and_forwarding_headers_need_trust() {
    for (trusted, expected_for, expected_proto) in
        [("", "127.0.0.1", "http"), ("127.0.0.1", "192.0.2.1, 127.0.0.1", "https")]
    {
        let fixture = Fixture::start_with(|config| config.trusted_proxies = trusted.parse().unwrap()).await;
        let backend =
            Backend::start(|_| async { reply(200, &[("connection", "x-hop"), ("x-hop", "1")], "") }).await;
        fixture.register(backend.port).await;
        fixture.route(json!({})).await;
        let headers = [
            ("connection", "x-hop, x-request-id, host"),
            ("x-hop", "1"),
            ("upgrade", "h2c"),
            ("x-forwarded-for", "192.0.2.1"),
            ("x-forwarded-proto", "https"),
        ];
        let (response, seen) = (fixture.send("GET", "/", &headers, "").await, backend.last());
        let seen = |name| header(seen.headers(), name);
        assert_eq!(
            [seen("x-hop"), seen("upgrade"), seen("connection"), header(response.headers(), "x-hop")],
            [""; 4]
        );
        assert_eq!([seen("x-forwarded-for"), seen("x-forwarded-proto")], [expected_for, expected_proto]);
        assert_eq!(seen("forwarded"), "for=127.0.0.1;proto=http;host=\"web.test\"");
        assert_eq!((seen("host"), seen("via"), seen("x-request-id").len()), ("web.test", "1.1 althing", 32));
    }
}

#[sim_test::test]
async fn ambiguous_and_oversized_requests_reach_no_backend() {
    let fixture = Fixture::start().await;
    let backend = Backend::named("a").await;
    fixture.register(backend.port).await;
    fixture.route(json!({})).await;
    for (rest, expected) in [
        ("Host: a\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 400),
        ("Host: a\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab", 400),
        ("Host: a\r\nContent-Length: +1\r\n\r\na", 400),
        ("Host: a\r\nTransfer-Encoding: chunked, gzip\r\n\r\n", 400),
        ("Host: a\r\nTransfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n", 501),
        ("Host: a\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n", 400),
        ("Host: a\r\nHost: b\r\n\r\n", 400),
        ("Host : a\r\n\r\n", 400),
        ("\r\n", 400),
        (&format!("Host: a\r\nX: {}\r\n\r\n", "x".repeat(66_000)), 431),
        (&format!("Host: a\r\n{}\r\n", "X: x\r\n".repeat(101)), 431),
    ] {
        let answer = fixture.raw(&format!("PUT / HTTP/1.1\r\n{rest}")).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {expected}")), "{rest:.80}: {answer}");
    }
    assert_eq!(backend.count(), 0);
    assert!(fixture.raw("GET / HTTP/1.0\r\n\r\n").await.ends_with("\r\n\r\na"));
}

#[sim_test::test]
async fn a_grpc_call_keeps_its_trailers_and_a_refusal_is_a_grpc_status() {
    let fixture = Fixture::start().await;
    let echo = |request: Request<Incoming>| async move {
        assert_eq!((request.version(), header(request.headers(), "te")), (Version::HTTP_2, "trailers"));
        let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), 0.into())]);
        Response::new(request.into_body().with_trailers(async { Some(Ok(trailers)) }))
    };
    fixture.register(listen(move |stream| serve_http(stream, echo)).await).await;
    fixture.route(json!({ "path": "/pkg.Echo" })).await;
    let mut sender = connect_http2(TcpStream::connect(fixture.address).await.unwrap()).await;
    let mut call = |path: &str| {
        let request = Request::post(format!("http://web.test{path}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        sender.send_request(request.body(Full::from("message")).unwrap())
    };
    let body = call("/pkg.Echo/Say").await.unwrap().into_body().collect().await.unwrap();
    assert_eq!(header(body.trailers().unwrap(), "grpc-status"), "0");
    assert_eq!(body.to_bytes(), "message");
    assert_eq!(header(call("/pkg.Other/Say").await.unwrap().headers(), "grpc-status"), "12");

    let head = Request::head("http://web.test/unrouted").body(Full::default()).unwrap();
    let refused = sender.send_request(head).await.unwrap().into_body().collect().await.unwrap();
    assert_eq!(refused.to_bytes(), "", "the refusal of a HEAD has no body");
}

#[sim_test::test]
async fn tls_is_spoken_on_both_sides_and_backends_are_verified() {
    let authority = Authority::new();
    let options = |name| tls::Options {
        requires_certificate: name == "backend",
        ..authority.options(name, Wish::default())
    };
    let fixture = Fixture::start_with(|config| {
        config.listeners[0].tls = Some(Arc::new(Tls::accepting(options("listener")).unwrap()));
        config.listeners[0].is_secure = true;
        config.backend_tls = options("gateway");
    })
    .await;
    let acceptor = TlsAcceptor::from(Tls::accepting(options("backend")).unwrap().latest());
    let port = listen(move |stream| {
        let accepting = acceptor.accept(stream);
        let describe = |request: Request<Incoming>| {
            let [cookie, scheme] =
                ["cookie", "x-forwarded-proto"].map(|name| header(request.headers(), name));
            std::future::ready(reply(200, &[], &format!("{:?} {scheme} {cookie}", request.version())))
        };
        async move {
            if let Ok(stream) = accepting.await {
                serve_http(stream, describe).await;
            }
        }
    });
    fixture.register(port.await).await;
    let connector = TlsConnector::from(Tls::dialing(options("client")).unwrap().latest());
    let stream = connector
        .connect("localhost".try_into().unwrap(), TcpStream::connect(fixture.address).await.unwrap());
    let mut sender = connect_http2(stream.await.unwrap()).await;
    for (route, expected) in [
        (json!({ "tls": true }), "HTTP/1.1 https a=1; b=2"),
        (json!({ "tls": true, "protocol": "http2" }), "HTTP/2.0 https a=1; b=2"),
        (json!({ "tls": true, "tls_server_name": "other.test" }), "unreachable"),
    ] {
        fixture.route(route).await;
        let request = Request::get("https://web.test/").header("cookie", "a=1").header("cookie", "b=2");
        let response = sender.send_request(request.body(Full::default()).unwrap()).await.unwrap();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert!(String::from_utf8_lossy(&body).contains(expected), "{body:?}");
    }
}

#[sim_test::test]
async fn a_websocket_is_tunnelled_only_after_the_backends_101() {
    let fixture = Fixture::start().await;
    let port = listen(|mut stream| async move {
        let head = read_head(&mut stream).await;
        assert!(head.contains("upgrade: websocket") && head.contains("connection: upgrade"));
        if head.starts_with("GET /refuse") {
            return stream.write_all(b"HTTP/1.1 403 No\r\nContent-Length: 0\r\n\r\n").await.unwrap();
        }
        stream
            .write_all(b"HTTP/1.1 101 OK\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\nhello ")
            .await
            .unwrap();
        echo_after_end(stream).await;
    });
    let port = port.await;
    fixture.register(port).await;
    fixture.route(json!({ "host": "a" })).await;
    let upgrade = |path| {
        format!(
            "GET {path} HTTP/1.1\r\nHost: a\r\nUpgrade: WebSocket\r\nConnection: keep-alive, Upgrade\r\n\r\n"
        )
    };
    let mut stream = TcpStream::connect(fixture.address).await.unwrap();
    for (request, expected) in [
        (upgrade("/refuse"), " 403 "),
        ("HEAD / HTTP/1.1\r\nHost: b\r\n\r\n".to_owned(), " 404 "),
        (upgrade("/"), " 101 "),
    ] {
        stream.write_all(request.as_bytes()).await.unwrap();
        let head = read_head(&mut stream).await;
        assert!(head.contains(expected), "{head}");
    }
    fixture.deregister(port).await;
    fixture.route(json!({ "service": "other" })).await;
    assert_eq!(half_close(stream, "frames").await, "hello frames");
}

#[sim_test::test]
async fn a_tcp_route_passes_on_bytes_and_half_closes() {
    let fixture = Fixture::start_with(|config| config.listeners[0].tcp_route = Some("web".to_owned())).await;
    let (_socket, dead) = dead_port();
    fixture.register(dead).await;
    fixture.register(listen(echo_after_end).await).await;
    fixture.route(json!({ "protocol": "tcp", "policy": "round-robin" })).await;
    let text = "0123456789".repeat(50_000);
    for _ in 0..2 {
        assert!(half_close(TcpStream::connect(fixture.address).await.unwrap(), &text).await == text);
    }
    fixture.route(json!({ "protocol": "tcp", "idle_timeout": "20ms" })).await;
    assert_eq!(fixture.raw("").await, "", "a silent connection is closed");
}

pub async fn echo_after_end(mut stream: TcpStream) {
    let mut all = Vec::new();
    stream.read_to_end(&mut all).await.unwrap();
    stream.write_all(&all).await.unwrap();
}

pub async fn half_close(mut stream: TcpStream, text: &str) -> String {
    stream.write_all(text.as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

async fn connect_http2(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> http2::SendRequest<Full<Bytes>> {
    let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    sender
}
