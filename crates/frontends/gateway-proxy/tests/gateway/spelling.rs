//! Heads as they are written: the case of names, and backends that answer sloppily.

use serde_json::json;
use tokio::io::AsyncWriteExt;

use crate::harness::{Fixture, listen, read_head};

#[sim_test::test]
async fn only_a_route_with_the_defaults_of_nginx_keeps_the_case_of_names() {
    let fixture =
        start("HTTP/1.1 200 OK\r\nX-SessionID: 1\r\nx-a: 1\r\nX-A: 2\r\nCache-Control: max-age=999").await;
    let lines = [
        "SOAPAction: a",
        "X-Real-IP: b",
        "Host: web.test",
        "X-SessionID: 1",
        "x-a: 1",
        "X-A: 2",
        "X-XSS-Protection: 0",
        "Date: ",
    ];
    // The last answer comes from the cache.
    for defaults in ["nginx", "althing", "nginx"] {
        let answer = fixture.raw(&request(defaults)).await;
        for line in lines {
            let expected = if defaults == "nginx" { line.to_owned() } else { line.to_lowercase() };
            assert!(answer.contains(&format!("\n{expected}")), "{expected} is not in {answer}");
        }
    }
}

#[sim_test::test]
async fn pipelined_requests_each_get_the_case_of_their_route_and_their_bodies_stay_as_they_are() {
    let fixture = start("HTTP/1.1 200 OK\r\nX-SessionID: 1").await;
    let kept_open = |path| request(path).replace("Connection: close\r\n", "");
    let requests = [kept_open("nginx"), kept_open("althing"), kept_open("nginx"), request("althing")];
    let answer = fixture.raw(&requests.concat()).await;
    let responses = Vec::from_iter(answer.split("HTTP/1.1 200 OK").skip(1));
    assert_eq!(responses.len(), requests.len(), "{answer}");
    // A body is the head that the backend has received.
    let expected = [["\nX-SessionID: 1", "\nHost: web"], ["\nx-sessionid: 1", "\nhost: web"]];
    for (response, lines) in responses.iter().zip(expected.iter().cycle()) {
        assert!(lines.iter().all(|line| response.contains(line)), "{lines:?} are not in {response}");
    }
}

#[sim_test::test]
async fn only_a_route_with_the_defaults_of_nginx_takes_a_sloppy_response() {
    let fixture = start("HTTP/1.1  200 OK\r\nBare\r\nA[0]: 1\r\nSet-Cookie: a=\x01b").await;
    for (defaults, expected) in
        [("nginx", "Set-Cookie: a= b"), ("nginx", "Bare:"), ("althing", "HTTP/1.1 502")]
    {
        let answer = fixture.raw(&request(defaults)).await;
        assert!(answer.contains(expected), "{answer}");
    }
}

/// Both kinds of route lead to one backend. It keeps its connections, and answers with `head` and the request's head.
async fn start(head: &'static str) -> Fixture {
    let fixture = Fixture::start().await;
    let port = listen(move |mut stream| async move {
        while let Some(request) = Some(read_head(&mut stream).await).filter(|it| !it.is_empty()) {
            let response = format!("{head}\r\nContent-Length: {}\r\n\r\n{request}", request.len());
            stream.write_all(response.as_bytes()).await.ok();
        }
    });
    fixture.register(port.await).await;
    for defaults in ["nginx", "althing"] {
        let route = json!({
            "name": defaults, "path": format!("/{defaults}"), "defaults": defaults, "cache": true,
            "request_headers": "X-Real-IP: b", "add_headers": "X-XSS-Protection: 0",
        });
        fixture.route(route).await;
    }
    fixture
}

fn request(path: &str) -> String {
    format!(
        "GET /{path} HTTP/1.1\r\nHOST: web.test\r\nSOAPAction: a\r\nx-real-ip: a\r\nConnection: close\r\n\r\n"
    )
}
