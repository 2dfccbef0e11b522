//! One caller neither gets another's response nor closes a route.

use std::future::{pending, ready};

use http::Method;
use serde_json::{Value, json};
use service_kit::testing::call;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::harness::{Backend, Fixture, dead_port, header, listen, read_head, reply};

#[sim_test::test]
async fn by_default_only_unreachable_backends_open_the_breaker() {
    let fixture = Fixture::start().await;
    let backend = Backend::start(|_| async { reply(500, &[], "") }).await;
    fixture.register(backend.port).await;
    fixture.route(json!({})).await;
    for _ in 0..25 {
        assert_eq!(fixture.get("/").await.status(), 500);
    }
    let (_socket, dead) = dead_port();
    fixture.register_with(backend.port, |instance| instance.port = dead).await;
    for _ in 0..10 {
        fixture.get("/").await;
    }
    assert_eq!(fixture.metric("breaker_state"), 2);
}

#[sim_test::test]
async fn an_idempotency_key_belongs_to_its_caller() {
    let fixture = Fixture::start().await;
    let backend = Backend::start(|request| ready(reply(200, &[], header(request.headers(), "x-shop")))).await;
    fixture.register(backend.port).await;
    fixture
        .route(json!({ "idempotency": "optional", "rate_limit": "999/s", "rate_by": "header:x-shop" }))
        .await;
    let order = async |key, name, value| {
        fixture.send("POST", "/", &[("idempotency-key", key), (name, value)], "").await
    };
    for _ in 0..2 {
        assert_eq!(order("1", "x-shop", "a").await.body(), "a");
        assert_eq!(order("1", "accept", "*/*").await.body(), "");
        assert_eq!(order("1", "x-shop", "b").await.body(), "b");
        assert_eq!(order("2", "cookie", "id=a").await.status(), 200);
        assert_eq!(order("2", "cookie", "id=b").await.status(), 422);
    }
    assert_eq!(backend.count(), 4);

    fixture.route(json!({ "idempotency": "optional", "idempotency_by": "cookie:id" })).await;
    for (cookie, replayed) in [("id=a; seen=1", ""), ("id=b", ""), ("id=a; seen=2", "true")] {
        let response = order("3", "cookie", cookie).await;
        assert_eq!(
            (response.status().as_u16(), header(response.headers(), "idempotent-replayed")),
            (200, replayed)
        );
    }
}

#[sim_test::test]
async fn old_and_new_gateways_never_both_get_a_key() {
    let fixture = Fixture::start().await;
    for (key, callers) in [("a", [Value::Null, json!("ann")]), ("b", [json!("ann"), Value::Null])] {
        for (caller, expected) in callers.into_iter().zip(["granted", "running"]) {
            let claim = json!({ "key": key, "caller": caller, "fingerprint": "f", "owner": expected, "ttl_seconds": 600 });
            let (_, answer) = call(fixture.api(), Method::POST, "/althing/v1/gateway/claim", &claim).await;
            assert_eq!(answer["state"], expected);
        }
    }
}

#[sim_test::test]
async fn only_a_gateway_that_reads_all_routes_gets_any() {
    let fixture = Fixture::start().await;
    for (reads_all, expected) in [(false, 409), (true, 200)] {
        let request = json!({ "after": null, "draining": true, "host_prefixes": reads_all });
        let (status, answer) = call(fixture.api(), Method::POST, "/althing/v1/gateway/feed", &request).await;
        assert_eq!(status, expected, "{answer}");
    }
}

#[sim_test::test]
async fn an_event_stream_with_a_key_is_not_held_back() {
    let fixture = Fixture::start().await;
    let port = listen(|mut stream| async move {
        read_head(&mut stream).await;
        stream
            .write_all(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: 1\r\n\r\n")
            .await
            .unwrap();
        pending::<()>().await;
    });
    fixture.register(port.await).await;
    fixture.route(json!({ "idempotency": "optional", "idle_timeout": "30s" })).await;
    let mut stream = TcpStream::connect(fixture.address).await.unwrap();
    stream.write_all(b"POST / HTTP/1.1\r\nHost: web.test\r\nIdempotency-Key: k\r\n\r\n").await.unwrap();
    assert!(read_head(&mut stream).await.contains(" 200 "));
    assert!(read_head(&mut stream).await.contains("data: 1"));
    assert_eq!(fixture.send("POST", "/", &[("idempotency-key", "k")], "").await.status(), 409);
}

#[sim_test::test]
async fn no_spelling_of_a_path_escapes_its_route() {
    let fixture = Fixture::start().await;
    fixture.register(Backend::named("a").await.port).await;
    fixture.route(json!({})).await;
    fixture.route(json!({ "name": "admin", "path": "/app/admin", "allow": "192.0.2.0/24" })).await;
    fixture.route(json!({ "name": "logo", "path": "/app/admin/logo" })).await;
    for (path, expected) in [
        ("/app/admin", 403),
        ("/app%2fadmin", 403),
        ("/%2Fapp//%61dmin/x", 403),
        ("/app;x/admin", 400),
        ("/app%5Cadmin", 400),
        ("/app/ADMIN", 400),
        ("/app/admin/logo%2Fx", 400),
        ("/app/admin/logo/x%2Fy", 200),
        ("/app/a%2Fb;c", 200),
    ] {
        assert_eq!(fixture.get(path).await.status(), expected, "{path}");
    }
}
