//! A client of a cluster: one connection for each endpoint, made when first needed. `failover.rs` chooses the endpoint.
//!
//! Invariants:
//! - ReadEverywhere  A read goes to every endpoint before it fails.
//! - WriteOnce       After a lost answer nobody can tell whether a write was executed, so it is reported as such and not sent again.
//!   The next endpoint is tried only if this one cannot be connected to, or answers that it has no leader or is still catching up.
//! - PasswordOnce    A rejected password is not tried at further endpoints.

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use api_types::KEYSPACE_METADATA;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tls::Tls;
use tls::rustls::ClientConfig;
use tokio::sync::OnceCell;
use tokio::time::timeout;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Code, Request, Response, Status, transport};

use super::errors::{CallError, Cause, failed_write, is_outage};
use super::failover::Round;
use super::proto::pb::auth_client::AuthClient;
use super::proto::pb::kv_client::KvClient;
use super::proto::pb::maintenance_client::MaintenanceClient;
use super::proto::pb::{AuthenticateRequest, StatusRequest};
use super::{authority, dial};
use report::failure::Failure;

/// How long a connection may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an answer may take: longer than a server takes to give up (etcd: 7 s with default timeouts).
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Between rounds over the endpoints while none answers.
const RETRY_DELAY: Duration = Duration::from_millis(500);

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

/// A connection that sends the user's token and the keyspace with every request.
pub type Channel = InterceptedService<transport::Channel, Token>;

/// See [`Channel`].
#[derive(Clone, Debug)]
pub struct Token {
    token: Option<MetadataValue<Ascii>>,
    /// The user's name and password, in place of a token.
    authorization: Option<MetadataValue<Ascii>>,
    keyspace: Option<MetadataValue<Ascii>>,
}

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        if let Some(authorization) = &self.authorization {
            request.metadata_mut().insert("authorization", authorization.clone());
        }
        if let Some(keyspace) = &self.keyspace {
            request.metadata_mut().insert(KEYSPACE_METADATA, keyspace.clone());
        }
        Ok(request)
    }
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
    /// Whether answers are printed as JSON.
    pub json: bool,
}

pub(super) struct Peer {
    address: String,
    credentials: Arc<Credentials>,
    /// Whether it exchanges the password for a token when it connects.
    logs_in: bool,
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
        let peer = |address: &String| Peer {
            address: address.clone(),
            credentials: credentials.clone(),
            logs_in: true,
            connection: Mutex::default(),
        };
        Client {
            endpoints: endpoints.iter().map(peer).collect(),
            preferred: Arc::default(),
            credentials,
            timeout: ANSWER_TIMEOUT,
            json,
        }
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
        let addresses: Vec<String> = self.endpoints.iter().map(|peer| peer.address.clone()).collect();
        Client::new(&addresses, Arc::new(credentials), self.json).with_timeout(self.timeout)
    }

    /// A client of the same endpoints that logs in as another user.
    #[must_use]
    pub fn as_user(&self, name: &str, password: &str) -> Client {
        let user = Some((name.to_owned(), password.to_owned()));
        let credentials = Credentials { user, ..Credentials::clone(&self.credentials) };
        let addresses: Vec<String> = self.endpoints.iter().map(|peer| peer.address.clone()).collect();
        Client::new(&addresses, Arc::new(credentials), self.json).with_timeout(self.timeout)
    }

    /// A client of the same endpoints for a JSON API that works without a quorum. Logging in and checking `--keyspace` need one, so it
    /// sends the password with every request, and no keyspace.
    #[must_use]
    pub fn without_login(&self) -> Client {
        let peer = |peer: &Peer| Peer {
            address: peer.address.clone(),
            credentials: self.credentials.clone(),
            logs_in: false,
            connection: Mutex::default(),
        };
        Client { endpoints: self.endpoints.iter().map(peer).collect(), ..self.clone() }
    }

    /// Connects to one endpoint, and logs in.
    ///
    /// # Errors
    /// It takes no connection, or the password is wrong.
    pub async fn connect_to(address: String, credentials: Arc<Credentials>) -> Result<Channel, CallError> {
        let peer = Peer { address, credentials, logs_in: true, connection: Mutex::default() };
        peer.connect(&Connection::default()).await
    }

    /// A client without credentials that prints nothing.
    pub fn to(endpoints: &[String]) -> Client {
        Client::new(endpoints, Arc::default(), false)
    }

    /// A client of each endpoint alone, with its address.
    pub fn each(&self) -> Vec<(String, Client)> {
        let alone = |peer: &Peer| {
            let only = std::slice::from_ref(&peer.address);
            (peer.address.clone(), Client::new(only, self.credentials.clone(), self.json))
        };
        self.endpoints.iter().map(alone).collect()
    }

    /// A client of the member at a URL, alone.
    ///
    /// # Errors
    /// It is none.
    pub fn at(&self, url: &str) -> Result<Client, Failure> {
        Ok(Client::new(&[authority(url)?], self.credentials.clone(), self.json))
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

    /// A connection to the first endpoint that takes one.
    ///
    /// # Errors
    /// None does, or the password is wrong.
    pub async fn channel(&self) -> Result<Channel, Failure> {
        Ok(self.try_read(async |channel| Ok(Response::new(channel))).await?)
    }

    /// A connection to the first endpoint that answers now, for a stream or a call without a deadline.
    ///
    /// # Errors
    /// None does, or the password is wrong.
    pub async fn live_channel(&self) -> Result<Channel, CallError> {
        self.try_read(async |channel| {
            match MaintenanceClient::new(channel.clone()).status(StatusRequest {}).await {
                Err(status) if is_outage(&status) => Err(status),
                // A user who may not ask for the status has reached the member all the same.
                _ => Ok(Response::new(channel)),
            }
        })
        .await
    }

    /// Waits for an endpoint that answers, however long that takes.
    pub async fn await_live_channel(&self) -> Channel {
        loop {
            match self.live_channel().await {
                Ok(channel) => return channel,
                Err(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Asks something that changes nothing, at every endpoint until one answers (ReadEverywhere).
    ///
    /// # Errors
    /// A refusal, or no answer from any.
    pub async fn read<T>(
        &self,
        call: impl AsyncFn(Channel) -> Result<Response<T>, Status>,
    ) -> Result<T, Failure> {
        Ok(self.try_read(call).await?)
    }

    /// As [`Client::read`], for callers that act on the kind of failure.
    ///
    /// # Errors
    /// A refusal, or no answer from any.
    pub async fn try_read<T>(
        &self,
        call: impl AsyncFn(Channel) -> Result<Response<T>, Status>,
    ) -> Result<T, CallError> {
        let mut round = self.round();
        while let Some(attempt) = round.next().await {
            let error = match attempt.connect().await {
                Err(error) if error.cause == Cause::Credentials => return Err(error),
                Err(error) => error,
                Ok(channel) => match answer(self.timeout, call(channel)).await {
                    Err(status) if is_outage(&status) => {
                        attempt.peer.diagnose(CallError::of_status(&status)).await
                    }
                    result => {
                        attempt.answered(is_logged_out(&result));
                        return result.map_err(|status| CallError::of_status(&status));
                    }
                },
            };
            round.failed(attempt, error);
        }
        Err(round.error())
    }

    /// Asks for a change, once (WriteOnce).
    ///
    /// # Errors
    /// A refusal, nobody to ask, or an answer that was lost.
    pub async fn write<T>(
        &self,
        call: impl AsyncFnOnce(Channel) -> Result<Response<T>, Status> + Clone,
    ) -> Result<T, Failure> {
        let mut round = self.round();
        while let Some(attempt) = round.next().await {
            let error = match attempt.connect().await {
                Err(error) if error.cause == Cause::Credentials => return Err(error.into()),
                Err(error) => error,
                Ok(channel) => match answer(self.timeout, call.clone()(channel)).await {
                    Err(status) if CallError::of_status(&status).had_no_effect() => {
                        CallError::of_status(&status)
                    }
                    Err(status) if is_outage(&status) => {
                        let error = attempt.peer.diagnose(CallError::of_status(&status)).await;
                        attempt.failed(&error);
                        return Err(if error.cause == Cause::Tls {
                            error.into()
                        } else {
                            failed_write(&status)
                        });
                    }
                    result => {
                        attempt.answered(is_logged_out(&result));
                        return result.map_err(|status| failed_write(&status));
                    }
                },
            };
            round.failed(attempt, error);
        }
        Err(round.error().into())
    }

    /// Makes a call once, at the most promising endpoint, for callers with their own rules for repeating it.
    ///
    /// # Errors
    /// The server's status; `Unavailable` if no connection or login succeeds.
    pub async fn attempt<T>(
        &self,
        call: impl AsyncFnOnce(Channel) -> Result<Response<T>, Status>,
    ) -> Result<T, Status> {
        let attempt =
            self.round().next().await.ok_or_else(|| Status::unavailable("no endpoint was given"))?;
        let result = match attempt.connect().await {
            Ok(channel) => answer(self.timeout, call(channel)).await,
            Err(error) => Err(Status::unavailable(Failure::from(error).what())),
        };
        match &result {
            Err(status) if is_outage(status) => attempt.failed(&CallError::of_status(status)),
            _ => attempt.answered(is_logged_out(&result)),
        }
        result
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

    /// The key-value service on a connection, for answers of any size.
    pub fn kv(channel: Channel) -> KvClient<Channel> {
        KvClient::new(channel).max_decoding_message_size(usize::MAX)
    }
}

impl Peer {
    pub(super) fn address(&self) -> &str {
        &self.address
    }

    pub(super) fn connection(&self) -> MutexGuard<'_, Arc<Connection>> {
        self.connection.lock().unwrap_or_else(PoisonError::into_inner)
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
            let channel = self.dial(connection).await?;
            if !self.logs_in {
                let authorization = user.as_ref().map(basic_authorization);
                return Ok(InterceptedService::new(
                    channel,
                    Token { token: None, authorization, keyspace: None },
                ));
            }
            let token = match user {
                Some((name, password)) => self.log_in(channel.clone(), name, password).await?,
                None => None,
            };
            let keyspace = match keyspace {
                Some(name) => {
                    let login = Token { token: token.clone(), authorization: None, keyspace: None };
                    Some(self.check_keyspace(InterceptedService::new(channel.clone(), login), name).await?)
                }
                None => None,
            };
            Ok(InterceptedService::new(channel, Token { token, authorization: None, keyspace }))
        };
        connection.logged_in.get_or_try_init(connect).await.cloned()
    }

    /// Checks that the server knows keyspaces. One that does not would ignore the metadata, and change the keys of `default`.
    async fn check_keyspace(&self, channel: Channel, name: &str) -> Result<MetadataValue<Ascii>, CallError> {
        let value: MetadataValue<Ascii> = name.parse().map_err(CallError::unreachable)?;
        let mut request = Request::new(StatusRequest {});
        request.metadata_mut().insert(KEYSPACE_METADATA, value.clone());
        match timeout(ANSWER_TIMEOUT, MaintenanceClient::new(channel).status(request)).await {
            Ok(Ok(response)) if response.metadata().contains_key(KEYSPACE_METADATA) => Ok(value),
            Ok(Err(status)) if status.metadata().contains_key(KEYSPACE_METADATA) => Ok(value),
            Ok(Err(status)) if is_outage(&status) => Err(self.diagnose(CallError::of_status(&status)).await),
            Ok(_) => Err(CallError::new(Cause::Refused, "this server does not support --keyspace", None)),
            Err(elapsed) => Err(CallError::unreachable(elapsed)),
        }
    }

    /// Returns a token, or none if authentication is off.
    async fn log_in(
        &self,
        channel: transport::Channel,
        name: &str,
        password: &str,
    ) -> Result<Option<MetadataValue<Ascii>>, CallError> {
        let request = AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
        match answer(ANSWER_TIMEOUT, AuthClient::new(channel).authenticate(request)).await {
            Ok(answer) => {
                answer.token.parse().map(Some).map_err(|_| CallError::unreachable("its token is not ASCII"))
            }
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

/// Whether the token has expired, or the member has forgotten it.
fn is_logged_out<T>(result: &Result<T, Status>) -> bool {
    result.as_ref().is_err_and(|status| status.code() == Code::Unauthenticated)
}

fn basic_authorization((name, password): &(String, String)) -> MetadataValue<Ascii> {
    format!("Basic {}", STANDARD.encode(format!("{name}:{password}"))).parse().expect("base64 is ASCII")
}

async fn answer<T>(
    limit: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    match timeout(limit, call).await {
        Ok(answer) => answer.map(Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded(format!("no answer within {} s", limit.as_secs()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn nobody_there_names_every_endpoint_and_what_to_do() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        drop(listener);
        let failure = Client::to(std::slice::from_ref(&address)).channel().await.unwrap_err().to_string();
        assert!(failure.contains(&address) && failure.contains("althing dev"), "{failure}");
    }
}
