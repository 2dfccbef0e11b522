//! One HTTP, TCP or gRPC probe. Each opens a connection of its own through [`Outbound`].

use std::error::Error;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use futures_util::FutureExt;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use registry_catalog::{CheckKind, HttpCheck, Status};
use service_kit::Outbound;
use serving::Stream;
use serving::http::Http1Client;
use tls::rustls::pki_types::ServerName;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;
use url::Url;

/// As in Consul.
const REDIRECTS_MAX: usize = 10;
/// The most that is read of an HTTP response.
const HTTP_RESPONSE_BYTES_MAX: usize = 8 << 20;
/// The most that is read of a gRPC response.
const GRPC_RESPONSE_BYTES_MAX: usize = 4096;
/// The compression flag and the length before each gRPC message.
const GRPC_FRAME_HEADER_BYTES: usize = 5;
/// `SERVING` in `grpc.health.v1.HealthCheckResponse.ServingStatus`.
const GRPC_SERVING: i32 = 1;

type Failure = Box<dyn Error + Send + Sync>;

/// The result of a probe. Its output is never empty.
pub(super) struct Outcome {
    pub status: Status,
    pub output: String,
}

/// How to secure a connection.
#[derive(Clone, Copy)]
struct TlsMode {
    skips_verification: bool,
    is_http2: bool,
}

#[derive(Clone, PartialEq, Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(Clone, PartialEq, Message)]
struct HealthCheckResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

/// The host and port that a check connects to; `None` if it is passive or its address is malformed.
pub(crate) fn target(kind: &CheckKind) -> Option<(String, u16)> {
    let (uri, default_port): (Uri, _) = match kind {
        CheckKind::Manual | CheckKind::Ttl { .. } => return None,
        CheckKind::Tcp { address, .. } | CheckKind::Grpc { address, .. } => {
            (address.parse::<Uri>().ok().filter(|uri| uri.scheme().is_none())?, None)
        }
        CheckKind::Http(http) => {
            let uri: Uri = http.url.expose().parse().ok()?;
            let port = match uri.scheme_str()? {
                "http" => 80,
                "https" => 443,
                _ => return None,
            };
            (uri, Some(port))
        }
    };
    let authority = uri.authority().filter(|authority| !authority.as_str().contains('@'))?;
    let port = if authority.as_str() == authority.host() { default_port } else { authority.port_u16() };
    let host = authority.host().trim_matches(['[', ']']);
    (!host.is_empty()).then_some((host.to_owned(), port?))
}

pub(super) async fn run(outbound: &Outbound, kind: &CheckKind, timeout: Duration) -> Outcome {
    let (label, result) = match kind {
        CheckKind::Http(http) => {
            // At the deadline the probe is polled first, so it can still give up a body and report the status.
            let deadline = Instant::now() + timeout;
            let probe = probe_http(outbound, http, deadline);
            (format!("HTTP {} {}", http.method, http.url), timeout_at(deadline, probe).await)
        }
        CheckKind::Grpc { address, service, tls, tls_skip_verify, .. } => {
            let tls = tls.then_some(TlsMode { skips_verification: *tls_skip_verify, is_http2: true });
            let probe = probe_grpc(outbound, kind, tls, address, service);
            (format!("gRPC check {address}"), tokio::time::timeout(timeout, probe).await)
        }
        CheckKind::Tcp { address, .. } => {
            let probe = async { connect(outbound, kind, None).await.map(|_| passing()) };
            (format!("TCP connect {address}"), tokio::time::timeout(timeout, probe).await)
        }
        CheckKind::Manual | CheckKind::Ttl { .. } => unreachable!("passive checks have no probe job"),
    };
    let Outcome { status, output } = match result {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(error)) => Outcome { status: Status::Critical, output: error.to_string() },
        Err(_) => Outcome { status: Status::Critical, output: format!("no answer within {timeout:?}") },
    };
    Outcome { status, output: format!("{label}: {output}") }
}

fn passing() -> Outcome {
    Outcome { status: Status::Passing, output: "Success".to_owned() }
}

async fn probe_http(outbound: &Outbound, check: &HttpCheck, deadline: Instant) -> Result<Outcome, Failure> {
    let mut check = check.clone();
    for _ in 0..=REDIRECTS_MAX {
        let response = send_http(outbound, &check, deadline).await?;
        let code = response.status();
        let status = match response.headers().get(header::LOCATION) {
            Some(location) if code.is_redirection() && !check.disable_redirects => {
                check = redirected(check, code, location.to_str()?)?;
                continue;
            }
            _ if code == StatusCode::TOO_MANY_REQUESTS => Status::Warning,
            _ if code.is_success() => Status::Passing,
            _ => Status::Critical,
        };
        return Ok(Outcome { status, output: code.to_string() });
    }
    Err(format!("stopped after {REDIRECTS_MAX} redirects").into())
}

/// The request that follows a redirect. Headers may hold credentials, so they stay with their origin.
fn redirected(mut check: HttpCheck, code: StatusCode, location: &str) -> Result<HttpCheck, Failure> {
    let from = Url::parse(check.url.expose())?;
    let to = from.join(location)?;
    if to.origin() != from.origin() {
        check.headers.expose_mut().clear();
    }
    if !matches!(code, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT) {
        check.method = Method::GET.to_string();
        check.body.expose_mut().clear();
    }
    Ok(HttpCheck { url: String::from(to).into(), ..check })
}

/// The response's body is discarded: every user can see a check's output, and the body may not be meant for them.
async fn send_http(
    outbound: &Outbound,
    check: &HttpCheck,
    deadline: Instant,
) -> Result<Response<()>, Failure> {
    let uri: Uri = check.url.expose().parse()?;
    let path = format!("{}{}", uri.path(), uri.query().map(|query| format!("?{query}")).unwrap_or_default());
    let mut request = Request::builder().method(check.method.as_str()).uri(path);
    for (name, values) in check.headers.expose() {
        for value in values {
            request = request.header(name, value);
        }
    }
    let mut request = request.body(Full::new(Bytes::from(check.body.expose().clone())))?;
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    let headers = request.headers_mut();
    headers.entry(header::HOST).or_insert(HeaderValue::from_str(authority)?);
    headers.entry(header::USER_AGENT).or_insert(HeaderValue::from_static("Althing Health Check"));
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));

    let tls = TlsMode { skips_verification: check.tls_skip_verify, is_http2: false };
    let kind = CheckKind::Http(check.clone());
    let io = connect(outbound, &kind, (uri.scheme_str() == Some("https")).then_some(tls)).await?;
    let Http1Client { mut sender, connection } = Http1Client::handshake(io).await?;
    let exchange = async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        // As in Consul, the status counts even if the body breaks off or does not end.
        timeout_at(deadline, discard(body)).await.ok();
        Ok(Response::from_parts(head, ()))
    };
    drive(connection, exchange).await
}

/// Reads a body to its end. Otherwise the application would meet a broken pipe at every probe.
async fn discard(body: Incoming) {
    let mut body = Limited::new(body, HTTP_RESPONSE_BYTES_MAX);
    while let Some(Ok(_)) = body.frame().await {}
}

async fn probe_grpc(
    outbound: &Outbound,
    kind: &CheckKind,
    tls: Option<TlsMode>,
    address: &str,
    service: &str,
) -> Result<Outcome, Failure> {
    let message = HealthCheckRequest { service: service.to_owned() }.encode_to_vec();
    let mut frame = vec![0];
    frame.put_u32(u32::try_from(message.len())?);
    frame.extend(message);
    let scheme = if tls.is_some() { "https" } else { "http" };
    let request = Request::post(format!("{scheme}://{address}/grpc.health.v1.Health/Check"))
        .header(header::CONTENT_TYPE, "application/grpc")
        .header(header::TE, "trailers")
        .body(Full::new(Bytes::from(frame)))?;

    let io = TokioIo::new(connect(outbound, kind, tls).await?);
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).boxed().await?;
    let exchange = async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        Ok::<_, Failure>((head, Limited::new(body, GRPC_RESPONSE_BYTES_MAX).collect().await?))
    };
    let (head, body) = drive(connection.boxed(), exchange).await?;
    match body.trailers().unwrap_or(&head.headers).get("grpc-status").map(HeaderValue::to_str) {
        Some(Ok("0")) => {}
        Some(Ok(code)) => return Err(format!("the call failed with gRPC status {code}").into()),
        _ => return Err("the response is not gRPC".into()),
    }
    let mut frame = body.to_bytes();
    frame.advance(GRPC_FRAME_HEADER_BYTES.min(frame.len()));
    match HealthCheckResponse::decode(frame)?.status {
        GRPC_SERVING => Ok(passing()),
        status => Err(format!("not serving (status {status})").into()),
    }
}

/// Polls a connection until an exchange on it is over. If the connection fails, the exchange reports it.
async fn drive<T>(connection: impl Future, exchange: impl Future<Output = T>) -> T {
    tokio::pin!(exchange);
    tokio::select! {
        result = &mut exchange => return result,
        _ = connection => {}
    }
    exchange.await
}

async fn connect(
    outbound: &Outbound,
    kind: &CheckKind,
    tls: Option<TlsMode>,
) -> Result<Box<dyn Stream>, Failure> {
    let (host, port) = target(kind).ok_or("the address is malformed")?;
    let stream = outbound.connect(&host, port).await?;
    let Some(mode) = tls else { return Ok(Box::new(stream)) };
    let protocol = if mode.is_http2 { "h2" } else { "http/1.1" };
    let connector = TlsConnector::from(outbound.tls_config(protocol, mode.skips_verification)?);
    Ok(Box::new(connector.connect(ServerName::try_from(host)?, stream).await?))
}
