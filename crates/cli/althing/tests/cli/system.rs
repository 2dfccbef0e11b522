//! The keyspace `system` is created by the first request that needs it, and by nothing else.

use std::process::Output;

use cluster::http::{self, Response};

use crate::process::{Server, run, text};

#[test]
fn the_first_request_of_each_service_succeeds() {
    for (target, body) in [
        (
            "POST /althing/v1/transactions",
            r#"{"operations": [{"keyspace": "default", "put": "k", "value": "v"}]}"#,
        ),
        ("GET /api/dtmsvr/newGid", ""),
        ("PUT /v1/kv/k", "v"),
        ("GET /v1/catalog/services", ""),
        ("PUT /althing/v1/routes/web", r#"{"host": "web.test", "service": "web"}"#),
    ] {
        let server = Server::start();
        assert_eq!(request(&server, target, "", body).status, 200, "{target}");
        assert!(has_system(&server, &[]), "{target}");
    }
}

#[test]
fn a_cluster_that_is_used_as_etcd_stays_as_it_is() {
    let server = Server::start();
    server.client(&["put", "k", "v"]);
    for command in ["doctor", "status", "work", "members"] {
        client(&server, &[command]);
    }
    for page in [
        "/althing/v1/transactions",
        "/althing/v1/routes",
        "/althing/v1/registry/instances",
        "/api/dtmsvr/all",
    ] {
        let answer = request(&server, &format!("GET {page}"), "althing-same-origin: 1\r\n", "");
        assert_ne!(answer.status, 200, "{page}");
    }
    for wrong in ["GET /v1/nothing", "GET /api/dtmsvr/nothing", "GET /althing/v1/resources/a/b/c"] {
        request(&server, wrong, "", "");
    }
    assert!(!has_system(&server, &[]));

    for line in ["user add root:secret", "user grant-role root root", "user add ann:secret", "auth enable"] {
        server.client(&Vec::from_iter(line.split(' ')));
    }
    assert_eq!(request(&server, "PUT /v1/kv/k", "", "v").status / 100, 4);
    server.client_failure(&["resource", "add", "pay", "http://127.0.0.1:1/", "--user", "ann:secret"]);
    assert!(!has_system(&server, &["--user", "root:secret"]));
}

fn has_system(server: &Server, login: &[&str]) -> bool {
    let listed = client(server, &[&["keyspace", "list"], login].concat());
    assert!(listed.status.success(), "{}", text(&listed.stderr));
    text(&listed.stdout).contains("system")
}

fn client(server: &Server, arguments: &[&str]) -> Output {
    run(&server.with_endpoint(arguments))
}

fn request(server: &Server, target: &str, headers: &str, body: &str) -> Response {
    let address = server.endpoint.trim_start_matches("http://");
    http::request(http::connect(address).unwrap(), target, headers, body).unwrap()
}
