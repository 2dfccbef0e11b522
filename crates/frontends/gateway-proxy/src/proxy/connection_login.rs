//! Which requests travel on a client's private connections (PrivateLogin).
//!
//! After a login with Negotiate or NTLM, an HTTP/1.1 client sends no more credentials: its connection stands for them. So its requests
//! follow that login to the same backend. An HTTP/2 connection promises no common caller, since a proxy may merge many into it.
//! There, only a request with credentials of its own gets a private connection, and any other is challenged again.

use std::sync::{Arc, OnceLock};

use http::{HeaderMap, Version};
use service_kit::Outbound;

use super::context::{Client, Outgoing};
use crate::message::has_connection_login;
use crate::routing::ActiveRoute;
use crate::upstream::PrivateConnections;

/// What a client's connection has once a request or a challenge has named such a login.
#[derive(Default)]
pub(crate) struct ConnectionLogin {
    pub(super) backends: Arc<PrivateConnections>,
    /// For its questions to an `auth_url`.
    outbound: OnceLock<Outbound>,
}

impl Client {
    pub(super) fn begin_login(&self) -> &ConnectionLogin {
        self.login.get_or_init(Box::default)
    }

    /// Whether the response must close the connection, as a backend closes the one that has its login.
    pub(super) fn is_login_ending(&self) -> bool {
        self.login.get().is_some_and(|login| login.backends.is_ending())
    }

    /// Whether it is idle, and counts on a login that is gone.
    pub(crate) fn has_lost_login(&self) -> bool {
        self.login.get().is_some_and(|login| login.backends.has_lost_one())
            && self.activity.is_between_requests()
    }

    /// The connections for a question to an `auth_url`. A question without credentials never travels on one that may be logged in.
    pub(super) fn outbound_for(&self, question: &HeaderMap) -> &Outbound {
        match has_connection_login(question) {
            true => self.begin_login().outbound.get_or_init(|| self.shared.outbound.with_own_connections()),
            false => &self.shared.outbound,
        }
    }
}

/// Decides whether a request is private, and leads it to the backend that has its login. Its headers must be those for the backend.
pub(super) fn follow(client: &Client, route: &ActiveRoute, request: &mut Outgoing) {
    request.is_private = has_connection_login(&request.head.headers);
    request.login_affinity = None;
    let login = match (request.is_private, client.login.get()) {
        (true, _) => client.begin_login(),
        (false, Some(login)) if request.head.version != Version::HTTP_2 => login,
        (false, _) => return,
    };
    let is_in_route = |token: &u64| route.upstreams().any(|pool| pool.healthy_backend(*token).is_some());
    if let Some(token) = login.backends.tokens(request.client_ip).into_iter().find(is_in_route) {
        request.is_private = true;
        request.login_affinity = Some(token);
        request.pool = route.pool_with(token).unwrap_or(request.pool);
    }
}
