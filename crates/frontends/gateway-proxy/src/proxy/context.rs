//! What the stages of a request share.

use std::net::IpAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock, Weak};

use gateway_control::{Certificates, Link};
use gateway_routes::Site;
use http::HeaderValue;
use http::request::Parts;
use service_kit::{AllowList, Outbound};
use serving::Lifecycle;
use types::Time;

use super::activity::Activity;
use super::attempt_spans::AttemptSpans;
use super::connection_login::ConnectionLogin;
use super::event_stream::EventStream;
use super::keyed_requests::KeyedRequests;
use super::site::Logins;
use super::timer::Timer;
use crate::access_log::AccessLog;
use crate::cache::Cache;
use crate::files::FileStore;
use crate::memory::Pool;
use crate::message::{Peer, RequestBody, Spellings, Target};
use crate::routing::SharedTable;
use crate::spelt_writes::NextHead;
use crate::spool::SpoolSpace;
use crate::stats::Stats;
use crate::upstream::{Backend, Dialer};

/// One for the whole gateway.
pub(crate) struct Shared {
    pub(crate) table: SharedTable,
    pub(crate) link: Link,
    pub(crate) keyed_requests: KeyedRequests,
    pub(crate) dialer: Arc<Dialer>,
    /// For forward authentication.
    pub(crate) outbound: Outbound,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) cache: Arc<Cache>,
    pub(crate) stats: Arc<Stats>,
    pub(crate) access_log: Option<Arc<AccessLog>>,
    pub(crate) trusted_proxies: AllowList,
    /// Peers whose connections begin with a PROXY protocol header.
    pub(crate) proxy_protocol: AllowList,
    pub(crate) files: FileStore,
    pub(crate) spool_space: Arc<SpoolSpace>,
    /// For the large read buffers of connections that upload quickly.
    pub(crate) read_buffers: Arc<Pool>,
    pub(crate) logins: Logins,
    /// The rules of a route that has none.
    pub(crate) blank_site: Site,
    pub(crate) idle_ticks: u32,
    pub(crate) is_draining: AtomicBool,
    /// Notices the process's pauses.
    pub(crate) lifecycle: Lifecycle,
}

/// One for each client's connection.
pub(crate) struct Client {
    pub(crate) shared: Arc<Shared>,
    /// The index of the worker thread that serves it.
    pub(crate) lane: usize,
    /// The index of its listener and address family in the table of routes, and its port.
    pub(crate) listener: usize,
    pub(crate) port: u16,
    pub(crate) peer: Peer,
    pub(crate) activity: Arc<Activity>,
    pub(crate) next_head: Arc<NextHead>,
    /// The timer of its last attempt.
    pub(crate) spare_timer: Mutex<Option<Timer>>,
    /// The event stream that hyper is sending over HTTP/1.1.
    pub(crate) event_stream: Mutex<Weak<EventStream>>,
    pub(crate) login: OnceLock<Box<ConnectionLogin>>,
}

/// A request on its way to a backend.
pub(super) struct Outgoing {
    pub(super) head: Parts,
    /// Whether each attempt has to add the forwarding headers, which `head` then lacks. That leaves less to copy for a retry.
    pub(super) lacks_forwarding: bool,
    /// How the client wrote the names of its head, on a route with nginx's defaults.
    pub(super) spellings: Spellings,
    /// `None` once an attempt has begun to stream it.
    pub(super) body: Option<RequestBody>,
    pub(super) is_grpc: bool,
    /// The protocols that it offers to switch to.
    pub(super) upgrade: Option<HeaderValue>,
    /// The token of the backend that its affinity cookie names.
    pub(super) affinity: Option<u64>,
    /// Whether it travels on a connection of this client's own, or its response has named a login for one (PrivateLogin).
    pub(super) is_private: bool,
    /// The token of the backend to which the client has such a connection.
    pub(super) login_affinity: Option<u64>,
    pub(super) client_ip: IpAddr,
    /// What the client asked for, whatever a rule makes of `Host`.
    pub(super) target: Target,
    /// The index of its pool in the route.
    pub(super) pool: usize,
    /// Whether it names its caller. Only a route with a cache looks for that.
    pub(super) is_personal: bool,
    /// Whether a header rule may have passed its cookies or its `Authorization` on under another name.
    pub(super) has_moved_credentials: bool,
}

impl Outgoing {
    #[inline]
    pub(super) fn new(head: Parts, body: RequestBody, client_ip: IpAddr) -> Outgoing {
        Outgoing {
            head,
            lacks_forwarding: false,
            spellings: Spellings::default(),
            body: Some(body),
            is_grpc: false,
            upgrade: None,
            affinity: None,
            is_private: false,
            login_affinity: None,
            client_ip,
            target: Target::default(),
            pool: 0,
            is_personal: false,
            has_moved_credentials: false,
        }
    }
}

/// What was tried for a request.
#[derive(Default)]
pub(super) struct Trail {
    pub(super) attempts: u32,
    /// The one that answered, or the last one tried.
    pub(super) backend: Option<Arc<Backend>>,
    /// Names the backend that answered, for an affinity cookie.
    pub(super) token: Option<u64>,
    /// Why the last failed attempt failed.
    pub(super) cause: Option<String>,
    /// Since when it has waited for a backend's response, unless a slow upload could be the cause.
    pub(super) waiting_since: Option<Time>,
    /// Whether a backend may have seen the request.
    pub(super) was_sent: bool,
    pub(super) spans: AttemptSpans,
}
