//! Connections that stay silent, freeze or ping too often are closed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use etcd_port::ServerConfig;
use serving::Listener;
use serving::client_port::{ListenerKind, PortSettings};
use serving::http::{Keepalive, Settings};
use tls::Tls;
use tls::testing::{Authority, Wish};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::common::{TestServer, serve, within};

const SHORT: Duration = Duration::from_millis(100);
/// The HTTP/2 preface and an empty SETTINGS frame.
const OPENING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const PING: &[u8] = b"\0\0\x08\x06\0\0\0\0\0pingpong";

fn port(change: impl FnOnce(&mut Settings)) -> PortSettings {
    let mut port = PortSettings::default();
    change(&mut port.http);
    port
}

fn impatient() -> PortSettings {
    port(|http| (http.handshake_timeout, http.header_timeout) = (SHORT, SHORT))
}

async fn send(address: SocketAddr, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    stream
}

/// Fails the test unless the server closes the connection after these bytes.
async fn is_closed_after(address: SocketAddr, bytes: &[u8]) {
    let mut stream = send(address, bytes).await;
    drop(within(stream.read_to_end(&mut Vec::new())).await); // a reset closes it too
}

#[sim_test::test(multi_thread)]
async fn a_connection_that_never_finishes_its_opening_is_closed() {
    let server = TestServer::with_port(impatient()).await;
    for bytes in [b"", &OPENING[..10], &OPENING[..24], &OPENING[..30], b"GET /health HTTP/1.1\r\nHost: a\r\n"]
    {
        is_closed_after(server.address, bytes).await;
    }
}

#[sim_test::test(multi_thread)]
async fn a_connection_that_never_finishes_its_tls_handshake_is_closed() {
    let (server, authority) = (TestServer::start().await, Authority::new());
    let tls = Arc::new(Tls::accepting(authority.options("server", Wish::default())).unwrap());
    for change in [|listener| listener, Listener::allowing_plaintext] {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let listener = change(Listener::encrypted(socket, tls.clone()));
        let _serving = serve(
            server.node.handle(),
            listener,
            ListenerKind::Everything,
            impatient(),
            ServerConfig::default(),
        );
        is_closed_after(address, b"").await;
        is_closed_after(address, b"\x16\x03\x01\x02\x00\x01").await;
    }
}

#[sim_test::test(multi_thread)]
async fn an_idle_http2_connection_outlives_the_handshake_timeout() {
    let server = TestServer::with_port(port(|http| http.handshake_timeout = Duration::from_secs(1))).await;
    let mut idle = send(server.address, OPENING).await;
    is_closed_after(server.address, b"").await;
    idle.write_all(PING).await.unwrap();
    let mut answer = Vec::new();
    while !answer.windows(8).any(|bytes| bytes == b"pingpong") {
        assert_ne!(within(idle.read_buf(&mut answer)).await.unwrap(), 0, "it was closed");
    }
}

#[sim_test::test(multi_thread)]
async fn a_client_that_answers_no_ping_is_dropped() {
    let keepalive = Some(Keepalive { interval: SHORT, timeout: SHORT });
    let server = TestServer::with_port(port(|http| http.keepalive = keepalive)).await;
    is_closed_after(server.address, OPENING).await;
}

#[sim_test::test(multi_thread)]
async fn a_client_that_pings_too_often_is_dropped_and_others_are_served() {
    let ping_interval_min = Some(Duration::from_secs(3600));
    let mut server = TestServer::with_port(port(|http| http.ping_interval_min = ping_interval_min)).await;
    is_closed_after(server.address, &[OPENING, &PING.repeat(4)].concat()).await;
    assert_eq!(server.put("k", "v").await, 2);
}
