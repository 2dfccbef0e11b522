//! Calls and streams between real members on loopback.
#![allow(clippy::unwrap_used)]

use std::future::{pending, ready};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::Change;
use etcd_store::{Cluster, Config, Node, PeerTls, Storage};
use rpc::{CallError, Cause, Codec, Declined, Listener, Method, Registration, Rpc, Stream, StreamMethod};
use tls::testing::{Authority, Wish};
use tls::{Options, Tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use transport::{Hello, Purpose, UNSIGNED, VERDICT_LEN, Verdict};
use types::NodeId;

const ECHO: Method<Bytes, Bytes> = Method::new("echo", Codec::WIRE, Codec::WIRE);
const WAIT: Method<(), ()> = Method::new("wait", Codec::EMPTY, Codec::EMPTY);
const PIPE: StreamMethod<bool> = StreamMethod::new("pipe", Codec::WIRE);

const UNWANTED: Declined = Declined::new("the request is not wanted");
const TIMEOUT: Duration = Duration::from_secs(60);
/// How [`UNWANTED`] reaches a caller.
const REFUSAL: CallError = CallError::NotSent(Cause::DeclinedBecause(UNWANTED));

#[sim_test::test(multi_thread)]
async fn a_call_is_answered_apart_from_the_consensus_connections() {
    let authority = Authority::new();
    for authority in [None, Some(&authority)] {
        let [caller, callee] = start(authority).await;
        let _echo = callee.rpc.serve(&ECHO, |request| ready(Ok(request)));
        let request = pattern(3 << 20);
        let before = callee.consensus_bytes();
        assert!(caller.rpc.call(callee.id(), &ECHO, &request, TIMEOUT).await.unwrap() == request);
        assert!(callee.consensus_bytes() - before < request.len() as u64);
    }
}

#[sim_test::test(multi_thread)]
async fn a_caller_learns_whether_its_request_may_have_had_an_effect() {
    let [caller, callee] = start(None).await;
    let (rpc, id) = (&caller.rpc, callee.id());
    let no_handler = Err(CallError::NotSent(Cause::Declined));
    assert_eq!(rpc.call(id, &WAIT, &(), TIMEOUT).await, no_handler);
    assert_eq!(callee.rpc.call_local(&WAIT, &()).await, no_handler);
    let _declines = callee.rpc.serve(&WAIT, |()| ready(Err(UNWANTED)));
    assert_eq!(rpc.call(id, &WAIT, &(), TIMEOUT).await, Err(REFUSAL));
    assert_eq!(callee.rpc.call_local(&WAIT, &()).await, Err(REFUSAL));
    let _answers = callee.rpc.serve(&WAIT, |()| ready(Ok(())));
    assert_eq!(rpc.call(id, &WAIT, &(), TIMEOUT).await, Ok(()));
    let too_large = rpc.call(id, &ECHO, &vec![0; 64 << 20].into(), TIMEOUT).await;
    assert_eq!(too_large, Err(CallError::NotSent(Cause::TooLarge)));

    let (_hangs, mut started) = hang(&callee.rpc);
    let late = rpc.call(id, &WAIT, &(), Duration::from_millis(100)).await;
    assert_eq!(late, Err(CallError::Unknown(Cause::TimedOut)));
    started.recv().await.unwrap();
    let (lost, ()) = tokio::join!(rpc.call(id, &WAIT, &(), TIMEOUT), async {
        started.recv().await.unwrap();
        drop(callee);
    });
    assert_eq!(lost, Err(CallError::Unknown(Cause::Disconnected)));
    until(|| !rpc.is_connected(id)).await;
    assert_eq!(rpc.call(id, &WAIT, &(), TIMEOUT).await, Err(CallError::NotSent(Cause::Disconnected)));
}

#[sim_test::test(multi_thread)]
async fn a_broken_invariant_in_a_handler_is_reported_and_leaves_the_outcome_unknown() {
    let [caller, callee] = start(None).await;
    let _echo = callee.rpc.serve(&ECHO, |request: Bytes| async move {
        types::assert_invariant!(!request.is_empty(), NeverEmpty, "0 bytes");
        Ok(request)
    });

    let failed = caller.rpc.call(callee.id(), &ECHO, &Bytes::new(), TIMEOUT).await;

    assert!(matches!(failed, Err(CallError::Unknown(_))), "{failed:?}");
    let reported = supervisor::failures().into_iter().find(|failures| failures.task == "echo").unwrap();
    assert_eq!(reported.broken_invariant.as_deref(), Some("NeverEmpty"));
    assert_eq!(caller.rpc.call(callee.id(), &ECHO, &pattern(3), TIMEOUT).await, Ok(pattern(3)));
}

#[sim_test::test(multi_thread)]
async fn handlers_end_when_their_callers_leave_and_the_connection_lasts() {
    let [caller, callee] = start(None).await;
    let (_hangs, mut started) = hang(&callee.rpc);
    let (mut calls, mut handlers, id) = (tokio::task::JoinSet::new(), Vec::new(), callee.id());
    let call = |rpc: Rpc| async move { rpc.call(id, &WAIT, &(), TIMEOUT).await };
    let staying = tokio::spawn(call(caller.rpc.clone()));
    let _handler = started.recv().await.unwrap();
    for _ in 0..500 {
        calls.spawn(call(caller.rpc.clone()));
    }
    while handlers.len() < calls.len() {
        handlers.push(started.recv().await.unwrap());
    }
    calls.shutdown().await;
    for handler in handlers {
        assert!(timeout(TIMEOUT, handler).await.is_ok(), "a handler still runs");
    }
    assert!(!staying.is_finished());
}

/// One thread runs both members, so the caller cancels before the callee's timer can fire.
#[sim_test::test]
async fn after_a_pause_a_call_is_served_only_if_its_caller_stays() {
    let [caller, callee] = start(None).await;
    let (report, mut served) = mpsc::unbounded_channel();
    let _echo = callee.rpc.serve(&ECHO, move |request: Bytes| {
        report.send(request.clone()).unwrap();
        ready(Ok(request))
    });
    let (notice, mut arrived) = mpsc::unbounded_channel();
    callee.node.handle().watch_pauses(move || {
        // The cores ask too, on threads of their own.
        tokio::task::try_id().is_some() && notice.send(()).is_ok()
    });

    let abandoned = Bytes::from_static(b"abandoned");
    tokio::select! {
        answer = caller.rpc.call(callee.id(), &ECHO, &abandoned, TIMEOUT) => panic!("{answer:?}"),
        _ = arrived.recv() => {}
    }
    caller.rpc.call(callee.id(), &ECHO, &Bytes::from_static(b"awaited"), TIMEOUT).await.unwrap();

    assert_eq!(served.recv().await.unwrap(), "awaited");
}

#[sim_test::test(multi_thread)]
async fn a_stalled_reader_stops_only_its_own_writer_and_misses_nothing() {
    let [caller, callee] = start(None).await;
    let (_pipe, mut accepted) = pipes(&callee.rpc);
    let declined = caller.rpc.open(callee.id(), &PIPE, &false, TIMEOUT).await;
    assert_eq!(declined.unwrap_err(), REFUSAL);

    let sent = pattern(4 << 20);
    let mut stalled = caller.rpc.open(callee.id(), &PIPE, &true, TIMEOUT).await.unwrap();
    let (mut far, copy) = (accepted.recv().await.unwrap(), sent.clone());
    let writer = tokio::spawn(async move { far.write_all(&copy).await });

    let mut near = caller.rpc.open(callee.id(), &PIPE, &true, TIMEOUT).await.unwrap();
    let mut far = accepted.recv().await.unwrap();
    let upload = async {
        near.write_all(&sent).await.unwrap();
        near.shutdown().await.unwrap();
    };
    assert!(tokio::join!(upload, read_all(&mut far)).1 == sent);
    far.write_all(b"thanks").await.unwrap();
    drop(far);
    assert_eq!(read_all(&mut near).await, b"thanks");

    assert!(!writer.is_finished());
    assert!(read_all(&mut stalled).await == sent);
}

#[sim_test::test(multi_thread)]
async fn a_caller_that_still_writes_gets_the_last_bytes_of_a_member_that_stops() {
    let [caller, callee] = start(None).await;
    let (_pipe, mut accepted) = pipes(&callee.rpc);
    let mut near = caller.rpc.open(callee.id(), &PIPE, &true, TIMEOUT).await.unwrap();
    let sent = pattern(500 << 10);
    accepted.recv().await.unwrap().write_all(&sent).await.unwrap();
    near.write_all(&pattern(3 << 20)).await.unwrap();
    callee.rpc.drained().await;
    callee.listener.stop().await;
    assert!(read_all(&mut near).await == sent);
}

#[sim_test::test(multi_thread)]
async fn strangers_old_releases_and_removed_members_are_refused() {
    let [first, second, removed] = start(None).await;
    let (_pipe, mut accepted) = pipes(&first.rpc);
    let _near = removed.rpc.open(first.id(), &PIPE, &true, TIMEOUT).await.unwrap();
    let mut far = accepted.recv().await.unwrap();

    let (cluster, id) = (first.node.handle().cluster_id(), removed.id());
    assert_eq!(first.greet(cluster, second.id()), Verdict::NotFollowed);
    // The process of a release before 0.8.0 has an id that is wholly random.
    assert!(matches!(first.greet_as(cluster, second.id(), 0x1234_5678_9abc), Verdict::OtherProtocol(_)));
    assert_eq!(first.greet(cluster ^ 1, second.id()), Verdict::OtherCluster(cluster));
    assert_eq!(first.greet(cluster, NodeId(7)), Verdict::NotAMember);

    let handle = first.node.handle();
    let removal = async {
        while handle.members().len() > 2 {
            handle.reconfigure(&[Change::Remove { node: id }], Duration::from_secs(2)).await.ok();
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, removal).await.unwrap();
    assert!(timeout(TIMEOUT, far.read_u8()).await.unwrap().is_err(), "its stream ends");
    until(|| first.greet(cluster, id) == Verdict::Removed).await;
}

struct Member {
    rpc: Rpc,
    listener: Listener,
    node: Node,
    config: Config,
}

impl Member {
    fn id(&self) -> NodeId {
        self.node.handle().id()
    }

    /// What it has received on group 0's connections.
    fn consensus_bytes(&self) -> u64 {
        self.node.handle().metrics().peers().iter().map(|(_, peer)| peer.received_bytes.get()).sum()
    }

    /// Asks it for an RPC connection.
    fn greet(&self, cluster: u64, from: NodeId) -> Verdict {
        self.greet_as(cluster, from, transport::process_id(1))
    }

    fn greet_as(&self, cluster: u64, from: NodeId, incarnation: u64) -> Verdict {
        let (to, protocol) = (self.id(), self.node.handle().protocol());
        let hello =
            Hello { purpose: Purpose::Rpc, protocol, cluster, from, to, incarnation, signature: UNSIGNED };
        let mut socket =
            TcpStream::connect(self.config.listen_peers[0].trim_start_matches("http://")).unwrap();
        socket.write_all(&hello.encode()).unwrap();
        let mut verdict = [0; VERDICT_LEN];
        socket.read_exact(&mut verdict).unwrap();
        Verdict::decode(&verdict).unwrap()
    }
}

/// A cluster in memory whose members are all connected. With an authority they use TLS.
async fn start<const N: usize>(authority: Option<&Authority>) -> [Member; N] {
    let scheme = if authority.is_some() { "https" } else { "http" };
    let urls = [(); N].map(|()| vec![format!("{scheme}://{}", sim_test::free_address())]);
    let named = urls.iter().enumerate().map(|(index, urls)| (format!("n{index}"), urls.clone()));
    let cluster = Cluster::new(named.collect(), "test").unwrap();
    let members: [Member; N] = std::array::from_fn(|index| {
        let mut config = Config::new(format!("n{index}"), cluster.clone(), Storage::Ephemeral);
        (config.heartbeat_interval, config.election_timeout) =
            (Duration::from_millis(50), Duration::from_millis(500));
        config.listen_peers = urls[index].clone();
        config.peer_tls = authority.map(|authority| certificates(authority, &config.name));
        let node = Node::start(&config).unwrap();
        let (rpc, listener) = Rpc::start(node::Handle::clone(&node.handle()));
        Member { rpc, listener, node, config }
    });
    for member in &members {
        assert_eq!(timeout(TIMEOUT, member.node.handle().wait_ready()).await, Ok(true));
        until(|| {
            members.iter().all(|other| other.id() == member.id() || member.rpc.is_connected(other.id()))
        })
        .await;
    }
    members
}

fn certificates(authority: &Authority, name: &str) -> PeerTls {
    let options = Options { requires_certificate: true, ..authority.options(name, Wish::default()) };
    let accepting = Arc::new(Tls::accepting(options.clone()).unwrap());
    PeerTls { accepting, dialing: Arc::new(Tls::dialing(options).unwrap()) }
}

/// Serves [`WAIT`] without ever answering. Yields a receiver for each handler, which closes when that is dropped.
fn hang(rpc: &Rpc) -> (Registration, mpsc::UnboundedReceiver<oneshot::Receiver<()>>) {
    let (report, started) = mpsc::unbounded_channel();
    let registration = rpc.serve(&WAIT, move |()| {
        let (running, ended) = oneshot::channel::<()>();
        report.send(ended).unwrap();
        async move {
            let _running = running;
            pending::<Result<(), Declined>>().await
        }
    });
    (registration, started)
}

/// Accepts the streams whose request is `true`.
fn pipes(rpc: &Rpc) -> (Registration, mpsc::UnboundedReceiver<Stream>) {
    let (sender, accepted) = mpsc::unbounded_channel();
    let registration = rpc.serve_streams(&PIPE, move |is_wanted| {
        let sender = sender.clone();
        is_wanted.then_some(move |stream| sender.send(stream).unwrap()).ok_or(UNWANTED)
    });
    (registration, accepted)
}

async fn until(condition: impl Fn() -> bool) {
    let met = async {
        while !condition() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, met).await.unwrap();
}

fn pattern(len: usize) -> Bytes {
    (0..len).map(|index| (index % 251) as u8).collect()
}

async fn read_all(stream: &mut Stream) -> Vec<u8> {
    let mut bytes = Vec::new();
    timeout(TIMEOUT, stream.read_to_end(&mut bytes)).await.unwrap().unwrap();
    bytes
}
