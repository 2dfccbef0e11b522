//! Sends a call as Go's HTTP client does for dtm: with the login in its URL, and on through redirects.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, LOCATION};
use http::{HeaderValue, Request, Response, StatusCode};
use percent_encoding::percent_decode_str;
use rand::seq::IndexedRandom;
use registry_catalog::Catalog;
use service_kit::{Outbound, OutboundError};
use url::Url;

/// Of a URL whose host is a service of the registry.
pub(crate) const SERVICE_SCHEME: &str = "service";
const REDIRECTS_MAX: usize = 10;

/// Returns the registry's catalog, once that is loaded.
pub type CatalogSource = Arc<dyn Fn() -> Option<Catalog> + Send + Sync>;

type Error = Box<dyn std::error::Error + Send + Sync>;

pub(crate) struct Delivery {
    pub outbound: Outbound,
    pub catalog: CatalogSource,
}

impl Delivery {
    pub(crate) async fn send(
        &self,
        request: Request<Bytes>,
        timeout: Duration,
    ) -> Result<Response<Bytes>, Error> {
        let sent = tokio::time::timeout(timeout, self.follow_redirects(request, timeout)).await;
        sent.map_err(|_| OutboundError::TimedOut(timeout))?
    }

    /// Unlike Go, it does not turn a POST into a GET for 301 to 303: a login page would then count as the branch's success.
    async fn follow_redirects(
        &self,
        mut request: Request<Bytes>,
        timeout: Duration,
    ) -> Result<Response<Bytes>, Error> {
        for _ in 0..=REDIRECTS_MAX {
            self.address(&mut request)?;
            let response = self.outbound.http_truncated(request.clone(), timeout).await?;
            let (StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT, Some(location)) =
                (response.status(), response.headers().get(LOCATION))
            else {
                return Ok(response);
            };
            let from = Url::parse(&request.uri().to_string())?;
            let to = from.join(location.to_str()?)?;
            if to.host() != from.host() || (from.scheme(), to.scheme()) == ("https", "http") {
                // Any branch header may be a secret.
                let content_type = request.headers_mut().remove(CONTENT_TYPE);
                *request.headers_mut() =
                    content_type.map(|value| (CONTENT_TYPE, value)).into_iter().collect();
            }
            *request.uri_mut() = to.as_str().parse()?;
        }
        Err(format!("more than {REDIRECTS_MAX} redirects").into())
    }

    /// Moves a login from the URL to a header, and replaces the name of a service by one of its instances.
    fn address(&self, request: &mut Request<Bytes>) -> Result<(), Error> {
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
        if request.uri().scheme_str() == Some(SERVICE_SCHEME) {
            let instance = self
                .instance_of(address)
                .ok_or_else(|| format!("service {address:?} has no healthy instance"))?;
            (uri.scheme, uri.authority) = (Some(http::uri::Scheme::HTTP), Some(instance.parse()?));
        }
        *request.uri_mut() = uri.try_into()?;
        Ok(())
    }

    fn instance_of(&self, service: &str) -> Option<String> {
        let catalog = (self.catalog)()?;
        let instances: Vec<_> = catalog.service(service)?.endpoints().collect();
        Some(instances.choose_weighted(&mut rand::rng(), |it| u64::from(it.weight())).ok()?.authority())
    }
}

/// A URL as it may be shown. A user name without a password may be a token.
pub(crate) fn without_password(text: &str) -> String {
    const HIDDEN: &str = "xxxxx";
    let hide = |mut url: Url| {
        match url.password() {
            Some(_) => url.set_password(Some(HIDDEN)).ok()?,
            None if url.username().is_empty() => return None,
            None => url.set_username(HIDDEN).ok()?,
        }
        Some(url.into())
    };
    Url::parse(text).ok().and_then(hide).unwrap_or_else(|| text.to_owned())
}
