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
        &Options { config_dir: dir.path().into(), prefix: "/srv".into(), gateway: None, source: None },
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
        ["--listen=0.0.0.0:8080/ipv4", "--allow-outbound=127.0.0.1", "--allow-paths=/srv/html"]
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
        ("if (-x $request_filename) { break; }", "if"),
        ("if (-f $uri) { break; }", "if"),
        ("set_real_ip_from proxy.test;", "set_real_ip_from"),
        ("set_real_ip_from 10.0.0.1; real_ip_header proxy_protocol;", "real_ip_header"),
        ("location ~ ^/a/(.*) { if ($args ~ b) { return 403; } alias /c/$1; }", "if"),
        ("return 302 //cdn.test/a;", "return"),
        ("rewrite ^ /a$is_args$args;", "rewrite"),
        ("location / { set $raw $request_uri; proxy_pass http://a/b$raw; }", "proxy_pass"),
        ("if () { }", "if"),
        ("set $args a;", "set"),
        ("allow 10.0.0.1; deny 10.0.0.0/8;", "deny"),
        ("location ~ ^/(?!a)b { }", "location"),
        ("location / { proxy_pass http://$host; }", "proxy_pass"),
        ("location / { proxy_pass http://a; proxy_set_header Upgrade h2c; }", "proxy_set_header"),
        ("location / { proxy_pass http://a; proxy_set_header Upgrade $http_upgrade; }", "proxy_set_header"),
        ("proxy_pass http://a;", "proxy_pass"),
        ("location /app { rewrite ^/app(.*)$ $1 last; proxy_pass http://a; }", "rewrite"),
        ("location /app { rewrite ^/app/(.*)$ $1 break; proxy_pass http://a; }", "rewrite"),
        ("location / { proxy_pass http://a; proxy_cache a; proxy_cache_valid 1h; }", "proxy_cache"),
        ("location / { uwsgi_pass a:1; uwsgi_param A b; }", "uwsgi_pass"),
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
        "location /app { rewrite ^/app(.*)$ $1 break; proxy_pass http://a; }",
        "proxy_cache_bypass $http_upgrade; proxy_no_cache $cookie_a; uwsgi_param A $b; ssi_types a; limit_req_status 429;",
        "server_name app.*; ssl_early_data on; add_header A $ssl_early_data$upstream_cache_status;",
        "absolute_redirect off; return 302 //cdn.test/a;",
        "set $a $host; add_header A $a; location /b/ { set $b $a; add_header B $b; proxy_pass http://a; }",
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

fn import_http(body: &str) -> Import {
    import_files(&[("main", format!("events {{}} http {{\n{body}\n}}").as_bytes())]).unwrap()
}

/// The values of some fields of each route.
fn columns(import: &Import, fields: &[&str]) -> Value {
    specs(import)
        .iter()
        .map(|spec| fields.iter().map(|field| spec[field].clone()).collect::<Value>())
        .collect()
}

#[test]
fn each_server_keeps_its_address_families() {
    let import = import_http(
        "server { listen 80; server_name a; } server { listen 80; listen [::]:80; server_name b; } \
         server { listen [::]:81; } server { listen [::]:82 ipv6only=off; } server { listen 127.0.0.1:83; }",
    );
    assert_eq!(
        import.flags[..4],
        ["--listen=0.0.0.0:80", "--listen=[::]:81/ipv6", "--listen=0.0.0.0:82", "--listen=127.0.0.1:83"]
    );
    let expected = json!([
        [["a", "*"], ["80/ipv4"]],
        [["b"], ["80/ipv4"]],
        [["b", "*"], ["80/ipv6"]],
        [["*"], ["81/ipv6"]],
        [["*"], ["82"]],
        [["*"], ["83"]],
    ]);
    assert_eq!(columns(&import, &["host", "listeners"]), expected);
}

#[test]
fn one_servers_ipv6only_holds_for_all_servers_of_its_socket() {
    let import =
        import_http("server { listen [::]:80 ipv6only=off; } server { listen [::]:80; server_name b; }");
    assert_eq!(columns(&import, &["host", "listeners"]), json!([[["*"], ["80"]], [["b"], ["80"]]]));
}

#[test]
fn requests_without_a_host_go_to_the_server_with_the_empty_name() {
    for nameless in ["server_name \"\";", ""] {
        let import = import_http(&format!("server {{ server_name a; }} server {{ {nameless} }}"));
        assert_eq!(columns(&import, &["host"]), json!([[["a", "*"]], [["(none)"]]]));
    }
}

#[test]
fn whatever_would_inherit_refused_requests_is_closed() {
    let is_closed = |spec: &Value| spec["rules"] == json!(["return 501"]);
    for body in [
        "server { listen 80; } server { listen 10.0.0.5:80; deny all; }",
        "server { listen 80; } server { listen 80 spdy; server_name b; deny all; }",
        "server { listen 80 proxy_protocol; deny 192.0.2.1; }",
        "server { location /a { location ~ (?<=x)y { deny all; } } location ~ y { } }",
    ] {
        let routes = specs(&import_http(body));
        assert!(!routes.is_empty() && routes.iter().all(is_closed), "{body}");
    }
    let closing = json!([
        r#"set is_refused_name """#,
        "if $host ~ (?i)^admin set is_refused_name 1",
        r#"if $host ~ ^(?:admin)$ set is_refused_name """#,
        r#"if $is_refused_name = 1 return 501 "this site was not imported""#,
    ]);
    let whole =
        specs(&import_http("server { server_name admin; } server { server_name ~^admin; deny all; }"));
    assert_eq!(
        (&whole[0]["match"], &whole[0]["rules"], is_closed(&whole[1])),
        (&json!("first"), &closing, false)
    );
    let alone = import_server("server_name ~^admin; deny all;");
    assert_eq!(columns(&alone, &["host", "match"]), json!([[["*"], "first"]]));
}

#[test]
fn sites_that_are_imported_one_at_a_time_get_different_names() {
    let hosts = [
        "a.test",
        "*.a.test",
        "a-b.test",
        "a_b.test",
        &format!("{}.a.test", "a".repeat(40)),
        &format!("{}.b.test", "a".repeat(40)),
    ];
    let name = |host| specs(&import_server(&format!("server_name {host};")))[0]["name"].to_string();
    assert_eq!(std::collections::BTreeSet::from(hosts.map(name)).len(), hosts.len());
    assert_eq!(name("a.test"), "\"a.test-80-root\"");
}

#[test]
fn a_single_site_inherits_the_guards_of_the_http_block_that_includes_it() {
    let site = ("a.site", &b"server { server_name a; }"[..]);
    let main = b"events {} http { deny 192.0.2.1; proxy_cache_path /x; include *.site; server { server_name b; autoindex on; } }";
    let import = import_files(&[site, ("nginx.conf", main)]).unwrap();
    assert_eq!(
        (columns(&import, &["host", "deny"]), import.findings.len()),
        (json!([[["a"], ["192.0.2.1/32"]]]), 0)
    );
    assert!(import_files(&[site]).unwrap().findings[0].reason.contains("lack what its http block sets"));
}

#[test]
fn users_who_would_be_locked_out_are_named_and_the_login_holds() {
    let site = ("site", &b"server {\nauth_basic a; auth_basic_user_file users; }"[..]);
    for (line, is_refused) in
        [("bob:abJnggxhB/yWI", true), ("bob:$y$j9T$a$b:Bob\r", true), ("bob:!", false), ("#bob:$y$a", false)]
    {
        let import = import_files(&[site, ("users", format!("ann:$apr1$a$b\n{line}\n").as_bytes())]).unwrap();
        assert_eq!(refusals(&import).len(), usize::from(is_refused), "{line}");
        assert!(specs(&import)[0]["basic_auth_file"].is_string());
    }
}

#[test]
fn a_map_of_the_path_is_refused_after_try_files_changes_it() {
    for (entries, is_refused) in [("$uri $uri.html =404", true), ("$uri $uri/ /index.html", false)] {
        let import = import_http(&format!(
            "map $uri $control {{ ~html$ no-store; }} server {{ location / {{ try_files {entries}; add_header Cache-Control $control; }} }}"
        ));
        assert_eq!(refusals(&import).len(), usize::from(is_refused), "{entries}");
    }
}

#[test]
fn trusted_proxies_and_tests_of_files_are_translated() {
    let import = import_server(
        "root /www/; set_real_ip_from 10.0.0.0/8; real_ip_header X-Forwarded-For; real_ip_recursive on; \
         if (-f /run/down) { return 503; } if (!-e $request_filename) { return 410; } if (-d $document_root/old) { return 403; }",
    );
    let first = &specs(&import)[0];
    assert_eq!(
        first["rules"],
        json!(["if -f /run/down return 503", "if !-e /www${uri} return 410", "if -d /www/old return 403"])
    );
    let real_ip = json!([["10.0.0.0/8"], "X-Forwarded-For", true]);
    assert_eq!(
        columns(&import, &["real_ip_from", "real_ip_header", "real_ip_recursive"]),
        json!([real_ip, real_ip])
    );
    assert_eq!(import.flags[1], "--allow-paths=/run/down,/www");
}

#[test]
fn an_ipv6_range_denies_the_ipv4_clients_of_a_dual_stack_socket() {
    for (lines, deny) in [
        ("deny ::ffff:127.0.0.0/104;", json!(["::ffff:127.0.0.0/104", "127.0.0.0/8"])),
        ("deny ::/0;", json!(["::/0", "0.0.0.0/0"])),
        ("deny ::/0; deny 10.0.0.0/8;", json!(["::/0", "10.0.0.0/8"])),
        ("deny 2001:db8::/32;", json!(["2001:db8::/32"])),
    ] {
        assert_eq!(
            specs(&import_server(&format!("listen [::]:80 ipv6only=off; {lines}")))[0]["deny"],
            deny,
            "{lines}"
        );
    }
}

#[test]
fn a_single_site_is_refused_if_another_has_other_addresses_on_its_port() {
    for (own, is_refused) in [("127.0.0.1:80", true), ("127.0.0.1:81", false), ("80", false)] {
        let site = format!("server {{ listen {own}; server_name admin; }}");
        let main = b"events {} http { include a.site; server { listen 80; server_name public; } }";
        let import = import_files(&[("a.site", site.as_bytes()), ("nginx.conf", main)]).unwrap();
        assert_eq!(refusals(&import).len(), usize::from(is_refused), "{own}");
        assert_eq!(specs(&import)[0]["rules"] == json!(["return 501"]), is_refused);
    }
}

#[test]
fn a_single_site_is_refused_for_the_cache_or_limit_that_it_inherits() {
    for inherited in ["proxy_cache", "limit_req"] {
        let main = format!("events {{}} http {{ {inherited} a; include a.site; }}");
        let files = [("a.site", &b"server { proxy_cache_valid 1h; }"[..]), ("nginx.conf", main.as_bytes())];
        assert_eq!(refusals(&import_files(&files).unwrap()), [(1, inherited)]);
    }
}

#[test]
fn a_failed_backend_is_left_out_for_as_long_as_in_nginx() {
    for (option, expected) in [("", "10s"), ("fail_timeout=3s", "3s")] {
        let import = import_http(&format!(
            "upstream app {{ server a:1 {option}; server b:1 {option}; }} server {{ location / {{ proxy_pass http://app; }} }}"
        ));
        assert_eq!(specs(&import)[0]["eject_for"], expected);
    }
}

#[test]
fn a_map_of_the_status_becomes_headers_for_some_statuses() {
    let import = import_http(
        "map $status $a { 204 ''; ~^4 b; 404 c; default d; } \
         server { location / { proxy_pass http://a; add_header A $a; add_header B $a always; } }",
    );
    let expected = [
        "200-201,206,301-304,307-308 A: d",
        "400-403,405-499 B: b",
        "404 B: c",
        "100-203,205-399,500-999 B: d",
    ];
    assert_eq!(specs(&import)[0]["add_headers_by_status"], json!(expected));
    for body in [
        "map $status $a { 206 b; } server { add_header A $a; }",
        "map $status $a { } server { add_header A x$a; }",
    ] {
        assert_eq!(refusals(&import_http(body)), [(2, "add_header")], "{body}");
    }
}

#[test]
fn a_map_of_constants_chooses_among_routes_that_all_have_the_locations_guards() {
    let site = |map: &str, rules: &str| {
        import_http(&format!(
            "map $http_accept $to {{ {map} }} server {{ location / {{ deny 192.0.2.1; {rules} proxy_pass http://$to; }} }}"
        ))
    };
    let import = site("default ui:1; ~json api:2; text/xml api:2;", "");
    let expected = json!([[["api:2"], ["192.0.2.1/32"], "none"], [["ui:1"], ["192.0.2.1/32"], null]]);
    assert_eq!(columns(&import, &["backends", "deny", "match"]), expected);
    for (map, rules) in
        [("a ui:1;", ""), ("default $host;", ""), ("default ui:1; a api:2;", "rewrite ^ /a break;")]
    {
        assert_eq!(refusals(&site(map, rules)), [(2, "proxy_pass")], "{map} {rules}");
    }
}

#[test]
fn a_certificate_of_certbot_gets_a_note() {
    for (directory, has_note) in [("/etc/letsencrypt/live/a", true), ("/etc/ssl", false)] {
        let import = import_server(&format!(
            "listen 443 ssl; ssl_certificate {directory}/a.pem; ssl_certificate_key {directory}/key.pem;"
        ));
        assert_eq!(import.findings.iter().any(|it| it.reason.contains("Certbot")), has_note);
    }
}
