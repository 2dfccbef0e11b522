//! The response cache, seen from outside.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::json;

use crate::harness::{Backend, Fixture, header, reply, send, until};

#[sim_test::test]
async fn a_fresh_response_is_reused_until_an_unsafe_request_changes_it() {
    let (fixture, backend) =
        start(&[("cache-control", "max-age=3600"), ("etag", "\"1\""), ("vary", "accept")]).await;
    let (first, second) = (fixture.get("/a").await, fixture.get("/a").await);
    assert_eq!((second.body().as_str(), header(second.headers(), "cache-status")), ("body", "althing; hit"));
    assert_ne!(header(first.headers(), "x-request-id"), header(second.headers(), "x-request-id"));
    assert!(second.headers().contains_key("age"));
    let head = fixture.send("HEAD", "/a", &[], "").await;
    assert_eq!((head.body().as_str(), header(head.headers(), "content-length")), ("", "4"));
    assert_eq!(fixture.send("GET", "/a", &[("if-none-match", "W/\"1\"")], "").await.status(), 304);
    assert_eq!(backend.count(), 1);

    for _ in 0..2 {
        fixture.get("/a?other").await;
        fixture.send("GET", "/a", &[("accept", "text/html")], "").await;
        fixture.send("GET", "/a", &[("host", "other.test")], "").await;
    }
    assert_eq!(backend.count(), 4, "the query, Vary and the host each make another entry");

    fixture.send("DELETE", "/a", &[], "").await;
    assert_eq!(header(fixture.get("/a").await.headers(), "cache-status"), "althing; fwd=miss");
}

#[sim_test::test]
async fn a_write_invalidates_the_locations_on_its_own_host() {
    let (fixture, _) = start(&[
        ("cache-control", "max-age=3600"),
        ("location", "/a"),
        ("content-location", "http://other.test/b"),
    ])
    .await;
    for (path, expected) in [("/a", "althing; fwd=miss"), ("/b", "althing; hit")] {
        fixture.get(path).await;
        fixture.send("POST", "/form", &[], "").await;
        assert_eq!(header(fixture.get(path).await.headers(), "cache-status"), expected);
    }
}

#[sim_test::test]
async fn a_stale_response_is_revalidated() {
    let (fixture, backend) = start(&[("cache-control", "no-cache"), ("etag", "\"1\"")]).await;
    fixture.get("/").await;
    let second = fixture.send("GET", "/", &[("if-none-match", "\"0\"")], "").await;
    assert_eq!((second.status().as_u16(), second.body().as_str()), (200, "body"));
    assert_eq!(header(backend.last().headers(), "if-none-match"), "\"1\"");
    assert_eq!(header(second.headers(), "cache-status"), "althing; fwd=stale; fwd-status=304");
    assert_eq!(fixture.send("GET", "/", &[("cache-control", "only-if-cached")], "").await.status(), 504);
}

#[sim_test::test]
async fn a_response_to_an_authorised_request_is_not_shared() {
    let (fixture, backend) = start(&[("cache-control", "max-age=3600")]).await;
    fixture.send("GET", "/", &[("authorization", "secret")], "").await;
    fixture.get("/").await;
    assert_eq!(backend.count(), 2);
}

#[sim_test::test]
async fn a_response_to_an_api_key_is_not_shared() {
    let (fixture, backend) = start(&[("cache-control", "max-age=3600")]).await;
    fixture.send("GET", "/", &[("x-api-key", "secret")], "").await;
    fixture.get("/").await;
    assert_eq!(backend.count(), 2);
}

#[sim_test::test]
async fn concurrent_misses_share_one_fetch_unless_the_response_is_private() {
    for (directives, expected) in [("max-age=3600", 1), ("private, max-age=3600", 10)] {
        let (fixture, release) = (Fixture::start().await, Arc::new(tokio::sync::Semaphore::new(0)));
        let gate = release.clone();
        let backend = Backend::start(move |_| {
            let gate = gate.clone();
            async move {
                drop(gate.acquire().await);
                reply(200, &[("cache-control", directives)], "body")
            }
        })
        .await;
        fixture.register(backend.port).await;
        fixture.route(json!({ "cache": true })).await;
        let requests: Vec<_> =
            (0..10).map(|_| tokio::spawn(send(fixture.address, "GET", "/", &[], ""))).collect();
        until(|| fixture.metric("connections") == 10).await;
        // Simulated time passes only once every request has come as far as it can.
        tokio::time::sleep(Duration::from_millis(100)).await;
        release.add_permits(1);
        for request in requests {
            assert_eq!(request.await.unwrap().body(), "body");
        }
        assert_eq!(backend.count(), expected);
    }
}

#[sim_test::test]
async fn a_caller_with_credentials_gets_an_anonymous_response_only_if_it_is_public() {
    for (headers, expected) in [
        (&[("cache-control", "max-age=3600")], "althing; fwd=miss"),
        (&[("cache-control", "public, max-age=3600")], "althing; hit"),
    ] {
        let (fixture, _) = start(headers).await;
        fixture.get("/").await;
        for credential in [("cookie", "user=ann"), ("authorization", "ann"), ("x-api-key", "ann")] {
            assert_eq!(
                header(fixture.send("GET", "/", &[credential], "").await.headers(), "cache-status"),
                expected
            );
        }
        assert_eq!(header(fixture.get("/").await.headers(), "cache-status"), "althing; hit");
    }
}

#[sim_test::test]
async fn a_304_with_another_tag_relabels_nothing() {
    let (fixture, calls) = (Fixture::start().await, Arc::new(AtomicUsize::new(0)));
    let backend = Backend::start(move |request| {
        let version = if calls.fetch_add(1, Ordering::Relaxed) == 0 { "\"old\"" } else { "\"new\"" };
        let (status, body) =
            if request.headers().contains_key("if-none-match") { (304, "") } else { (200, version) };
        std::future::ready(reply(status, &[("cache-control", "no-cache"), ("etag", version)], body))
    })
    .await;
    fixture.register(backend.port).await;
    fixture.route(json!({ "cache": true })).await;
    for version in ["\"old\"", "\"new\"", "\"new\""] {
        let response = fixture.get("/").await;
        assert_eq!((header(response.headers(), "etag"), response.body().as_str()), (version, version));
    }
}

#[sim_test::test]
async fn a_credential_that_a_header_rule_renames_still_tells_callers_apart() {
    let (fixture, _) = start(&[("cache-control", "max-age=3600"), ("vary", "cookie")]).await;
    for (rules, credential, expected) in [
        (json!(["X-Who: $cookie_id", "Cookie:"]), "cookie", "althing; fwd=miss"),
        (json!(["X-Who: $http_authorization", "Authorization:"]), "authorization", "althing; fwd=miss"),
        (json!(["Cookie:"]), "cookie", "althing; hit"),
    ] {
        fixture.route(json!({ "cache": true, "request_headers": rules })).await;
        fixture.send("GET", "/", &[(credential, "id=1")], "").await;
        for headers in [&[][..], &[(credential, "id=2")]] {
            assert_eq!(
                header(fixture.send("GET", "/", headers, "").await.headers(), "cache-status"),
                expected,
                "{rules}"
            );
        }
    }
}

async fn start(headers: &'static [(&'static str, &'static str)]) -> (Fixture, Backend) {
    let fixture = Fixture::start().await;
    let backend = Backend::start(move |request| {
        let is_current = header(request.headers(), "if-none-match") == "\"1\"";
        std::future::ready(if is_current { reply(304, headers, "") } else { reply(200, headers, "body") })
    })
    .await;
    fixture.register(backend.port).await;
    fixture.route(json!({ "cache": true })).await;
    (fixture, backend)
}
