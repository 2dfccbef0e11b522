//! The refusals of the JSON APIs.

use std::fmt::Display;

use http::{Request, Response, StatusCode};
use schemars::JsonSchema;
use serde::Serialize;

use super::{Body, json};

/// A refusal of an HTTP API. Its body is `{"error": CODE, "message": TEXT}`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// The HTTP status.
    pub status: StatusCode,
    /// A stable word for programs, such as `not_found`.
    pub code: &'static str,
    /// What happened, for people.
    pub message: String,
}

impl ApiError {
    /// Any refusal.
    pub fn new(status: StatusCode, code: &'static str, message: impl Display) -> ApiError {
        ApiError { status, code, message: message.to_string() }
    }

    /// 400: the request is malformed.
    pub fn invalid(message: impl Display) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, "invalid", message)
    }

    /// 401: the caller is unknown.
    pub fn unauthenticated(message: impl Display) -> ApiError {
        ApiError::new(StatusCode::UNAUTHORIZED, "unauthenticated", message)
    }

    /// 403: the caller lacks a right.
    pub fn denied(message: impl Display) -> ApiError {
        ApiError::new(StatusCode::FORBIDDEN, "permission_denied", message)
    }

    /// 404.
    pub fn not_found(message: impl Display) -> ApiError {
        ApiError::new(StatusCode::NOT_FOUND, "not_found", message)
    }

    /// 404: no route has this method and path.
    pub fn no_route<B>(request: &Request<B>) -> ApiError {
        ApiError::not_found(format_args!("no route for {} {}", request.method(), request.uri().path()))
    }

    /// 405: the path has no route for this method.
    pub fn method_not_allowed<B>(request: &Request<B>) -> ApiError {
        let message = format!("{} is not allowed on {}", request.method(), request.uri().path());
        ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", message)
    }

    /// 409: the request contradicts the current state.
    pub fn conflict(message: impl Display) -> ApiError {
        ApiError::new(StatusCode::CONFLICT, "conflict", message)
    }

    /// 503: the request had no effect, and may be sent to another member.
    pub fn unavailable(message: impl Display) -> ApiError {
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", message)
    }

    /// 500: a stored row cannot be read, or a bug.
    pub fn internal(message: impl Display) -> ApiError {
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", message)
    }

    /// The response that reports it.
    pub fn into_response(self) -> Response<Body> {
        json::response(self.status, &ErrorBody { error: self.code, message: self.message })
    }
}

/// A refusal or a failure.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Error")]
pub(crate) struct ErrorBody {
    /// A stable word for programs, such as `not_found`.
    error: &'static str,
    /// What happened, for people.
    message: String,
}
