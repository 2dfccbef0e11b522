//! The files that routes name: which may be used, a cache of the small ones, and responses from them.

mod allowed;
mod body;
mod response;
mod store;

pub(crate) use allowed::{AllowedPaths, Links};
pub(crate) use response::{FileBody, respond};
pub(crate) use store::{FileStore, Found, StaticFile};
