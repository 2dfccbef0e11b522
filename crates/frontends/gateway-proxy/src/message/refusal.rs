//! The answers that the gateway gives itself.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};

/// Why a request got no response from a backend. No message names a backend or repeats the client's text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    BadRequest(&'static str),
    NotImplemented(&'static str),
    RequestTimeout,
    TooLarge(&'static str),
    Forbidden,
    /// What a rule or the lookup of a file has decided.
    Status(StatusCode),
    PathNotAllowed,
    AuthUnavailable,
    Loop,
    NotReady,
    NoRoute,
    /// No route, although there was one recently, or a TCP listener names one. The client cannot tell it from `NoRoute`.
    RouteMissing,
    RateLimited(Duration),
    Overloaded,
    ShortOfMemory,
    BreakerOpen {
        wait: Duration,
        /// Whether the last request that counted against it got no connection.
        is_unreachable: bool,
    },
    NoBackend,
    NotAllowed,
    Unreachable,
    BackendFailed,
    BackendTimeout,
    NotCached,
    KeyMismatch,
    KeyInUse,
    NotReplayable,
    StoreUnavailable,
}

/// gRPC's status codes.
const DEADLINE_EXCEEDED: u16 = 4;
const PERMISSION_DENIED: u16 = 7;
const RESOURCE_EXHAUSTED: u16 = 8;
const UNIMPLEMENTED: u16 = 12;
const INTERNAL: u16 = 13;
const UNAVAILABLE: u16 = 14;
const UNAUTHENTICATED: u16 = 16;

impl Refusal {
    /// The HTTP status, a stable word for programs, and a sentence for people.
    fn describe(self) -> (u16, &'static str, &'static str) {
        match self {
            Refusal::BadRequest(reason) => (400, "bad_request", reason),
            Refusal::NotImplemented(reason) => (501, "not_implemented", reason),
            Refusal::RequestTimeout => (408, "request_timeout", "the request body did not arrive in time"),
            Refusal::TooLarge(reason) => (413, "too_large", reason),
            Refusal::Forbidden => (403, "forbidden", "this route does not serve the client's address"),
            Refusal::Status(status) => {
                (status.as_u16(), "status", status.canonical_reason().unwrap_or("no content"))
            }
            Refusal::PathNotAllowed => {
                (500, "not_allowed", "the route names a path outside the gateway's --allow-paths")
            }
            Refusal::AuthUnavailable => {
                (503, "auth_unavailable", "the authentication service did not answer")
            }
            Refusal::Loop => (508, "loop", "the request has passed too many gateways"),
            Refusal::NotReady => (503, "not_ready", "the gateway has not loaded its routes yet"),
            Refusal::NoRoute | Refusal::RouteMissing => {
                (404, "no_route", "no route matches this host and path")
            }
            Refusal::RateLimited(_) => (429, "rate_limited", "the rate limit is exceeded"),
            Refusal::Overloaded => (503, "overloaded", "the route has too many requests in flight"),
            Refusal::ShortOfMemory => (503, "overloaded", "the gateway has no memory for another long body"),
            Refusal::BreakerOpen { .. } => (503, "breaker_open", "the circuit breaker is open"),
            Refusal::NoBackend => (503, "no_backend", "the service has no healthy instance"),
            Refusal::NotAllowed => {
                (502, "not_allowed", "the backend is not in the gateway's --allow-outbound")
            }
            Refusal::Unreachable => (502, "unreachable", "cannot connect to a backend"),
            Refusal::BackendFailed => (502, "backend_failed", "the backend sent no valid response"),
            Refusal::BackendTimeout => (504, "timeout", "the backend did not respond in time"),
            Refusal::NotCached => (504, "not_cached", "only-if-cached, and no fresh response is cached"),
            Refusal::KeyMismatch => {
                (422, "key_mismatch", "the Idempotency-Key was used for a different request")
            }
            Refusal::KeyInUse => {
                (409, "key_in_use", "the first request with this Idempotency-Key has not finished")
            }
            Refusal::NotReplayable => {
                (409, "not_replayable", "the request was processed, but its response was not kept")
            }
            Refusal::StoreUnavailable => {
                (503, "store_unavailable", "the Idempotency-Key cannot be recorded now")
            }
        }
    }

    pub(crate) fn code(self) -> &'static str {
        self.describe().1
    }

    pub(crate) fn message(self) -> &'static str {
        self.describe().2
    }

    pub(crate) fn status(self) -> StatusCode {
        StatusCode::from_u16(self.describe().0).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    /// The response: JSON, or for a gRPC call a status without a body.
    pub(crate) fn response(self, is_grpc: bool) -> Response<Bytes> {
        let (status, code, message) = self.describe();
        let mut response = Response::new(Bytes::new());
        if is_grpc {
            let headers = response.headers_mut();
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
            headers.insert("grpc-status", grpc_status(status).into());
            headers.insert("grpc-message", HeaderValue::from_static(message));
            return response;
        }
        *response.status_mut() = self.status();
        *response.body_mut() = format!("{{\"error\":\"{code}\",\"message\":\"{message}\"}}\n").into();
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if let Refusal::RateLimited(wait) | Refusal::BreakerOpen { wait, .. } = self {
            let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
            response.headers_mut().insert(header::RETRY_AFTER, seconds.max(1).into());
        }
        response
    }

    /// Whether the connection must close, because it is unclear where the next request begins.
    pub(crate) fn closes_connection(self) -> bool {
        matches!(
            self,
            Refusal::BadRequest(_)
                | Refusal::NotImplemented(_)
                | Refusal::RequestTimeout
                | Refusal::TooLarge(_)
        )
    }
}

fn grpc_status(http_status: u16) -> u16 {
    match http_status {
        401 => UNAUTHENTICATED,
        403 => PERMISSION_DENIED,
        404 | 501 => UNIMPLEMENTED,
        408 | 504 => DEADLINE_EXCEEDED,
        413 | 429 => RESOURCE_EXHAUSTED,
        502 | 503 => UNAVAILABLE,
        _ => INTERNAL,
    }
}
