//! A client of a cluster: one connection for each endpoint, made when first needed. `failover.rs` chooses the endpoint,
//! and `calls.rs` decides when a call goes on to the next.

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant, SystemTime};

use api_types::KEYSPACE_METADATA;
use api_types::decision::OPERATOR_HEADER;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use etcd_proto::Channel;
use futures_util::future::BoxFuture;
use http::HeaderValue;
use tls::Tls;
use tls::rustls::ClientConfig;
use tokio::sync::OnceCell;
use tokio::time::timeout;
use tonic::transport;

use super::calls::answer;
use super::errors::{CallError, Cause, is_outage};
use super::failover::Round;
use super::proto::pb::AuthClient;
use super::proto::pb::MaintenanceClient;
use super::proto::pb::{AuthenticateRequest, StatusRequest};
use super::{authority, dial};
use report::failure::Failure;
use types::sync::lock;

/// How long a connection may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an answer may take: longer than a server takes to give up (etcd: 7 s with default timeouts).
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Login and TLS settings of a client.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    /// Certificates; `None`: connections are in the clear.
    pub tls: Option<Arc<Tls<ClientConfig>>>,
    /// A user's name and password.
    pub user: Option<(String, String)>,
    /// The keyspace that every request names; `None`: that of the port.
    pub keyspace: Option<String>,
}

/// A client of a cluster.
#[derive(Clone)]
pub struct Client {
    endpoints: Arc<[Peer]>,
    /// The index of the endpoint that calls try first.
    preferred: Arc<AtomicUsize>,
    credentials: Arc<Credentials>,
    /// How long an answer may take.
    timeout: Duration,
    is_operator: bool,
    /// Whether answers are printed as JSON.
    pub json: bool,
}

pub(super) struct Peer {
    address: String,
    credentials: Arc<Credentials>,
    /// Whether it exchanges the password for a token when it connects.
    logs_in: bool,
    is_operator: bool,
    connection: Mutex<Arc<Connection>>,
}

/// One connection to an endpoint. It is replaced as a whole when it fails.
#[derive(Default)]
pub(super) struct Connection {
    transport: OnceCell<transport::Channel>,
    logged_in: OnceCell<Channel>,
    pub(super) answered_at: Mutex<Option<Instant>>,
}

impl Client {
    /// A client of these endpoints, as [`authority`] returns them. Connects to none of them yet.
    pub fn new(endpoints: &[String], credentials: Arc<Credentials>, json: bool) -> Client {
        Client::build(endpoints, credentials, json, false)
    }

    fn build(endpoints: &[String], credentials: Arc<Credentials>, json: bool, is_operator: bool) -> Client {
        let peer = |address: &String| Peer {
            address: address.clone(),
            credentials: credentials.clone(),
            logs_in: true,
            is_operator,
            connection: Mutex::default(),
        };
        Client {
            endpoints: endpoints.iter().map(peer).collect(),
            preferred: Arc::default(),
            credentials,
            timeout: ANSWER_TIMEOUT,
            is_operator,
            json,
        }
    }

    /// A client of the same endpoints that a cluster answers even while it [waits for a decision](api_types::decision). So are the
    /// clients that are made from it.
    #[must_use]
    pub fn as_operator(&self) -> Client {
        Client::build(&self.addresses(), self.credentials.clone(), self.json, true).with_timeout(self.timeout)
    }

    /// Whether it comes from [`as_operator`](Client::as_operator).
    pub fn is_operator(&self) -> bool {
        self.is_operator
    }

    fn derive(&self, endpoints: &[String], credentials: Arc<Credentials>) -> Client {
        Client::build(endpoints, credentials, self.json, self.is_operator)
    }

    fn addresses(&self) -> Vec<String> {
        self.endpoints.iter().map(|peer| peer.address.clone()).collect()
    }

    /// The keyspace of `--keyspace`.
    pub fn keyspace(&self) -> Option<&str> {
        self.credentials.keyspace.as_deref()
    }

    /// A client of the same endpoints, for another keyspace.
    #[must_use]
    pub fn in_keyspace(&self, name: &str) -> Client {
        let credentials =
            Credentials { keyspace: Some(name.to_owned()), ..Credentials::clone(&self.credentials) };
        self.derive(&self.addresses(), Arc::new(credentials)).with_timeout(self.timeout)
    }

    /// A client of the same endpoints that logs in as another user.
    #[must_use]
    pub fn as_user(&self, name: &str, password: &str) -> Client {
        let user = Some((name.to_owned(), password.to_owned()));
        let credentials = Credentials { user, ..Credentials::clone(&self.credentials) };
        self.derive(&self.addresses(), Arc::new(credentials)).with_timeout(self.timeout)
    }

    /// A client of the same endpoints for a JSON API that works without a quorum. Logging in and checking `--keyspace` need one, so it
    /// sends the password with every request, and no keyspace.
    #[must_use]
    pub fn without_login(&self) -> Client {
        let peer = |peer: &Peer| Peer {
            address: peer.address.clone(),
            credentials: self.credentials.clone(),
            logs_in: false,
            is_operator: self.is_operator,
            connection: Mutex::default(),
        };
        Client { endpoints: self.endpoints.iter().map(peer).collect(), ..self.clone() }
    }

    /// Connects to one endpoint, and logs in.
    ///
    /// # Errors
    /// It takes no connection, or the password is wrong.
    pub fn connect_to(
        address: String,
        credentials: Arc<Credentials>,
    ) -> BoxFuture<'static, Result<Channel, CallError>> {
        Box::pin(async move {
            let peer = Peer {
                address,
                credentials,
                logs_in: true,
                is_operator: false,
                connection: Mutex::default(),
            };
            peer.connect(&Connection::default()).await
        })
    }

    /// A client without credentials that prints nothing.
    pub fn to(endpoints: &[String]) -> Client {
        Client::new(endpoints, Arc::default(), false)
    }

    /// A client of each endpoint alone, with its address.
    pub fn each(&self) -> Vec<(String, Client)> {
        let alone = |peer: &Peer| {
            let only = std::slice::from_ref(&peer.address);
            (peer.address.clone(), self.derive(only, self.credentials.clone()))
        };
        self.endpoints.iter().map(alone).collect()
    }

    /// A client of other endpoints, as [`authority`] returns them, with the same login.
    #[must_use]
    pub fn with_endpoints(&self, endpoints: &[String]) -> Client {
        self.derive(endpoints, self.credentials.clone()).with_timeout(self.timeout)
    }

    /// A client of the member at a URL, alone.
    ///
    /// # Errors
    /// It is none.
    pub fn at(&self, url: &str) -> Result<Client, Failure> {
        Ok(self.derive(&[authority(url)?], self.credentials.clone()))
    }

    /// Until when the certificate is good that this client shows, if it shows one.
    pub fn certificate_expires_at(&self) -> Option<SystemTime> {
        self.credentials.tls.as_ref()?.expires_at()
    }

    /// The same client, waiting this long for an answer.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Client {
        Client { timeout, ..self.clone() }
    }

    /// Drops every connection, so that the next call connects and logs in again.
    pub fn disconnect(&self) {
        self.endpoints.iter().for_each(|peer| *peer.connection() = Arc::default());
    }

    pub(super) fn round(&self) -> Round<'_> {
        Round::new(&self.endpoints, &self.preferred)
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }
}

impl Peer {
    pub(super) fn address(&self) -> &str {
        &self.address
    }

    pub(super) fn connection(&self) -> MutexGuard<'_, Arc<Connection>> {
        lock(&self.connection)
    }

    /// Connects without logging in.
    pub(super) async fn dial(&self, connection: &Connection) -> Result<transport::Channel, CallError> {
        let dial = || dial::connect(&self.address, self.credentials.tls.as_ref(), CONNECT_TIMEOUT);
        connection
            .transport
            .get_or_try_init(dial)
            .await
            .cloned()
            .map_err(|error| CallError::of_connection(&error))
    }

    pub(super) async fn connect(&self, connection: &Connection) -> Result<Channel, CallError> {
        let connect = async || {
            let Credentials { user, keyspace, .. } = &*self.credentials;
            let mut channel = Channel::from(self.dial(connection).await?);
            if self.is_operator {
                channel = channel.with_header(OPERATOR_HEADER, HeaderValue::from_static("true"));
            }
            if !self.logs_in {
                return Ok(match user {
                    Some(user) => channel.with_header("authorization", basic_authorization(user)),
                    None => channel,
                });
            }
            if let Some((name, password)) = user
                && let Some(token) = self.log_in(channel.clone(), name, password).await?
            {
                channel = channel.with_header("token", token);
            }
            if let Some(name) = keyspace {
                channel =
                    channel.with_header(KEYSPACE_METADATA, name.parse().map_err(CallError::unreachable)?);
                self.check_keyspace(channel.clone()).await?;
            }
            Ok(channel)
        };
        connection.logged_in.get_or_try_init(connect).await.cloned()
    }

    /// Checks that the server knows keyspaces. One that does not would ignore the metadata, and change the keys of `default`.
    async fn check_keyspace(&self, channel: Channel) -> Result<(), CallError> {
        match timeout(ANSWER_TIMEOUT, MaintenanceClient::new(channel).status(StatusRequest {})).await {
            Ok(Ok(response)) if response.metadata().contains_key(KEYSPACE_METADATA) => Ok(()),
            Ok(Err(status)) if status.metadata().contains_key(KEYSPACE_METADATA) => Ok(()),
            Ok(Err(status)) if is_outage(&status) => Err(self.diagnose(CallError::of_status(&status)).await),
            Ok(_) => Err(CallError::new(Cause::Refused, "this server does not support --keyspace", None)),
            Err(elapsed) => Err(CallError::unreachable(elapsed)),
        }
    }

    /// Returns a token, or none if authentication is off.
    async fn log_in(
        &self,
        channel: Channel,
        name: &str,
        password: &str,
    ) -> Result<Option<HeaderValue>, CallError> {
        let request = AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
        match answer(ANSWER_TIMEOUT, AuthClient::new(channel).authenticate(request)).await {
            Ok(answer) => answer
                .into_inner()
                .token
                .parse()
                .map(Some)
                .map_err(|_| CallError::unreachable("its token is not ASCII")),
            Err(status) if status.message() == "etcdserver: authentication is not enabled" => Ok(None),
            Err(status) => Err(self.diagnose(CallError::of_login(name, &status)).await),
        }
    }

    /// If a connection broke, finds out with one more handshake whether TLS is the reason.
    pub(super) async fn diagnose(&self, error: CallError) -> CallError {
        if !error.is_broken_connection {
            return error;
        }
        let probe = async |tls| match timeout(CONNECT_TIMEOUT, dial::probe_tls(&self.address, tls)).await {
            Ok(probed) => probed.map_err(|error| CallError::of_connection(&error)),
            Err(elapsed) => Err(CallError::unreachable(elapsed)),
        };
        if let Some(tls) = &self.credentials.tls {
            return probe(tls).await.err().filter(CallError::is_tls_server).unwrap_or(error);
        }
        // Nothing is sent over this connection, so the server need not be verified.
        let options = tls::Options {
            skips_verification: true,
            protocols: vec!["h2".to_owned()],
            ..tls::Options::default()
        };
        let Ok(unverified) = Tls::dialing(options).map(Arc::new) else { return error };
        match probe(&unverified).await {
            Err(probed) if !probed.is_tls_server() => error,
            _ => CallError::tls_required(),
        }
    }
}

fn basic_authorization((name, password): &(String, String)) -> HeaderValue {
    format!("Basic {}", STANDARD.encode(format!("{name}:{password}"))).parse().expect("base64 is ASCII")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[sim_test::test]
    async fn nobody_there_names_every_endpoint_and_what_to_do() {
        let address = sim_test::free_address().to_string();
        let failure = Client::to(std::slice::from_ref(&address)).channel().await.unwrap_err().to_string();
        assert!(failure.contains(&address) && failure.contains("althing dev"), "{failure}");
    }
}
