//! Calls the JSON APIs on the client port, over the same connections and login as gRPC calls.
//!
//! A `GET` goes to every endpoint before it fails. Any other request moves on only if it cannot have had an effect.

use std::fmt::Display;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tonic::body::Body;
use tonic::client::GrpcService;

use super::connect::{Client, Peer};
use super::errors::{CallError, Cause};
use report::failure::Failure;
use types::with_sources;

/// Why a call of a JSON API failed.
#[derive(Debug)]
pub enum ApiFailure {
    /// The server refused.
    Refused {
        /// The HTTP status.
        status: StatusCode,
        /// The stable word for the refusal, such as `not_found`.
        code: String,
        /// What happened, for people.
        message: String,
    },
    /// No endpoint served the request. It had no effect.
    Unserved(CallError),
    /// The answer was lost, so the request may have had its effect.
    Lost(String),
}

#[derive(Deserialize)]
struct ErrorBody {
    /// dtm's API has none.
    #[serde(default)]
    error: String,
    message: String,
}

impl Client {
    /// Reads `path`, which may have a query.
    ///
    /// # Errors
    /// [`ApiFailure`].
    pub fn api_get<T: DeserializeOwned>(&self, path: &str) -> impl Future<Output = Result<T, ApiFailure>> {
        self.api_json(Method::GET, path, Bytes::new())
    }

    /// Sends `body` as JSON.
    ///
    /// # Errors
    /// [`ApiFailure`].
    pub fn api_send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> impl Future<Output = Result<T, ApiFailure>> {
        let body = serde_json::to_vec(body).expect("requests have only text keys");
        self.api_json(method, path, body.into())
    }

    /// Sends a request, and returns a successful response as soon as its headers have come. Its body may be a stream.
    ///
    /// # Errors
    /// [`ApiFailure`].
    pub fn api_stream<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, Result<Response<Body>, ApiFailure>> {
        Box::pin(async move {
            self.api_upload(method, path, "application/json", &|| Body::new(Full::new(body.clone()))).await
        })
    }

    /// As [`api_stream`](Client::api_stream), with a request body that may be a stream. `body` is called for each endpoint tried.
    ///
    /// # Errors
    /// [`ApiFailure`].
    pub fn api_upload<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        content_type: &'a str,
        body: &'a (dyn Fn() -> Body + Sync),
    ) -> BoxFuture<'a, Result<Response<Body>, ApiFailure>> {
        Box::pin(async move {
            let mut round = self.round();
            while let Some(attempt) = round.next().await {
                let request =
                    Request::builder().method(&method).uri(path).header(header::CONTENT_TYPE, content_type);
                let request = request.body(body());
                let request = request.map_err(|error| unserved(Cause::Refused, error))?;
                let outcome = match attempt.connect().await {
                    Ok(channel) => self.within(send(attempt.peer, channel, request)).await,
                    Err(error) => Err(ApiFailure::Unserved(error)),
                };
                let error = match outcome {
                    Err(ApiFailure::Unserved(error)) if error.cause != Cause::Credentials => error,
                    Err(ApiFailure::Lost(detail)) if method == Method::GET => CallError::unreachable(detail),
                    Err(ApiFailure::Lost(detail)) => {
                        attempt.failed(&CallError::unreachable(&detail));
                        return Err(ApiFailure::Lost(detail));
                    }
                    outcome => {
                        attempt.answered(matches!(
                            outcome,
                            Err(ApiFailure::Refused { status: StatusCode::UNAUTHORIZED, .. })
                        ));
                        return outcome;
                    }
                };
                round.failed(attempt, error);
            }
            Err(ApiFailure::Unserved(round.error()))
        })
    }

    /// Sends `body` as it is, and reads a JSON answer.
    ///
    /// # Errors
    /// [`ApiFailure`].
    pub async fn api_json<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<T, ApiFailure> {
        serde_json::from_slice(&self.api_bytes(method, path, body).await?).map_err(unexpected_json)
    }

    /// Reads a whole answer. An empty one becomes JSON's `null`.
    pub(crate) fn api_bytes<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, ApiFailure>> {
        Box::pin(async move {
            let response = self.api_stream(method, path, body).await?;
            let bytes = self.within(read(response.into_body())).await?;
            Ok(if bytes.is_empty() { Bytes::from_static(b"null") } else { bytes })
        })
    }

    /// Posts a request that may run twice. It is sent again after a lost answer, or with a new login if the token has expired.
    ///
    /// # Errors
    /// [`ApiFailure`].
    pub fn api_post_idempotent<'a>(
        &'a self,
        path: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, ApiFailure>> {
        Box::pin(async move {
            /// An answer may hold the whole service catalog.
            const BODY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);
            let mut retries = 0..2;
            loop {
                let answer = match self.api_stream(Method::POST, path, body.clone()).await {
                    Ok(response) => self.with_timeout(BODY_TIMEOUT).within(read(response.into_body())).await,
                    Err(failure) => Err(failure),
                };
                let may_help = matches!(
                    answer,
                    Err(ApiFailure::Lost(_)
                        | ApiFailure::Refused {
                            status: StatusCode::UNAUTHORIZED | StatusCode::GATEWAY_TIMEOUT,
                            ..
                        })
                );
                if !may_help || retries.next().is_none() {
                    return answer;
                }
            }
        })
    }

    async fn within<T>(&self, call: impl Future<Output = Result<T, ApiFailure>>) -> Result<T, ApiFailure> {
        let lost = || ApiFailure::Lost(format!("no answer within {} s", self.timeout().as_secs()));
        tokio::time::timeout(self.timeout(), call).await.unwrap_or_else(|_| Err(lost()))
    }
}

/// Turns the answer "not found" into `None`, and keeps every other failure.
///
/// # Errors
/// The server could not be asked, or has refused for another reason.
pub fn unless_not_found<T>(answer: Result<T, ApiFailure>) -> Result<Option<T>, ApiFailure> {
    match answer {
        Err(ApiFailure::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(None),
        answer => answer.map(Some),
    }
}

async fn send(
    peer: &Peer,
    mut channel: super::Channel,
    request: Request<Body>,
) -> Result<Response<Body>, ApiFailure> {
    let ready = std::future::poll_fn(|cx| channel.poll_ready(cx)).await;
    ready.map_err(|error| ApiFailure::Unserved(CallError::of_connection(&error)))?;
    let response = match channel.call(request).await {
        Ok(response) => response,
        Err(error) => return Err(classify(peer, error).await),
    };
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let bytes = read(response.into_body()).await?;
    let ErrorBody { error: code, message } = serde_json::from_slice(&bytes).unwrap_or_else(|_| ErrorBody {
        error: String::new(),
        message: format!("{status}: {}", String::from_utf8_lossy(&bytes).trim()),
    });
    Err(match status {
        StatusCode::SERVICE_UNAVAILABLE => unserved(Cause::Unavailable, message),
        _ => ApiFailure::Refused { status, code, message },
    })
}

/// Why a call got no response. A disagreement about TLS can show only after the client's side of the handshake has ended.
async fn classify(peer: &Peer, error: tonic::transport::Error) -> ApiFailure {
    let broken = CallError { is_broken_connection: true, ..CallError::unreachable(&error) };
    match peer.diagnose(broken).await {
        diagnosis if diagnosis.cause == Cause::Tls => ApiFailure::Unserved(diagnosis),
        _ if is_connect_error(&error) => ApiFailure::Unserved(CallError::of_connection(&error)),
        _ => ApiFailure::Lost(with_sources(&error)),
    }
}

/// Whether a call failed before there was a connection, so that it had no effect.
pub fn is_connect_error(error: &(dyn std::error::Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| error.source()).any(|error| error.is::<tonic::ConnectError>())
}

async fn read(body: Body) -> Result<Bytes, ApiFailure> {
    Ok(body.collect().await.map_err(|status| ApiFailure::Lost(status.message().to_owned()))?.to_bytes())
}

fn unexpected_json(error: serde_json::Error) -> ApiFailure {
    ApiFailure::Lost(format!("the answer is not the expected JSON: {error}"))
}

fn unserved(cause: Cause, detail: impl Display) -> ApiFailure {
    ApiFailure::Unserved(CallError::new(
        cause,
        detail,
        (cause == Cause::Unavailable).then_some("althing doctor"),
    ))
}

impl From<ApiFailure> for Failure {
    fn from(failure: ApiFailure) -> Failure {
        match failure {
            ApiFailure::Refused { status: StatusCode::UNAUTHORIZED, message, .. } => {
                Failure::new(message).next("--user NAME:PASSWORD")
            }
            ApiFailure::Refused { message, .. } => Failure::new(message),
            ApiFailure::Unserved(error) => error.into(),
            ApiFailure::Lost(detail) => Failure::new(format_args!("the outcome is unknown: {detail}")),
        }
    }
}
