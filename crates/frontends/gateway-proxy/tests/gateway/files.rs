//! Static files and Unix sockets.

use std::os::unix::fs::symlink;

use serde_json::json;
use tokio::net::UnixListener;

use crate::harness::{Backend, Fixture, header, reply, send_for_bytes, serve_http};

#[sim_test::test]
async fn files_have_types_validators_and_ranges() {
    let fixture = Fixture::start().await;
    let large = "0123456789".repeat(100_000);
    fixture.file("site/a.css", "0123456789");
    fixture.file("site/large", &large);
    fixture.file("site/d/index.html", "index");
    fixture.route(json!({ "root": fixture.www("site") })).await;

    let whole = fixture.get("/a.css").await;
    assert_eq!((whole.body().as_str(), header(whole.headers(), "content-type")), ("0123456789", "text/css"));
    let (tag, date) = (header(whole.headers(), "etag"), header(whole.headers(), "last-modified"));
    for (headers, status, body) in [
        (&[("if-none-match", tag)][..], 304, Some("")),
        (&[("if-modified-since", date)], 304, Some("")),
        (&[("if-match", "\"other\"")], 412, None),
        (&[("range", "bytes=2-4")], 206, Some("234")),
        (&[("range", "bytes=-2")], 206, Some("89")),
        (&[("range", "bytes=10-")], 416, None),
        (&[("range", "bytes=2-4"), ("if-range", tag)], 206, Some("234")),
        (&[("range", "bytes=2-4"), ("if-range", "\"other\"")], 200, Some("0123456789")),
    ] {
        let response = fixture.send("GET", "/a.css", headers, "").await;
        assert_eq!(response.status(), status, "{headers:?}");
        assert!(body.is_none_or(|body| response.body() == body), "{headers:?}: {}", response.body());
    }
    assert!(*fixture.get("/large").await.body() == large);
    assert_eq!(fixture.send("GET", "/large", &[("range", "bytes=999995-")], "").await.body(), "56789");
    assert_eq!(header(fixture.send("HEAD", "/large", &[], "").await.headers(), "content-length"), "1000000");
    assert_eq!(fixture.get("/d/").await.body(), "index");
    assert_eq!(header(fixture.get("/d?q").await.headers(), "location"), "/d/?q");
    assert_eq!([fixture.get("/").await.status(), fixture.get("/none").await.status()], [403, 404]);
    assert_eq!(fixture.send("PUT", "/a.css", &[], "x").await.status(), 405);

    fixture.file("site/a.css", "changed");
    assert_eq!(fixture.get("/a.css").await.body(), "changed");
}

#[sim_test::test]
async fn no_file_outside_the_root_or_the_allowed_directories_is_served() {
    let fixture = Fixture::start().await;
    let (inside, beside) = (fixture.file("site/a", "a"), fixture.file("secret", "secret"));
    fixture.file("site-old/secret", "secret");
    std::fs::write(fixture.dir.path().join("secret"), "secret").unwrap();
    symlink(inside, fixture.www("site/link")).unwrap();
    symlink(beside, fixture.www("site/escape")).unwrap();
    symlink(fixture.dir.path(), fixture.www("outside")).unwrap();
    for route in [
        json!({ "root": fixture.www("site") }),
        json!({ "name": "slash", "path": "/s", "match": "prefix", "alias": fixture.www("site/") }),
        json!({ "name": "bare", "path": "/b", "match": "prefix", "alias": fixture.www("site") }),
        json!({ "name": "argument", "path": "/q", "alias": fixture.www("site/$arg_f") }),
        json!({ "name": "forbidden", "path": "/f", "alias": fixture.dir.path() }),
        json!({ "name": "linked", "path": "/l", "alias": fixture.www("outside") }),
    ] {
        fixture.route(route).await;
    }
    for path in ["/link", "/s/a", "/b/a", "/q?f=a"] {
        assert_eq!(fixture.get(path).await.body(), "a", "{path}");
    }
    for path in [
        "/escape",
        "/../secret",
        "/%2e%2e/secret",
        "/..%2fsecret",
        "/s../secret",
        "/b-old/secret",
        "/q?f=../secret",
        "/f/secret",
        "/l/secret",
        "/a%00",
    ] {
        let response = fixture.get(path).await;
        assert!(response.status().as_u16() >= 400 && response.body() != "secret", "{path}: {response:?}");
    }
}

#[sim_test::test]
async fn try_files_falls_back_to_a_page_or_a_route() {
    let (fixture, backend) = (Fixture::start().await, Backend::named("app").await);
    fixture.file("spa/index.html", "spa");
    fixture.file("robots.txt", "robots");
    fixture.register(backend.port).await;
    fixture.route(json!({ "name": "app", "match": "none", "service": "web" })).await;
    fixture.route(json!({ "root": fixture.www(""), "try_files": ["$uri", "@app"] })).await;
    fixture.route(json!({ "name": "spa", "path": "/spa", "root": fixture.www(""), "try_files": ["$uri", "/spa/index.html"] })).await;
    for (path, body) in [("/robots.txt", "robots"), ("/spa/deep/link", "spa"), ("/", "app")] {
        assert_eq!(fixture.get(path).await.body(), body, "{path}");
    }
    fixture.send("POST", "/form?a=1", &[], "posted").await;
    let seen = backend.last();
    assert_eq!(
        (seen.method().as_str(), seen.uri().to_string(), &seen.body()[..]),
        ("POST", "/form?a=1".to_owned(), &b"posted"[..])
    );
}

#[sim_test::test(real)]
async fn a_unix_socket_is_a_backend_only_in_an_allowed_directory() {
    let fixture = Fixture::start().await;
    fixture.file("index.html", "");
    for (path, is_allowed) in
        [(fixture.www("app.sock").into(), true), (fixture.dir.path().join("other.sock"), false)]
    {
        let listener = UnixListener::bind(&path).unwrap();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve_http(stream, |_| async { reply(200, &[], "socket") }));
            }
        });
        fixture.route(json!({ "backends": format!("unix:{}", path.display()) })).await;
        assert_eq!(fixture.get("/").await.body() == "socket", is_allowed);
    }
}

#[sim_test::test]
async fn a_link_may_lead_into_another_allowed_directory() {
    let (shared, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let passwords = other.path().join("passwords");
    let fixture = Fixture::start_with(|config| {
        config.web.allowed_paths.extend([shared.path().into(), passwords.clone()])
    })
    .await;
    fixture.file("site/a", "");
    for (name, target) in
        [("shared", shared.path().join("a")), ("passwords", passwords), ("beside", fixture.www("a").into())]
    {
        std::fs::write(&target, name).unwrap();
        symlink(target, fixture.www(&format!("site/{name}"))).unwrap();
    }
    for (defaults, expected) in [("nginx", [200, 404, 200]), ("althing", [200, 404, 404])] {
        fixture.route(json!({ "root": fixture.www("site"), "defaults": defaults })).await;
        for (path, status) in ["/shared", "/passwords", "/beside"].into_iter().zip(expected) {
            assert_eq!(fixture.get(path).await.status(), status, "{defaults} {path}");
        }
    }
}

#[sim_test::test]
async fn responses_without_the_whole_body_have_the_headers_of_the_compressed_one() {
    let fixture = Fixture::start().await;
    fixture.file("a.css", &"a".repeat(1_000));
    fixture.file("a.png", &"a".repeat(1_000));
    fixture.route(json!({ "root": fixture.www(""), "compress": true })).await;
    let gzip = ("accept-encoding", "gzip");
    for (path, vary) in [("/a.css", "Accept-Encoding"), ("/a.png", "")] {
        let whole = send_for_bytes(fixture.address, "GET", path, &[gzip], "").await;
        let (tag, date) = (header(whole.headers(), "etag"), header(whole.headers(), "last-modified"));
        for condition in [("if-none-match", tag), ("if-modified-since", date)] {
            let again = fixture.send("GET", path, &[gzip, condition], "").await;
            assert_eq!(
                (again.status().as_u16(), header(again.headers(), "etag"), header(again.headers(), "vary")),
                (304, tag, vary)
            );
        }
        let part = fixture.send("GET", path, &[gzip, ("range", "bytes=0-1")], "").await;
        assert_eq!((part.body().as_str(), header(part.headers(), "vary")), ("aa", vary));
    }
    assert_eq!(header(fixture.send("PUT", "/a.css", &[], "").await.headers(), "allow"), "GET, HEAD");
}
