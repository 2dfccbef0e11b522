//! Routes that recover with their backends, tunnels, and draining.

use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::harness::{Backend, Fixture, dead_port, listen, read_head, reply};

#[sim_test::test]
async fn an_open_breaker_closes_when_the_instances_change() {
    let (fixture, (_socket, dead)) = (Fixture::start().await, dead_port());
    fixture.register(dead).await;
    fixture.route(json!({ "breaker_after": 2, "breaker_for": "1h" })).await;
    for _ in 0..3 {
        fixture.get("/").await;
    }
    assert_eq!(fixture.metric("breaker_state"), 2);
    fixture.register(Backend::named("new").await.port).await;
    assert_eq!(fixture.get("/").await.body(), "new");
}

#[sim_test::test]
async fn ejection_can_count_failed_connections_alone() {
    for (counted, ejections) in [("unreachable", 0), ("errors", 1)] {
        let fixture = Fixture::start().await;
        fixture.register(Backend::named("a").await.port).await;
        fixture.register(Backend::start(|_| async { reply(500, &[], "") }).await.port).await;
        fixture
            .route(
                json!({ "policy": "round-robin", "eject_after": 2, "eject_for": "1h", "eject_on": counted }),
            )
            .await;
        for _ in 0..8 {
            fixture.get("/").await;
        }
        assert_eq!(fixture.metric("ejections_total"), ejections, "{counted}");
    }
}

#[sim_test::test]
async fn any_upgrade_is_tunnelled_and_can_end_with_its_backends_registration() {
    let fixture = Fixture::start().await;
    let port = listen(|mut stream| async move {
        if !read_head(&mut stream).await.contains("upgrade: SPDY/3.1") {
            return stream.write_all(b"HTTP/1.1 426 No\r\nconnection: close\r\n\r\n").await.unwrap();
        }
        stream
            .write_all(b"HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: SPDY/3.1\r\n\r\n")
            .await
            .unwrap();
        let (mut from, mut to) = stream.split();
        tokio::io::copy(&mut from, &mut to).await.ok();
    })
    .await;
    fixture.register(port).await;
    let offer = [("connection", "upgrade"), ("upgrade", "SPDY/3.1")];
    fixture.route(json!({ "upgrades": "websocket" })).await;
    assert_eq!(fixture.send("POST", "/", &offer, "").await.status(), 426);

    fixture.route(json!({ "close_after": "1ms" })).await;
    let mut client = TcpStream::connect(fixture.address).await.unwrap();
    client
        .write_all(b"POST / HTTP/1.1\r\nhost: web.test\r\nconnection: upgrade\r\nupgrade: SPDY/3.1\r\n\r\n")
        .await
        .unwrap();
    assert!(read_head(&mut client).await.starts_with("HTTP/1.1 101"));
    client.write_u8(7).await.unwrap();
    assert_eq!(client.read_u8().await.unwrap(), 7);
    fixture.deregister(port).await;
    assert!(client.read_u8().await.is_err());
}

#[sim_test::test]
async fn a_draining_gateway_answers_a_kept_connection_and_then_closes_it() {
    let mut fixture = Fixture::start().await;
    fixture.route(json!({ "match": "prefix", "rules": "return 204" })).await;
    let mut client = TcpStream::connect(fixture.address).await.unwrap();
    let ask_until_told = async move {
        loop {
            client.write_all(b"POST / HTTP/1.1\r\nhost: web.test\r\n\r\n").await.unwrap();
            let head = read_head(&mut client).await;
            assert!(head.starts_with("HTTP/1.1 204"), "{head:?}");
            if head.contains("connection: close") {
                break;
            }
        }
    };
    tokio::join!(ask_until_told, fixture.gateway.drain());
}
