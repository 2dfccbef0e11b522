//! The life cycle, mostly on real sockets.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use http::Response;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use types::sync::lock;

use super::*;
use crate::client_port::PortSettings;
use crate::http::{full_body, responder};
use crate::routes::Pending;
use crate::{Handler, Peer};

/// Answers each byte with one, and reports all that it has read. Marked input is reported in capitals.
#[derive(Clone)]
struct Recorder(mpsc::UnboundedSender<Vec<u8>>);

impl Handler for Recorder {
    fn serve(self, mut stream: Box<dyn Stream>, peer: Peer) -> Pending<'static, ()> {
        Box::pin(async move {
            let mut input = Vec::new();
            while let Ok(count @ 1..) = stream.read_buf(&mut input).await {
                if peer.abandonment.is_marked() {
                    input.iter_mut().rev().take(count).for_each(u8::make_ascii_uppercase);
                }
                stream.write_all(&vec![b'.'; count]).await.ok();
            }
            self.0.send(input).unwrap();
        })
    }
}

struct Server {
    tasks: Tasks,
    address: SocketAddr,
}

impl Server {
    async fn start(tasks: Tasks, handler: impl Handler) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut server = Server { address: listener.local_addr().unwrap(), tasks };
        let acceptor = PortSettings::default().acceptor(server.tasks.shutdown());
        server.tasks.spawn(acceptor.run(listener.into(), handler));
        server
    }

    async fn recording() -> (Server, mpsc::UnboundedReceiver<Vec<u8>>) {
        let (sender, inputs) = mpsc::unbounded_channel();
        (Server::start(Tasks::default(), Recorder(sender)).await, inputs)
    }

    /// A connection whose first byte, `a`, has been served. Its calls block, so the server cannot run between them.
    async fn client(&self) -> std::net::TcpStream {
        let mut client = TcpStream::connect(self.address).await.unwrap();
        client.write_all(b"a").await.unwrap();
        client.read_u8().await.unwrap();
        client.into_std().unwrap()
    }
}

fn send(mut client: &std::net::TcpStream, bytes: &[u8]) {
    std::io::Write::write_all(&mut client, bytes).unwrap();
}

#[sim_test::test]
async fn input_that_waited_through_a_pause_is_marked_unless_its_client_has_stayed() {
    let (server, mut inputs) = Server::recording().await;
    let leaving = server.client().await;
    let staying = server.client().await;

    send(&leaving, b"late");
    drop(leaving);
    send(&staying, b"b");
    server.tasks.lifecycle().pretend_pause();

    assert_eq!(inputs.recv().await.unwrap(), b"aLATE");
    let mut staying = TcpStream::from_std(staying).unwrap();
    staying.read_u8().await.unwrap();
    staying.write_all(b"c").await.unwrap();
    staying.shutdown().await.unwrap();
    assert_eq!(inputs.recv().await.unwrap(), b"abc");
}

#[sim_test::test]
async fn the_input_of_a_client_that_came_and_left_during_a_pause_is_marked() {
    let (server, mut inputs) = Server::recording().await;
    let _earlier = server.client().await;

    for _ in 0..100 {
        send(&std::net::TcpStream::connect(server.address).unwrap(), b"late");
    }
    server.tasks.lifecycle().pretend_pause();

    for _ in 0..100 {
        assert_eq!(inputs.recv().await.unwrap(), b"LATE");
    }
}

#[sim_test::test]
async fn a_client_that_half_closes_long_after_a_pause_is_served() {
    let (server, mut inputs) = Server::recording().await;
    let idle = server.client().await;
    server.tasks.lifecycle().pretend_pause();
    server.tasks.lifecycle().member.pauses.pretend_long_ago();

    let new = std::net::TcpStream::connect(server.address).unwrap();
    for (client, expected) in [(idle, &b"aload"[..]), (new, b"load")] {
        send(&client, b"load");
        client.shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(inputs.recv().await.unwrap(), expected);
    }
}

/// Reports the path of each request that it runs.
#[derive(Clone)]
struct Paths(Shutdown, Arc<Mutex<Vec<String>>>);

impl Handler for Paths {
    fn serve(self, stream: Box<dyn Stream>, peer: Peer) -> Pending<'static, ()> {
        let Paths(shutdown, paths) = self;
        let respond = responder(move |request| {
            let paths = paths.clone();
            Box::pin(async move {
                lock(&paths).push(request.uri().path().to_owned());
                Response::new(full_body("done"))
            })
        });
        crate::http::serve(stream, peer, PortSettings::default().http, shutdown, respond)
    }
}

#[sim_test::test]
async fn an_http2_request_that_was_cancelled_during_a_pause_does_not_run() {
    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream], payload].concat()
    }
    // HEADERS that end the stream: POST, http, and a literal path.
    let request = |stream, name| frame(1, 5, stream, &[0x83, 0x86, 0x04, 2, b'/', name]);
    let cancel = |stream| frame(3, 0, stream, &[0, 0, 0, 8]);
    let (tasks, paths) = (Tasks::default(), Arc::<Mutex<Vec<String>>>::default());
    let handler = Paths(tasks.shutdown(), paths.clone());
    let server = Server::start(tasks, handler).await;
    tokio::task::yield_now().await;
    let client = std::net::TcpStream::connect(server.address).unwrap();

    send(&client, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
    send(&client, &[frame(4, 0, 0, &[]), request(1, b'a'), cancel(1), request(3, b'b')].concat());
    server.tasks.lifecycle().pretend_pause();

    client.set_nonblocking(true).unwrap();
    let (mut client, mut output) = (TcpStream::from_std(client).unwrap(), Vec::new());
    while !output.ends_with(b"done") {
        assert_ne!(client.read_buf(&mut output).await.unwrap(), 0);
    }
    assert_eq!(*lock(&paths), ["/b"]);
}

#[sim_test::test]
async fn a_proxy_gets_no_input_of_a_client_that_left_during_a_pause() {
    let lifecycle = Tasks::default().lifecycle();
    let (near, mut client) = tokio::io::duplex(16);
    let mut stream = lifecycle.guard(Box::new(near));
    client.write_all(b"late").await.unwrap();
    drop(client);
    lifecycle.pretend_pause();
    assert_eq!(stream.read_u8().await.unwrap_err().kind(), std::io::ErrorKind::ConnectionAborted);
}

#[sim_test::test]
async fn a_half_closed_http_client_is_served_except_for_a_write_that_waited_through_a_pause() {
    let cases = [
        ("POST /put", false, 200),
        ("GET /health", true, 200),
        ("POST /v3/kv/range", true, 200),
        ("POST /put", true, 503),
    ];
    for (request, is_paused, status) in cases {
        let (tasks, paths) = (Tasks::default(), Arc::<Mutex<Vec<String>>>::default());
        let handler = Paths(tasks.shutdown(), paths.clone());
        let server = Server::start(tasks, handler).await;
        let client = std::net::TcpStream::connect(server.address).unwrap();
        send(&client, format!("{request} HTTP/1.1\r\nhost: h\r\ncontent-length: 2\r\n\r\n{{}}").as_bytes());
        client.shutdown(std::net::Shutdown::Write).unwrap();
        if is_paused {
            server.tasks.lifecycle().pretend_pause();
        }

        client.set_nonblocking(true).unwrap();
        let mut response = String::new();
        TcpStream::from_std(client).unwrap().read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{request}: {response}");
        assert_eq!(lock(&paths).len(), usize::from(status == 200), "{request}");
    }
}

/// Answers at length when the server stops, and never reads.
#[derive(Clone)]
struct LastReply(Shutdown);

const LAST_REPLY_BYTES: usize = 1 << 20;

impl Handler for LastReply {
    fn serve(self, mut stream: Box<dyn Stream>, _: Peer) -> Pending<'static, ()> {
        Box::pin(async move {
            stream.write_u8(0).await.unwrap();
            self.0.requested().await;
            stream.write_all(&vec![0; LAST_REPLY_BYTES]).await.unwrap();
        })
    }
}

#[sim_test::test]
async fn unread_input_does_not_destroy_the_last_reply_of_a_stop() {
    let tasks = Tasks::default();
    let handler = LastReply(tasks.shutdown());
    let server = Server::start(tasks, handler).await;
    let mut client = TcpStream::from_std(server.client().await).unwrap();

    let stopped = tokio::spawn(server.tasks.stop(Duration::from_secs(60)));

    let mut reply = Vec::new();
    client.read_to_end(&mut reply).await.unwrap();
    assert_eq!(reply.len(), LAST_REPLY_BYTES);
    stopped.await.unwrap();
}

#[sim_test::test]
async fn being_cut_off_ends_only_the_waits_that_promise_fresh_state_of_that_keyspace() {
    let tasks = Tasks::default();
    let lifecycle = tasks.lifecycle();
    let mut waiting = Box::pin(lifecycle.interrupted(Freshness::Of("lost")));
    assert_eq!(waiting.as_mut().now_or_never(), None);

    let hosted = BTreeMap::from([("lost".to_owned(), true), ("served".to_owned(), false)]);
    lifecycle.set_cut_off(CutOff { hosted, others: true });

    assert_eq!(waiting.await, Interruption::CutOff);
    let ends = |freshness| lifecycle.interrupted(freshness).now_or_never();
    assert_eq!(ends(Freshness::Of("elsewhere")), Some(Interruption::CutOff));
    assert_eq!(ends(Freshness::Of("served")), None);
    assert_eq!(ends(Freshness::StaleAllowed), None);
}

#[sim_test::test]
async fn a_replacement_ends_the_earlier_waits_of_every_port() {
    let member = Tasks::default();
    let port = Tasks::within(&member.lifecycle());
    let lifecycle = port.lifecycle();
    let earlier = lifecycle.interrupted(Freshness::StaleAllowed);

    member.lifecycle().note_replaced();

    assert_eq!(earlier.await, Interruption::Replaced);
    assert_eq!(lifecycle.interrupted(Freshness::StaleAllowed).now_or_never(), None);
    port.stop(DRAIN_TIMEOUT).await;
    assert_eq!(lifecycle.interrupted(Freshness::StaleAllowed).await, Interruption::Stopping);
    assert!(!member.shutdown().is_requested());
}
