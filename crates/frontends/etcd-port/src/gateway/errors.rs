//! A failed RPC as JSON and as an HTTP status, in the forms of grpc-gateway.

use bytes::Bytes;
use http::StatusCode;
use serde::Serialize;
use tonic::{Code, Status};

use crate::method::Kind;

#[derive(Serialize)]
struct Failure<'a, E> {
    error: E,
    code: i32,
    message: &'a str,
}

/// Clients of etcd 3.5 read `grpc_code` and `http_code`; those of 3.6, `code`.
#[derive(Serialize)]
struct StreamFailure<'a> {
    grpc_code: i32,
    http_code: u16,
    http_status: &'static str,
    #[serde(flatten)]
    plain: Failure<'a, &'a str>,
}

/// The body for a unary RPC that failed, or for a request that cannot be read.
pub(super) fn error(status: &Status) -> Bytes {
    serde_json::to_vec(&failure(status, status.message())).unwrap_or_default().into()
}

/// The last line of a stream that failed. Here `error` is an object.
pub(super) fn stream_error(status: &Status) -> Bytes {
    let http = http_status(status.code());
    let error = StreamFailure {
        grpc_code: status.code().into(),
        http_code: http.as_u16(),
        http_status: http.canonical_reason().unwrap_or_default(),
        plain: failure(status, status.message()),
    };
    (serde_json::to_string(&failure(status, error)).unwrap_or_default() + "\n").into()
}

fn failure<E>(status: &Status, error: E) -> Failure<'_, E> {
    Failure { error, code: status.code().into(), message: status.message() }
}

/// The body for a failed RPC of this kind.
pub(super) fn error_of(kind: Kind, status: &Status) -> Bytes {
    if kind == Kind::Unary { error(status) } else { stream_error(status) }
}

/// As grpc-gateway maps codes.
pub(super) fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
