//! Basic authentication, forward authentication with cookies, and what the cache may share.

use serde_json::json;

use crate::harness::{Backend, Fixture, header, reply};

/// `ann:secret`, and `ann:wrong`.
const RIGHT: (&str, &str) = ("authorization", "Basic YW5uOnNlY3JldA==");
const WRONG: (&str, &str) = ("authorization", "Basic YW5uOndyb25n");
const USER: &str = "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";

#[sim_test::test]
async fn a_password_is_checked_against_the_file_as_it_is_now() {
    let (fixture, backend) = (Fixture::start().await, Backend::named("app").await);
    fixture.register(backend.port).await;
    let file = fixture.file("users", &format!("\u{feff}{USER}\r\n# a comment\r\n"));
    fixture.route(json!({ "basic_auth_file": file, "basic_auth_realm": "Staff", "request_headers": "X-User: $remote_user" })).await;
    let refused = fixture.get("/").await;
    assert_eq!(
        (refused.status().as_u16(), header(refused.headers(), "www-authenticate")),
        (401, "Basic realm=\"Staff\"")
    );
    assert_eq!(fixture.send("GET", "/", &[WRONG], "").await.status(), 401);
    assert_eq!(backend.count(), 0);
    assert_eq!(fixture.send("GET", "/", &[RIGHT], "").await.status(), 200);
    assert_eq!(header(backend.last().headers(), "x-user"), "ann");

    fixture.file("users", &format!("bob:{{PLAIN}}b\r{USER}\r"));
    assert_eq!(fixture.send("GET", "/", &[RIGHT], "").await.status(), 200);
    fixture.file("users", "ann:{PLAIN}another\n");
    assert_eq!(fixture.send("GET", "/", &[RIGHT], "").await.status(), 401);
    let outside = fixture.dir.path().join("users");
    std::fs::write(&outside, USER).unwrap();
    fixture.route(json!({ "basic_auth_file": outside })).await;
    assert_ne!(fixture.send("GET", "/", &[RIGHT], "").await.status(), 200);
    fixture.route(json!({ "basic_auth_users": USER })).await;
    assert_eq!(fixture.send("GET", "/", &[RIGHT], "").await.status(), 200);
}

#[sim_test::test]
async fn forward_authentication_renews_cookies_and_redirects_to_the_login() {
    let (fixture, backend) = (Fixture::start().await, Backend::named("app").await);
    let service = Backend::start(|request| {
        let status = if request.headers().contains_key("cookie") { 200 } else { 401 };
        async move { reply(status, &[("set-cookie", "session=renewed"), ("x-user", "ann")], "") }
    })
    .await;
    fixture.register(backend.port).await;
    let address = format!("127.0.0.1:{}", service.port);
    fixture
        .route(json!({ "name": "verify", "path": "/verify", "internal": true, "backends": address }))
        .await;
    let login = "401 https://login.test/?rd=$escaped_url";
    let by_url =
        json!({ "auth_url": format!("http://{address}/"), "auth_headers": "x-user", "error_pages": login });
    let by_path = json!({
        "auth_path": "/verify", "request_headers": "X-User: $auth_x_user", "add_headers": "Set-Cookie: $auth_set_cookie", "error_pages": login,
    });
    for route in [by_url, by_path] {
        fixture.route(route).await;
        let refused = fixture.get("/a?b=c").await;
        assert_eq!(refused.status(), 302);
        assert_eq!(
            header(refused.headers(), "location"),
            "https://login.test/?rd=http%3A%2F%2Fweb.test%2Fa%3Fb%3Dc"
        );
        let passed = fixture.send("POST", "/", &[("cookie", "session=old"), ("x-user", "bob")], "body").await;
        assert_eq!(
            (passed.body().as_str(), header(passed.headers(), "set-cookie")),
            ("app", "session=renewed")
        );
        assert_eq!(
            (header(backend.last().headers(), "x-user"), &backend.last().body()[..]),
            ("ann", &b"body"[..])
        );
    }
}

#[sim_test::test]
async fn an_auth_path_is_asked_again_after_an_internal_redirect() {
    let (fixture, service) = (Fixture::start().await, Backend::named("yes").await);
    fixture.file("index.html", "home");
    let address = format!("127.0.0.1:{}", service.port);
    fixture
        .route(json!({ "name": "verify", "path": "/verify", "internal": true, "backends": address }))
        .await;
    fixture.route(json!({ "root": fixture.www(""), "auth_path": "/verify?page=$uri" })).await;
    assert_eq!(fixture.get("/").await.body(), "home");
    assert_eq!((service.count(), service.last().uri().query()), (2, Some("page=/index.html")));
}

#[sim_test::test]
async fn a_page_for_a_cookie_is_shared_only_if_it_is_public() {
    let fixture = Fixture::start().await;
    let backend = Backend::start(|request| {
        let control = if request.uri().path() == "/public" { "public, max-age=600" } else { "max-age=600" };
        std::future::ready(reply(200, &[("cache-control", control)], header(request.headers(), "cookie")))
    })
    .await;
    fixture.register(backend.port).await;
    fixture.route(json!({ "cache": true })).await;
    for (path, seen_by_bob) in [("/account", "user=bob"), ("/public", "user=ann")] {
        fixture.send("GET", path, &[("cookie", "user=ann")], "").await;
        assert_eq!(fixture.send("GET", path, &[("cookie", "user=bob")], "").await.body(), seen_by_bob);
    }
    assert_eq!(fixture.get("/account").await.body(), "");
}
