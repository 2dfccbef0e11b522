//! Resolves a name, checks its addresses, and connects to one of those.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::Uri;
use secret::SecretUrl;
use tls::rustls::ClientConfig;
use tls::rustls::pki_types::ServerName;
use tls::{Tls, TlsError};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use types::sync::lock;

use super::allow_list::AllowList;
use super::proxy::Proxies;
use super::transfer::Transport;

/// Why an outbound call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OutboundError {
    /// The URL cannot be called.
    #[error("{0:?} is not an http:// or https:// URL")]
    Url(SecretUrl),
    /// No address of this host is allowed.
    #[error("connections to {0:?} are not allowed: add its name or address range to --allow-outbound")]
    NotAllowed(String),
    /// The name did not resolve, or the connection or its TLS handshake failed.
    #[error("cannot connect to {host:?}: {reason}")]
    Connect {
        /// The name or address.
        host: String,
        /// What failed.
        reason: String,
    },
    /// The connection broke, or the response is malformed or too large.
    #[error("the HTTP request failed: {0}")]
    Exchange(String),
    /// There was no complete response in time.
    #[error("no response within {0:?}")]
    TimedOut(Duration),
}

pub(super) struct Dialer {
    pub(super) allowed: AllowList,
    pub(super) tls: tls::Options,
    pub(super) proxies: Option<Proxies>,
    /// Each is loaded at its first use, because a machine may have no CA certificates.
    configs: Mutex<BTreeMap<TlsUse, Tls<ClientConfig>>>,
}

/// The protocol that is asked for by ALPN, and whether verification is skipped.
type TlsUse = (Option<&'static str>, bool);

impl Dialer {
    pub(super) fn new(allowed: AllowList, tls: tls::Options) -> Dialer {
        Dialer { allowed, tls, proxies: None, configs: Mutex::default() }
    }

    /// One with the same settings, which the caller may change.
    pub(super) fn unused_copy(&self) -> Dialer {
        Dialer { proxies: self.proxies.clone(), ..Dialer::new(self.allowed.clone(), self.tls.clone()) }
    }

    pub(super) fn tls_config(
        &self,
        protocol: Option<&'static str>,
        skips_verification: bool,
    ) -> Result<Arc<ClientConfig>, TlsError> {
        let mut configs = lock(&self.configs);
        Ok(match configs.entry((protocol, skips_verification)) {
            Entry::Occupied(loaded) => loaded.get().latest(),
            Entry::Vacant(free) => {
                let protocols = protocol.into_iter().map(str::to_owned).collect();
                free.insert(Tls::dialing(tls::Options { protocols, skips_verification, ..self.tls.clone() })?)
                    .latest()
            }
        })
    }

    pub(super) async fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, OutboundError> {
        self.look_up(host, port).await.map(|(allowed, _)| allowed)
    }

    /// The addresses that are allowed, of which there is at least one, and those that are not.
    async fn look_up(
        &self,
        host: &str,
        port: u16,
    ) -> Result<(Vec<SocketAddr>, Vec<SocketAddr>), OutboundError> {
        let host = unbracketed(host);
        let not_allowed = || {
            serving::refusals::note("outbound", "not allowed", serving::health::ErrorKind::Outbound);
            OutboundError::NotAllowed(host.to_owned())
        };
        if self.allowed == AllowList::default() {
            return Err(not_allowed()); // not even a DNS query leaves
        }
        let found = tokio::net::lookup_host((host, port)).await.map_err(|error| failed(host, error))?;
        let (allowed, skipped): (Vec<_>, _) =
            found.partition(|address| self.allowed.allows(host, address.ip()));
        if allowed.is_empty() { Err(not_allowed()) } else { Ok((allowed, skipped)) }
    }

    pub(super) async fn connect(&self, host: &str, port: u16) -> Result<TcpStream, OutboundError> {
        let (addresses, skipped) = self.look_up(host, port).await?;
        dial::connect_any(&addresses).await.map_err(|error| match skipped.first() {
            Some(other) => {
                failed(host, format!("{error}; --allow-outbound excludes its address {}", other.ip()))
            }
            None => failed(host, error),
        })
    }

    pub(super) async fn secure(
        &self,
        host: &str,
        stream: Box<dyn Transport>,
    ) -> Result<Box<dyn Transport>, OutboundError> {
        let config =
            self.tls_config(None, self.tls.skips_verification).map_err(|error| failed(host, error))?;
        let name = ServerName::try_from(unbracketed(host).to_owned()).map_err(|error| failed(host, error))?;
        Ok(Box::new(
            TlsConnector::from(config).connect(name, stream).await.map_err(|error| failed(host, error))?,
        ))
    }
}

/// The host and port of a URL, and whether it asks for TLS.
pub(super) fn target(uri: &Uri) -> Result<(&str, u16, bool), OutboundError> {
    match (uri.scheme_str(), uri.host()) {
        (Some("http"), Some(host)) => Ok((host, uri.port_u16().unwrap_or(80), false)),
        (Some("https"), Some(host)) => Ok((host, uri.port_u16().unwrap_or(443), true)),
        _ => Err(OutboundError::Url(uri.to_string().into())),
    }
}

pub(super) fn unbracketed(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}

pub(super) fn failed(host: &str, reason: impl ToString) -> OutboundError {
    OutboundError::Connect { host: host.to_owned(), reason: reason.to_string() }
}
