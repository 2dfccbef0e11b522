//! TLS settings from PEM.

mod verifier;

use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{AlertDescription, ClientConfig, InvalidMessage, RootCertStore};

use self::verifier::Verifier;
use crate::error::{Cause, Error, Result};

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Tls {
    pub ca: Option<Pem>,
    pub identity: Option<Identity>,
}

#[derive(Clone, PartialEq)]
pub(crate) struct Identity {
    pub certificate: Pem,
    pub key: Pem,
}

#[derive(Clone, PartialEq)]
pub(crate) struct Pem {
    text: Vec<u8>,
    /// Where it can be read again.
    file: Option<PathBuf>,
}

impl Pem {
    pub fn fixed(text: Vec<u8>) -> Pem {
        Pem { text, file: None }
    }

    pub fn read(path: PathBuf) -> Result<Pem> {
        let text =
            fs::read(&path).map_err(|it| Error::invalid(format!("PEM file {}", path.display()), it))?;
        // A pipe can be read only once.
        Ok(Pem { text, file: path.is_file().then_some(path) })
    }
}

impl Tls {
    pub fn reread(mut self) -> Result<Tls> {
        let of_identity = self.identity.iter_mut().flat_map(|it| [&mut it.certificate, &mut it.key]);
        for pem in self.ca.iter_mut().chain(of_identity) {
            if let Some(path) = &pem.file {
                pem.text = Pem::read(path.clone())?.text;
            }
        }
        Ok(self)
    }

    pub fn default_scheme(&self) -> &'static str {
        if self.ca.is_some() || self.identity.is_some() { "https" } else { "http" }
    }

    /// Reads the system's CAs only if there is an HTTPS endpoint, since a small container has none.
    pub fn config(&self, has_https: bool) -> Result<ClientConfig> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions");
        let builder = match &self.ca {
            Some(pem) => certificates(&pem.text)
                .and_then(|trusted| Verifier::new(trusted, provider()))
                .map(|verifier| builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))),
            None if has_https => system_roots().map(|roots| builder.with_root_certificates(roots)),
            None => Ok(builder.with_root_certificates(RootCertStore::empty())),
        };
        let builder = builder.map_err(|it| Error::invalid("CA certificates", it))?;
        let Some(Identity { certificate, key }) = &self.identity else {
            return Ok(builder.with_no_client_auth());
        };
        let chain = certificates(&certificate.text).map_err(|it| Error::invalid("client certificate", it))?;
        let key = PrivateKeyDer::from_pem_slice(without_bom(&key.text))
            .map_err(|it| Error::invalid("client key", it))?;
        builder.with_client_auth_cert(chain, key).map_err(|it| Error::invalid("client certificate", it))
    }
}

/// The reason, if either side refused the other's TLS. Waiting does not cure that.
pub(crate) fn refusal(endpoint: &str, error: &(dyn std::error::Error + 'static)) -> Option<Cause> {
    if let Some(error) = error.downcast_ref::<rustls::Error>() {
        return match error {
            // A record was damaged on its way.
            rustls::Error::DecryptError | rustls::Error::AlertReceived(AlertDescription::BadRecordMac) => {
                None
            }
            rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
                Some("the answer is not TLS; the port may need http://".into())
            }
            _ => Some(error.clone().into()),
        };
    }
    if endpoint.starts_with("http:") && error.downcast_ref().is_some_and(hyper::Error::is_parse) {
        return Some("the answer is not plain HTTP; the port may need https://".into());
    }
    // The `source` of an I/O error skips the error that it wraps.
    match error.downcast_ref().and_then(io::Error::get_ref) {
        Some(wrapped) => refusal(endpoint, wrapped),
        None => refusal(endpoint, error.source()?),
    }
}

/// Naming the provider keeps this working in a program that also links another.
#[allow(deprecated, reason = "ring has no post-quantum key exchange, but aws-lc is slow to compile")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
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
