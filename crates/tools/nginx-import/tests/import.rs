//! What a configuration becomes. `testing/e2e` compares the routes' behaviour with nginx's.

#![allow(clippy::unwrap_used)]

use nginx_import::{Import, Options, Severity, Unreadable};
use serde_json::{Value, json};

const SITE: &str = "server {\n  listen 8080; # a comment; with {\n  server_name a.test;\n  location /app/ {\n    \
    proxy_pass http://127.0.0.1:9000/;\n    add_header X-A 'b; c';\n  }\n}\n";

fn import_files(files: &[(&str, &[u8])]) -> Result<Import, Unreadable> {
    let dir = tempfile::tempdir().unwrap();
    for (name, bytes) in files {
        std::fs::write(dir.path().join(name), bytes).unwrap();
    }
    nginx_import::import(
        &dir.path().join(files[0].0),
        &Options { config_dir: dir.path().into(), prefix: "/srv".into(), gateway: None },
    )
}

fn import_server(body: &str) -> Import {
    import_files(&[("site", format!("server {{\n{body}\n}}").as_bytes())]).unwrap()
}

fn specs(import: &Import) -> Vec<Value> {
    import.routes.iter().map(|(_, spec)| spec.clone().into()).collect()
}

fn refusals(import: &Import) -> Vec<(usize, &str)> {
    import
        .findings
        .iter()
        .filter(|it| it.severity == Severity::Refused)
        .map(|it| (it.line, it.directive.as_str()))
        .collect()
}

#[test]
fn a_file_imports_alike_however_it_was_saved() {
    let plain = import_files(&[("site", SITE.as_bytes())]).unwrap();
    assert_eq!(
        plain.flags,
        ["--listen=0.0.0.0:8080", "--allow-outbound=127.0.0.1", "--allow-paths=/srv/html"]
    );
    assert_eq!(
        (&specs(&plain)[0]["rewrite"], &specs(&plain)[0]["add_headers"]),
        (&json!("/"), &json!(["X-A: b; c"]))
    );
    let utf16 = format!("\u{feff}{SITE}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let latin1 = [b"# caf\xe9\n", SITE.as_bytes()].concat();
    for bytes in [
        SITE.replace('\n', "\r\n").into(),
        format!("\u{feff}{SITE}").into(),
        SITE.replace("  ", "\t").into(),
        utf16,
        latin1,
    ] {
        let bytes: Vec<u8> = bytes;
        assert_eq!(specs(&import_files(&[("site", &bytes)]).unwrap()), specs(&plain));
    }
}

#[test]
fn a_refusal_names_the_included_file_and_its_line() {
    let main = b"events {}\nhttp {\n include *.site;\n}";
    let import = import_files(&[
        ("main", main),
        ("a.site", b"server {\n\n sub_filter a b;\n}"),
        (".hidden.site", b"nonsense"),
    ])
    .unwrap();
    assert_eq!(refusals(&import), [(3, "sub_filter")]);
    assert!(import.findings.last().unwrap().file.ends_with("a.site"));
}

#[test]
fn a_broken_file_is_refused_with_its_line() {
    for (text, expected) in [
        ("server {\n listen 80\n}", "site:3: \"listen\" of line 2 lacks its ;"),
        ("server {\n", "site:2: the file ends before"),
        ("root 'a;\n", "the quote of line 1 is not closed"),
        ("include site;", "nested more than 32 deep"),
    ] {
        let error = import_files(&[("site", text.as_bytes())]).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn what_would_behave_differently_is_refused_by_name() {
    for (body, directive) in [
        ("autoindex on;", "autoindex"),
        ("include missing;", "include"),
        ("server_name ~^a;", "server_name"),
        ("listen 443 quic;", "listen"),
        ("add_header A $upstream_addr;", "add_header"),
        ("add_header A b; add_header Keep-Alive 1;", "add_header"),
        ("expires modified 1h;", "expires"),
        ("error_page 404 @nowhere;", "error_page"),
        ("if (-f $request_filename) { break; }", "if"),
        ("if () { }", "if"),
        ("set $args a;", "set"),
        ("allow 10.0.0.1; deny 10.0.0.0/8;", "deny"),
        ("location ~ ^/(?!a)b { }", "location"),
        ("location / { proxy_pass http://$host; }", "proxy_pass"),
        ("location / { proxy_pass http://a; proxy_set_header Upgrade h2c; }", "proxy_set_header"),
        ("location / { proxy_pass http://a; proxy_set_header Upgrade $http_upgrade; }", "proxy_set_header"),
        ("proxy_pass http://a;", "proxy_pass"),
        ("location /app { rewrite ^/app(.*)$ $1 break; proxy_pass http://a; }", "rewrite"),
        ("try_files $uri index.html;", "try_files"),
        ("auth_request /ask/me; location /ask/ { internal; proxy_pass http://a; }", "auth_request"),
        ("location / { proxy_pass http://a; proxy_pass_request_body off; }", "proxy_pass_request_body"),
        ("location / { proxy_pass http://a; proxy_set_header Content-Length ''; }", "proxy_set_header"),
    ] {
        assert_eq!(refusals(&import_server(body)), [(2, directive)], "{body}");
    }
}

#[test]
fn the_advised_forms_are_accepted() {
    for body in [
        "location /app { rewrite ^/app(/.*)$ $1 break; proxy_pass http://a; }",
        "location /app/ { rewrite ^/app(.*)$ $1 break; proxy_pass http://a; }",
        "auth_request /ask; location / { proxy_pass http://b; } \
         location /ask { internal; proxy_pass http://a; proxy_set_header Content-Length ''; }",
    ] {
        assert_eq!(refusals(&import_server(body)), [], "{body}");
    }
}

#[test]
fn a_refused_guard_closes_its_routes_and_a_refused_nicety_does_not() {
    let is_closed = |body| {
        specs(&import_server(body))
            .iter()
            .map(|spec| spec["rules"] == json!(["return 501"]))
            .collect::<Vec<_>>()
    };
    assert_eq!(is_closed("location ~ \\.php$ { fastcgi_pass a:1; } location / { }"), [true, false]);
    assert_eq!(
        is_closed("location ~ \\.php$ { if ($uri !~ ^/uploads/) { fastcgi_pass a:1; } } location / { }"),
        [true, false]
    );
    assert_eq!(is_closed("ssl_verify_client on; location /a { } location / { }"), [true, true]);
    assert_eq!(is_closed("location ~ (?<=a)b { deny all; } location / { }"), [true]);
    assert_eq!(is_closed("location / { proxy_pass http://a; proxy_cache zone; }"), [false]);
}

#[test]
fn the_first_matching_address_decides() {
    let everybody = json!(["0.0.0.0/0", "::/0"]);
    for (lines, allow, deny) in [
        (
            "deny 10.0.0.1; allow 10.0.0.0/8; deny 192.0.2.0/24; deny all;",
            json!(["10.0.0.0/8"]),
            json!(["10.0.0.1/32"]),
        ),
        ("allow 10.0.0.0/8; deny 10.0.0.1; deny 192.0.2.1;", Value::Null, json!(["192.0.2.1/32"])),
        ("deny all; allow 10.0.0.1;", Value::Null, everybody),
    ] {
        let spec = specs(&import_server(lines)).remove(0);
        assert_eq!((&spec["allow"], &spec["deny"]), (&allow, &deny), "{lines}");
    }
}
