//! One backend and the connections to it. They close when the last pool and the last request let go of it, which is all that
//! draining takes.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use tokio::time::timeout;
use types::Time;
use types::sync::lock;

use super::addresses::Addresses;
use super::connection::{Connection, Demand};
use super::dialer::{Address, ConnectError, Dialer};
use crate::read_limit::{LimitedReads, ReadLimit};
use crate::util::{Stream, now};

pub(crate) struct Backend {
    pub(super) address: Address,
    /// `host:port`, for logs.
    pub(crate) authority: String,
    /// One for each worker thread (OwnThread).
    lanes: Box<[Lane]>,
}

/// Aligned, so that two workers never write to one cache line.
#[derive(Default)]
#[repr(align(64))]
struct Lane {
    state: Mutex<State>,
    /// Locked while an HTTP/2 connection is opened, so that concurrent requests share it.
    opening: tokio::sync::Mutex<()>,
}

#[derive(Default)]
#[expect(clippy::vec_box, reason = "a connection keeps its box while a request has it")]
struct State {
    addresses: Addresses,
    /// HTTP/1.1 connections, the most recently used last.
    idle: Vec<Box<Connection>>,
    /// One that is removed from here finishes its streams, and then closes with GOAWAY.
    http2: Vec<Box<Connection>>,
}

impl Backend {
    /// An open connection, or else the address whose turn it is, for [`connect`](Backend::connect).
    pub(crate) fn reuse(&self, now: Time, demand: Demand) -> Result<Box<Connection>, Option<SocketAddr>> {
        let mut state = self.state(demand.lane);
        let peer = state.addresses.choose(now);
        peer.and_then(|peer| state.take(now, peer, demand)).ok_or(peer)
    }

    pub(crate) async fn connect(
        &self,
        dialer: &Dialer,
        peer: Option<SocketAddr>,
        demand: Demand,
        limit: Duration,
    ) -> Result<Box<Connection>, ConnectError> {
        let open = |peer| async move {
            let _opening =
                if demand.is_http2 { Some(self.lanes[demand.lane].opening.lock().await) } else { None };
            if let Some(connection) = self.state(demand.lane).take(now(), peer, demand) {
                return Ok(connection);
            }
            let connection = self.open(dialer, peer, demand).await?;
            self.state(demand.lane).http2.extend(connection.share());
            Ok(connection)
        };
        self.try_addresses(dialer, demand.lane, peer, limit, open).await
    }

    /// A new connection that no pool knows of.
    pub(crate) async fn connect_privately(
        &self,
        dialer: &Dialer,
        demand: Demand,
        limit: Duration,
    ) -> Result<Box<Connection>, ConnectError> {
        let peer = self.state(demand.lane).addresses.choose(now());
        self.try_addresses(dialer, demand.lane, peer, limit, |peer| self.open(dialer, peer, demand)).await
    }

    /// A connection for a TCP route, which begins with `preamble`.
    pub(crate) async fn connect_raw(
        &self,
        dialer: &Dialer,
        lane: usize,
        preamble: &[u8],
        limit: Duration,
    ) -> Result<Stream, ConnectError> {
        let peer = self.state(lane).addresses.choose(now());
        let open = |peer| dialer.connect(&self.address, peer, preamble, None);
        Ok(self.try_addresses(dialer, lane, peer, limit, open).await?.0)
    }

    /// Takes back a connection whose response has been read to its end.
    pub(super) fn recycle(self: &Arc<Self>, mut connection: Box<Connection>, ended_at: Time) {
        if let Some(owner) = connection.owner.take() {
            return owner.keep(self, connection);
        }
        let Demand { lane, reuse, .. } = connection.demand;
        let Some(sender) = connection.end_request(ended_at).filter(|_| !reuse.idle.is_zero()) else { return };
        if sender.is_ready() {
            self.state(lane).idle.push(connection);
        } else if let (false, Ok(runtime)) = (sender.is_closed(), tokio::runtime::Handle::try_current()) {
            // The request's body is still being sent.
            let backend = self.clone();
            runtime.spawn(async move {
                if let Some(sender) = connection.end_request(ended_at)
                    && sender.ready().await.is_ok()
                {
                    backend.state(lane).idle.push(connection);
                }
            });
        }
    }

    /// Starts no further request on the HTTP/2 connections, of which one may be dead. Their open streams go on.
    pub(crate) fn retire_http2(&self) {
        self.lanes.iter().for_each(|lane| lock(&lane.state).http2.clear());
    }

    async fn open(
        &self,
        dialer: &Dialer,
        peer: SocketAddr,
        demand: Demand,
    ) -> Result<Box<Connection>, ConnectError> {
        let alpn: &[u8] = if demand.is_http2 { b"h2" } else { b"http/1.1" };
        let (stream, socket) = dialer.connect(&self.address, peer, &[], Some(alpn)).await?;
        let read_limit = ReadLimit::new((!demand.is_http2).then(|| dialer.read_buffers.clone()));
        Connection::open(LimitedReads::new(stream, read_limit), socket, peer, demand).await
    }

    /// Tries each address, within `limit` for all. Without `first`, the name is resolved; if that fails, the old addresses serve.
    async fn try_addresses<T, F: Future<Output = Result<T, ConnectError>>>(
        &self,
        dialer: &Dialer,
        lane: usize,
        mut first: Option<SocketAddr>,
        limit: Duration,
        open: impl Fn(SocketAddr) -> F,
    ) -> Result<T, ConnectError> {
        let (deadline, mut result) = (now() + limit, Err(ConnectError::TimedOut));
        if first.is_none() {
            let has_fallback = !self.state(lane).addresses.candidates(None).is_empty();
            let found =
                timeout(if has_fallback { limit / 2 } else { limit }, dialer.resolve(&self.address)).await;
            let addresses = &mut self.state(lane).addresses;
            match found.unwrap_or(Err(ConnectError::TimedOut)) {
                Ok(found) => addresses.replace(now(), found, self.address.is_name()),
                Err(error) if error.is_not_allowed() => {
                    *addresses = Addresses::default();
                    return Err(error);
                }
                Err(error) => result = Err(error),
            }
            first = addresses.choose(now());
        }
        let candidates = self.state(lane).addresses.candidates(first);
        for (index, peer) in candidates.iter().enumerate() {
            let time_left = deadline.since(now().min(deadline));
            let share = if index + 1 == candidates.len() { time_left } else { time_left / 2 };
            result = timeout(share, open(*peer)).await.unwrap_or(Err(ConnectError::TimedOut));
            self.state(lane).addresses.report(now(), *peer, result.is_ok());
            if result.is_ok() {
                break;
            }
        }
        result
    }

    fn state(&self, lane: usize) -> MutexGuard<'_, State> {
        lock(&self.lanes[lane].state)
    }
}

impl State {
    fn take(&mut self, now: Time, peer: SocketAddr, demand: Demand) -> Option<Box<Connection>> {
        if demand.is_http2 {
            self.http2.retain(|connection| connection.suits(now, &demand));
            return self
                .http2
                .iter()
                .filter(|connection| connection.peer == peer)
                .find_map(|connection| connection.share());
        }
        loop {
            let mut connection = match self.idle.pop_if(|latest| latest.peer == peer) {
                Some(latest) => latest,
                None => self.idle.remove(self.idle.iter().rposition(|idle| idle.peer == peer)?),
            };
            if connection.suits(now, &demand) {
                (connection.demand, connection.is_reused) = (demand, true);
                return Some(connection);
            }
        }
    }
}

/// The backends in use, so that routes share connections and a changed route keeps them.
pub(crate) struct BackendCache {
    lanes: usize,
    backends: HashMap<Address, Weak<Backend>>,
}

impl BackendCache {
    pub(crate) fn new(lanes: usize) -> BackendCache {
        BackendCache { lanes, backends: HashMap::new() }
    }

    pub(super) fn get(&mut self, address: Address, authority: String) -> Arc<Backend> {
        self.backends.get(&address).and_then(Weak::upgrade).unwrap_or_else(|| {
            let lanes = (0..self.lanes).map(|_| Lane::default()).collect();
            let backend = Arc::new(Backend { address: address.clone(), authority, lanes });
            self.backends.insert(address, Arc::downgrade(&backend));
            backend
        })
    }

    /// Forgets the backends that are gone, and closes the connections that are past their idle or age limit.
    pub(crate) fn sweep(&mut self) {
        let now = now();
        let is_usable = |connection: &Connection| {
            connection.suits(now, &Demand { is_repeatable: true, ..connection.demand })
        };
        self.backends.retain(|_, backend| {
            let Some(backend) = backend.upgrade() else { return false };
            for lane in &backend.lanes {
                let mut state = lock(&lane.state);
                state.idle.retain(|connection| is_usable(connection));
                state.idle.iter_mut().for_each(|connection| connection.watch_if_idle(now));
                state.http2.retain(|connection| is_usable(connection));
            }
            true
        });
    }
}
