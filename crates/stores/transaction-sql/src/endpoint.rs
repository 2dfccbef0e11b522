//! Where a database is, and how its certificate is verified.

use std::net::SocketAddr;

use service_kit::Host;
use tls::rustls::pki_types::pem::PemObject;
use tls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use transaction_contract::address::{Address, SslMode};
use transaction_contract::participant::{BranchError, ErrorKind};

use crate::Settings;

/// A database's address, with the means to reach it.
pub struct Endpoint {
    /// From its URL.
    pub address: Address,
    /// How the coordinator uses it.
    pub settings: Settings,
    /// The trusted CA certificates, if the server is verified.
    pub roots: Vec<CertificateDer<'static>>,
    /// Presented to the server, if it asks.
    pub(crate) client_certificate: Option<ClientCertificate>,
    host: Host,
}

/// What the coordinator presents to the server.
pub struct ClientCertificate {
    pub chain: Vec<CertificateDer<'static>>,
    pub key: PrivateKeyDer<'static>,
    /// Both, as one text.
    pub pem: String,
}

impl ClientCertificate {
    fn parse(pem: &str) -> Result<ClientCertificate, BranchError> {
        let pem = tls::clean_pem(pem.as_bytes());
        let chain: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect();
        let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).ok().filter(|_| !chain.is_empty());
        let incomplete = "a client certificate needs a certificate and an unencrypted private key, in PEM";
        Ok(ClientCertificate {
            chain,
            key: key.ok_or_else(|| BranchError::new(ErrorKind::Invalid, incomplete))?,
            pem,
        })
    }
}

impl Endpoint {
    /// The certificates are PEM. Without `ca`, the system's CA certificates apply.
    pub fn new(
        host: Host,
        address: Address,
        ca: Option<&str>,
        client_certificate: Option<&str>,
        settings: Settings,
    ) -> Result<Endpoint, BranchError> {
        let roots = match ca {
            _ if address.ssl_mode() < SslMode::VerifyCa => Vec::new(),
            None => rustls_native_certs::load_native_certs().certs,
            Some(pem) => CertificateDer::pem_slice_iter(tls::clean_pem(pem.as_bytes()).as_bytes())
                .collect::<Result<Vec<_>, _>>()
                .ok()
                .filter(|roots| !roots.is_empty())
                .ok_or_else(|| {
                    BranchError::new(ErrorKind::Invalid, "the CA file holds no PEM certificate")
                })?,
        };
        let client_certificate = client_certificate.map(ClientCertificate::parse).transpose()?;
        Ok(Endpoint { address, settings, roots, client_certificate, host })
    }

    /// The addresses that `--allow-outbound` permits. They are looked up again for each connection.
    pub(crate) async fn resolve(&self, name: &str, port: u16) -> Result<Vec<SocketAddr>, BranchError> {
        Ok(self.host.outbound().resolve(name, port).await?)
    }

    /// Refuses a host that is not allowed now, and not when the database fails over to it.
    pub(crate) async fn check_hosts(&self) -> Result<(), BranchError> {
        for (name, port) in &self.address.hosts {
            match self.resolve(name, *port).await {
                Err(error) if error.kind == ErrorKind::Forbidden => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}
