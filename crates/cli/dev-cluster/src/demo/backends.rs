//! The shop's HTTP servers: backends of the gateway, and participants of transactions.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::{HeaderValue, Response, StatusCode};
use serving::http::{Body, Settings, full_body, responder};
use serving::routes::Pending;
use serving::{Acceptor, Handler, Peer, Shutdown, Stream};

use super::client::DemoClient;
use super::{Demo, any_item, work};

const SETTINGS: Settings = Settings {
    max_concurrent_streams: 128,
    keepalive: None,
    ping_interval_min: None,
    handshake_timeout: Duration::from_secs(10),
    header_timeout: Duration::from_secs(120),
};

/// The search fails during these seconds of every cycle, which opens its route's breaker.
const SEARCH_OUTAGE_SECONDS: Range<u64> = 70..90;
const SEARCH_CYCLE_SECONDS: u64 = 120;

/// The share of payments that are declined.
const DECLINED: f64 = 0.12;

/// What a backend does.
#[derive(Clone, Copy, Debug)]
pub(super) enum Role {
    /// Answers quickly.
    Web,
    /// Writes to the store, within the request's trace.
    Cart,
    /// Is slower, and fails from time to time.
    Search,
    /// A participant that sometimes votes no.
    Payments,
    /// A participant that always votes yes.
    Shipping,
}

#[derive(Clone)]
struct Backend {
    role: Role,
    client: DemoClient,
    started: Instant,
    shutdown: Shutdown,
}

/// Serves on a free port of loopback, and returns it.
pub(super) fn start(demo: &mut Demo, role: Role) -> io::Result<u16> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    listener.set_nonblocking(true)?;
    let port = listener.local_addr()?.port();
    let shutdown = demo.backends.shutdown();
    let acceptor = Acceptor {
        handshake_timeout: SETTINGS.handshake_timeout,
        certificates_name_users: false,
        traffic: Arc::default(),
        shutdown: shutdown.clone(),
    };
    let backend = Backend { role, client: demo.client.clone(), started: Instant::now(), shutdown };
    demo.backends.spawn(acceptor.run(tokio::net::TcpListener::from_std(listener)?.into(), backend));
    Ok(port)
}

impl Handler for Backend {
    fn serve(self, stream: Box<dyn Stream>, peer: Peer) -> Pending<'static, ()> {
        let shutdown = self.shutdown.clone();
        let respond = responder(move |request| {
            Box::pin(
                self.clone()
                    .answer(request.uri().path().to_owned(), request.headers().get("traceparent").cloned()),
            )
        });
        serving::http::serve(stream, peer, SETTINGS, shutdown, respond)
    }
}

impl Backend {
    async fn answer(self, path: String, traceparent: Option<HeaderValue>) -> Response<Body> {
        let status = match (self.role, path.as_str()) {
            (_, "/health") => StatusCode::OK,
            (Role::Web, _) => after(2..12, StatusCode::OK).await,
            (Role::Cart, _) => self.add_to_cart(traceparent).await,
            (Role::Search, _) if self.is_in_outage() => after(5..20, StatusCode::INTERNAL_SERVER_ERROR).await,
            (Role::Search, _) => after(15..60, StatusCode::OK).await,
            (Role::Payments, "/prepare" | "/charge") if rand::random_bool(DECLINED) => {
                after(30..60, StatusCode::CONFLICT).await
            }
            (Role::Payments, "/prepare") => after(30..90, StatusCode::OK).await,
            (Role::Payments | Role::Shipping, _) => after(8..35, StatusCode::OK).await,
        };
        let mut response = Response::new(full_body(format!("{status}\n")));
        *response.status_mut() = status;
        response
    }

    async fn add_to_cart(&self, traceparent: Option<HeaderValue>) -> StatusCode {
        work(2..6).await;
        let key = format!("demo/carts/{}", rand::random_range(100..112));
        let cart = serde_json::json!({ "item": any_item(), "count": rand::random_range(1..4) }).to_string();
        let written = self.client.put(&key, &cart, traceparent.as_ref()).await;
        after(1..3, if written.is_ok() { StatusCode::CREATED } else { StatusCode::SERVICE_UNAVAILABLE }).await
    }

    fn is_in_outage(&self) -> bool {
        SEARCH_OUTAGE_SECONDS.contains(&(self.started.elapsed().as_secs() % SEARCH_CYCLE_SECONDS))
    }
}

async fn after(milliseconds: Range<u64>, status: StatusCode) -> StatusCode {
    work(milliseconds).await;
    status
}
