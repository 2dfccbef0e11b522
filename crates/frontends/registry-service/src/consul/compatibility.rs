//! Asks the API's own tables and parsers what they would refuse, without a registry.

use serde_json::Value;
use service_kit::ApiError;

use super::call::BODY_BYTES_MAX;
use super::catalog::Registration;
use super::entries::validate_key;
use super::fields::Fields;
use super::router::{BASE_PATH, UNSUPPORTED};
use crate::rights::Scope;
pub use crate::state::entry_bytes;

/// The largest value of a key.
pub const VALUE_BYTES_MAX: usize = BODY_BYTES_MAX;

/// The group of endpoints, such as `query`, for which a member answers this path with 501.
pub fn unsupported_api(path: &str) -> Option<&'static str> {
    let path = path.strip_prefix(BASE_PATH)?;
    UNSUPPORTED
        .into_iter()
        .find(|base| path.strip_prefix(base).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
}

/// Checks the name of a key.
///
/// # Errors
/// It cannot be written.
pub fn check_key(key: &str) -> Result<(), ApiError> {
    validate_key(key, Scope::Key)
}

/// Checks a body of `/v1/catalog/register` that names no datacenter.
///
/// # Errors
/// A field is invalid or not supported. The message starts with its path.
pub fn check_registration(body: Value) -> Result<(), ApiError> {
    Registration::read(Fields::new("", body)?).map(drop)
}
