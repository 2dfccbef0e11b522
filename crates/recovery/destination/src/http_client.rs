//! Sends the S3 client's requests, those for credentials too.
//!
//! A response counts only once its whole body has arrived. So one that breaks off is an interrupted request, which the S3 client repeats.
//! A request fails when it has been silent for too long, and never because it is slow.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use http::{HeaderValue, Method, Request, Response};
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use service_kit::{Outbound, OutboundError, Transfer};
use tokio::time::{Instant, timeout};
use tonic::async_trait;

use crate::Progress;
use crate::error::Cause;
use crate::reading::READ_BYTES;

/// A request may be silent for this long, and longer for each byte that may still be in a buffer on the way.
const SILENCE_MIN: Duration = Duration::from_secs(10);
const SILENCE_MAX: Duration = Duration::from_secs(100);
const BYTES_PER_SECOND_MIN: u64 = 128 << 10;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(25);
/// Far above a range of a file, and a page of a listing.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

#[derive(Clone)]
pub(crate) struct Connector {
    pub(crate) outbound: Outbound,
    /// `AWS_TIMEOUT`: a limit for the whole request, which replaces the one for its silence.
    pub(crate) timeout: Option<Duration>,
}

type Body = BoxStream<'static, Result<Bytes, OutboundError>>;

impl Connector {
    pub(crate) fn new(outbound: Outbound) -> Result<Connector, Cause> {
        let timeout = std::env::var("AWS_TIMEOUT").ok().map(|text| humantime::parse_duration(&text));
        let timeout = timeout.transpose().map_err(|error| format!("AWS_TIMEOUT is no duration: {error}"))?;
        Ok(Connector { outbound, timeout })
    }

    async fn exchange(&self, request: Request<Bytes>) -> Result<HttpResponse, HttpError> {
        let silence = self.timeout.unwrap_or(silence_of(&request));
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
            let limit = silence.max(silence_after(sent_bytes));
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
        add_checksum(&mut request).await?;
        match self.timeout {
            Some(limit) => timeout(limit, self.exchange(request)).await.map_err(|_| late(limit))?,
            None => self.exchange(request).await,
        }
    }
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

/// A bucket with Object Lock refuses an upload without a checksum. Every S3 store takes `Content-MD5`, and not all take the newer
/// headers, which `AWS_CHECKSUM_ALGORITHM` selects instead.
async fn add_checksum(request: &mut Request<Bytes>) -> Result<(), HttpError> {
    let has_checksum = request.headers().keys().any(|name| name.as_str().starts_with("x-amz-checksum-"));
    if request.method() == Method::PUT && !has_checksum {
        let body = request.body().clone();
        let digest = supervisor::spawn_blocking(move || BASE64_STANDARD.encode(Md5::digest(&body))).await;
        let digest = digest.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        request.headers_mut().insert("content-md5", HeaderValue::try_from(digest).expect("Base64 is ASCII"));
    }
    Ok(())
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
