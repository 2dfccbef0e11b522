//! Regular expressions, rules, error pages, and rewriting what backends answer.

use serde_json::json;

use crate::harness::{Backend, Fixture, dead_port, header, reply};

#[sim_test::test]
async fn exact_paths_win_over_final_prefixes_expressions_and_prefixes() {
    let fixture = Fixture::start().await;
    for (name, mut route) in [
        ("root", json!({})),
        ("prefix", json!({ "path": "/doc", "match": "prefix" })),
        ("final", json!({ "path": "/img/", "match": "final-prefix" })),
        ("exact", json!({ "path": "/img/logo.png", "match": "exact" })),
        ("early", json!({ "regex": "(?i)\\.png$", "order": 1 })),
        ("late", json!({ "regex": "^/docs/.*\\.", "order": 2 })),
    ] {
        (route["name"], route["rules"]) = (name.into(), format!("return 200 {name}").into());
        route.as_object_mut().unwrap().entry("match").or_insert("segments".into());
        fixture.route(route).await;
    }
    for (path, name) in [
        ("/x", "root"),
        ("/docs", "prefix"),
        ("/img/a.png", "final"),
        ("/img/logo.png", "exact"),
        ("/docs/a.PNG", "early"),
        ("/docs/a.txt", "late"),
    ] {
        assert_eq!(fixture.get(path).await.body(), name, "{path}");
    }
}

#[sim_test::test]
async fn each_of_many_paths_of_one_length_finds_its_own_route() {
    let fixture = Fixture::start().await;
    let paths = ["/cc", "/Bb", "/aa", "/bb", "/_b", "/Zz", "/b", "/"];
    for (number, path) in paths.iter().enumerate() {
        for kind in ["prefix", "exact"] {
            let (name, rule) = (format!("{kind}{number}"), format!("return 200 {kind}{path}"));
            fixture.route(json!({ "name": name, "path": path, "match": kind, "rules": rule })).await;
        }
    }
    for path in paths {
        assert_eq!(*fixture.get(path).await.body(), format!("exact{path}"));
        assert_eq!(*fixture.get(&format!("{path}x")).await.body(), format!("prefix{path}"));
    }
    fixture.route(json!({ "name": "staff", "path": "/dd", "allow": "192.0.2.1" })).await;
    assert_eq!([fixture.get("/dd").await.status(), fixture.get("/DD").await.status()], [403, 400]);
}

#[sim_test::test]
async fn rules_rewrite_redirect_and_answer() {
    let (fixture, backend) = (Fixture::start().await, Backend::named("app").await);
    fixture.register(backend.port).await;
    let rules = [
        "if $http_user_agent ~ bot return 403",
        "rewrite (?s)^/old/(.*) /new/$1 permanent",
        "rewrite ^/user/(?<id>\\d+)$ /profile?id=$id break",
        "rewrite ^/loop /loop last",
    ];
    fixture.route(json!({ "rules": rules })).await;
    assert_eq!(fixture.send("GET", "/", &[("user-agent", "a bot")], "").await.status(), 403);
    assert_eq!(
        header(fixture.get("/old/a%20b%0d%0aX:?q=1").await.headers(), "location"),
        "/new/a%20b%0D%0AX:?q=1"
    );
    fixture.get("/user/7?tab=2").await;
    assert_eq!(backend.last().uri(), "/profile?id=7&tab=2");
    assert_eq!(fixture.get("/loop").await.status(), 500);
}

#[sim_test::test]
async fn a_rewritten_path_passes_the_access_rules_of_its_new_route() {
    let (fixture, backend) = (Fixture::start().await, Backend::named("app").await);
    fixture.register(backend.port).await;
    fixture.route(json!({ "rules": "rewrite ^/go(/.*) $1 last" })).await;
    fixture.route(json!({ "name": "admin", "path": "/admin", "allow": "192.0.2.1" })).await;
    assert_eq!([fixture.get("/go/admin").await.status(), fixture.get("/go/open").await.status()], [403, 200]);
}

#[sim_test::test]
async fn error_pages_replace_the_gateways_errors_and_if_asked_the_backends() {
    let fixture = Fixture::start().await;
    let (backend, (_socket, dead)) =
        (Backend::start(|_| async { reply(503, &[], "raw") }).await, dead_port());
    fixture.file("errors/down.html", "sorry");
    fixture
        .route(json!({ "name": "errors", "path": "/errors", "root": fixture.www(""), "internal": true }))
        .await;
    for (port, intercepts, status, body) in
        [(dead, false, 502, "sorry"), (backend.port, false, 503, "raw"), (backend.port, true, 503, "sorry")]
    {
        let backends = format!("127.0.0.1:{port}");
        fixture.route(json!({ "backends": backends, "error_pages": "502,503 /errors/down.html", "intercept_errors": intercepts })).await;
        let response = fixture.send("POST", "/", &[], "body").await;
        assert_eq!((response.status().as_u16(), response.body().as_str()), (status, body));
        assert!(!response.headers().contains_key("last-modified"));
    }
    assert_eq!(fixture.get("/errors/down.html").await.status(), 404);
}

#[sim_test::test]
async fn locations_and_cookies_of_a_backend_are_rewritten() {
    let fixture = Fixture::start().await;
    let headers =
        [("location", "http://app:8000/login?next=/"), ("set-cookie", "s=1; Path=/; Domain=.app; HttpOnly")];
    fixture.register(Backend::start(move |_| async move { reply(302, &headers, "") }).await.port).await;
    let route = json!({
        "path": "/shop", "rewrite": "/", "location_rewrites": "http://app:8000/ /shop/", "cookie_paths": "/ /shop/", "cookie_domains": "app $host",
    });
    fixture.route(route).await;
    let response = fixture.get("/shop/cart").await;
    assert_eq!(header(response.headers(), "location"), "/shop/login?next=/");
    assert_eq!(header(response.headers(), "set-cookie"), "s=1; Path=/shop/; Domain=.web.test; HttpOnly");
}

#[sim_test::test]
async fn a_backend_can_have_an_internal_file_sent() {
    let fixture = Fixture::start().await;
    let headers = [
        ("x-accel-redirect", "/private/report.txt"),
        ("content-disposition", "attachment"),
        ("set-cookie", "s=1; Path=/"),
    ];
    fixture.register(Backend::start(move |_| async move { reply(200, &headers, "") }).await.port).await;
    fixture.file("private/report.txt", "report");
    fixture
        .route(json!({ "name": "private", "path": "/private", "root": fixture.www(""), "internal": true }))
        .await;
    fixture.route(json!({ "accel_redirect": true, "cookie_paths": "/ /shop/" })).await;
    let response = fixture.get("/download").await;
    assert_eq!(header(response.headers(), "set-cookie"), "s=1; Path=/shop/");
    assert_eq!(
        (response.body().as_str(), header(response.headers(), "content-disposition")),
        ("report", "attachment")
    );
    assert_eq!(fixture.get("/private/report.txt").await.status(), 404);
}

#[sim_test::test]
async fn a_fixed_answer_obeys_preconditions() {
    let fixture = Fixture::start().await;
    fixture.route(json!({ "match": "prefix", "rules": "return 200 ok" })).await;
    for (condition, status) in
        [(("if-none-match", "*"), 304), (("if-none-match", "\"a\""), 200), (("if-match", "\"a\""), 412)]
    {
        assert_eq!(fixture.send("GET", "/", &[condition], "").await.status(), status);
    }
}

#[sim_test::test]
async fn the_status_444_closes_the_connection_without_a_response() {
    let fixture = Fixture::start().await;
    fixture.route(json!({ "match": "prefix", "rules": "return 444" })).await;
    for method in ["GET", "HEAD"] {
        assert_eq!(fixture.raw(&format!("{method} / HTTP/1.1\r\nhost: web.test\r\n\r\n")).await, "");
    }
}

#[sim_test::test]
async fn a_rewrite_that_loses_the_first_slash_reaches_no_backend() {
    let (fixture, backend) = (Fixture::start().await, Backend::named("app").await);
    fixture.register(backend.port).await;
    fixture.route(json!({ "path": "/app", "match": "prefix", "service": "web", "rules": "rewrite ^/app(.*) $1 break" })).await;
    assert_eq!(
        [fixture.get("/app/open").await.status(), fixture.get("/appadmin").await.status()],
        [200, 404]
    );
    assert_eq!(backend.count(), 1);
}
