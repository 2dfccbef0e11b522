//! `althing saga`, calls to registered services, and the room that sagas and the registry have in `system`.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::process::{Server, run, text, wait_for};

#[test]
fn a_saga_waits_for_an_instance_of_its_service_and_can_be_retried_skipped_or_stopped() {
    let server = start();
    for gid in ["retried", "skipped", "stopped"] {
        assert_eq!(submit(&server, gid, ""), "200");
        let show = || server.client(&["saga", "show", gid, "--json"]);
        wait_for("a failed call", || show().contains("no healthy instance").then_some(()));
    }
    server.client(&["saga", "stop", "stopped"]);
    assert!(
        server.client_failure(&["saga", "skip", "skipped", "01", "compensate"]).contains("does not wait")
    );
    let shown = server.client(&["saga", "skip", "skipped", "01", "action", "--json"]);
    assert_eq!(serde_json::from_str::<Value>(&shown).unwrap()["branches"][1]["skipped"], true);
    let open = server.client(&["saga", "list"]);
    assert!(open.contains("retried") && !open.contains("stopped"), "{open}");

    assert_eq!(register(&server), "200");
    server.client(&["saga", "retry", "retried"]);
    wait_for("its end", || {
        server.client(&["saga", "list", "--status", "succeed"]).contains("retried").then_some(())
    });
    assert!(server.client_failure(&["saga", "retry", "retried"]).contains("has finished"));
}

#[test]
fn sagas_that_fill_their_share_can_be_stopped_and_leave_room_for_the_registry() {
    let server = start();
    let payload = "x".repeat(100_000);
    let mut gids = (0..).map(|number: u32| number.to_string());
    let mut accepted = 0;
    wait_for("a full share", || {
        while submit(&server, &gids.next().unwrap(), &payload) == "200" {
            accepted += 1;
        }
        text(&run(&server.with_endpoint(&["doctor", "--json"])).stdout)
            .contains("for sagas is full")
            .then_some(())
    });
    // The share holds 14, and the quota 21. The first come before the member has counted the new keyspace's rows.
    assert!(accepted <= 18, "{accepted}");
    assert_eq!(submit(&server, "more", ""), "507");
    server.client(&["saga", "stop", "0"]);
    wait_for("a registration", || (register(&server) == "200").then_some(()));
}

#[test]
fn a_catalog_that_fills_its_memory_refuses_new_instances_and_keeps_its_checks() {
    let server = Server::start_with(&["--memory-limit=384MiB"]);
    let checks = vec![json!({ "TTL": "1h", "Notes": "x".repeat(1000) }); 64];
    let register = |id: u32| {
        let instance = json!({ "ID": id.to_string(), "Name": "web", "Checks": checks });
        status(&server, "PUT /v1/agent/service/register", &instance)
    };
    wait_for("a first registration", || (register(0) == "200").then_some(()));
    // About 500 fit.
    let refused = (1..2_000).find(|id| register(*id) == "507");
    assert!(refused > Some(100), "{refused:?}");
    assert_eq!(status(&server, "PUT /v1/agent/check/pass/service:0:1", &Value::Null), "200");
    assert_eq!(status(&server, "PUT /v1/agent/service/deregister/0", &Value::Null), "200");
}

fn start() -> Server {
    let server = Server::start_with(&["--allow-outbound=127.0.0.1"]);
    server.client(&["upgrade", "finalize"]);
    server.client(&["keyspace", "create", "system", "--quota", "2MiB"]);
    server
}

/// The member's own client port stands in for the service.
fn register(server: &Server) -> String {
    let port: u16 = server.endpoint.rsplit(':').next().unwrap().parse().unwrap();
    status(
        server,
        "PUT /v1/agent/service/register",
        &json!({ "Name": "bank", "Address": "127.0.0.1", "Port": port }),
    )
}

fn submit(server: &Server, gid: &str, payload: &str) -> String {
    let steps = [json!({ "action": "service://bank/version", "data": payload })];
    let saga = json!({ "gid": gid, "trans_type": "saga", "steps": steps, "retry_interval": 600, "request_timeout": 60 });
    status(server, "POST /api/dtmsvr/submit", &saga)
}

fn status(server: &Server, request: &str, body: &Value) -> String {
    let (mut stream, body) = (TcpStream::connect(&server.endpoint).unwrap(), body.to_string());
    write!(
        stream,
        "{request} HTTP/1.1\r\nHost: {}\r\nContent-Length: {}\r\n\r\n{body}",
        server.endpoint,
        body.len()
    )
    .unwrap();
    let mut start = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut start).unwrap();
    text(&start[9..])
}
