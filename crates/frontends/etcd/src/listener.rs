//! A client socket, and which of the APIs are served on it.

use std::sync::Arc;

use tls::Tls;
use tls::rustls::ServerConfig;

/// A socket for [`Server::serve`](crate::Server::serve). Converted from a TCP or Unix listener, it serves everything without TLS.
#[derive(Debug)]
pub struct Listener {
    pub(crate) socket: serving::Listener,
    pub(crate) kind: ListenerKind,
}

/// Which APIs a socket serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerKind {
    /// gRPC and HTTP.
    Everything,
    /// gRPC alone.
    Grpc,
    /// HTTP alone: the JSON gateway, health, version and metrics.
    Http,
    /// Health, version and metrics.
    Metrics,
}

impl Listener {
    /// A socket on which everything is encrypted.
    pub fn encrypted(socket: impl Into<Listener>, tls: Arc<Tls<ServerConfig>>) -> Listener {
        let Listener { socket, kind } = socket.into();
        Listener { socket: serving::Listener::encrypted(socket, tls), kind }
    }

    /// Serves clients without TLS too, on a TCP socket that is listed as both `http://` and `https://`.
    #[must_use]
    pub fn allowing_plaintext(self) -> Listener {
        Listener { socket: self.socket.allowing_plaintext(), ..self }
    }

    /// Limits the APIs that are served.
    #[must_use]
    pub fn with_kind(self, kind: ListenerKind) -> Listener {
        Listener { kind, ..self }
    }

    /// Only health, version and metrics are answered there.
    #[must_use]
    pub fn for_metrics(self) -> Listener {
        self.with_kind(ListenerKind::Metrics)
    }
}

impl<S: Into<serving::Listener>> From<S> for Listener {
    fn from(socket: S) -> Listener {
        Listener { socket: socket.into(), kind: ListenerKind::Everything }
    }
}
