//! A request is interpreted once, so that no spelling of it passes a guard.

use std::os::unix::fs::symlink;

use serde_json::json;

use crate::harness::{Backend, Fixture, header, send};

#[sim_test::test]
async fn a_rewrite_decodes_nothing_again() {
    let (fixture, backend) = (Fixture::start().await, Backend::named("app").await);
    fixture.register(backend.port).await;
    for (rules, sent, expected) in [
        (json!("rewrite ^/a/(?<name>.*) /b/$name break"), "/a/%2561dmin", "/b/%2561dmin"),
        (json!("rewrite ^/a/(?<name>.*) /b/$name break"), "/a/x%3Fy=1", "/b/x%3Fy=1"),
        (json!(["set old $uri", "rewrite ^ /b$old break"]), "/%2561dmin", "/b/%2561dmin"),
        (json!("rewrite ^ /b/$arg_f? break"), "/?f=%61dmin", "/b/%2561dmin"),
        (json!("rewrite ^/a/(.*) /b%20c/$1?d=$1 break"), "/a/%26%2561?e", "/b%20c/&%2561?d=%26%2561&e"),
        (json!("rewrite ^ /b$request_uri? break"), "/%2561?c", "/b/%2561?c"),
    ] {
        fixture.route(json!({ "rules": rules })).await;
        fixture.get(sent).await;
        assert_eq!(backend.last().uri(), expected, "{rules}");
    }
}

#[sim_test::test]
async fn a_rewritten_path_that_could_be_read_as_a_guarded_one_is_refused() {
    let (fixture, backend) = (Fixture::start().await, Backend::named("app").await);
    fixture.register(backend.port).await;
    fixture.route(json!({ "rules": "rewrite ^/go$ /$arg_to last" })).await;
    fixture.route(json!({ "name": "admin", "path": "/admin", "allow": "192.0.2.1" })).await;
    for (to, status) in [("open", 200), ("admin", 403), ("/admin", 400), ("ADMIN", 400), ("admin;x", 400)] {
        assert_eq!(fixture.get(&format!("/go?to={to}")).await.status(), status, "{to}");
    }
}

#[sim_test::test]
async fn no_odd_byte_takes_a_path_past_an_expression() {
    let (fixture, backend) = (Fixture::start().await, Backend::named("app").await);
    fixture.register(backend.port).await;
    fixture.route(json!({ "rules": "if $uri ~ ^/status$ return 403" })).await;
    fixture.route(json!({ "name": "hidden", "regex": "^/(metrics|.\\.txt)$", "rules": "return 403" })).await;
    for (path, status) in [("/metrics%0A", 400), ("/status%0A", 400), ("/%FF.txt", 403), ("/other%0A", 200)] {
        assert_eq!(fixture.get(path).await.status(), status, "{path}");
    }
}

#[sim_test::test]
async fn an_odd_host_reaches_no_other_sites_files() {
    let fixture = Fixture::start().await;
    fixture.file("sites/staff.test/a", "staff");
    fixture.file("sites/blog.test/a", "blog");
    fixture.route(json!({ "root": fixture.www("sites/$host") })).await;
    for (host, status) in
        [("Host: .\r\n", 400), ("Host: ..\r\n", 400), ("Host: :80\r\n", 400), ("Host:\r\n", 404), ("", 404)]
    {
        let answer = fixture.raw(&format!("GET /staff.test/a HTTP/1.0\r\n{host}\r\n")).await;
        assert!(answer.starts_with(&format!("HTTP/1.0 {status}")), "{host}: {answer}");
    }
    fixture.route(json!({ "host": ["blog.test", "a.test", "*"], "root": fixture.www("sites/$host") })).await;
    assert!(fixture.raw("GET /a HTTP/1.0\r\n\r\n").await.ends_with("blog"));
    fixture.route(json!({ "name": "nameless", "host": "(none)", "match": "prefix", "rules": "return 200 nameless" })).await;
    assert!(fixture.raw("GET /a HTTP/1.0\r\n\r\n").await.ends_with("nameless"));
}

#[sim_test::test]
async fn a_route_can_be_bound_to_one_address_family() {
    let fixture = Fixture::start().await;
    for (family, status) in [("ipv4", 200), ("ipv6", 404)] {
        let listener = format!("{}/{family}", fixture.address.port());
        fixture.route(json!({ "listeners": listener, "match": "prefix", "rules": "return 200" })).await;
        assert_eq!(fixture.get("/").await.status(), status);
    }
}

#[sim_test::test]
async fn with_its_defaults_a_route_reads_a_request_as_nginx_does() {
    let (fixture, backend) = (Fixture::start().await, Backend::named("app").await);
    fixture.register(backend.port).await;
    let rules = ["if $http_api_key != secret return 403", "if $cookie_banned = 1 return 403"];
    let route = json!({ "defaults": "nginx", "drop_underscores": false, "rules": rules, "request_headers": "X-Id: $request_id" });
    fixture.route(route).await;
    let key = ("api_key", "secret");
    for (method, path, headers, status) in [
        ("GET", "/", &[][..], 403),
        ("GET", "/", &[key, ("cookie", "a=1, BANNED=1")], 403),
        ("GET", "/", &[key, ("api-key", "other")], 400),
        ("GET", "/", &[key, ("authorization", "a"), ("authorization", "b")], 400),
        ("GET", "/a%00", &[key], 400),
        ("GET", "/a%zz", &[key], 400),
        ("TRACE", "/", &[key], 405),
        ("GET", "/", &[key, ("x.user", "bob"), ("x-request-id", "chosen")], 200),
    ] {
        assert_eq!(fixture.send(method, path, headers, "").await.status(), status, "{path} {headers:?}");
    }
    let seen = backend.last();
    assert_eq!(
        (backend.count(), header(seen.headers(), "x.user"), header(seen.headers(), "x-id").len()),
        (1, "", 32)
    );
}

#[sim_test::test]
async fn a_trusted_proxy_names_the_client_for_rules_and_address_lists() {
    let fixture = Fixture::start().await;
    fixture.file("index.html", "");
    for (proxies, client, status) in
        [("127.0.0.1", "192.0.2.1", 200), ("127.0.0.1", "192.0.2.2", 403), ("10.0.0.0/8", "192.0.2.1", 403)]
    {
        fixture
            .route(json!({ "root": fixture.www(""), "real_ip_from": proxies, "allow": "192.0.2.1" }))
            .await;
        assert_eq!(send(fixture.address, "GET", "/", &[("x-real-ip", client)], "").await.status(), status);
    }
}

#[sim_test::test]
async fn a_rule_can_test_for_a_file() {
    let fixture = Fixture::start().await;
    fixture.file("site/d/a", "");
    let (down, here) = (fixture.www("down"), fixture.www("site$uri"));
    let rules = [
        format!("if -f {down} return 503"),
        format!("if -d {here} return 204"),
        format!("if !-e {here} return 410"),
        "return 200".to_owned(),
    ];
    fixture.route(json!({ "match": "prefix", "rules": rules })).await;
    for (path, status) in [("/d", 204), ("/d/a", 200), ("/d/b", 410)] {
        assert_eq!(fixture.get(path).await.status(), status, "{path}");
    }
    let outside = fixture.dir.path().join("outside");
    std::fs::write(&outside, "").unwrap();
    symlink(&outside, down).unwrap();
    assert_eq!(fixture.get("/d/a").await.status(), 503);
    fixture
        .route(json!({ "match": "prefix", "rules": format!("if -f {} return 200", outside.display()) }))
        .await;
    assert_eq!(fixture.get("/").await.status(), 500);
}

#[sim_test::test]
async fn only_a_template_chooses_the_host_of_a_redirect() {
    let fixture = Fixture::start().await;
    fixture.route(json!({ "path": "/docs", "match": "prefix", "redirect": "https://docs.test$rest" })).await;
    fixture
        .route(
            json!({ "name": "cdn", "path": "/cdn", "match": "prefix", "rules": "return 302 //cdn.test/a" }),
        )
        .await;
    fixture
        .route(json!({ "name": "go", "path": "/go", "match": "prefix", "rules": "return 302 /$arg_to" }))
        .await;
    for (path, location) in [
        ("/docs@evil.test", "https://docs.test/@evil.test"),
        ("/docs.evil.test", "https://docs.test/.evil.test"),
        ("/docs/a?b", "https://docs.test/a?b"),
        ("/docs", "https://docs.test"),
        ("/cdn", "//cdn.test/a"),
        ("/go?to=/evil.test", "/evil.test"),
    ] {
        assert_eq!(header(fixture.get(path).await.headers(), "location"), location);
    }
}

#[sim_test::test]
async fn no_spelling_of_a_header_that_the_gateway_vouches_for_reaches_a_backend() {
    let (fixture, backend, service) =
        (Fixture::start().await, Backend::named("app").await, Backend::named("yes").await);
    fixture.register(backend.port).await;
    fixture
        .route(json!({ "auth_url": format!("http://127.0.0.1:{}/", service.port), "auth_headers": "x-user" }))
        .await;
    let forged = ["x.user", "x_user", "x.forwarded.for", "x~real~ip"].map(|name| (name, "forged"));
    fixture.send("GET", "/", &forged, "").await;
    assert!(backend.last().headers().values().all(|value| value != "forged"));
}

#[sim_test::test]
async fn a_header_that_a_route_sets_or_removes_is_removed_in_every_spelling() {
    let (fixture, backend) = (Fixture::start().await, Backend::named("app").await);
    fixture.register(backend.port).await;
    fixture.route(json!({ "request_headers": ["X-Tenant: acme", "X_Admin:"] })).await;
    let forged = ["x-tenant", "x_tenant", "x.tenant", "x-admin", "x_admin"].map(|name| (name, "forged"));
    let others = [("x_tenants", "kept"), ("x1tenant", "kept")];

    fixture.send("GET", "/", &[&forged[..], &others].concat(), "").await;

    let request = backend.last();
    assert!(request.headers().values().all(|value| value != "forged"));
    assert_eq!(header(request.headers(), "x-tenant"), "acme");
    for (name, value) in others {
        assert_eq!(header(request.headers(), name), value);
    }
}
