//! The parties that share a member.

use std::net::IpAddr;
use std::sync::Arc;

/// Who a write is accounted to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tenant {
    /// The server itself.
    Server,
    /// A user.
    User(Arc<str>),
    /// A client's address, if it is not authenticated.
    Address(Option<IpAddr>),
}
