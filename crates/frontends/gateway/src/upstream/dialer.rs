//! Opens connections to backends, within `--allow-outbound`, with or without TLS.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use balancing::Outcome;
use service_kit::{Outbound, OutboundError};
use tls::rustls::ClientConfig;
use tls::rustls::pki_types::ServerName;
use tls::{Tls, TlsError};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::message::Refusal;
use crate::socket::Socket;
use crate::util::Stream;

/// Where a backend is.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Address {
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The name that its certificate must have; `None` without TLS.
    pub(crate) tls_name: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error(transparent)]
    Outbound(#[from] OutboundError),
    #[error(transparent)]
    Descriptors(#[from] budget::Shortage),
    #[error("TLS: {0}")]
    Tls(String),
    #[error("connecting timed out")]
    TimedOut,
    #[error("the backend closed the connection instead of speaking HTTP/2")]
    NoHttp2,
    #[error(transparent)]
    Http(#[from] hyper::Error),
}

pub(crate) struct Dialer {
    outbound: Outbound,
    options: tls::Options,
    tls: OnceLock<Result<Tls<ClientConfig>, TlsError>>,
}

impl ConnectError {
    pub(super) fn is_not_allowed(&self) -> bool {
        self.refusal() == Refusal::NotAllowed
    }

    /// What it says about the backend: nothing, if the gateway itself is short of descriptors.
    pub(crate) fn outcome(&self) -> Outcome {
        if matches!(self, ConnectError::Descriptors(_)) { Outcome::Abandoned } else { Outcome::Unreachable }
    }

    pub(crate) fn refusal(&self) -> Refusal {
        match self {
            ConnectError::Outbound(OutboundError::NotAllowed(_)) => Refusal::NotAllowed,
            _ => Refusal::Unreachable,
        }
    }
}

impl Dialer {
    /// Files that `options` names are checked now. The system's CAs are loaded only when a route needs them.
    pub(crate) fn new(outbound: Outbound, options: tls::Options) -> Result<Dialer, TlsError> {
        let tls = match options.trusted_ca_file.is_some() || options.cert_file.is_some() {
            true => OnceLock::from(Ok(Tls::dialing(options.clone())?)),
            false => OnceLock::new(),
        };
        Ok(Dialer { outbound, options, tls })
    }

    /// The allowed addresses of a backend.
    pub(super) async fn resolve(&self, address: &Address) -> Result<Vec<SocketAddr>, ConnectError> {
        Ok(self.outbound.resolve(&address.host, address.port).await?)
    }

    /// `peer` must come from [`resolve`](Dialer::resolve). `preamble` precedes TLS, and `alpn` is the one protocol to offer there.
    pub(super) async fn connect(
        &self,
        address: &Address,
        peer: SocketAddr,
        preamble: &[u8],
        alpn: Option<&[u8]>,
    ) -> Result<Stream, ConnectError> {
        budget::descriptors::admit_outbound()?;
        let broken = |error: std::io::Error| OutboundError::Connect {
            host: address.host.clone(),
            reason: error.to_string(),
        };
        let mut stream = TcpStream::connect(peer).await.map_err(broken)?;
        stream.set_nodelay(true).map_err(broken)?;
        stream.write_all(preamble).await.map_err(broken)?;
        let stream = Socket::new(stream);
        let Some(name) = &address.tls_name else { return Ok(Box::new(stream)) };
        let failed = |error: &dyn std::fmt::Display| ConnectError::Tls(error.to_string());
        let tls = self
            .tls
            .get_or_init(|| Tls::dialing(self.options.clone()))
            .as_ref()
            .map_err(|error| failed(error))?;
        let mut config = ClientConfig::clone(&tls.latest());
        config.alpn_protocols = alpn.into_iter().map(<[u8]>::to_vec).collect();
        let name = ServerName::try_from(name.clone()).map_err(|error| failed(&error))?;
        let secured = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        Ok(Box::new(secured.map_err(|error| failed(&error))?))
    }
}
