//! The backend connections that belong to one client connection, because a backend may have logged them in (PrivateLogin).
//!
//! ```text
//!   new, or pooled and challenged ──adopt──▶ in use ──its response ends──▶ idle ──take──▶ in use …
//! ```
//!
//! None goes back to a pool, and the route's limits on idle time and age do not apply. They close when the client's connection closes.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};

use types::sync::lock;

use super::backend::Backend;
use super::connection::Connection;
use super::pool::Lease;

/// For one client connection. Beyond it, the connection that was used longest ago is closed.
const IDLE_MAX: usize = 8;

#[derive(Default)]
pub(crate) struct PrivateConnections {
    /// The most recently used last.
    idle: Mutex<Vec<Idle>>,
    /// Whether the connection that was adopted last has ended during a request, or will end with its response.
    is_ending: AtomicBool,
}

struct Idle {
    /// Weak, so that a backend which has left its routes is drained.
    backend: Weak<Backend>,
    /// Names the backend in a pool.
    token: u64,
    client_ip: IpAddr,
    connection: Box<Connection>,
}

/// Says where a private connection goes after its request. If it is dropped instead, the client has lost its login.
pub(super) struct Owner {
    connections: Weak<PrivateConnections>,
    token: u64,
    /// A trusted proxy may send the requests of several clients over one connection.
    client_ip: IpAddr,
}

impl PrivateConnections {
    /// The tokens of the backends to which this client has an idle connection, the most recently used first.
    pub(crate) fn tokens(&self, client_ip: IpAddr) -> Vec<u64> {
        let idle = lock(&self.idle);
        idle.iter().rev().filter(|idle| idle.client_ip == client_ip).map(|idle| idle.token).collect()
    }

    /// This client's idle connection to a backend. It may have closed.
    pub(crate) fn take(&self, lease: &Lease, client_ip: IpAddr, is_http2: bool) -> Option<Box<Connection>> {
        let mut idle = lock(&self.idle);
        let position = idle.iter().rposition(|idle| {
            idle.backend.as_ptr() == Arc::as_ptr(&lease.backend)
                && idle.client_ip == client_ip
                && idle.connection.demand.is_http2 == is_http2
        })?;
        let mut connection = idle.remove(position).connection;
        connection.is_reused = true;
        Some(connection)
    }

    /// Makes a connection return here after its request. No other request may be using it.
    pub(crate) fn adopt(self: &Arc<Self>, connection: &mut Connection, lease: &Lease, client_ip: IpAddr) {
        let owner = Owner { connections: Arc::downgrade(self), token: lease.ticket.token, client_ip };
        connection.owner = Some(Box::new(owner));
        self.is_ending.store(false, Relaxed);
    }

    /// Notes that a backend has announced the end of a connection.
    pub(crate) fn note_end(&self) {
        self.is_ending.store(true, Relaxed);
    }

    /// Whether the current response should be the client's last on its connection.
    pub(crate) fn is_ending(&self) -> bool {
        self.is_ending.load(Relaxed)
    }

    /// Whether a login that the client counts on is gone.
    pub(crate) fn has_lost_one(&self) -> bool {
        let is_lost = |idle: &Idle| idle.connection.is_closed() || idle.backend.strong_count() == 0;
        self.is_ending() || lock(&self.idle).iter().any(is_lost)
    }
}

impl Owner {
    /// Takes back a connection whose response has been read to its end.
    pub(super) fn keep(mut self, backend: &Arc<Backend>, mut connection: Box<Connection>) {
        let Some(connections) = std::mem::take(&mut self.connections).upgrade() else { return };
        connection.watch();
        let mut idle = lock(&connections.idle);
        if idle.len() == IDLE_MAX {
            idle.remove(0);
        }
        let backend = Arc::downgrade(backend);
        idle.push(Idle { backend, token: self.token, client_ip: self.client_ip, connection });
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        if let Some(connections) = self.connections.upgrade() {
            connections.note_end();
        }
    }
}
