//! Decides whether a client is served here, and opens a tunnel to a host if not.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use http::StatusCode;
use keyspaces::{Catalog, DEFAULT, GroupId, Keyspace, KeyspaceError, Keyspaces, RunningGroup};
use rand::seq::SliceRandom;
use rpc::{Codec, Declined, Stream, StreamMethod};
use service_kit::{ApiError, Host};
use serving::lifecycle::DRAIN_TIMEOUT;
use serving::{Shutdown, Tasks};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy, split};
use types::NodeId;
use types::sync::lock;

use crate::origin::Origin;

/// Carries one client connection to a host.
const TUNNEL: StreamMethod<Open> = StreamMethod::new("tunnel", Codec::WIRE);

/// How long one host may take to accept a tunnel, and how long all of them are tried.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const CONNECT_PAUSE: Duration = Duration::from_millis(100);

type Handler = Arc<dyn Fn(Incoming) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

/// Both ends of forwarding in one member. Cheap to clone.
#[derive(Clone)]
pub struct Forwarder {
    pub(crate) host: Host,
    pub(crate) keyspaces: Keyspaces,
    handlers: Arc<Mutex<BTreeMap<&'static str, Handler>>>,
}

/// A client that another member has passed on.
#[derive(Debug)]
pub struct Incoming {
    /// Its bytes, without TLS.
    pub stream: Stream,
    /// The keyspace that it wants.
    pub keyspace: String,
    /// Who it is.
    pub origin: Origin,
    /// Tells that the group leaves this member, or that the member stops.
    pub shutdown: Shutdown,
}

/// Why a forwarded request has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForwardError {
    /// It was not sent, and had no effect.
    #[error("this member does not serve the keyspace itself, and no member that hosts it is available")]
    NoHost,
    /// It may have had its effect.
    #[error("the outcome is unknown: the connection to the member that hosts the keyspace was lost")]
    Lost,
}

/// Asks a host to take a tunnel.
struct Open {
    group: GroupId,
    protocol: String,
    /// Whether a host that knows no leader should decline, so that another is tried.
    needs_leader: bool,
    origin: Origin,
}

types::wire_fields! {
    Open { group, protocol, needs_leader, origin }
}

impl Forwarder {
    /// Starts answering the other members, until this one stops.
    pub fn start(host: Host, keyspaces: Keyspaces) -> Forwarder {
        let forwarder = Forwarder { host, keyspaces, handlers: Arc::default() };
        let (host, acceptor) = (&forwarder.host, forwarder.clone());
        host.keep_serving(host.rpc().serve_streams(&TUNNEL, move |open| acceptor.accept(open)));
        forwarder.serve_users();
        let stopping = forwarder.clone();
        tokio::spawn(async move {
            stopping.host.shutdown().requested().await;
            stopping.handlers().clear(); // they usually hold this forwarder
        });
        forwarder
    }

    /// Serves the clients of `protocol` that other members pass on, each on a task of its own.
    pub fn serve<F>(&self, protocol: &'static str, handler: impl Fn(Incoming) -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.handlers().insert(protocol, Arc::new(move |incoming| Box::pin(handler(incoming))));
    }

    /// Returns when no tunnel has anything more to send. A member that stops should wait for that.
    pub async fn drained(&self) {
        self.host.rpc().drained().await;
    }

    /// The group to forward to; `None` if this member serves the shard, or there is no such shard.
    ///
    /// # Errors
    /// This member does not know the keyspace, and cannot read the catalog.
    pub async fn locate(&self, keyspace: &str, shard: usize) -> Result<Option<GroupId>, KeyspaceError> {
        if keyspace == DEFAULT {
            return Ok(None);
        }
        let mut catalog = self.keyspaces.catalog();
        if catalog.keyspace(keyspace).is_none() {
            catalog = Arc::new(self.keyspaces.current_catalog().await?);
        }
        Ok(catalog.keyspace(keyspace).and_then(|keyspace| self.remote_group(keyspace, shard)))
    }

    /// As [`locate`](Forwarder::locate), for a keyspace from the catalog.
    pub(crate) fn remote_group(&self, keyspace: &Keyspace, shard: usize) -> Option<GroupId> {
        keyspace.replicas?;
        let (group, me) = (keyspace.groups.get(shard)?, self.me());
        let hosts = group.hosts();
        let is_local = hosts.contains(&me) && self.serving_replica(group.id).is_some();
        (!is_local && hosts != [me]).then_some(group.id)
    }

    /// Connects a client to a host of `group`, and returns when the host has closed, or the client takes no more. Once this member
    /// stops, the host gets no more requests, and the client still gets the replies to the earlier ones.
    ///
    /// # Errors
    /// No host accepts it; nothing has been read from `stream`.
    pub async fn relay(
        &self,
        group: GroupId,
        protocol: &str,
        origin: &Origin,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin + ?Sized),
    ) -> Result<(), ForwardError> {
        let (_, tunnel) = self.connect(group, protocol, origin).await?;
        splice(stream, tunnel, self.host.shutdown().requested()).await;
        Ok(())
    }

    /// Opens a tunnel to a host of `group`: one that knows a leader if there is any, and one in this zone if possible.
    pub(crate) fn connect<'a>(
        &'a self,
        group: GroupId,
        protocol: &'a str,
        origin: &'a Origin,
    ) -> BoxFuture<'a, Result<(NodeId, Stream), ForwardError>> {
        Box::pin(async move {
            let deadline = Instant::now() + CONNECT_TIMEOUT;
            while Instant::now() < deadline {
                let mut hosts = self.other_hosts(group);
                for needs_leader in [true, false] {
                    for host in std::mem::take(&mut hosts) {
                        let open = Open {
                            group,
                            protocol: protocol.to_owned(),
                            needs_leader,
                            origin: origin.clone(),
                        };
                        match self.host.rpc().open(host, &TUNNEL, &open, OPEN_TIMEOUT).await {
                            Ok(tunnel) => return Ok((host, tunnel)),
                            Err(error) if error.is_declined() => hosts.push(host),
                            Err(error) => {
                                tracing::debug!(%host, "cannot forward a client to a member: {error}")
                            }
                        }
                    }
                }
                tokio::time::sleep(CONNECT_PAUSE).await;
            }
            Err(ForwardError::NoHost)
        })
    }

    /// Whether the catalog places `group` on `member`.
    pub(crate) fn is_host(&self, member: NodeId, group: GroupId) -> bool {
        hosts_of(&self.keyspaces.catalog(), group).contains(&member)
    }

    /// This member's replica, if it votes and has caught up.
    fn serving_replica(&self, group: GroupId) -> Option<Arc<RunningGroup>> {
        let replica = self.keyspaces.group(group)?;
        (replica.node.waiting().is_none() && !replica.node.is_learner()).then_some(replica)
    }

    pub(crate) fn me(&self) -> NodeId {
        NodeId(self.host.member_id())
    }

    /// In the order in which they are tried.
    fn other_hosts(&self, group: GroupId) -> Vec<NodeId> {
        let (catalog, me) = (self.keyspaces.catalog(), self.me());
        let mut hosts = hosts_of(&catalog, group);
        hosts.retain(|host| *host != me);
        hosts.shuffle(&mut rand::rng());
        hosts.sort_by_cached_key(|&host| {
            let is_far = catalog.zone(host) != catalog.zone(me);
            let is_avoided = self.keyspaces.is_avoided(host);
            (!self.host.rpc().is_connected(host), !self.keyspaces.is_responsive(host), is_avoided, is_far)
        });
        hosts
    }

    /// Returns the function that serves the tunnel, unless this member should not.
    fn accept(&self, open: Open) -> Result<impl FnOnce(Stream) + use<>, Declined> {
        let Open { group, protocol, needs_leader, origin } = open;
        let replica = self.serving_replica(group).filter(|_| self.is_host(self.me(), group));
        let replica = replica.ok_or(Declined::new("it has no replica that votes and has caught up"))?;
        if needs_leader && replica.node.leader().is_none() {
            return Err(Declined::new("it knows no leader"));
        }
        let handler = self.handlers().get(protocol.as_str()).cloned();
        let handler = handler.ok_or(Declined::new("it does not serve the protocol"))?;
        let forwarder = self.clone();
        let keyspace = replica.keyspace.clone();
        Ok(move |stream| {
            let tasks = Tasks::within(forwarder.host.shutdown().lifecycle());
            let served = handler(Incoming { stream, keyspace, origin, shutdown: tasks.shutdown() });
            forwarder.supervise(group, tasks, served);
        })
    }

    /// Runs `served`, and stops it when the group leaves this member or the member stops.
    fn supervise(self, group: GroupId, mut tasks: Tasks, served: impl Future<Output = ()> + Send + 'static) {
        let (done, is_done) = tokio::sync::oneshot::channel::<()>();
        tasks.spawn(async move {
            served.await;
            drop(done);
        });
        let Forwarder { host, keyspaces, .. } = self;
        tokio::spawn(async move {
            tokio::select! {
                _ = is_done => {}
                () = keyspaces.closed(group) => {}
                () = host.shutdown().requested() => {}
            }
            tasks.stop(DRAIN_TIMEOUT).await;
        });
    }

    fn handlers(&self) -> MutexGuard<'_, BTreeMap<&'static str, Handler>> {
        lock(&self.handlers)
    }
}

impl fmt::Debug for Forwarder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Forwarder").finish_non_exhaustive()
    }
}

impl From<ForwardError> for ApiError {
    fn from(error: ForwardError) -> ApiError {
        match error {
            ForwardError::NoHost => ApiError::unavailable(error),
            ForwardError::Lost => ApiError::new(StatusCode::GATEWAY_TIMEOUT, "unknown_outcome", error),
        }
    }
}

/// Copies both ways until the server's side ends. A client that has finished sending still gets its answers, and so does one that is
/// no longer read because this member is `stopping`.
pub(crate) async fn splice(
    client: impl AsyncRead + AsyncWrite,
    server: impl AsyncRead + AsyncWrite,
    stopping: impl Future<Output = ()>,
) {
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) = (split(client), split(server));
    let upstream = async {
        tokio::select! {
            biased;
            () = stopping => {}
            _ = copy(&mut from_client, &mut to_server) => {}
        }
        to_server.shutdown().await.ok();
        std::future::pending().await
    };
    tokio::select! {
        () = upstream => {}
        _ = copy(&mut from_server, &mut to_client) => {}
    }
}

fn hosts_of(catalog: &Catalog, id: GroupId) -> Vec<NodeId> {
    catalog.group(id).map(|(_, group)| group.hosts()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, duplex};
    use tokio::sync::oneshot;

    use super::*;

    #[sim_test::test]
    async fn a_stop_passes_no_more_requests_and_still_delivers_the_replies() {
        let (mut client, near) = duplex(64);
        let (far, mut host) = duplex(64);
        let (stop, stopping) = oneshot::channel::<()>();
        let dialogue = async move {
            client.write_all(b"1").await.unwrap();
            assert_eq!(host.read_u8().await.unwrap(), b'1');
            drop(stop);
            client.write_all(b"2").await.unwrap();
            assert_eq!(host.read(&mut [0]).await.unwrap(), 0);
            host.write_all(b"!").await.unwrap();
            drop(host);
            assert_eq!(client.read_u8().await.unwrap(), b'!');
        };
        tokio::join!(splice(near, far, async { _ = stopping.await }), dialogue);
    }
}
