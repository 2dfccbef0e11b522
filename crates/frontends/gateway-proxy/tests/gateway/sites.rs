//! Redirects, rewriting, header rules, body limits, compression, authentication, splits and the PROXY protocol.

use std::future::ready;

use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::harness::{Backend, Fixture, dead_port, header, listen, reply, send_for_bytes};
use crate::protocols::{echo_after_end, half_close};

#[sim_test::test]
async fn redirects_keep_the_path_and_stay_on_their_host() {
    let fixture = Fixture::start().await;
    for (fields, path, expected) in [
        (json!({ "https_only": true }), "/a?b", (308, "https://web.test/a?b")),
        (json!({ "https_only": true, "https_port": 8443 }), "/", (308, "https://web.test:8443/")),
        (
            json!({ "redirect": "$scheme://www.$host$request_uri", "redirect_status": 301 }),
            "/a?b",
            (301, "http://www.web.test/a?b"),
        ),
        (json!({ "path": "/old", "redirect": "/new/$rest" }), "/old/a?b", (308, "/new/a?b")),
        (json!({ "path": "/old", "redirect": "/$rest" }), "/old/\\other.test", (308, "/other.test")),
    ] {
        fixture.route(fields).await;
        let response = fixture.send("GET", path, &[("x-forwarded-proto", "https")], "").await;
        assert_eq!((response.status().as_u16(), header(response.headers(), "location")), expected);
    }
}

#[sim_test::test]
async fn the_prefix_and_headers_are_rewritten() {
    let fixture = Fixture::start().await;
    let backend = Backend::start(|_| async { reply(200, &[("server", "x"), ("link", "old")], "") }).await;
    fixture.register(backend.port).await;
    for (rewrite, path, expected) in
        [("/", "/api?a", "/?a"), ("/", "/api/a%2Fb", "/a%2Fb"), ("/v2/", "/api/a", "/v2/a")]
    {
        let (inward, outward) =
            (["Host: inner", "X-Real-IP: $remote_addr", "Cookie:"], ["Server:", "Link: $host", "Link: $$"]);
        fixture.route(json!({ "path": "/api", "rewrite": rewrite, "request_headers": inward, "response_headers": outward })).await;
        let (response, seen) = (fixture.send("GET", path, &[("cookie", "a")], "").await, backend.last());
        assert_eq!(seen.uri(), expected);
        let names = ["host", "x-real-ip", "cookie", "x-forwarded-prefix"];
        assert_eq!(names.map(|name| header(seen.headers(), name)), ["inner", "127.0.0.1", "", "/api"]);
        assert_eq!(response.headers().get_all("link").iter().collect::<Vec<_>>(), ["web.test", "$"]);
        assert!(!response.headers().contains_key("server"));
    }
}

#[sim_test::test]
async fn a_body_over_the_limit_is_refused_however_it_is_framed() {
    let fixture = Fixture::start().await;
    fixture.register(Backend::named("a").await.port).await;
    fixture.route(json!({ "max_body": "1k" })).await;
    for (method, headers) in [
        ("POST", &[][..]),
        ("POST", &[("transfer-encoding", "chunked")]),
        ("PUT", &[("transfer-encoding", "chunked")]),
    ] {
        for (bytes, expected) in [(1024, 200), (1025, 413), (4 << 20, 413)] {
            let status = fixture.send(method, "/", headers, &"x".repeat(bytes)).await.status();
            assert_eq!(status, expected, "{method} {headers:?} {bytes}");
        }
    }
}

#[sim_test::test]
async fn text_is_compressed_for_clients_that_take_it() {
    let fixture = Fixture::start().await;
    let text = || (0..40_000).map(|number| number.to_string()).collect::<String>();
    let backend = Backend::start(move |request| {
        let headers = [
            ("content-type", &request.uri().path()[1..]),
            ("etag", "\"1\""),
            ("cache-control", "max-age=600"),
        ];
        ready(reply(200, &headers, &text()))
    })
    .await;
    fixture.register(backend.port).await;
    fixture.route(json!({ "compress": true, "cache": true })).await;
    for _ in 0..2 {
        let response = send_for_bytes(
            fixture.address,
            "GET",
            "/text/html",
            &[("accept-encoding", "br, gzip;q=0.5")],
            "",
        )
        .await;
        let headers = ["content-encoding", "vary", "etag"].map(|name| header(response.headers(), name));
        assert_eq!(headers, ["gzip", "Accept-Encoding", "W/\"1\""]);
        assert!(
            std::io::read_to_string(flate2::read::GzDecoder::new(&response.body()[..])).unwrap() == text()
        );
    }
    for (path, codings) in
        [("/text/html", "gzip;q=0, *"), ("/image/png", "gzip"), ("/text/event-stream", "gzip")]
    {
        assert!(fixture.send("GET", path, &[("accept-encoding", codings)], "").await.into_body() == text());
    }
}

#[sim_test::test]
async fn a_request_passes_only_if_the_authentication_service_agrees() {
    let fixture = Fixture::start().await;
    let backend = Backend::start(|request| {
        ready(reply(200, &[("cache-control", "max-age=600")], header(request.headers(), "x-user")))
    })
    .await;
    let auth = Backend::start(|request| {
        ready(match header(request.headers(), "cookie") {
            "" => reply(302, &[("location", "/login")], ""),
            "guest" => reply(204, &[], ""),
            user => reply(200, &[("x-user", user)], ""),
        })
    })
    .await;
    fixture.register(backend.port).await;
    let route = |port| json!({ "auth_url": format!("http://127.0.0.1:{port}/check"), "auth_headers": "X-User", "cache": true });
    fixture.route(route(auth.port)).await;
    for (cookie, expected) in [("ann", "ann"), ("bob", "bob"), ("guest", "")] {
        let headers =
            [("cookie", cookie), ("x-user", "root"), ("x_user", "root"), ("x-original-uri", "/open")];
        assert_eq!(fixture.send("GET", "/a?b", &headers, "").await.body(), expected);
        assert_eq!(header(auth.last().headers(), "x-original-uri"), "/a?b");
        assert!(!backend.last().headers().contains_key("x_user"));
    }
    assert_eq!(header(fixture.get("/a?b").await.headers(), "location"), "/login");
    let (_socket, dead) = dead_port();
    fixture.route(route(dead)).await;
    assert_eq!((fixture.get("/").await.status().as_u16(), backend.count()), (503, 3));
}

#[sim_test::test]
async fn a_split_follows_its_weights_and_passes_over_an_empty_service() {
    let fixture = Fixture::start().await;
    let backends = [Backend::named("a").await, Backend::named("b").await];
    for (backend, name) in backends.iter().zip(["a", "b"]) {
        fixture.register_with(backend.port, |instance| instance.service = name.to_owned()).await;
    }
    fixture.route(json!({ "split": ["a=4", "b=1"], "split_by": "path" })).await;
    for path in (0..100).map(|number| format!("/{number}")) {
        assert_eq!(fixture.get(&path).await.body(), fixture.get(&path).await.body());
    }
    assert!((20..=60).contains(&backends[1].count()), "{}", backends[1].count());
    fixture.route(json!({ "split": ["a=0", "b=1", "gone=1000"] })).await;
    assert_eq!(fixture.send("POST", "/", &[], "x").await.body(), "b");
}

#[sim_test::test]
async fn an_empty_service_in_a_split_does_not_hide_an_open_breaker() {
    let fixture = Fixture::start().await;
    let backend = Backend::start(|_| async { reply(500, &[], "") }).await;
    fixture.register_with(backend.port, |instance| instance.service = "a".to_owned()).await;
    fixture.route(json!({ "split": ["a=1", "gone=1"], "breaker_after": 1, "breaker_for": "1h" })).await;
    assert_eq!(fixture.get("/").await.status(), 500);
    for _ in 0..20 {
        let refused = fixture.get("/").await;
        assert!(refused.body().contains("breaker_open"), "{}", refused.body());
    }
}

#[sim_test::test]
async fn a_missing_primary_does_not_hide_that_the_replicas_are_unreachable() {
    let fixture = Fixture::start().await;
    let (_socket, dead) = dead_port();
    fixture.register(dead).await;
    fixture.route(json!({ "primary_tag": "rw" })).await;
    let refused = fixture.get("/").await;
    assert!(refused.body().contains("unreachable"), "{}", refused.body());
}

#[sim_test::test]
async fn a_proxy_header_names_the_client_only_if_its_sender_is_listed() {
    let request = |client| format!("PROXY TCP4 {client} 192.0.2.9 1 80\r\nGET / HTTP/1.0\r\n\r\n");
    assert!(Fixture::start().await.raw(&request("192.0.2.1")).await.contains(" 400 "));

    let fixture = Fixture::start_with(|config| config.proxy_protocol = "127.0.0.1".parse().unwrap()).await;
    let backend = Backend::named("a").await;
    fixture.register(backend.port).await;
    fixture.route(json!({ "allow": "192.0.2.0/24", "deny": "192.0.2.2" })).await;
    for (client, expected) in [("192.0.2.1", " 200 "), ("192.0.2.2", " 403 "), ("198.51.100.1", " 403 ")] {
        assert!(fixture.raw(&request(client)).await.contains(expected), "{client}");
    }
    assert_eq!(header(backend.last().headers(), "x-forwarded-for"), "192.0.2.1");
    assert_eq!(fixture.raw("GET / HTTP/1.0\r\n\r\n").await, "");
}

#[sim_test::test]
async fn a_tcp_route_passes_the_client_on_in_either_version() {
    const V2: &str = "\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x7f\0\0\x05\x7f\0\0\x06\0\x07\0\x08";
    let fixture = Fixture::start_with(|config| {
        config.listeners[0].tcp_route = Some("web".to_owned());
        config.proxy_protocol = "127.0.0.1".parse().unwrap();
    })
    .await;
    fixture.register(listen(echo_after_end).await).await;
    for (version, expected) in [("v1", "PROXY TCP4 127.0.0.5 127.0.0.6 7 8\r\n"), ("v2", V2)] {
        fixture.route(json!({ "protocol": "tcp", "proxy_protocol": version })).await;
        let mut stream = TcpStream::connect(fixture.address).await.unwrap();
        stream.write_all(V2.as_bytes()).await.unwrap();
        assert_eq!(half_close(stream, "data").await, format!("{expected}data"));
    }
}
