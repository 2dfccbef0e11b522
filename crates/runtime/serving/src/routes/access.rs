//! Who may call a route, and the login that checks it.

use std::sync::Arc;

use http::request::Parts;
use http::{Request, Response};

use super::revocation::Recheck;
use super::route::Pending;
use crate::http::{ApiError, Body};

/// Who may call a route while authentication is on. A handler may ask for more, such as the right to the key that a body names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Anybody. Credentials are ignored, and the handler gets an anonymous caller.
    Public,
    /// Anybody, but an `Authorization` header or a client certificate is checked if the request has one.
    Optional,
    /// Any user.
    User,
    /// Any user, or a caller without credentials if the anonymous role may read something in this scope.
    UserOrAnonymous(&'static str),
    /// Any user in this member's copy of the users, for a route that stays available without a quorum.
    LocalUser,
    /// A user with the role `root` in this member's copy of the users.
    LocalRoot,
    /// A user with this role, or `root`.
    Role(&'static str),
    /// A caller who may read something in this scope.
    Read(&'static str),
    /// A caller who may write something in this scope.
    Write(&'static str),
    /// A user with the role `root`.
    Root,
}

impl Access {
    /// Whether a request without credentials reaches the handler.
    pub fn allows_anonymous(self) -> bool {
        matches!(self, Access::Public | Access::Optional)
    }
}

/// Identifies the callers of a port.
pub trait Login<C>: Send + Sync + 'static {
    /// The sender of a request, if `access` admits it.
    fn admit<'a>(&'a self, access: Access, request: &'a Parts) -> Pending<'a, Result<C, ApiError>>;

    /// How to check `access` again, for a request that waits or streams.
    fn recheck(&self, _access: Access, _caller: &C) -> Option<Arc<dyn Recheck>> {
        None
    }

    /// Called before [`admit`](Login::admit), for an audit log. The observer is dropped uncalled if the client leaves.
    fn observe(&self, _request: &mut Request<Body>) -> Option<Observer> {
        None
    }
}

/// Sees the response to one request.
pub type Observer = Box<dyn FnOnce(&Response<Body>) + Send>;

/// The login of a port that has no users, such as an agent's. It admits every request.
#[derive(Clone, Copy, Debug)]
pub struct NoLogin;

impl Login<()> for NoLogin {
    fn admit<'a>(&'a self, _: Access, _: &'a Parts) -> Pending<'a, Result<(), ApiError>> {
        Box::pin(std::future::ready(Ok(())))
    }
}
