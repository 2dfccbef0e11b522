//! Invalid requests that Consul answers with 500. Althing does so only with `--strict-consul`.

use std::fmt::Display;

use http::StatusCode;
use service_kit::ApiError;

const CODE: &str = "rejected";

/// An error with the status 400, or Consul's.
pub(crate) fn rejected(message: impl Display) -> ApiError {
    rejected_with(StatusCode::BAD_REQUEST, message)
}

/// An error with this status, or Consul's.
pub(crate) fn rejected_with(status: StatusCode, message: impl Display) -> ApiError {
    ApiError::new(status, CODE, message)
}

/// Other errors keep their status.
pub(crate) fn with_consuls_status(error: ApiError) -> ApiError {
    if error.code == CODE { ApiError { status: StatusCode::INTERNAL_SERVER_ERROR, ..error } } else { error }
}
