//! Rate limits, the concurrency limit and idempotency keys.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use gateway_proxy::Link;
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::harness::{Backend, Fixture, header, metric, reply, send, start_gateway, until};

#[sim_test::test]
async fn a_local_rate_limit_counts_each_key_and_survives_other_changes() {
    let fixture = Fixture::start().await;
    fixture.register(Backend::named("a").await.port).await;
    fixture.route(json!({ "rate_limit": "2/h", "rate_by": "header:user" })).await;
    for (user, expected) in [("a", 200), ("a", 200), ("a", 429), ("b", 200)] {
        assert_eq!(fixture.send("GET", "/", &[("user", user)], "").await.status(), expected);
    }
    fixture.route(json!({ "rate_limit": "2/h", "rate_by": "header:user", "policy": "random" })).await;
    let refused = fixture.send("GET", "/", &[("user", "a")], "").await;
    assert!((1_700..=1_800).contains(&header(refused.headers(), "retry-after").parse::<u32>().unwrap()));
}

#[sim_test::test]
async fn two_gateways_share_a_cluster_wide_rate_limit() {
    let fixture = Fixture::start().await;
    let backend = Backend::named("a").await;
    fixture.register(backend.port).await;
    fixture.route(json!({ "rate_limit": "5/h", "rate_scope": "cluster" })).await;
    let dir = tempfile::tempdir().unwrap();
    let (second, address) =
        start_gateway(&fixture.cluster, &dir, Link::local(fixture.cluster.host.clone()), |_| {});
    until(|| metric(&second, "store_connected") == 1).await;
    for _ in 0..6 {
        tokio::join!(fixture.get("/"), send(address, "GET", "/", &[], ""));
    }
    assert_eq!(backend.count(), 5);
}

#[sim_test::test]
async fn a_hung_service_fills_only_its_own_slots() {
    let fixture = Fixture::start().await;
    let hung = Backend::start(|_| pending()).await;
    fixture.register(hung.port).await;
    fixture
        .register_with(Backend::named("other").await.port, |instance| instance.service = "other".to_owned())
        .await;
    fixture.route(json!({ "max_concurrent": 1, "timeout": 0 })).await;
    fixture.route(json!({ "name": "other", "service": "other", "path": "/other" })).await;
    let mut waiting = TcpStream::connect(fixture.address).await.unwrap();
    waiting.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    until(|| hung.count() == 1).await;
    assert!(fixture.get("/").await.body().contains("overloaded"));
    assert_eq!(fixture.get("/other").await.body(), "other");
    drop(waiting);
    until(|| fixture.metric("requests_in_flight") == 0).await;
}

#[sim_test::test]
async fn an_idempotency_key_is_forwarded_once_and_then_replayed() {
    let fixture = Fixture::start().await;
    let backend = Backend::start(|_| async { reply(201, &[("location", "/orders/7")], "made") }).await;
    fixture.route(json!({ "idempotency": "required" })).await;
    let key = [("idempotency-key", "\"k\"")];
    assert_eq!(
        fixture.send("POST", "/", &key, "order").await.status(),
        503,
        "no backend saw it, so the key stays free"
    );
    fixture.register(backend.port).await;

    let (first, again) =
        (fixture.send("POST", "/", &key, "order").await, fixture.send("POST", "/", &key, "order").await);
    for (response, replayed) in [(first, ""), (again, "true")] {
        assert_eq!((response.status().as_u16(), response.body().as_str()), (201, "made"));
        assert_eq!(header(response.headers(), "location"), "/orders/7");
        assert_eq!(header(response.headers(), "idempotent-replayed"), replayed);
    }
    assert_eq!(fixture.send("POST", "/", &key, "other order").await.status(), 422);
    assert_eq!(fixture.send("POST", "/", &[], "order").await.status(), 400);
    assert_eq!(backend.count(), 1);
    fixture.send("POST", "/", &[key[0], ("authorization", "somebody else")], "order").await;
    assert_eq!(backend.count(), 2);
}

#[sim_test::test]
async fn an_answer_that_asks_for_another_try_frees_the_key() {
    let fixture = Fixture::start().await;
    let backend = Backend::start(|request| {
        let status = request.uri().path()[1..4].parse().unwrap();
        let name = if request.uri().path().ends_with("later") { "retry-after" } else { "x-other" };
        async move { reply(status, &[(name, "1")], "") }
    })
    .await;
    fixture.register(backend.port).await;
    fixture.route(json!({ "idempotency": "required", "eject_after": 0, "breaker_after": 0 })).await;
    for (path, runs) in
        [("/429", 2), ("/401", 2), ("/408", 2), ("/425", 2), ("/503/later", 2), ("/503", 1), ("/400", 1)]
    {
        let before = backend.count();
        for _ in 0..2 {
            let response = fixture.send("POST", path, &[("idempotency-key", path)], "").await;
            assert_eq!(response.status().as_str(), &path[1..4]);
        }
        assert_eq!(backend.count() - before, runs, "{path}");
    }
}

#[sim_test::test]
async fn a_full_route_refuses_a_new_key_without_a_write_and_still_replays_an_old_one() {
    let fixture = Fixture::start().await;
    let backend = Backend::start(|request| {
        let hangs = request.method() == "GET";
        async move { if hangs { pending().await } else { reply(201, &[], "made") } }
    })
    .await;
    fixture.register(backend.port).await;
    fixture.route(json!({ "idempotency": "required", "max_concurrent": 1, "timeout": 0 })).await;
    let post = async |key| fixture.send("POST", "/", &[("idempotency-key", key)], "").await.into_body();
    assert_eq!(post("old").await, "made");
    let mut waiting = TcpStream::connect(fixture.address).await.unwrap();
    waiting.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    until(|| backend.count() == 2).await;

    let system = fixture.cluster.host.system().unwrap();
    let revision = system.revision();
    assert!(post("new").await.contains("overloaded"));
    assert_eq!(post("old").await, "made");
    assert_eq!(system.revision(), revision);
}

#[sim_test::test]
async fn before_the_store_stops_keyed_requests_end_and_only_new_ones_are_refused() {
    let fixture = Fixture::start().await;
    let release = Arc::new(Notify::new());
    let gate = release.clone();
    let backend = Backend::start(move |request| {
        let gate = (request.uri().path() == "/slow").then(|| gate.clone());
        async move {
            if let Some(gate) = gate {
                gate.notified().await;
            }
            reply(200, &[], "done")
        }
    })
    .await;
    fixture.register(backend.port).await;
    fixture.route(json!({ "idempotency": "optional", "timeout": 0 })).await;
    let system = fixture.cluster.host.system().unwrap();
    let stop = async {
        until(|| backend.count() == 1).await;
        let mut finishing = pin!(fixture.gateway.finish_keyed_requests(Duration::from_secs(60)));
        assert!(timeout(Duration::from_secs(1), &mut finishing).await.is_err());
        assert_eq!(fixture.send("POST", "/", &[("idempotency-key", "late")], "").await.status(), 503);

        let revision = system.revision();
        release.notify_one();
        finishing.await;
        assert!(system.revision() > revision, "the response is stored by now");
    };

    let (early, ()) = tokio::join!(fixture.send("POST", "/slow", &[("idempotency-key", "early")], ""), stop);

    assert_eq!(early.status(), 200);
    assert_eq!(fixture.send("POST", "/", &[("idempotency-key", "later")], "").await.status(), 503);
    assert_eq!(fixture.send("POST", "/", &[], "").await.status(), 200);
    assert_eq!(backend.count(), 2);
}

#[sim_test::test]
async fn a_keyed_request_goes_on_when_its_client_leaves() {
    let fixture = Fixture::start().await;
    let release = Arc::new(Notify::new());
    let gate = release.clone();
    let backend = Backend::start(move |_| {
        let gate = gate.clone();
        async move {
            gate.notified().await;
            reply(200, &[], "done")
        }
    })
    .await;
    fixture.register(backend.port).await;
    fixture.route(json!({ "idempotency": "optional", "timeout": 0 })).await;
    let mut impatient = TcpStream::connect(fixture.address).await.unwrap();
    impatient.write_all(b"POST / HTTP/1.1\r\nHost: web.test\r\nIdempotency-Key: k\r\n\r\n").await.unwrap();
    until(|| backend.count() == 1).await;
    drop(impatient);

    let retry = || fixture.send("POST", "/", &[("idempotency-key", "k")], "");
    assert_eq!(retry().await.status(), 409);
    release.notify_one();
    while retry().await.status() == 409 {}
    assert_eq!((retry().await.into_body(), backend.count()), ("done".to_owned(), 1));
}
