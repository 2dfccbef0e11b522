//! Calls and streams as members without RPC connections send them: on a group's or a ring's own connections.
//!
//! Everything here is needed only below cluster version 2, and its bytes must never change. A call is its request in an envelope; an empty
//! answer means that it was not served, and gives no reason. Nothing is cancelled. A stream is a tunnel, which moves one chunk
//! per round trip.

mod carrier;
mod envelope;
mod ring;
mod tunnel;

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::future::BoxFuture;
use tokio::runtime;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use types::NodeId;

use self::carrier::Carrier;
use self::envelope::Envelope;
use self::ring::Questions;
pub use self::ring::Ring;
use self::tunnel::Tunnels;
use crate::client::{Call, within};
use crate::endpoint::Rpc;
use crate::error::{CallError, Cause};
use crate::limits::CALLS_MAX;
use crate::registry::{Handler, StreamTaker};
use crate::stream::{self, Stream};

/// The answers to a request for a tunnel.
const ACCEPTED: Bytes = Bytes::from_static(b"accepted");
const DECLINED: Bytes = Bytes::from_static(b"declined");

/// Stands for an empty response, which would read as a refusal.
const DONE: Bytes = Bytes::from_static(b"done");

/// How often a waiting call checks that its member is still connected.
const CONNECTION_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The connections that carry one scope's calls.
#[derive(Clone)]
pub(crate) enum Link {
    Group(node::Handle),
    Ring(Arc<Questions>),
}

/// What all scopes of a member share.
pub(crate) struct Legacy {
    me: NodeId,
    tunnels: Tunnels,
    carrier: Arc<Carrier>,
    /// A permit for each call that is being served.
    in_flight: Arc<Semaphore>,
    /// A ring's calls arrive on the threads of its connections.
    runtime: runtime::Handle,
}

impl Legacy {
    pub(crate) fn start(node: &node::Handle, tasks: &mut JoinSet<()>) -> Legacy {
        let (tunnels, in_flight) = (Tunnels::default(), Arc::new(Semaphore::new(4 * CALLS_MAX)));
        let carrier = Carrier::start(node.clone(), tunnels.clone(), tasks);
        Legacy { me: node.id(), tunnels, carrier, in_flight, runtime: runtime::Handle::current() }
    }

    pub(crate) async fn drained(&self) {
        self.tunnels.drained().await;
    }

    fn accept_tunnel(&self, mut request: Bytes, accept: impl Fn(Bytes) -> Option<StreamTaker>) -> Option<()> {
        let (id, from) = (request.try_get_u64_le().ok()?, NodeId(request.try_get_u64_le().ok()?));
        let take = accept(request)?;
        let (registered, input) = self.tunnels.register(id);
        take(stream::join(input, registered.start(self.carrier.link(from))));
        Some(())
    }
}

impl Rpc {
    /// Serves the calls that arrive on the connections of this scope's group, in place of any earlier such future.
    pub fn serve_legacy(&self) -> BoxFuture<'static, ()> {
        let rpc = self.clone();
        let calls = match &self.link {
            Link::Group(group) => Some((group.clone(), group.service_calls())),
            Link::Ring(_) => None,
        };
        Box::pin(async move {
            let Some((group, mut calls)) = calls else { return };
            while let Some(call) = calls.recv().await {
                let group = group.clone();
                rpc.dispatch(call.request.clone(), move |answer| group.answer_service_call(&call, &answer));
            }
        })
    }

    pub(crate) async fn call_legacy(&self, call: &Call) -> Result<Bytes, CallError> {
        let request = Envelope::of(call.name).wrap(&call.request);
        let answered = async {
            let answer = match &self.link {
                Link::Group(group) => group.call_service(call.member, &request).await.ok(),
                Link::Ring(questions) => questions.ask(call.member, &request).await,
            };
            answer.ok_or(Cause::Disconnected)
        };
        let disconnected = async {
            while self.is_connected(call.member) {
                tokio::time::sleep(CONNECTION_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            answer = within(call.deadline, answered) => match answer {
                Ok(answer) if answer.is_empty() => Err(CallError::NotSent(Cause::Declined)),
                answer => answer.map_err(CallError::Unknown),
            },
            () = disconnected => Err(CallError::Unknown(Cause::Disconnected)),
        }
    }

    /// The request starts with the tunnel's id and this member's.
    pub(crate) async fn open_legacy(&self, call: Call) -> Result<Stream, CallError> {
        let (legacy, id) = (&self.shared.legacy, rand::random::<u64>());
        let request = [&id.to_le_bytes()[..], &legacy.me.0.to_le_bytes(), &call.request].concat().into();
        let (registered, input) = legacy.tunnels.register(id);
        match self.call_legacy(&Call { request, ..call }).await? == ACCEPTED {
            true => Ok(stream::join(input, registered.start(legacy.carrier.link(call.member)))),
            false => Err(CallError::NotSent(Cause::Declined)),
        }
    }

    /// Serves a call in a task of its own.
    fn dispatch(&self, request: Bytes, reply: impl FnOnce(Bytes) + Send + 'static) {
        let Ok(permit) = self.shared.legacy.in_flight.clone().try_acquire_owned() else {
            return reply(Bytes::new());
        };
        let rpc = self.clone();
        self.shared.legacy.runtime.spawn(async move {
            match rpc.answer(&request).await {
                Ok(answer) => reply(if answer.is_empty() { DONE } else { answer }),
                Err(CallError::NotSent(_)) => reply(Bytes::new()),
                Err(CallError::Unknown(_)) => {} // only silence says so
            }
            drop(permit);
        });
    }

    async fn answer(&self, call: &Bytes) -> Result<Bytes, CallError> {
        let open = |name| Envelope::of(name).open(call);
        let route = self.shared.server.registry.find(self.scope, |name| open(name).is_some());
        let found = route.and_then(|route| Some((open(route.name)?, route)));
        let (request, route) = found.ok_or(CallError::NotSent(Cause::Declined))?;
        route.admit()?;
        match &route.handler {
            Handler::Call(handler) => route.finish(handler(request)).await,
            Handler::Stream(handler) => {
                let accepted = self.shared.legacy.accept_tunnel(request, |request| handler(request).ok());
                Ok(accepted.map_or(DECLINED, |()| ACCEPTED))
            }
        }
    }
}
