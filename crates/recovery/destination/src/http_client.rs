//! Sends the S3 client's requests, those for credentials too.
//!
//! A response counts only once its whole body has arrived. So one that breaks off is an interrupted request, which the S3 client repeats.
//! A request fails when it has been silent for too long, and never because it is slow.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use service_kit::{Outbound, OutboundError, Transfer};
use tokio::time::{Instant, timeout};
use tonic::async_trait;

use crate::error::Cause;
use crate::reading::READ_BYTES;
use crate::variables::variable;
use crate::{Progress, redirect};

/// A request may be silent for this long, and longer for each byte that may still be in a buffer on the way.
const SILENCE_MIN: Duration = Duration::from_secs(10);
const SILENCE_MAX: Duration = Duration::from_secs(100);
const BYTES_PER_SECOND_MIN: u64 = 128 << 10;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(25);
/// Far above a range of a file, and a page of a listing.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
const REDIRECTS_MAX: usize = 10;
const USER_AGENT: &str = concat!("althing/", env!("CARGO_PKG_VERSION"));

#[derive(Clone)]
pub(crate) struct Connector {
    pub(crate) outbound: Outbound,
    /// `AWS_TIMEOUT`: a limit for the whole request, which replaces the one for its silence.
    pub(crate) timeout: Option<Duration>,
    /// `AWS_CONNECT_TIMEOUT`: the limit until a request's first byte is sent.
    connect_timeout: Option<Duration>,
    /// `AWS_READ_TIMEOUT`: the limit for a later silence.
    read_timeout: Option<Duration>,
    user_agent: HeaderValue,
}

type Body = BoxStream<'static, Result<Bytes, OutboundError>>;

impl Connector {
    pub(crate) fn new(outbound: Outbound) -> Result<Connector, Cause> {
        let agent = variable("AWS_USER_AGENT").map(HeaderValue::try_from).transpose();
        Ok(Connector {
            outbound,
            timeout: duration_in("AWS_TIMEOUT")?,
            connect_timeout: duration_in("AWS_CONNECT_TIMEOUT")?,
            read_timeout: duration_in("AWS_READ_TIMEOUT")?,
            user_agent: agent
                .map_err(|error| format!("AWS_USER_AGENT: {error}"))?
                .unwrap_or(HeaderValue::from_static(USER_AGENT)),
        })
    }

    async fn exchange(&self, mut request: Request<Bytes>) -> Result<HttpResponse, HttpError> {
        for _ in 0..=REDIRECTS_MAX {
            let response = self.exchange_once(request.clone()).await?;
            match redirect::follow(request, response.status(), response.headers()) {
                Some(next) => request = next,
                None => return Ok(response),
            }
        }
        Err(HttpError::new_boxed(HttpErrorKind::Unknown, "the store redirects in a circle".into()))
    }

    async fn exchange_once(&self, request: Request<Bytes>) -> Result<HttpResponse, HttpError> {
        let silence = self.read_timeout.or(self.timeout).unwrap_or(silence_of(&request));
        let is_upload = request.method() == Method::PUT;
        let (head, mut body) = self.send(request, silence).await?.into_parts();
        let mut whole = Vec::new();
        while let Some(part) =
            timeout(silence, body.try_next()).await.map_err(|_| late(silence))?.map_err(of_outbound)?
        {
            if whole.len() + part.len() > RESPONSE_BYTES_MAX {
                return Err(HttpError::new_boxed(HttpErrorKind::Decode, "the response is too large".into()));
            }
            whole.extend_from_slice(&part);
        }
        if is_upload {
            check_unlocked(head.status, &whole)?;
        }
        Ok(Response::from_parts(head, whole.into()))
    }

    /// Returns when the response begins.
    async fn send(
        &self,
        mut request: Request<Bytes>,
        silence: Duration,
    ) -> Result<Response<Body>, HttpError> {
        let progress = request.extensions_mut().remove::<Progress>();
        let watched = Transfer::of(&mut request);
        let mut response = self.outbound.http_streamed(request);
        // Declared last, so that it is dropped first.
        let transfer = watched;
        let mut sent_bytes = 0;
        let mut moved = Instant::now();
        loop {
            if let Ok(response) = timeout(PROGRESS_INTERVAL, &mut response).await {
                transfer.finish();
                return response.map_err(of_outbound);
            }
            let bytes = transfer.sent_bytes();
            if bytes > 0 && bytes != sent_bytes {
                sent_bytes = bytes;
                moved = Instant::now();
                progress.iter().for_each(|progress| progress.report(bytes));
            }
            let given = if sent_bytes == 0 { self.connect_timeout } else { self.read_timeout };
            let limit = given.unwrap_or(silence.max(silence_after(sent_bytes)));
            if moved.elapsed() >= limit {
                return Err(late(limit));
            }
        }
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Connector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let mut request = Request::from_parts(head, body.collect().await?.to_bytes());
        // The request is signed already. Signatures leave this header out, and no other may be added here.
        request.headers_mut().insert(http::header::USER_AGENT, self.user_agent.clone());
        match self.timeout {
            Some(limit) => timeout(limit, self.exchange(request)).await.map_err(|_| late(limit))?,
            None => self.exchange(request).await,
        }
    }
}

fn duration_in(name: &str) -> Result<Option<Duration>, Cause> {
    let parsed = variable(name).map(|text| humantime::parse_duration(&text)).transpose();
    Ok(parsed.map_err(|error| format!("{name} is no duration: {error}"))?)
}

/// Some stores refuse to overwrite a locked object with status 400 or 405, which the S3 client does not tell from a failure.
fn check_unlocked(status: StatusCode, body: &[u8]) -> Result<(), HttpError> {
    let body = String::from_utf8_lossy(body);
    let is_invalid = status == StatusCode::BAD_REQUEST && body.contains("<Code>InvalidRequest</Code>");
    if is_invalid || status == StatusCode::METHOD_NOT_ALLOWED {
        let refusal = io::Error::new(io::ErrorKind::PermissionDenied, format!("{status}: {body}"));
        return Err(HttpError::new(HttpErrorKind::Unknown, refusal));
    }
    Ok(())
}

fn late(limit: Duration) -> HttpError {
    HttpError::new(HttpErrorKind::Timeout, OutboundError::TimedOut(limit))
}

fn of_outbound(error: OutboundError) -> HttpError {
    match error {
        OutboundError::NotAllowed(_) | OutboundError::Url(_) => HttpError::new(HttpErrorKind::Unknown, error),
        OutboundError::Connect { .. } => HttpError::new(HttpErrorKind::Connect, error),
        _ => HttpError::new(HttpErrorKind::Interrupted, error),
    }
}

fn silence_of(request: &Request<Bytes>) -> Duration {
    // The store answers the `POST` that ends an upload once it has joined all parts.
    if request.method() == Method::POST && request.uri().query().is_some_and(|it| it.contains("uploadId")) {
        return SILENCE_MAX;
    }
    let is_read = request.headers().contains_key(http::header::RANGE);
    silence_after(if is_read { READ_BYTES } else { 0 })
}

fn silence_after(bytes: u64) -> Duration {
    SILENCE_MAX.min(SILENCE_MIN + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN))
}

impl std::fmt::Debug for Connector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Connector")
    }
}
