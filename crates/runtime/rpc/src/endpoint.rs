//! A member's end of the RPC: what callers and handlers use.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use types::NodeId;

use crate::client::{Call, Client};
use crate::declined::Declined;
use crate::error::{CallError, Cause};
use crate::limits::MESSAGE_BYTES_MAX;
use crate::method::{Method, StreamMethod};
use crate::registry::{Handler, Registration, Registry, StreamTaker};
use crate::server::Server;
use crate::stream::Stream;

/// Calls other members, and serves their calls. It needs no quorum. Cheap to clone.
#[derive(Clone)]
pub struct Rpc {
    shared: Arc<Shared>,
    /// The cluster id of the group or ring whose methods these are; 0 for those of the member.
    scope: u64,
}

struct Shared {
    client: Client,
    server: Server,
}

/// Accepts other members' calls until it is stopped or dropped.
#[derive(Debug)]
pub struct Listener {
    /// Each connection holds a receiver.
    stop: watch::Sender<()>,
    tasks: JoinSet<()>,
}

impl Rpc {
    /// Starts the RPC of the member whose group 0 is `node`. Must be called inside a tokio runtime.
    pub fn start(node: node::Handle) -> (Rpc, Listener) {
        let (transport, stop, mut tasks) = (node.transport().clone(), watch::Sender::new(()), JoinSet::new());
        let mut incoming = transport.listen_rpc();
        let client = Client::new(transport.clone());
        let server =
            Server { transport, node, registry: Registry::default(), sending: watch::Sender::default() };
        let rpc = Rpc { shared: Arc::new(Shared { client, server: server.clone() }), scope: 0 };
        let stopping = stop.subscribe();
        let accept = async move {
            while let Some((member, socket)) = incoming.accept().await {
                let (server, mut stopping) = (server.clone(), stopping.clone());
                tokio::spawn(async move {
                    let ended = server.serve(member, socket, &mut stopping).await;
                    tracing::debug!(%member, ?ended, "an RPC connection from a member has ended");
                });
            }
        };
        supervisor::spawn_in(&mut tasks, supervisor::report_panic("RPC listener", Box::pin(accept)));
        (rpc, Listener { stop, tasks })
    }

    /// The same, for methods that belong to one group. They reach only handlers that were registered for that group.
    pub fn in_group(&self, group: &node::Handle) -> Rpc {
        self.in_scope(group.cluster_id())
    }

    /// As [`in_group`](Rpc::in_group), for the group or ring with this cluster id.
    pub fn in_scope(&self, cluster_id: u64) -> Rpc {
        Rpc { shared: self.shared.clone(), scope: cluster_id }
    }

    /// Whether `member` is up and reachable, as far as group 0's connections tell. If not, calls to it fail at once.
    pub fn is_connected(&self, member: NodeId) -> bool {
        self.shared.server.transport.is_connected(member)
    }

    /// Sends a request to another member, once. Dropping the future cancels the call.
    ///
    /// # Errors
    /// [`CallError`], at the latest after `timeout`, unless a [bulk](Method::bulk) response is arriving.
    pub async fn call<Q, R>(
        &self,
        member: NodeId,
        method: &Method<Q, R>,
        request: &Q,
        timeout: Duration,
    ) -> Result<R, CallError> {
        let call = self.prepare(member, method.name, (method.request.encode)(request), timeout)?;
        let response = self.send_call(Call { is_bulk: method.is_bulk, ..call }).await?;
        method.decode_response(response)
    }

    /// Runs this member's own handler of `method`.
    ///
    /// # Errors
    /// As for a call to another member, except that there is no time limit.
    pub async fn call_local<Q, R>(&self, method: &Method<Q, R>, request: &Q) -> Result<R, CallError> {
        let response = self.run_own_handler(method.name, (method.request.encode)(request)).await?;
        method.decode_response(response)
    }

    /// Opens a stream to another member.
    ///
    /// # Errors
    /// The member has not accepted it within `timeout`.
    pub async fn open<Q>(
        &self,
        member: NodeId,
        method: &StreamMethod<Q>,
        request: &Q,
        timeout: Duration,
    ) -> Result<Stream, CallError> {
        let call = self.prepare(member, method.name, (method.request.encode)(request), timeout)?;
        self.open_stream(call).await
    }

    /// Serves `method`, each call in a task of its own. A handler may decline only a request that it has not acted on.
    pub fn serve<Q: 'static, R: 'static, F>(
        &self,
        method: &Method<Q, R>,
        handler: impl Fn(Q) -> F + Send + Sync + 'static,
    ) -> Registration
    where
        F: Future<Output = Result<R, Declined>> + Send + 'static,
    {
        let (decode, encode) = (method.request.decode, method.response.encode);
        let handler = Handler::Call(Box::new(move |request| {
            let answer = decode(request).map(&handler).ok_or(Cause::Malformed);
            Box::pin(async move { Ok(encode(&answer?.await.map_err(Cause::DeclinedBecause)?)) })
        }));
        self.shared.server.registry.add(self.scope, method.name, handler)
    }

    /// Serves `method`. `accept` declines a request, or returns the function that takes the stream.
    pub fn serve_streams<Q: 'static, T: FnOnce(Stream) + Send + 'static>(
        &self,
        method: &StreamMethod<Q>,
        accept: impl Fn(Q) -> Result<T, Declined> + Send + Sync + 'static,
    ) -> Registration {
        let decode = method.request.decode;
        let handler = Handler::Stream(Box::new(move |request| {
            let take = accept(decode(request).ok_or(Cause::Malformed)?).map_err(Cause::DeclinedBecause)?;
            Ok(Box::new(take) as StreamTaker)
        }));
        self.shared.server.registry.add(self.scope, method.name, handler)
    }

    /// Returns when the output of every stream has ended. A member that stops should wait for that.
    pub fn drained(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.shared.server.sending.closed())
    }

    /// Boxed and not generic, like the next two, so that HTTP/2 is compiled here and not again in every caller's crate.
    fn send_call(&self, call: Call) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(async move { self.shared.client.call(&call).await })
    }

    fn open_stream(&self, call: Call) -> BoxFuture<'_, Result<Stream, CallError>> {
        Box::pin(async move { self.shared.client.open(&call, self.shared.server.sending.subscribe()).await })
    }

    fn run_own_handler(&self, name: &'static str, request: Bytes) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(async move {
            let route = self.shared.server.registry.find(self.scope, name);
            let route = route.ok_or(CallError::NotSent(Cause::Declined))?;
            match &route.handler {
                Handler::Call(handler) => route.finish(handler(request)).await,
                Handler::Stream(_) => Err(CallError::NotSent(Cause::Declined)),
            }
        })
    }

    fn prepare(
        &self,
        member: NodeId,
        name: &'static str,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Call, CallError> {
        if request.len() > MESSAGE_BYTES_MAX {
            return Err(CallError::NotSent(Cause::TooLarge));
        }
        if !self.is_connected(member) {
            return Err(CallError::NotSent(Cause::Disconnected));
        }
        Ok(Call {
            member,
            scope: self.scope,
            name,
            request,
            deadline: Instant::now() + timeout,
            is_bulk: false,
        })
    }
}

impl Listener {
    /// Takes no more calls, and waits briefly until the responses and the streams' last bytes have been sent.
    pub fn stop(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.tasks.shutdown().await;
            self.stop.send_replace(());
            self.stop.closed().await;
        })
    }
}

impl fmt::Debug for Rpc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rpc").field("scope", &self.scope).finish_non_exhaustive()
    }
}
