//! Probes and TTLs.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full};
use serde_json::json;
use service_kit::testing::TestCluster;
use serving::http::{Body, full_body};
use serving::routes::{Access, Route, handler};
use tls::Tls;
use tls::testing::{Authority, Wish};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::fixture::{Api, start, store_row};

/// Answers HTTP with a status, and gRPC's health check with SERVING if that is 200.
struct Backend(AtomicU16);

impl Backend {
    async fn serve(self: &Arc<Self>, cluster: &TestCluster) -> SocketAddr {
        let answer = handler(self, |backend, _, request| std::future::ready(Ok(backend.answer(&request))));
        cluster.serve(cluster.table(vec![Route::fallback("/", Access::Public, answer)])).await
    }

    fn answer(&self, request: &Request<Body>) -> Response<Body> {
        let status = self.0.load(Ordering::Relaxed);
        if request.uri().path() == "/grpc.health.v1.Health/Check" {
            let frame = Bytes::from(vec![0, 0, 0, 0, 2, 8, if status == 200 { 1 } else { 2 }]);
            let trailers =
                HeaderMap::from_iter([("grpc-status".parse().expect("a name"), HeaderValue::from(0))]);
            let body = Full::new(frame).with_trailers(async { Some(Ok::<_, Infallible>(trailers)) });
            Response::new(body.map_err(|never| match never {}).boxed_unsync())
        } else if request.uri() == "/moved" {
            Response::builder()
                .status(302)
                .header("location", "ready?deep=1")
                .body(full_body(""))
                .expect("a response")
        } else {
            let is_expected = request.uri() == "/ready?deep=1" && request.headers().contains_key("x-probe");
            Response::builder()
                .status(if is_expected { status } else { 404 })
                .body(full_body(""))
                .expect("a response")
        }
    }
}

#[sim_test::test]
async fn http_and_grpc_checks_follow_their_backend() {
    let (cluster, api) = start().await;
    let backend = Arc::new(Backend(AtomicU16::new(200)));
    let address: SocketAddr = backend.serve(&cluster).await;
    let http = json!({ "HTTP": format!("http://{address}/ready?deep=1"), "Header": { "X-Probe": ["1"] }, "Interval": "1s" });
    api.register(json!({ "Name": "web", "Check": http })).await;
    api.register(
        json!({ "Name": "rpc", "Check": { "GRPC": format!("{address}/orders"), "Interval": "1s" } }),
    )
    .await;

    for (code, web, rpc) in
        [(200, "passing", "passing"), (429, "warning", "critical"), (503, "critical", "critical")]
    {
        backend.0.store(code, Ordering::Relaxed);
        assert!(api.await_status("web", web).await.contains(&code.to_string()));
        api.await_status("rpc", rpc).await;
    }
}

#[sim_test::test]
async fn an_http_check_follows_redirects_unless_they_are_disabled() {
    let (cluster, api) = start().await;
    let url = format!("http://{}/moved", Arc::new(Backend(AtomicU16::new(200))).serve(&cluster).await);
    for (is_disabled, status, code) in [(false, "passing", "200 OK"), (true, "critical", "302 Found")] {
        let check = json!({ "HTTP": url, "Header": { "X-Probe": ["1"] }, "Interval": "1s", "DisableRedirects": is_disabled });
        api.register(json!({ "Name": "web", "Check": check })).await;
        assert!(api.await_status("web", status).await.contains(code));
    }
}

#[sim_test::test]
async fn a_tcp_check_fails_when_its_port_closes() {
    let (_cluster, api) = start().await;
    let listener = TcpListener::bind(sim_test::free_address()).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    api.register(json!({ "Name": "db", "Check": { "TCP": address, "Interval": "1s" } })).await;
    api.await_status("db", "passing").await;
    drop(listener);
    assert!(api.await_status("db", "critical").await.contains("cannot connect"));
}

#[sim_test::test]
async fn a_ttl_expires_under_a_new_leader_too() {
    let (mut cluster, api) = start().await;
    api.register(json!({ "Name": "web", "Check": { "TTL": "500ms", "Status": "passing" } })).await;
    cluster.restart_services();
    let api = Api::of_member(&cluster);
    assert_eq!(api.await_status("web", "critical").await, "TTL expired");
}

#[sim_test::test]
async fn registering_again_keeps_the_status_and_maintenance_mode() {
    let (_cluster, api) = start().await;
    let definition = json!({ "Name": "web", "Check": { "TTL": "1h" } });
    api.register(definition.clone()).await;
    api.put("/v1/agent/check/warn/service:web?note=slow", json!(null)).await;
    api.put("/v1/agent/service/maintenance/web?enable=true", json!(null)).await;
    api.put("/v1/agent/service/register?replace-existing-checks", definition).await;

    assert_eq!(api.get("/v1/agent/health/service/id/web").await.status, 503);
    api.put("/v1/agent/service/maintenance/web?enable=false", json!(null)).await;
    let health = api.get("/v1/agent/health/service/id/web").await;
    assert_eq!((health.status, &health.body["Checks"][0]["Output"]), (429, &json!("slow")));
}

#[sim_test::test]
async fn an_https_check_verifies_the_certificate_unless_told_not_to() {
    let (cluster, api) = start().await;
    let authority = Authority::new();
    let options = tls::Options {
        trusted_ca_file: None,
        requires_certificate: false,
        ..authority.options("web", Wish::default())
    };
    let acceptor = TlsAcceptor::from(Tls::accepting(options).unwrap().latest());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    cluster.host.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(mut stream) = acceptor.accept(stream).await else { continue };
            stream.read_buf(&mut Vec::with_capacity(1024)).await.ok();
            stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.ok();
            stream.shutdown().await.ok();
        }
    });

    let check = json!({ "HTTP": url, "Interval": "1s", "TLSSkipVerify": true });
    api.register(json!({ "Name": "web", "Check": check })).await;
    api.await_status("web", "passing").await;
    api.register(json!({ "Name": "web", "Check": { "HTTP": url, "Interval": "1s" } })).await;
    assert!(api.await_status("web", "critical").await.contains("certificate"));
}

#[sim_test::test]
async fn an_instance_that_stays_critical_is_deregistered() {
    let (cluster, api) = start().await;
    api.register(json!({ "Name": "web" })).await;
    let check = json!({ "node": "althing", "id": "c", "instance": "web", "status": "critical", "deregister_after_ms": 50 });
    store_row(&cluster, "registry/catalog/v1/check/althing/c", json!({ "check": check })).await;
    api.watch("/v1/health/service/web", |found| *found == json!([])).await;
    assert_eq!(api.get("/v1/agent/checks").await.body, json!({}));
}

#[sim_test::test]
async fn a_password_in_a_checks_url_is_sent_and_never_shown() {
    let (_cluster, api) = start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://ann:s%65cret@{}/a b", listener.local_addr().unwrap());
    api.register(json!({ "Name": "web", "Check": { "HTTP": url, "Interval": "1h" } })).await;
    let (mut stream, mut head) = (listener.accept().await.unwrap().0, String::new());
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    assert!(head.starts_with("GET /a%20b ") && head.contains("Basic YW5uOnNlY3JldA=="), "{head}");
    stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
    assert!(!api.await_status("web", "passing").await.contains("cret"));
}

#[sim_test::test]
async fn a_probe_reads_its_answer_and_needs_only_its_status() {
    const PAGE_BYTES: usize = 6 << 20;
    let (_cluster, api) = start().await;
    for (name, announced_bytes) in [("whole", PAGE_BYTES), ("endless", 2 * PAGE_BYTES)] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        api.register(json!({ "Name": name, "Check": { "HTTP": url, "Interval": "1h", "Timeout": "5s" } }))
            .await;
        let (mut socket, _) = listener.accept().await.unwrap();
        assert_ne!(socket.read(&mut [0; 1024]).await.unwrap(), 0);
        let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {announced_bytes}\r\n\r\n");
        socket.write_all(head.as_bytes()).await.unwrap();
        socket.write_all(&vec![b'x'; PAGE_BYTES]).await.expect("the probe does not hang up");
        assert!(api.await_status(name, "passing").await.ends_with("200 OK"));
    }
}
