//! Chooses the endpoint for a call: the one that answered last, unless it has fallen silent.
//!
//! A paused or black-holed member closes no connection, and a write that was sent to it cannot be sent elsewhere. So while there is a
//! choice, an endpoint that has not answered lately is probed first. One that fails the probe is tried last, since it may only be slow.
//! A member that has no leader would hold a call for seconds, so it is tried after the members that serve.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt, Full};
use tonic::body::Body;
use tonic::client::GrpcService;
use types::sync::lock;

use crate::Channel;
use crate::connect::{Connection, Peer};
use crate::errors::{CallError, Cause};

/// An endpoint that has answered within this time is not probed.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(1);
/// For connecting and one round trip.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// It needs no login and no quorum. A refusal is as good as an answer.
const PROBE_PATH: &str = "/grpc.health.v1.Health/Check";
/// A gRPC frame that holds an empty message.
const PROBE_BODY: &[u8] = &[0; 5];
/// A gRPC frame that holds the status `NOT_SERVING`.
const NOT_SERVING: &[u8] = &[0, 0, 0, 0, 2, 8, 2];

/// What a probe finds.
enum Health {
    Serving,
    /// It has no leader, or is catching up.
    NotServing,
    Silent,
}

/// One call's way over the endpoints. It yields each at most once.
pub(crate) struct Round<'a> {
    peers: &'a [Peer],
    preferred: &'a AtomicUsize,
    untried: VecDeque<usize>,
    not_serving: VecDeque<usize>,
    silent: VecDeque<usize>,
    errors: BTreeMap<usize, CallError>,
}

/// The use of one endpoint. Unless it is `answered`, later calls begin with the next one; also if the caller's time-out drops it.
pub(crate) struct Attempt<'a> {
    pub(crate) peer: &'a Peer,
    connection: Arc<Connection>,
    preferred: &'a AtomicUsize,
    index: usize,
    next_index: usize,
}

impl<'a> Round<'a> {
    pub(crate) fn new(peers: &'a [Peer], preferred: &'a AtomicUsize) -> Round<'a> {
        let first = preferred.load(Ordering::Relaxed);
        let untried = (first..peers.len()).chain(0..first).collect();
        Round {
            peers,
            preferred,
            untried,
            not_serving: VecDeque::new(),
            silent: VecDeque::new(),
            errors: BTreeMap::new(),
        }
    }

    pub(crate) async fn next(&mut self) -> Option<Attempt<'a>> {
        while let Some(index) = self.untried.pop_front() {
            let attempt = self.attempt(index);
            let is_only_choice =
                self.untried.is_empty() && self.not_serving.is_empty() && self.silent.is_empty();
            if is_only_choice {
                return Some(attempt);
            }
            match attempt.health().await {
                Health::Serving => return Some(attempt),
                Health::NotServing => self.not_serving.push_back(index),
                Health::Silent => {
                    attempt.disconnect();
                    self.silent.push_back(index);
                }
            }
        }
        self.not_serving.pop_front().or_else(|| self.silent.pop_front()).map(|index| self.attempt(index))
    }

    pub(crate) fn failed(&mut self, attempt: Attempt<'_>, error: CallError) {
        let index = attempt.index;
        attempt.failed(&error);
        self.errors.insert(index, error);
    }

    /// Why every endpoint failed.
    pub(crate) fn error(self) -> CallError {
        let named = |(index, error): (usize, CallError)| (self.peers[index].address(), error);
        CallError::of_all(&self.errors.into_iter().map(named).collect::<Vec<_>>())
    }

    fn attempt(&self, index: usize) -> Attempt<'a> {
        let (peer, next_index) = (&self.peers[index], (index + 1) % self.peers.len());
        Attempt { peer, connection: peer.connection().clone(), preferred: self.preferred, index, next_index }
    }
}

impl Attempt<'_> {
    pub(crate) async fn connect(&self) -> Result<Channel, CallError> {
        self.peer.connect(&self.connection).await
    }

    /// The endpoint served the call or refused it. If it no longer accepts the token, the next call logs in again.
    pub(crate) fn answered(mut self, is_logged_out: bool) {
        self.set_answered_at(Some(Instant::now()));
        self.next_index = self.index;
        self.preferred.store(self.index, Ordering::Relaxed);
        if is_logged_out {
            self.disconnect();
        }
    }

    pub(crate) fn failed(self, error: &CallError) {
        // A member without a leader keeps its connection: logging in again would need a quorum.
        if error.cause != Cause::Unavailable {
            self.disconnect();
        }
    }

    async fn health(&self) -> Health {
        let answered_at = *lock(&self.connection.answered_at);
        if answered_at.is_some_and(|at| at.elapsed() < ANSWER_AGE_MAX) {
            return Health::Serving;
        }
        tokio::time::timeout(PROBE_TIMEOUT, self.probe()).await.ok().flatten().unwrap_or(Health::Silent)
    }

    async fn probe(&self) -> Option<Health> {
        let mut channel = self.peer.dial(&self.connection).await.ok()?;
        let request = Request::post(PROBE_PATH)
            .header(header::CONTENT_TYPE, "application/grpc")
            .header(header::TE, "trailers");
        let request = request.body(Body::new(Full::new(Bytes::from_static(PROBE_BODY)))).ok()?;
        std::future::poll_fn(|cx| channel.poll_ready(cx)).await.ok()?;
        let body = channel.call(request).await.ok()?.into_body().collect().await;
        Some(if body.is_ok_and(|body| body.to_bytes() == NOT_SERVING) {
            Health::NotServing
        } else {
            Health::Serving
        })
    }

    /// Leaves alone a connection that a concurrent call has put in its place.
    fn disconnect(&self) {
        let mut current = self.peer.connection();
        if Arc::ptr_eq(&current, &self.connection) {
            *current = Arc::default();
        }
    }

    fn set_answered_at(&self, time: Option<Instant>) {
        *lock(&self.connection.answered_at) = time;
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if self.next_index != self.index {
            self.set_answered_at(None);
            // It fails if a concurrent call has moved on already.
            self.preferred
                .compare_exchange(self.index, self.next_index, Ordering::Relaxed, Ordering::Relaxed)
                .ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use etcd_proto::Unary;
    use http::{Method, Response};
    use tokio::net::TcpListener;

    use super::*;
    use crate::Client;
    use crate::api::ApiFailure;
    use crate::proto::pb::PutRequest;

    /// Answers every request with an empty body, or none while it is paused. A gRPC `Put` pauses it.
    #[derive(Default)]
    struct Server {
        is_paused: AtomicBool,
        /// It tells the probes so.
        has_no_leader: AtomicBool,
        /// It refuses gRPC calls for a reason of its own, and does not tell the probes.
        is_short: AtomicBool,
        /// Without the probes.
        requests: AtomicUsize,
    }

    async fn server() -> (String, Arc<Server>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, server) = (listener.local_addr().unwrap().to_string(), Arc::new(Server::default()));
        let shared = server.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, shared.clone()));
            }
        });
        (address, server)
    }

    async fn serve(stream: tokio::net::TcpStream, server: Arc<Server>) {
        let Ok(mut connection) = h2::server::handshake(stream).await else { return };
        let mut held = Vec::new();
        while let Some(Ok((request, mut respond))) = connection.accept().await {
            server.requests.fetch_add((request.uri().path() != PROBE_PATH).into(), Ordering::Relaxed);
            server.is_paused.fetch_or(request.uri().path() == PutRequest::PATH, Ordering::Relaxed);
            if request.uri().path() == PROBE_PATH && server.has_no_leader.load(Ordering::Relaxed) {
                let mut body = respond.send_response(Response::new(()), false).unwrap();
                body.send_data(Bytes::from_static(NOT_SERVING), true).unwrap();
            } else if server.is_short.load(Ordering::Relaxed) {
                let mut status = tonic::Status::resource_exhausted("etcdserver: no memory");
                status.metadata_mut().insert(etcd_proto::MEMBER_REFUSAL_METADATA, "true".parse().unwrap());
                respond.send_response(status.into_http(), true).unwrap();
            } else if !server.is_paused.load(Ordering::Relaxed) {
                respond.send_response(Response::new(()), true).unwrap();
            }
            held.push((request, respond));
        }
    }

    fn requests(servers: [&Server; 2]) -> [usize; 2] {
        servers.map(|server| server.requests.load(Ordering::Relaxed))
    }

    async fn post(client: &Client) -> Result<(), ApiFailure> {
        client.api_json(Method::POST, "/write", Bytes::new()).await
    }

    #[sim_test::test]
    async fn a_write_passes_over_a_listener_that_accepts_and_never_answers() {
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, live) = server().await;
        let client = Client::to(&[silent.local_addr().unwrap().to_string(), address]);
        post(&client).await.unwrap();
        let _probed = silent.accept().await.unwrap();
        post(&client).await.unwrap();
        assert_eq!(live.requests.load(Ordering::Relaxed), 2);
        let again = tokio::time::timeout(Duration::ZERO, silent.accept()).await;
        assert!(again.is_err(), "the endpoint that answered is remembered");
    }

    #[sim_test::test]
    async fn a_member_without_a_leader_is_called_only_if_no_other_serves() {
        let ((first_address, first), (second_address, second)) = (server().await, server().await);
        let addresses = [first_address, second_address];
        for (cut_off, expected) in [(&first, [0, 1]), (&second, [1, 1])] {
            cut_off.has_no_leader.store(true, Ordering::Relaxed);
            post(&Client::to(&addresses)).await.unwrap();
            assert_eq!(requests([&first, &second]), expected);
        }
    }

    #[sim_test::test]
    async fn a_write_without_an_answer_is_not_repeated_and_the_next_goes_elsewhere() {
        let ((first_address, first), (second_address, second)) = (server().await, server().await);
        let client = Client::to(&[first_address, second_address]);
        let failure =
            client.with_timeout(Duration::from_secs(1)).write(&PutRequest::default()).await.unwrap_err();
        assert!(failure.what().contains("may or may not have been made"), "{failure}");
        assert_eq!(requests([&first, &second]), [1, 0]);
        post(&client).await.unwrap();
        assert_eq!(requests([&first, &second]), [1, 1]);
    }

    #[sim_test::test]
    async fn a_call_that_one_member_refuses_for_itself_goes_to_each_other_member_once() {
        let ((first_address, first), (second_address, second)) = (server().await, server().await);
        [&first, &second].iter().for_each(|server| server.is_short.store(true, Ordering::Relaxed));
        let client = Client::to(&[first_address, second_address]);
        let failure = client.write(&PutRequest::default()).await.unwrap_err();
        assert!(failure.what().ends_with("no memory"), "{failure}");
        assert_eq!(requests([&first, &second]), [1, 1]);
        client.read(&crate::proto::pb::RangeRequest::default()).await.unwrap_err();
        assert_eq!(requests([&first, &second]), [2, 2]);
    }

    #[sim_test::test]
    async fn a_callers_own_timeout_also_leaves_a_paused_endpoint() {
        let ((first_address, first), (second_address, second)) = (server().await, server().await);
        let client = Client::to(&[first_address, second_address]);
        post(&client).await.unwrap();
        first.is_paused.store(true, Ordering::Relaxed);
        tokio::time::timeout(Duration::from_millis(100), post(&client)).await.unwrap_err();
        first.is_paused.store(false, Ordering::Relaxed);
        post(&client).await.unwrap();
        assert_eq!(second.requests.load(Ordering::Relaxed), 1);
    }
}
