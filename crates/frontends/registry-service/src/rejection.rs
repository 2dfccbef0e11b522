//! Invalid requests that Consul answers with 500. Consul's routes do the same, and Althing's own routes answer 400.

use std::fmt::Display;

use http::StatusCode;
use service_kit::ApiError;

const CODE: &str = "rejected";

/// An error with the status 400, or Consul's.
pub(crate) fn rejected(message: impl Display) -> ApiError {
    ApiError::new(StatusCode::BAD_REQUEST, CODE, message)
}

/// Other errors keep their status.
pub(crate) fn with_consuls_status(error: ApiError) -> ApiError {
    if error.code == CODE { ApiError { status: StatusCode::INTERNAL_SERVER_ERROR, ..error } } else { error }
}
