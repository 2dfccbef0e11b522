//! Sends a call as Go's HTTP client does for dtm: with the login in its URL, and on through redirects.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, LOCATION};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use percent_encoding::percent_decode_str;
use registry_catalog::Catalog;
use service_kit::{Outbound, OutboundError};
use tokio::time::{Instant, sleep, timeout_at};
use url::Url;

use crate::answer_body;
use crate::instances::{InstanceCall, Instances};

/// Of a URL whose host is a service of the registry.
pub(crate) const SERVICE_SCHEME: &str = "service";
/// Has a message's key, which can be any text.
pub(crate) const KEY_HEADER: &str = "althing-key";
const REDIRECTS_MAX: usize = 10;
const CATALOG_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the registry's catalog, once that is loaded.
pub type CatalogSource = Arc<dyn Fn() -> Option<Catalog> + Send + Sync>;

pub(crate) type Error = Box<dyn std::error::Error + Send + Sync>;

pub(crate) struct Delivery {
    pub outbound: Outbound,
    pub catalog: CatalogSource,
    pub instances: Arc<Instances>,
}

impl Delivery {
    /// Unlike Go, it does not turn a POST into a GET for 301 to 303: a login page would then count as the branch's success.
    pub(crate) async fn send(
        &self,
        mut request: Request<Bytes>,
        timeout: Duration,
    ) -> Result<Response<Bytes>, Error> {
        let deadline = Instant::now() + timeout;
        // The registry loads a moment after `system` starts. Failing now would delay the saga by a whole retry interval.
        let needs_catalog = request.uri().scheme_str() == Some(SERVICE_SCHEME);
        while needs_catalog && (self.catalog)().is_none() && Instant::now() < deadline {
            sleep(CATALOG_CHECK_INTERVAL).await;
        }
        for _ in 0..=REDIRECTS_MAX {
            let call = self.address(&mut request)?;
            let sent = timeout_at(deadline, self.exchange(request.clone())).await;
            let result = sent.unwrap_or(Err(OutboundError::TimedOut(timeout)));
            if let Some(call) = call {
                call.finish(&result);
            }
            let response = result?;
            let (StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT, Some(location)) =
                (response.status(), response.headers().get(LOCATION))
            else {
                return Ok(response);
            };
            let from = Url::parse(&request.uri().to_string())?;
            let to = from.join(location.to_str()?)?;
            if to.host() != from.host() || (from.scheme(), to.scheme()) == ("https", "http") {
                *request.headers_mut() = headers_of_body(request.headers());
            }
            *request.uri_mut() = to.as_str().parse()?;
        }
        Err(format!("more than {REDIRECTS_MAX} redirects").into())
    }

    async fn exchange(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, OutboundError> {
        if let Some(context) = trace_spans::current() {
            context.write(request.headers_mut());
        }
        let (head, body) = self.outbound.http_streamed(request).await?.into_parts();
        Ok(Response::from_parts(head, answer_body::read(body).await?))
    }

    /// Moves a login from the URL to a header, and replaces the name of a service by one of its instances.
    fn address(&self, request: &mut Request<Bytes>) -> Result<Option<InstanceCall<'_>>, Error> {
        let mut uri = request.uri().clone().into_parts();
        let authority = uri.authority.take().ok_or("the URL has no host")?;
        let (login, address) = authority.as_str().rsplit_once('@').unwrap_or(("", authority.as_str()));
        if !login.is_empty() {
            let colon = (!login.contains(':')).then_some(b':');
            let encoded = STANDARD.encode(percent_decode_str(login).chain(colon).collect::<Vec<_>>());
            request
                .headers_mut()
                .entry(AUTHORIZATION)
                .or_insert(HeaderValue::try_from(format!("Basic {encoded}"))?);
        }
        uri.authority = Some(address.parse()?);
        let mut call = None;
        if request.uri().scheme_str() == Some(SERVICE_SCHEME) {
            let instance = self.instance_of(address)?;
            (uri.scheme, uri.authority) = (Some(http::uri::Scheme::HTTP), Some(instance.authority.parse()?));
            call = Some(instance);
        }
        *request.uri_mut() = uri.try_into()?;
        Ok(call)
    }

    fn instance_of(&self, service: &str) -> Result<InstanceCall<'_>, Error> {
        let catalog = (self.catalog)().ok_or("this member has not loaded the registry yet")?;
        let call = catalog.service(service).and_then(|current| self.instances.begin(service, current));
        Ok(call.ok_or_else(|| format!("service {service:?} has no healthy instance"))?)
    }
}

/// The headers that follow a redirect to another host: those that describe the body. Any other may hold a secret.
fn headers_of_body(headers: &HeaderMap) -> HeaderMap {
    let kept = [CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderName::from_static(KEY_HEADER)];
    let pairs = headers.iter().filter(|(name, _)| kept.contains(name));
    pairs.map(|(name, value)| (name.clone(), value.clone())).collect()
}
