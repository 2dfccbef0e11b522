//! TLS settings from PEM.

use std::io;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

use crate::error::{Cause, Error, Result};

#[derive(Clone, Default)]
pub(crate) struct Tls {
    pub ca: Option<Vec<u8>>,
    pub identity: Option<Identity>,
}

#[derive(Clone)]
pub(crate) struct Identity {
    pub certificate: Vec<u8>,
    pub key: Vec<u8>,
}

impl Tls {
    pub fn default_scheme(&self) -> &'static str {
        if self.ca.is_some() || self.identity.is_some() { "https" } else { "http" }
    }

    /// Reads the system's CAs only if there is an HTTPS endpoint, since a small container has none.
    pub fn config(&self, has_https: bool) -> Result<ClientConfig> {
        let roots = match &self.ca {
            Some(pem) => given_roots(pem),
            None if has_https => system_roots(),
            None => Ok(RootCertStore::empty()),
        };
        // Naming the provider keeps this working in a program that also links another.
        #[allow(deprecated, reason = "ring has no post-quantum key exchange, but aws-lc is slow to compile")]
        let provider = rustls::crypto::ring::default_provider();
        let builder = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .with_root_certificates(roots.map_err(|it| Error::invalid("CA certificates", it))?);
        let Some(Identity { certificate, key }) = &self.identity else {
            return Ok(builder.with_no_client_auth());
        };
        let chain = certificates(certificate).map_err(|it| Error::invalid("client certificate", it))?;
        let key =
            PrivateKeyDer::from_pem_slice(without_bom(key)).map_err(|it| Error::invalid("client key", it))?;
        builder.with_client_auth_cert(chain, key).map_err(|it| Error::invalid("client certificate", it))
    }
}

/// Whether either side refused the other's TLS, which waiting does not cure.
pub(crate) fn is_refusal(error: &(dyn std::error::Error + 'static)) -> bool {
    // The `source` of an I/O error skips the error that it wraps.
    match error.downcast_ref().and_then(io::Error::get_ref) {
        Some(wrapped) => is_refusal(wrapped),
        None => error.is::<rustls::Error>() || error.source().is_some_and(is_refusal),
    }
}

fn given_roots(pem: &[u8]) -> Result<RootCertStore, Cause> {
    let mut roots = RootCertStore::empty();
    certificates(pem)?.into_iter().try_for_each(|it| roots.add(it))?;
    Ok(roots)
}

fn system_roots() -> Result<RootCertStore, Cause> {
    let mut found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        return Err(found.errors.pop().map_or_else(|| "the system has none".into(), Cause::from));
    }
    Ok(roots)
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Cause> {
    let found = CertificateDer::pem_slice_iter(without_bom(pem)).collect::<Result<Vec<_>, _>>()?;
    if found.is_empty() { Err("found no PEM certificate".into()) } else { Ok(found) }
}

fn without_bom(pem: &[u8]) -> &[u8] {
    pem.strip_prefix("\u{feff}".as_bytes()).unwrap_or(pem)
}
