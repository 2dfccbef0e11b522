//! The identity that a token proves.

use std::sync::Arc;

/// The user that a token was issued to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bearer {
    /// The user's name.
    pub name: Arc<str>,
    /// The auth revision at which the user logged in.
    pub revision: u64,
}
