//! Which APIs a socket of the client port serves.

use http::StatusCode;

use crate::http::Rejection;

/// Which APIs a socket serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerKind {
    /// gRPC and HTTP.
    Everything,
    /// gRPC alone.
    Grpc,
    /// HTTP alone: the routes, the JSON gateway, health, version and metrics.
    Http,
    /// Health, version and metrics.
    Metrics,
}

impl ListenerKind {
    /// Whether gRPC is served.
    pub fn serves_grpc(self) -> bool {
        matches!(self, ListenerKind::Everything | ListenerKind::Grpc)
    }

    /// Checks that a request has not come to the socket that is reserved for the other protocol.
    ///
    /// # Errors
    /// The response, which says where to send it.
    pub fn check(self, is_grpc: bool) -> Result<(), Rejection> {
        let (status, text) = match (self, is_grpc) {
            (ListenerKind::Grpc, false) => (
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                "only gRPC is served here; HTTP is served on --listen-client-http-urls\n",
            ),
            (ListenerKind::Http, true) => (StatusCode::NOT_FOUND, "gRPC is served on --listen-client-urls\n"),
            _ => return Ok(()),
        };
        Err(Rejection { status, text: text.to_owned() })
    }
}
