//! Which backend gets a request, and how routes change.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gateway_proxy::{Link, ROUTES_PATH};
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt;
use serde_json::json;
use service_kit::testing::call;
use serving::http::full_body;

use crate::harness::{Backend, Down, Fixture, dead_port, metric, send, start_gateway};

#[sim_test::test]
async fn the_most_specific_host_and_then_the_longest_path_wins() {
    let fixture = Fixture::start().await;
    for (name, host, path) in [
        ("any", "*", "/api/v2"),
        ("wild", "*.test", "/"),
        ("exact", "a.test", "/"),
        ("api", "a.test", "/api"),
    ] {
        fixture
            .register_with(Backend::named(name).await.port, |instance| instance.service = name.to_owned())
            .await;
        fixture.route(json!({ "name": name, "service": name, "host": host, "path": path })).await;
    }
    for (host, path, expected) in [
        ("A.Test:80", "/api/v2?x", "api"),
        ("a.test", "//%61pi", "api"),
        ("a.test", "/apiary", "exact"),
        ("b.c.test", "/api/v2", "wild"),
        ("other", "/api/v2/x", "any"),
    ] {
        assert_eq!(fixture.send("GET", path, &[("host", host)], "").await.body(), expected, "{host}{path}");
    }
    assert_eq!(fixture.send("GET", "/", &[("host", "test")], "").await.status(), 404);
    assert_eq!(fixture.send("GET", "/x/%2e%2e/api", &[("host", "a.test")], "").await.status(), 400);
}

#[sim_test::test]
async fn a_refused_change_leaves_every_route_in_force() {
    let fixture = Fixture::start().await;
    fixture.register(Backend::named("a").await.port).await;
    fixture.route(json!({})).await;

    let (status, answer) = fixture.try_route(json!({ "timeout": "soon" })).await;
    assert_eq!(
        (status, answer["message"].as_str().unwrap().starts_with("route \"web\": timeout:")),
        (StatusCode::BAD_REQUEST, true)
    );
    assert_eq!(fixture.try_route(json!({ "name": "twin" })).await.0, StatusCode::CONFLICT);
    let half_valid = json!({ "routes": [{ "name": "web", "service": "other" }, { "name": "bad" }] });
    assert_eq!(call(fixture.api(), Method::POST, ROUTES_PATH, &half_valid).await.0, StatusCode::BAD_REQUEST);

    let (_, listed) = call(fixture.api(), Method::GET, ROUTES_PATH, &json!(null)).await;
    assert_eq!(listed["routes"], json!([{ "name": "web", "service": "web" }]));
    assert_eq!(fixture.get("/").await.body(), "a");
}

#[sim_test::test]
async fn routes_and_the_feed_need_rights_once_authentication_is_on() {
    let fixture = Fixture::start().await;
    fixture.cluster.enable_authentication("ann", "/althing/routes/ann-").await;
    let ann = Some("Basic YW5uOmFubg==");
    for (login, method, path, expected) in [
        (None, "GET", "routes", 401),
        (None, "PUT", "routes/ann-1", 401),
        (ann, "PUT", "routes/ann-1", 200),
        (ann, "PUT", "routes/bob-1", 403),
        (ann, "DELETE", "routes/bob-1", 403),
        (ann, "POST", "gateway/feed", 403),
        (None, "GET", "gateway/feed", 401),
        (ann, "GET", "gateway/feed", 405),
        (None, "PATCH", "routes/ann-1", 401),
        (ann, "PATCH", "routes/ann-1", 405),
        (ann, "GET", "routes/ann-1/x", 404),
    ] {
        let mut request = Request::builder().method(method).uri(format!("/althing/v1/{path}"));
        if let Some(login) = login {
            request = request.header("authorization", login);
        }
        let response = fixture.api().answer(request.body(full_body(r#"{"service": "web"}"#)).unwrap()).await;
        assert_eq!(response.status(), expected, "{login:?} {method} {path}");
        if expected == 403 {
            let body = response.into_body().collect().await.unwrap().to_bytes();
            assert!(String::from_utf8_lossy(&body).contains("permission denied"), "{path}: {body:?}");
        }
    }
}

#[sim_test::test]
async fn the_local_zone_is_preferred_until_it_fails() {
    let fixture = Fixture::start_with(|config| config.zone = Some("near".to_owned())).await;
    let (near, far) = (Backend::named("near").await, Backend::named("far").await);
    fixture.register_with(near.port, |instance| instance.zone = "near".to_owned()).await;
    fixture.register_with(far.port, |instance| instance.zone = "far".to_owned()).await;
    fixture.route(json!({})).await;
    assert_eq!(answers(&fixture, 10).await, BTreeSet::from(["near".to_owned()]));

    let (_socket, dead) = dead_port();
    fixture
        .register_with(near.port, |instance| (instance.zone, instance.port) = ("near".to_owned(), dead))
        .await;
    assert_eq!(answers(&fixture, 10).await, BTreeSet::from(["far".to_owned()]));
}

#[sim_test::test]
async fn a_hash_policy_keeps_a_key_with_one_backend() {
    let fixture = Fixture::start().await;
    for name in ["a", "b", "c"] {
        fixture.register(Backend::named(name).await.port).await;
    }
    fixture.route(json!({ "policy": "ring", "hash_by": "cookie:user" })).await;
    let mut owners = BTreeSet::new();
    for user in 0..30 {
        let first = fixture.send("GET", "/", &[("cookie", &format!("user={user}"))], "").await.into_body();
        assert_eq!(
            *fixture.send("GET", "/x", &[("cookie", &format!("a=1; user={user}"))], "").await.body(),
            first
        );
        owners.insert(first);
    }
    assert!(owners.len() > 1);
}

#[sim_test::test]
async fn writes_and_the_writers_reads_go_to_the_primary() {
    let fixture = Fixture::start().await;
    let replica = Backend::named("replica").await;
    fixture.register(replica.port).await;
    fixture
        .register_with(Backend::named("primary").await.port, |instance| instance.tags = vec!["rw".to_owned()])
        .await;
    fixture.route(json!({ "primary_tag": "rw", "sticky_for": "1h", "sticky_by": "header:user" })).await;
    for (user, method, expected) in
        [("a", "GET", "replica"), ("a", "PUT", "primary"), ("a", "GET", "primary"), ("b", "GET", "replica")]
    {
        assert_eq!(fixture.send(method, "/", &[("user", user)], "").await.body(), expected);
    }
    fixture.deregister(replica.port).await;
    assert_eq!(fixture.send("GET", "/", &[("user", "b")], "").await.body(), "primary");
}

#[sim_test::test]
async fn a_gateway_restarts_from_its_snapshot_without_the_store() {
    let fixture = Fixture::start().await;
    fixture.register(Backend::named("a").await.port).await;
    fixture.route(json!({ "idempotency": "optional", "rate_limit": "2/h", "rate_scope": "cluster" })).await;
    fixture.gateway.stop(Duration::ZERO).await;

    let (gateway, address) =
        start_gateway(&fixture.cluster, &fixture.dir, Link::remote(Arc::new(Down)), |_| {});
    assert_eq!(send(address, "GET", "/", &[], "").await.body(), "a");
    assert_eq!(send(address, "POST", "/", &[("idempotency-key", "k")], "").await.status(), 503);
    assert_eq!(send(address, "GET", "/", &[], "").await.status(), 429, "the limit now counts locally");
    assert_eq!(metric(&gateway, "store_connected"), 0);
}

#[sim_test::test]
async fn a_backend_outside_allow_outbound_is_never_contacted() {
    let fixture =
        Fixture::start_with(|config| config.outbound = service_kit::Outbound::new(Default::default())).await;
    let backend = Backend::named("a").await;
    fixture.register(backend.port).await;
    fixture.route(json!({})).await;
    assert!(fixture.get("/").await.body().contains("not_allowed"));
    assert_eq!(backend.count(), 0);
}

async fn answers(fixture: &Fixture, count: usize) -> BTreeSet<String> {
    let mut bodies = BTreeSet::new();
    for _ in 0..count {
        bodies.insert(fixture.get("/").await.into_body());
    }
    bodies
}

#[sim_test::test]
async fn one_step_can_remove_a_route_and_give_its_place_to_another() {
    let fixture = Fixture::start().await;
    fixture.route(json!({ "name": "old" })).await;
    let routes = json!([{ "name": "new", "service": "web" }]);
    let apply = async |request| {
        service_kit::testing::call(fixture.api(), http::Method::POST, gateway_proxy::ROUTES_PATH, &request)
            .await
    };
    assert_eq!(apply(json!({ "routes": routes })).await.0, 409);
    assert_eq!(apply(json!({ "routes": routes, "remove": ["old", "new"] })).await.0, 400);
    let (_, answer) = apply(json!({ "routes": routes, "remove": ["old", "absent"] })).await;
    assert_eq!(
        answer["routes"],
        json!([{ "name": "new", "result": "created" }, { "name": "old", "result": "removed" }])
    );
}

#[sim_test::test]
async fn the_access_log_names_the_user_the_agent_and_the_referrer() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let fixture = Fixture::start_with(|config| {
        config.access_log = Some(gateway_proxy::AccessLogTarget::new(log.path().into()))
    })
    .await;
    let headers = [
        ("authorization", "Basic YW5uOnNlY3JldA=="),
        ("user-agent", "curl \"8\""),
        ("referer", "https://a.test/b?token=c"),
    ];
    fixture.send("GET", "/", &headers, "").await;
    let read = || std::fs::read_to_string(log.path()).unwrap();
    crate::harness::until(|| read().ends_with('\n')).await;
    let line: serde_json::Value = serde_json::from_str(&read()).unwrap();
    assert_eq!(
        [&line["user"], &line["user_agent"], &line["referrer"]],
        ["ann", "curl \"8\"", "https://a.test/b"]
    );
}

#[sim_test::test]
async fn a_request_without_a_route_is_a_failure_only_if_it_had_one() {
    let fixture = Fixture::start().await;
    let failures_after = async |host, path| {
        assert_eq!(fixture.send("GET", path, &[("host", host)], "").await.status(), 404);
        tokio::time::sleep(Duration::from_millis(10)).await;
        fixture.alarming_failures()
    };
    fixture.route(json!({ "host": "shop.test", "path": "/api" })).await;
    assert_eq!(failures_after("unknown.test", "/api").await, 0);
    assert_eq!(failures_after("shop.test", "/wp-admin").await, 0);

    fixture.route(json!({ "host": "shpo.test", "path": "/api" })).await;
    assert_eq!(failures_after("unknown.test", "/api").await, 0);
    assert_eq!(failures_after("shop.test", "/wp-admin").await, 0);
    assert_eq!(failures_after("shop.test", "/api/orders").await, 1);
}
