//! The identity that a token proves.

use std::sync::Arc;

/// The user that a token was issued to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Bearer {
    pub(crate) name: Arc<str>,
    /// The auth revision at which the user logged in.
    pub(crate) revision: u64,
}
