//! The store's errors as HTTP responses.

use anti_entropy::{RequestError, UpdateError};
use eventual_store::{Error, OpenError};
use http::StatusCode;
use service_kit::ApiError;

pub(crate) fn of_open(error: OpenError) -> ApiError {
    match error {
        OpenError::NotEventual(_) => ApiError::new(StatusCode::NOT_FOUND, "no_such_keyspace", error),
        OpenError::Unavailable { .. } => ApiError::unavailable(error),
    }
}

pub(crate) fn of_request(error: Error) -> ApiError {
    let (status, code) = match &error {
        Error::Stopped | Error::Request(RequestError::Unknown { .. }) => {
            (StatusCode::GATEWAY_TIMEOUT, "unknown_outcome")
        }
        Error::ReadOnly
        | Error::Withdrawn(_)
        | Error::UncheckedClock
        | Error::Request(RequestError::UncheckedClock | RequestError::Update(UpdateError::UncheckedClock))
        | Error::Unreachable(_)
        | Error::Request(RequestError::Busy | RequestError::Unavailable { .. }) => {
            return ApiError::unavailable(error);
        }
        Error::NoSpace(_) | Error::Shortage(_) => (StatusCode::INSUFFICIENT_STORAGE, "no_space"),
        Error::Request(
            RequestError::KeyTooLong(_)
            | RequestError::UpdateTooLarge { .. }
            | RequestError::Update(UpdateError::RecordTooLarge),
        ) => (StatusCode::PAYLOAD_TOO_LARGE, "too_large"),
        Error::Request(RequestError::Quorum(_) | RequestError::Update(UpdateError::BadContext)) => {
            return ApiError::invalid(error);
        }
        Error::Request(RequestError::Update(_)) => {
            return ApiError::conflict(error);
        }
    };
    ApiError::new(status, code, error)
}
