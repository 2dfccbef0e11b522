//! Plain HTTP, and bytes that are neither HTTP nor gRPC, on the client port (`etcd-api.md` §4.11).

use std::net::SocketAddr;
use std::time::Duration;

use crate::common::{PATIENCE, TestServer, exchange, http_get, pair, put, serve, within};
use etcd_port::ServerConfig;
use etcd_proto::health::HealthCheckRequest;
use etcd_proto::health::HealthClient;
use etcd_proto::health::health_check_response::ServingStatus;
use etcd_store::{Config, Node, Storage};
use futures_util::{SinkExt, StreamExt};
use http::{HeaderValue, StatusCode};
use serving::client_port::{ListenerKind, PortSettings};
use serving::http::AllowList;
use tokio::net::{TcpListener, TcpStream};
use tokio_tungstenite::tungstenite::Error;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::{WebSocketStream, client_async};

#[sim_test::test]
async fn health_and_version_answer_as_etcd_does() {
    let server = TestServer::start().await;
    for path in ["/health", "/health?serializable=true"] {
        let answer = http_get(server.address, path).await;
        assert!(answer.starts_with("HTTP/1.1 200 OK\r\n"), "{answer}");
        assert!(answer.ends_with(r#"{"health":"true","reason":""}"#), "{answer}");
    }
    let answer = http_get(server.address, "/version").await;
    assert!(answer.ends_with(r#"{"etcdserver":"3.5.35","etcdcluster":"3.5.0"}"#), "{answer}");
    assert!(http_get(server.address, "/readyz").await.ends_with("\r\n\r\nok\n"));
}

#[sim_test::test]
async fn without_a_leader_health_is_503_and_local_health_is_not() {
    let server = TestServer::leaderless(ServerConfig::default()).await;
    let answer = http_get(server.address, "/health").await;
    assert!(answer.starts_with("HTTP/1.1 503 "), "{answer}");
    assert!(answer.ends_with(r#"{"health":"false","reason":"RAFT NO LEADER"}"#), "{answer}");
    assert!(http_get(server.address, "/livez").await.starts_with("HTTP/1.1 200 "));
    let mut health = HealthClient::new(server.channel.clone());
    let status = health.check(HealthCheckRequest::default()).await.unwrap().into_inner().status;
    assert_eq!(status, i32::from(ServingStatus::NotServing));
}

#[sim_test::test]
async fn probes_and_calls_that_require_a_leader_wait_for_a_short_election() {
    let directory = tempfile::tempdir().unwrap();
    let [first, second] = pair();
    let second = Config { storage: Storage::Directory(directory.path().to_owned()), ..second };
    let other = Node::start(&second).unwrap();
    let mut server = TestServer::of(first, ServerConfig::default(), true).await;
    other.stop().await;
    let is_leaderless = || server.node.handle().leader().is_none();
    assert!(timing::wait_until(PATIENCE, Duration::from_millis(5), is_leaderless).await);
    let mut health = HealthClient::new(server.channel.clone());
    let mut write = tonic::Request::new(put("key", "value"));
    write.metadata_mut().insert("hasleader", "true".parse().unwrap());

    let (plain, grpc, written, _other) = tokio::join!(
        http_get(server.address, "/health"),
        health.check(HealthCheckRequest::default()),
        server.kv.put(write),
        async {
            tokio::time::sleep(Duration::from_millis(20)).await;
            Node::start(&second).unwrap()
        }
    );

    assert!(plain.starts_with("HTTP/1.1 200 "), "{plain}");
    assert_eq!(grpc.unwrap().into_inner().status, i32::from(ServingStatus::Serving));
    assert_eq!(written.unwrap().into_inner().header.unwrap().revision, 2);
}

#[sim_test::test]
async fn grpc_health_is_serving_for_the_server_and_unknown_for_others() {
    let server = TestServer::start().await;
    let mut health = HealthClient::new(server.channel.clone());
    let mut watched = health.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    let first = within(watched.message()).await.unwrap().unwrap();
    assert_eq!(first.status, i32::from(ServingStatus::Serving));
    let other = health.check(HealthCheckRequest { service: "other".to_owned() }).await;
    assert_eq!(other.unwrap_err().code(), tonic::Code::NotFound);
}

#[sim_test::test]
async fn an_http1_request_elsewhere_gets_a_404_that_says_what_is_here() {
    let server = TestServer::start().await;
    let answer = http_get(server.address, "/nowhere").await;
    assert!(answer.starts_with("HTTP/1.1 404 Not Found\r\n"), "{answer}");
    assert!(answer.contains("/nowhere is not here: gRPC is served here"), "{answer}");
    assert!(answer.contains("/ui/"), "{answer}");
    let posted = exchange(
        server.address,
        b"POST /health HTTP/1.1\r\nhost: x\r\ncontent-length: 0\r\nconnection: close\r\n\r\n",
    )
    .await;
    assert!(posted.starts_with("HTTP/1.1 405 "), "{posted}");
}

/// etcd-api.md §4.11: numbers of 64 bits are strings, bytes are base64, defaults are left out. `e2e differential` compares the rest.
#[sim_test::test]
async fn the_api_is_spoken_as_json() {
    let mut server = TestServer::start().await;
    server.put("foo", "bar").await;
    let address = server.address;
    let post = async |path: &str, body: &str| {
        let head = format!("POST {path} HTTP/1.0\r\nhost: x\r\ncontent-length: {}\r\n\r\n", body.len());
        exchange(address, (head + body).as_bytes()).await
    };
    let found = post("/v3/kv/range", r#"{"key":"Zm9v","limit":"5"}"#).await;
    let pair = r#""kvs":[{"key":"Zm9v","create_revision":"2","mod_revision":"2","version":"1","value":"YmFy"}],"count":"1"}"#;
    assert!(found.starts_with("HTTP/1.0 200 OK") && found.ends_with(pair), "{found}");
    let refused = post("/v3/lease/revoke", r#"{"ID":5}"#).await;
    let text = "etcdserver: requested lease not found";
    let body = format!(r#"{{"error":"{text}","code":5,"message":"{text}"}}"#);
    assert!(refused.starts_with("HTTP/1.0 404 Not Found") && refused.ends_with(&body), "{refused}");
    assert!(post("/v3/kv/range", "{nonsense").await.starts_with("HTTP/1.0 400 Bad Request"));
    assert!(post("/v3/nothing", "{}").await.starts_with("HTTP/1.0 404 Not Found"));
    assert!(http_get(address, "/v3/kv/range").await.starts_with("HTTP/1.1 405 "));
}

#[sim_test::test]
async fn the_gateway_has_the_older_prefix_and_ignores_the_content_type() {
    let server = TestServer::start().await;
    for (path, content_type, status) in [
        ("/v3beta/kv/put", "text/plain", 200),
        ("/v3/kv/put", "application/grpc", 200),
        ("/v3alpha/kv/put", "application/json", 404),
    ] {
        let header = format!("content-type: {content_type}");
        assert_eq!(
            request(server.address, &format!("POST {path}"), &header, r#"{"key":"YQ=="}"#).await.0,
            status,
            "{path}"
        );
    }
}

/// With status 200, Patroni takes a keep-alive without a leader for a lost lease.
#[sim_test::test]
async fn a_stream_that_fails_before_its_first_message_has_the_status_of_its_error() {
    let server = TestServer::leaderless(ServerConfig::default()).await;
    let (status, body) =
        request(server.address, "POST /v3/watch", "Grpc-Metadata-Hasleader: true", "{}").await;
    assert_eq!((status, stream_error(&body)), (503, (14, 503)));
    // This one is admitted, and fails when its oversized request is read.
    let server = TestServer::with(ServerConfig { max_request_bytes: 1024, ..ServerConfig::default() }).await;
    let key = "a".repeat(750_000);
    let watch = format!(r#"{{"create_request":{{"key":"{key}"}}}}"#);
    let (status, body) = request(server.address, "POST /v3/watch", "accept: */*", &watch).await;
    assert!(status >= 400 && stream_error(&body).1 == u64::from(status), "{status} {body}");
    let (status, body) =
        request(server.address, "POST /v3/lease/keepalive", "accept: */*", r#"{"ID":7}"#).await;
    assert!(status == 200 && body.starts_with(r#"{"result":"#) && body.lines().count() == 1, "{body}");
}

fn stream_error(line: &str) -> (u64, u64) {
    let error = &serde_json::from_str::<serde_json::Value>(line).unwrap()["error"];
    assert!(error["message"].is_string() && error["http_status"].is_string(), "{line}");
    (error["grpc_code"].as_u64().unwrap(), error["http_code"].as_u64().unwrap())
}

#[sim_test::test]
async fn a_token_may_come_as_grpc_metadata_and_then_wins() {
    let server = TestServer::guarded().await;
    let token = server.token("ann", "ann's").await.unwrap();
    for (headers, status) in [
        (format!("Grpc-Metadata-Token: {token}\r\nAuthorization: wrong"), 200),
        (format!("Grpc-Metadata-Authorization: {token}"), 200),
        (format!("Grpc-Metadata-Token: wrong\r\nAuthorization: {token}"), 401),
        ("Grpc-Metadata-: x".to_owned(), 400),
    ] {
        assert_eq!(
            request(server.address, "POST /v3/kv/range", &headers, r#"{"key":"YQ=="}"#).await.0,
            status,
            "{headers}"
        );
    }
}

/// `docs/operating/security.md` lists the same routes.
#[sim_test::test]
async fn with_authentication_debug_pages_take_root_and_the_others_stay_open() {
    let open = TestServer::start().await;
    assert_eq!(request(open.address, "GET /debug/vars", "accept: */*", "").await.0, 200);
    let config = || ServerConfig { enable_pprof: true, ..ServerConfig::default() };
    let server = TestServer::guarded_with(config()).await;
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let metrics_address = socket.local_addr().unwrap();
    let _metrics =
        serve(server.node.handle(), socket.into(), ListenerKind::Metrics, PortSettings::default(), config());
    let (ann, root) =
        (server.token("ann", "ann's").await.unwrap(), server.token("root", "root's").await.unwrap());
    for address in [server.address, metrics_address] {
        for (path, for_root) in [("/debug/vars", 200), ("/debug/pprof/profile?seconds=0", 400)] {
            for (header, status) in [
                ("accept: */*".to_owned(), 401),
                ("Authorization: forged".to_owned(), 401),
                (format!("Authorization: {ann}"), 403),
                (format!("Authorization: Bearer {root}"), for_root),
            ] {
                assert_eq!(
                    request(address, &format!("GET {path}"), &header, "").await.0,
                    status,
                    "{path} {header}"
                );
            }
        }
        for path in ["/health", "/livez", "/readyz", "/version", "/metrics"] {
            assert_eq!(request(address, &format!("GET {path}"), "accept: */*", "").await.0, 200, "{path}");
        }
    }
}

/// Returns the status and the body of the answer.
async fn request(address: SocketAddr, line: &str, headers: &str, body: &str) -> (u16, String) {
    let text =
        format!("{line} HTTP/1.0\r\nhost: x\r\n{headers}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let answer = exchange(address, text.as_bytes()).await;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

/// RFC 6455, and who is let in by etcd's protocols `Bearer, TOKEN`.
#[sim_test::test]
async fn a_web_page_watches_over_a_websocket() {
    let mut server = TestServer::start().await;
    server.put("foo", "old").await;
    let mut socket = websocket(&server, "watch", &[]).await.unwrap();
    let watch = r#"{"create_request":{"key":"Zm9v","start_revision":"2"}}"#;
    socket.send(watch.into()).await.unwrap();
    let said = async |socket: &mut WebSocketStream<TcpStream>| {
        within(socket.next()).await.unwrap().unwrap().into_text().unwrap()
    };
    assert!(said(&mut socket).await.contains(r#""created":true"#));
    assert!(said(&mut socket).await.contains(r#""value":"b2xk""#));
    server.put("foo", "new").await;
    let event = said(&mut socket).await;
    assert!(event.starts_with(r#"{"result":{"header""#) && event.contains(r#""value":"bmV3""#), "{event}");
    socket.send("{nonsense".into()).await.unwrap();
    assert!(said(&mut socket).await.contains(r#""code":3"#));
    assert!(within(socket.next()).await.unwrap().unwrap().is_close());
    let mut socket = websocket(&server, "kv/range", &[]).await.unwrap();
    socket.send(r#"{"key":"Zm9v"}"#.into()).await.unwrap();
    assert!(said(&mut socket).await.ends_with(r#""value":"bmV3"}],"count":"1"}"#));
    assert!(within(socket.next()).await.unwrap().unwrap().is_close());
}

#[sim_test::test]
async fn a_websocket_is_for_pages_that_are_listed() {
    let port = PortSettings { origins: AllowList::parse("http://good"), ..PortSettings::default() };
    let server = TestServer::with_port(port).await;
    assert!(websocket(&server, "lease/keepalive", &[("origin", "http://good")]).await.is_ok());
    let refused = |answer: Result<_, Error>| match answer {
        Err(Error::Http(response)) => response.status(),
        _ => panic!("it was not refused"),
    };
    let foreign = websocket(&server, "watch", &[("origin", "http://bad")]).await;
    assert_eq!(refused(foreign), StatusCode::FORBIDDEN);
    assert_eq!(refused(websocket(&server, "nothing", &[]).await), StatusCode::NOT_FOUND);
}

async fn websocket(
    server: &TestServer,
    path: &str,
    headers: &[(&'static str, &'static str)],
) -> Result<WebSocketStream<TcpStream>, Error> {
    let stream = TcpStream::connect(server.address).await?;
    let mut request = format!("ws://{}/v3/{path}", server.address).into_client_request()?;
    for &(name, value) in headers {
        request.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    Ok(client_async(request, stream).await?.0)
}

/// As etcd's `--cors` and `--host-whitelist`.
#[sim_test::test]
async fn pages_and_names_that_are_not_listed_are_not_served() {
    let port = PortSettings {
        origins: AllowList::parse("http://good"),
        hosts: AllowList::parse("etcd.local"),
        ..PortSettings::default()
    };
    let server = TestServer::with_port(port).await;
    let ask = async |host: &str, origin: &str| {
        let request = format!("GET /version HTTP/1.0\r\nhost: {host}\r\norigin: {origin}\r\n\r\n");
        exchange(server.address, request.as_bytes()).await
    };
    let leave = "access-control-allow-origin: http://good\r\n";
    assert!(ask("etcd.local:2379", "http://good").await.contains(leave));
    let stranger = ask("etcd.local", "http://evil").await;
    assert!(stranger.starts_with("HTTP/1.0 200 ") && !stranger.contains("access-control"), "{stranger}");
    let rebound = ask("evil", "http://good").await;
    assert!(rebound.starts_with("HTTP/1.0 421 ") && !rebound.contains("etcdserver"), "{rebound}");
}

#[sim_test::test]
async fn garbage_closes_its_own_connection_and_harms_no_other() {
    let mut server = TestServer::start().await;
    let noise: Vec<u8> = (0..4096u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8 | 0x80).collect();
    for garbage in [
        &noise[..],
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\ngarbage after the preface",
    ] {
        let answer = exchange(server.address, &[garbage, b"\r\n\r\n"].concat()).await;
        assert!(!answer.contains("200 OK"), "{answer}");
    }
    assert_eq!(server.put("k", "v").await, 2);
}

/// `etcd-metrics.md`: the names that etcd's dashboards and alerts read.
#[sim_test::test(real)] // The metrics of the process come from `/proc`.
async fn metrics_have_etcds_names_and_count_what_happened() {
    let mut server = TestServer::start().await;
    server.put("k", "v").await;
    server.get("k").await;
    let page = http_get(server.address, "/metrics").await;
    for line in [
        "etcd_server_has_leader 1\n",
        "etcd_server_is_leader 1\n",
        "althing_consensus_info{protocol=\"raft\"} 1\n",
        "etcd_debugging_mvcc_current_revision 2\n",
        "grpc_server_started_total{grpc_service=\"etcdserverpb.KV\",grpc_method=\"Put\",grpc_type=\"unary\"} 1\n",
        "grpc_server_handled_total{grpc_service=\"etcdserverpb.KV\",grpc_method=\"Range\",grpc_type=\"unary\",grpc_code=\"OK\"} 1\n",
        "# TYPE etcd_disk_wal_fsync_duration_seconds histogram\n",
        "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.001\"}",
        "etcd_disk_backend_commit_duration_seconds_count ",
        "grpc_server_handling_seconds_count{grpc_service=\"etcdserverpb.KV\",grpc_method=\"Put\",grpc_type=\"unary\"} 1\n",
    ] {
        assert!(page.contains(line), "{line} is missing in:\n{page}");
    }
    for family in [
        "etcd_server_leader_changes_seen_total",
        "etcd_server_proposals_failed_total",
        "etcd_server_proposals_pending",
        "etcd_mvcc_db_total_size_in_bytes",
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "etcd_network_client_grpc_sent_bytes_total",
        "etcd_network_client_grpc_received_bytes_total",
        #[cfg(target_os = "linux")]
        "process_resident_memory_bytes",
    ] {
        assert!(page.contains(&format!("\n{family} ")), "{family} is missing");
    }
}
