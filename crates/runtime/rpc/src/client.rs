//! The calling side: the connections to each member, which are dialed when they are first needed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use h2::SendStream;
use h2::client::SendRequest;
use http::{Request, StatusCode};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout_at};
use transport::Peers;
use types::NodeId;
use types::sync::lock;

use crate::error::{CallError, Cause};
use crate::keepalive::{self, SILENCE_MAX, Watchdog};
use crate::limits::{CALLS_MAX, REQUEST_BYTES_MAX, STREAMS_MAX, limited};
use crate::server::{error_of, url};
use crate::stream::{self, Reader, Stream, Writer, frame, read_message};

/// An encoded request, and where it goes.
pub(crate) struct Call {
    pub(crate) member: NodeId,
    pub(crate) scope: u64,
    pub(crate) name: &'static str,
    pub(crate) request: Bytes,
    pub(crate) deadline: Instant,
    /// Whether the deadline holds only for the start of the response.
    pub(crate) is_bulk: bool,
}

pub(crate) struct Client {
    transport: Arc<Peers>,
    members: Mutex<BTreeMap<NodeId, Arc<Member>>>,
}

/// Calls and streams have a connection each, so that neither bulk data nor stalled readers hold up a call.
struct Member {
    calls: Connection,
    streams: Connection,
    /// A permit for each byte.
    request_bytes: Semaphore,
}

struct Connection {
    /// The task that dials and drives it holds the sender, so a closed channel means that it has ended.
    dialed: Mutex<Option<watch::Receiver<Dialed>>>,
    /// A permit for each call or stream.
    in_flight: Arc<Semaphore>,
}

/// `None` while dialing.
type Dialed = Option<Result<SendRequest<Bytes>, Cause>>;

impl Client {
    pub(crate) fn new(transport: Arc<Peers>) -> Client {
        Client { transport, members: Mutex::default() }
    }

    pub(crate) async fn call(&self, call: &Call) -> Result<Bytes, CallError> {
        let member = self.member(call.member);
        let admitted = async {
            let place = member.calls.in_flight.acquire().await;
            let room = member.request_bytes.acquire_many(call.request.len() as u32).await;
            Ok(((place, room), member.calls.sender(&self.transport, call.member).await?))
        };
        let (_permits, sender) = within(call.deadline, admitted).await.map_err(CallError::NotSent)?;
        let (mut response, _) = send(sender, call, true).await?;
        let message = match call.is_bulk {
            true => read_message(&mut Watchdog::new(response, SILENCE_MAX)).await,
            false => within(call.deadline, read_message(&mut response)).await,
        };
        message.map_err(CallError::Unknown)
    }

    pub(crate) async fn open(&self, call: &Call, sending: watch::Receiver<()>) -> Result<Stream, CallError> {
        let member = self.member(call.member);
        let admitted = async {
            let place = member.streams.in_flight.clone().acquire_owned().await;
            Ok((place.ok(), member.streams.sender(&self.transport, call.member).await?))
        };
        let (place, sender) = within(call.deadline, admitted).await.map_err(CallError::NotSent)?;
        let (input, output) = send(sender, call, false).await?;
        Ok(stream::join(input, Writer::new(output, sending, place)))
    }

    fn member(&self, id: NodeId) -> Arc<Member> {
        let mut members = lock(&self.members);
        if !members.contains_key(&id) {
            members.retain(|id, _| self.transport.is_member(*id));
        }
        let new = || {
            let (calls, streams) = (Connection::new(CALLS_MAX), Connection::new(STREAMS_MAX));
            Arc::new(Member { calls, streams, request_bytes: Semaphore::new(REQUEST_BYTES_MAX) })
        };
        members.entry(id).or_insert_with(new).clone()
    }
}

impl Connection {
    fn new(in_flight_max: usize) -> Connection {
        Connection { dialed: Mutex::default(), in_flight: Arc::new(Semaphore::new(in_flight_max)) }
    }

    /// Concurrent callers share one attempt to dial, which goes on if they leave.
    async fn sender(&self, transport: &Arc<Peers>, member: NodeId) -> Result<SendRequest<Bytes>, Cause> {
        let mut dialed = {
            let mut slot = lock(&self.dialed);
            slot.take_if(|dialed| dialed.has_changed().is_err());
            let start = || {
                let (publisher, dialed) = watch::channel(None);
                tokio::spawn(connect(transport.clone(), member, publisher));
                dialed
            };
            slot.get_or_insert_with(start).clone()
        };
        let sender = dialed.wait_for(Option::is_some).await.ok().and_then(|dialed| dialed.clone());
        Ok(sender.unwrap_or(Err(Cause::Disconnected))?.ready().await?)
    }
}

/// Dials, and drives the connection until it fails or is no longer wanted.
async fn connect(transport: Arc<Peers>, member: NodeId, publisher: watch::Sender<Dialed>) {
    let handshake = async {
        let socket = transport.dial_rpc(member).await;
        let socket = socket.inspect_err(|error| tracing::debug!(%member, "cannot dial a member: {error}"))?;
        let socket = Watchdog::new(socket, SILENCE_MAX);
        Ok::<_, Cause>(limited!(h2::client::Builder::new()).enable_push(false).handshake(socket).await?)
    };
    let (sender, mut connection) = match handshake.await {
        Ok(opened) => opened,
        Err(cause) => return drop(publisher.send_replace(Some(Err(cause)))),
    };
    let pings = connection.ping_pong().expect("it is taken once");
    publisher.send_replace(Some(Ok(sender)));
    tokio::select! {
        biased;
        ended = connection => tracing::debug!(%member, ?ended, "an RPC connection to a member has ended"),
        () = keepalive::ping(pings) => {}
        () = publisher.closed() => {}
    }
}

/// Sends the request, and waits until the handler has answered or accepted it.
async fn send(
    mut sender: SendRequest<Bytes>,
    call: &Call,
    is_last: bool,
) -> Result<(Reader, SendStream<Bytes>), CallError> {
    let head = Request::post(url(call.scope, call.name)).body(()).expect("a method's name fits a URL");
    let (response, mut body) =
        sender.send_request(head, false).map_err(|error| CallError::NotSent(error.into()))?;
    body.send_data(frame(&call.request), is_last).ok(); // the response tells what has happened
    let response = within(call.deadline, async { Ok(response.await?) }).await.map_err(CallError::Unknown)?;
    match response.status() {
        StatusCode::OK => Ok((Reader::new(response.into_body()), body)),
        _ => Err(error_of(&response)),
    }
}

pub(crate) async fn within<T>(
    deadline: Instant,
    work: impl Future<Output = Result<T, Cause>>,
) -> Result<T, Cause> {
    timeout_at(deadline, work).await.unwrap_or(Err(Cause::TimedOut))
}
