//! Sends the S3 client's requests, those for credentials too.
//!
//! A response counts only once its whole body has arrived. So one that breaks off is an interrupted request, which the S3 client repeats.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures_util::stream::{BoxStream, StreamExt, TryStreamExt};
use http::{HeaderValue, Method, Request, Response};
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::{Certificate, ClientOptions};
use service_kit::{Outbound, OutboundError};
use tonic::async_trait;

use crate::error::Cause;
use crate::reading::READ_BYTES;

/// A request gets this long, and more for each byte that it moves.
const TIMEOUT_MIN: Duration = Duration::from_secs(10);
const TIMEOUT_MAX: Duration = Duration::from_secs(100);
const BYTES_PER_SECOND_MIN: u64 = 128 << 10;
/// Far above a range of a file, and a page of a listing.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// How requests leave the process.
#[derive(Clone)]
pub(crate) enum Route {
    /// By the system's CA certificates and proxy settings.
    Direct {
        extra_roots: Vec<Certificate>,
    },
    Outbound(Box<Outbound>),
}

pub(crate) struct Connector {
    pub(crate) route: Route,
    /// `AWS_TIMEOUT`, which replaces the limit by size.
    pub(crate) timeout: Option<Duration>,
}

struct Service {
    transport: Transport,
    timeout: Option<Duration>,
}

enum Transport {
    Direct(HttpClient),
    Outbound(Box<Outbound>),
}

type Body = BoxStream<'static, Result<Bytes, HttpError>>;

impl Route {
    /// Only `Outbound` can show a client certificate.
    pub(crate) fn trusting(tls: &tls::Options) -> Result<Route, Cause> {
        if tls.cert_file.is_some() {
            return Ok(Route::Outbound(Outbound::with_tls("0.0.0.0/0,::/0".parse()?, tls)?.into()));
        }
        let Some(path) = &tls.trusted_ca_file else { return Ok(Route::Direct { extra_roots: Vec::new() }) };
        let pem = std::fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        Ok(Route::Direct { extra_roots: Certificate::from_pem_bundle(&pem)? })
    }
}

impl Connector {
    pub(crate) fn new(route: Route) -> Connector {
        // The S3 client refuses a value that is no duration.
        let timeout =
            std::env::var("AWS_TIMEOUT").ok().and_then(|text| humantime::parse_duration(&text).ok());
        Connector { route, timeout }
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let transport = match &self.route {
            Route::Outbound(outbound) => Transport::Outbound(outbound.clone()),
            Route::Direct { extra_roots } => {
                let options = if self.timeout.is_some() {
                    options.clone()
                } else {
                    options.clone().with_timeout_disabled()
                };
                let options = extra_roots.iter().cloned().fold(options, ClientOptions::with_root_certificate);
                Transport::Direct(ReqwestConnector::default().connect(&options)?)
            }
        };
        Ok(HttpClient::new(Service { transport, timeout: self.timeout }))
    }
}

#[async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let mut request = Request::from_parts(head, body.collect().await?.to_bytes());
        add_checksum(&mut request).await?;
        let timeout = self.timeout.unwrap_or(timeout_of(&request));
        let exchange = async {
            let (head, mut body) = self.transport.send(request).await?.into_parts();
            let mut whole = Vec::new();
            while let Some(part) = body.try_next().await? {
                if whole.len() + part.len() > RESPONSE_BYTES_MAX {
                    return Err(HttpError::new_boxed(
                        HttpErrorKind::Decode,
                        "the response is too large".into(),
                    ));
                }
                whole.extend_from_slice(&part);
            }
            Ok(Response::from_parts(head, whole.into()))
        };
        let late = |_| HttpError::new(HttpErrorKind::Timeout, OutboundError::TimedOut(timeout));
        tokio::time::timeout(timeout, exchange).await.map_err(late)?
    }
}

impl Transport {
    async fn send(&self, request: Request<Bytes>) -> Result<Response<Body>, HttpError> {
        Ok(match self {
            Transport::Direct(client) => {
                let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, error);
                let response = client.execute(request.map(Into::into)).await?;
                response.map(|body| body.bytes_stream().map_err(interrupted).boxed())
            }
            Transport::Outbound(outbound) => {
                let response = outbound.http_streamed(request).await.map_err(of_outbound)?;
                response.map(|body| body.map_err(of_outbound).boxed())
            }
        })
    }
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

fn timeout_of(request: &Request<Bytes>) -> Duration {
    // The store answers the `POST` that ends an upload once it has joined all parts.
    if request.method() == Method::POST && request.uri().query().is_some_and(|it| it.contains("uploadId")) {
        return TIMEOUT_MAX;
    }
    let is_read = request.headers().contains_key(http::header::RANGE);
    let bytes = if is_read { READ_BYTES } else { request.body().len() as u64 };
    TIMEOUT_MAX.min(TIMEOUT_MIN + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN))
}

impl std::fmt::Debug for Connector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Connector")
    }
}

impl std::fmt::Debug for Service {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Service")
    }
}
