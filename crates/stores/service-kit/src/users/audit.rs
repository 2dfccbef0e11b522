//! Follows one HTTP request from its login to its response, and writes its line in the audit log.

use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use http::{Method, Request, Response, StatusCode, Uri};
use serving::Peer;
use serving::access_log::{AccessLog, Client};
use serving::http::Body;
use serving::login::TokenInUse;

/// gRPC's status for a missing right.
const PERMISSION_DENIED: &str = "7";

/// What is known of a request so far. It is an extension of the request.
#[derive(Debug)]
pub(crate) struct RequestAudit {
    log: Arc<AccessLog>,
    address: IpAddr,
    method: Method,
    /// Only its path is logged: a query may hold a token.
    uri: Uri,
    /// Unset if the request was forwarded, or its credentials were refused.
    admitted: OnceLock<Admitted>,
    is_logged: AtomicBool,
}

/// What the login has found.
#[derive(Debug)]
pub(crate) struct Admitted {
    pub(crate) user: Option<String>,
    pub(crate) is_administrative: bool,
    pub(crate) _token: Option<TokenInUse>,
}

impl RequestAudit {
    pub(crate) fn new(log: Arc<AccessLog>, request: &Request<Body>) -> RequestAudit {
        let peer = request.extensions().get::<Peer>();
        RequestAudit {
            log,
            address: peer.map_or(Ipv4Addr::UNSPECIFIED.into(), |peer| peer.address.ip()),
            method: request.method().clone(),
            uri: request.uri().clone(),
            admitted: OnceLock::new(),
            is_logged: AtomicBool::new(false),
        }
    }

    pub(crate) fn identified(&self, admitted: Admitted) {
        self.admitted.get_or_init(|| admitted);
    }

    pub(crate) fn denied(&self) {
        if !self.is_logged.swap(true, Ordering::Relaxed) {
            self.log.denied(self.client(), "http", &self.operation());
        }
    }

    pub(crate) fn token_refused(&self) {
        serving::refusals::note("http", "401", serving::health::ErrorKind::Credentials);
        self.log.token_refused(self.client(), "http", &self.operation());
    }

    /// A handler's own words replace the line that only has the path.
    pub(crate) fn administered(&self, what: impl Display) {
        self.is_logged.store(true, Ordering::Relaxed);
        self.log.administered(self.client(), what);
    }

    pub(crate) fn answered(&self, response: &Response<Body>) {
        let is_denial = matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
            || response.headers().get("grpc-status").is_some_and(|code| code == PERMISSION_DENIED);
        if is_denial && self.admitted.get().is_some() {
            self.denied();
        }
        self.finish(response.status());
    }

    fn finish(&self, outcome: impl Display) {
        if self.admitted.get().is_some_and(|it| it.is_administrative)
            && !self.is_logged.load(Ordering::Relaxed)
        {
            self.administered(format_args!("{}: {outcome}", self.operation()));
        }
    }

    fn client(&self) -> Client<'_> {
        Client { address: self.address, user: self.admitted.get().and_then(|it| it.user.as_deref()) }
    }

    fn operation(&self) -> String {
        format!("{} {}", self.method, self.uri.path())
    }
}

/// A change may take effect although its client has left.
impl Drop for RequestAudit {
    fn drop(&mut self) {
        self.finish("the client left before the answer");
    }
}
