//! The connections to each endpoint. They are replaced when one of them fails, and when the certificate files change.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use http_body_util::Full;
use hyper::body::Bytes;
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioTimer};

use crate::error::Result;
use crate::tls::Tls;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The certificate files are read at most this often.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

type Connector = HttpsConnector<HttpConnector>;
type Pool = legacy::Client<Connector, Full<Bytes>>;

pub(crate) struct Pools(Mutex<State>);

struct State {
    by_endpoint: Vec<Option<Pool>>,
    connector: Connector,
    tls: Tls,
    has_https: bool,
    reloaded_at: Instant,
}

impl Pools {
    pub fn new(urls: &[String], tls: Tls) -> Result<Pools> {
        let has_https = urls.iter().any(|url| url.starts_with("https:"));
        let connector = connector(&tls, has_https)?;
        let by_endpoint = vec![None; urls.len()];
        Ok(Pools(Mutex::new(State { by_endpoint, connector, tls, has_https, reloaded_at: Instant::now() })))
    }

    pub fn of(&self, member: usize) -> Pool {
        let state = &mut *self.state();
        if let Err(error) = state.reload_when_due() {
            tracing::warn!(?error, "the previous certificates stay in use");
        }
        let new = || {
            legacy::Client::builder(TokioExecutor::new())
                .pool_timer(TokioTimer::new())
                .build(state.connector.clone())
        };
        state.by_endpoint[member].get_or_insert_with(new).clone()
    }

    /// Behind a load balancer, only a new connection can reach another member. Requests that are under way go on.
    pub fn discard(&self, member: usize) {
        self.state().by_endpoint[member] = None;
    }

    pub fn discard_all(&self) {
        self.state().by_endpoint.fill(None);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn reload_when_due(&mut self) -> Result<()> {
        if self.reloaded_at.elapsed() < RELOAD_INTERVAL {
            return Ok(());
        }
        self.reloaded_at = Instant::now();
        let latest = self.tls.clone().reread()?;
        if latest != self.tls {
            self.tls = latest;
            self.connector = connector(&self.tls, self.has_https)?;
            self.by_endpoint.fill(None);
        }
        Ok(())
    }
}

fn connector(tls: &Tls, has_https: bool) -> Result<Connector> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    Ok(HttpsConnector::from((tcp, tls.config(has_https)?)))
}
