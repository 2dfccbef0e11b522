//! Reads a running Consul over HTTP/1.1.

use std::io;

use backup_files::file::{SILENCE_MAX, bytes_bar};
use client::Credentials;
use http::{Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use percent_encoding::percent_decode_str;
use report::failure::Failure;
use secret::Secret;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use tokio::time::timeout;
use types::with_sources;
use url::Url;

use crate::endpoint::Endpoint;

const PORT: u16 = 8500;
const TLS_PORT: u16 = 8501;
const USE_A_TOKEN: &str = "set CONSUL_HTTP_TOKEN, or ALTHING_SOURCE_USER=:TOKEN, to a token that can read all keys, nodes and services";

/// A running Consul, and a token for it.
pub struct Consul {
    /// Where its HTTP API is.
    pub endpoint: Endpoint,
    token: Secret,
}

impl Consul {
    /// Reads a `consul://` or `consuls://` URL. Without a token there, it takes the password of `credentials`, or else `CONSUL_HTTP_TOKEN`.
    ///
    /// # Errors
    /// The URL is malformed, or `credentials` have a user's name.
    pub fn new(source: &str, credentials: &Credentials) -> Result<Consul, Failure> {
        let malformed = || {
            Failure::new(
                "expected consul://[:TOKEN@]HOST[:PORT], or consuls:// for TLS, without a path or query",
            )
        };
        let url = Url::parse(source)
            .ok()
            .filter(|url| url.path().len() <= 1 && url.query().is_none() && url.fragment().is_none())
            .ok_or_else(malformed)?;
        let host = url.host_str().ok_or_else(malformed)?;
        if credentials.user.as_ref().is_some_and(|(name, _)| !name.is_empty()) {
            return Err(Failure::new("Consul has no users").next(USE_A_TOKEN));
        }
        let is_secure = credentials.tls.is_some() || url.scheme() == "consuls";
        let port = url.port().unwrap_or(if is_secure { TLS_PORT } else { PORT });
        let token = match (url.password().unwrap_or(url.username()), &credentials.user) {
            ("", Some((_, token))) => token.clone(),
            ("", None) => std::env::var("CONSUL_HTTP_TOKEN").unwrap_or_default(),
            (given, _) => percent_decode_str(given).decode_utf8_lossy().into_owned(),
        };
        Ok(Consul {
            endpoint: Endpoint::new(host, port, is_secure, credentials)?,
            token: token.trim().into(),
        })
    }

    /// A 404 with an index, which is Consul's answer for no keys, gives the default.
    ///
    /// # Errors
    /// Consul does not answer, refuses, or shows the token only a part.
    pub async fn get<T: DeserializeOwned + Default>(&self, path: &str) -> Result<T, Failure> {
        self.decode(path, &self.respond(path).await?)
    }

    /// The same, with the index of the last change to what it lists, if Consul says.
    pub(super) async fn get_indexed<T: DeserializeOwned + Default>(
        &self,
        path: &str,
    ) -> Result<(T, Option<u64>), Failure> {
        let response = self.respond(path).await?;
        let index = response.headers().get("x-consul-index").and_then(|it| it.to_str().ok()?.parse().ok());
        Ok((self.decode(path, &response)?, index))
    }

    /// Whether ACLs may shorten a listing in silence. Consul marks such a listing from 1.11 on, and only for a request with a token.
    pub(super) fn may_hide(&self, agent: &Value) -> bool {
        let version = agent["Config"]["Version"].as_str().unwrap_or_default().split('.');
        let marks_listings = version.map_while(|part| part.parse::<u32>().ok()).ge([1, 11]);
        agent["DebugConfig"]["ACLsEnabled"] != false && (self.token.expose().is_empty() || !marks_listings)
    }

    /// The number of items that `path` lists. A feature that is turned off has none.
    pub(super) async fn count(&self, path: &str) -> Result<usize, Failure> {
        let response = self.respond(path).await?;
        match response.status() {
            // Without ACLs, and in a release that lacks the route.
            StatusCode::UNAUTHORIZED | StatusCode::NOT_FOUND => Ok(0),
            // Without the service mesh. A Consul without a leader answers with the same status.
            StatusCode::INTERNAL_SERVER_ERROR
                if String::from_utf8_lossy(response.body()).contains("must be enabled") =>
            {
                Ok(0)
            }
            _ => Ok(self.decode::<Option<Vec<IgnoredAny>>>(path, &response)?.map_or(0, |items| items.len())),
        }
    }

    async fn respond(&self, path: &str) -> Result<Response<Vec<u8>>, Failure> {
        self.fetch(path).await.map_err(|error| self.failure(path, &with_sources(&error)))
    }

    fn failure(&self, path: &str, why: &str) -> Failure {
        Failure::new(format_args!("cannot read /v1/{path} from Consul at {}: {why}", self.endpoint))
    }

    fn decode<T: DeserializeOwned + Default>(
        &self,
        path: &str,
        response: &Response<Vec<u8>>,
    ) -> Result<T, Failure> {
        let failed = |why: &str| self.failure(path, why);
        if response.headers().get("x-consul-results-filtered-by-acls").is_some_and(|value| value == "true") {
            return Err(failed("the token may read only a part").next(USE_A_TOKEN));
        }
        match response.status() {
            StatusCode::OK => serde_json::from_slice(response.body())
                .map_err(|error| failed(&format!("unexpected answer: {error}"))),
            StatusCode::NOT_FOUND if response.headers().contains_key("x-consul-index") => Ok(T::default()),
            StatusCode::FORBIDDEN => Err(failed("permission denied").next(USE_A_TOKEN)),
            status => Err(failed(&format!(
                "{status}: {:.200}",
                report::output::readable(response.body().trim_ascii())
            ))),
        }
    }

    /// Asks for a path below `/v1/`, and returns once the response's headers have come.
    ///
    /// # Errors
    /// Consul does not answer.
    pub async fn open(&self, path: &str) -> io::Result<Response<Incoming>> {
        self.endpoint.get(&format!("/v1/{path}"), &[("x-consul-token", self.token.expose())]).await
    }

    /// The whole response, whatever its status.
    ///
    /// # Errors
    /// Consul does not answer.
    pub async fn fetch(&self, path: &str) -> io::Result<Response<Vec<u8>>> {
        let (head, mut body) = self.open(path).await?.into_parts();
        let (mut bytes, bar) = (Vec::new(), bytes_bar());
        while let Some(frame) = timeout(SILENCE_MAX, body.frame()).await? {
            bytes.extend_from_slice(&frame.map_err(io::Error::other)?.into_data().unwrap_or_default());
            if bytes.len() > 1 << 20 {
                bar.set_position(bytes.len() as u64);
            }
        }
        bar.finish_and_clear();
        Ok(Response::from_parts(head, bytes))
    }
}
