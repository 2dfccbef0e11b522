//! The gateway's own connections to unreachable backends.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, sleep, timeout};

use crate::harness::{Backend, Fixture, listen, read_head};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for a few probes that time out.
const WATCHED_FOR: Duration = Duration::from_secs(10);

#[sim_test::test]
async fn one_visitor_waits_for_a_frozen_backend_and_probes_end_when_it_leaves() {
    let fixture = Fixture::start().await;
    let (alive, (frozen, connections)) = (Backend::named("a").await.port, frozen_backend().await);
    let route = json!({ "policy": "round-robin", "protocol": "http2" });
    fixture.register(alive).await;
    for leaves_by_route in [false, true] {
        fixture.register(frozen).await;
        fixture.route(route.clone()).await;
        assert_eq!(slow_visits(&fixture).await, 1);
        assert!(grows(&connections).await, "it is not probed");
        match leaves_by_route {
            true => fixture.route(json!({ "backends": format!("127.0.0.1:{alive}") })).await,
            false => fixture.deregister(frozen).await,
        }
        assert!(!grows(&connections).await, "it is still probed");
    }
}

#[sim_test::test]
async fn a_visitor_who_gives_up_first_still_finds_the_backend_unreachable() {
    let fixture = Fixture::start().await;
    fixture.register(Backend::named("a").await.port).await;
    fixture.register(frozen_backend().await.0).await;
    let route = json!({ "policy": "round-robin", "protocol": "http2", "connect_timeout": "60s", "eject_on": "unreachable" });
    fixture.route(route).await;
    let mut unserved = 0;
    for _ in 0..12 {
        unserved += usize::from(timeout(CONNECT_TIMEOUT, fixture.get("/")).await.is_err());
        sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(unserved, 1);
}

#[sim_test::test]
async fn nobody_waits_for_an_unreachable_service_or_replica_while_another_stands_in() {
    let routes: [Value; 2] = [
        json!({ "split": ["web=1", "canary=1"], "protocol": "http2" }),
        json!({ "primary_tag": "primary", "protocol": "http2" }),
    ];
    for (route, service) in routes.into_iter().zip(["canary", "web"]) {
        let fixture = Fixture::start().await;
        let alive = Backend::named("a").await.port;
        fixture.register_with(alive, |instance| instance.tags = vec!["primary".to_owned()]).await;
        fixture
            .register_with(frozen_backend().await.0, |instance| instance.service = service.to_owned())
            .await;
        fixture.route(route).await;
        assert_eq!(slow_visits(&fixture).await, 1, "{service}");
    }
}

#[sim_test::test]
async fn a_backend_outside_the_allowed_addresses_is_not_probed() {
    let fixture = Fixture::start_with(|config| {
        config.outbound =
            service_kit::Outbound::with_tls(Default::default(), &tls::Options::default()).unwrap();
    })
    .await;
    let (frozen, connections) = frozen_backend().await;
    fixture.register(frozen).await;
    fixture.route(json!({})).await;
    assert!(fixture.get("/").await.body().contains("not_allowed"));
    sleep(WATCHED_FOR).await;
    assert_eq!((fixture.metric("ejections_total"), connections.load(Relaxed)), (1, 0));
}

#[sim_test::test]
async fn a_grpc_call_does_not_eject_a_backend_of_http1() {
    let fixture = Fixture::start().await;
    fixture.register(listen(|mut stream| async move { drop(read_head(&mut stream).await) }).await).await;
    fixture.route(json!({})).await;
    let stream = tokio::net::TcpStream::connect(fixture.address).await.unwrap();
    let (executor, io) = (hyper_util::rt::TokioExecutor::new(), hyper_util::rt::TokioIo::new(stream));
    let (mut sender, connection) = hyper::client::conn::http2::handshake(executor, io).await.unwrap();
    tokio::spawn(connection);
    let call = http::Request::post("http://web.test/a.B/C").header("content-type", "application/grpc");
    let response = sender.send_request(call.body(String::new()).unwrap()).await.unwrap();
    assert_eq!(response.headers()["grpc-message"], "cannot connect to a backend");
    assert_eq!(fixture.metric("ejections_total"), 0);
}

/// Takes connections and counts them, but never completes HTTP/2's handshake.
async fn frozen_backend() -> (u16, Arc<AtomicUsize>) {
    let connections = Arc::new(AtomicUsize::new(0));
    let counted = connections.clone();
    let port = listen(move |mut stream| {
        counted.fetch_add(1, Relaxed);
        async move { drop(stream.read_to_end(&mut Vec::new()).await) }
    });
    (port.await, connections)
}

/// Of a quiet site's requests, which must all be served, those that waited for a connection.
async fn slow_visits(fixture: &Fixture) -> usize {
    let mut slow = 0;
    for _ in 0..16 {
        let began = Instant::now();
        assert_eq!(fixture.get("/").await.body(), "a");
        slow += usize::from(began.elapsed() >= CONNECT_TIMEOUT);
        sleep(Duration::from_millis(700)).await;
    }
    slow
}

async fn grows(connections: &AtomicUsize) -> bool {
    // A probe may be under way.
    sleep(CONNECT_TIMEOUT).await;
    let before = connections.load(Relaxed);
    sleep(WATCHED_FOR).await;
    connections.load(Relaxed) > before
}
