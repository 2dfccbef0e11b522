//! A change of one key, which takes effect only if the key is still as the page has shown it.

use bytes::Bytes;
use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;
use service_kit::ApiError;

/// As `if_tag`, it matches any value.
const ANY: &str = "*";
/// As `if_tag`, it matches only a key that does not exist.
const NONE: &str = "none";

pub(crate) struct Change {
    /// The `tag` of the value that was read, `*`, or `none`.
    pub(crate) if_tag: String,
    /// `None` deletes the key.
    pub(crate) value: Option<Bytes>,
}

/// What a page needs in order to change a value that it has read.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Changeable {
    /// Differs once the value has changed. Pass it as `if_tag`.
    pub(super) tag: String,
    /// Whether the caller's roles allow replacing the value.
    pub(super) may_edit: bool,
    /// Whether they allow deleting the key.
    pub(super) may_delete: bool,
}

impl Change {
    pub(super) fn is_unconditional(&self) -> bool {
        self.if_tag == ANY
    }

    pub(super) fn is_creation(&self) -> bool {
        self.if_tag == NONE && self.value.is_some()
    }

    /// Refuses the change unless it was meant for the value that has `tag`.
    pub(super) fn check(&self, tag: &str) -> Result<(), ApiError> {
        if self.is_unconditional() || self.if_tag == tag { Ok(()) } else { Err(changed()) }
    }
}

/// The refusal of a change whose key has been written or deleted since it was read.
pub(super) fn changed() -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "changed", "the key has changed since it was read")
}
