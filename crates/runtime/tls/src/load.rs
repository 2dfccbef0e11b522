//! From options to the configurations of rustls.
//!
//! Sessions are never resumed where a certificate is verified: resumption skips the verification, so a certificate could outlive its
//! expiry for as long as its holder keeps reconnecting.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig};

use crate::certificate::Certificate;
use crate::chain::{self, Trust};
use crate::files::{self, unusable};
use crate::names::chain_expires_at;
use crate::public::PublicCas;
use crate::verify::Verifier;
use crate::{Options, TlsError, ciphers, versions};

/// For the side that accepts connections.
pub(crate) fn server(options: &Arc<Options>) -> Result<ServerConfig, TlsError> {
    let provider = Arc::new(ciphers::provider(options)?);
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&versions::enabled(options)?)
        .map_err(|_| TlsError::NoCipherSuite)?;
    let verifies_clients = options.requires_certificate && !options.skips_verification;
    let builder = if verifies_clients {
        // The system's CAs would let in everybody who owns a domain.
        options.trusted_ca_file.as_ref().ok_or(TlsError::NoAuthority)?;
        builder.with_client_cert_verifier(verifier(options, &provider)?)
    } else {
        builder.with_no_client_auth()
    };
    let identity = identity(options, &provider)?.ok_or_else(|| TlsError::Missing {
        path: options.cert_file.clone().unwrap_or_default(),
        what: "certificate",
    })?;
    let mut config = builder.with_cert_resolver(identity);
    config.alpn_protocols = protocols(options);
    if verifies_clients {
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    Ok(config)
}

/// For the side that dials.
pub(crate) fn client(options: &Arc<Options>) -> Result<ClientConfig, TlsError> {
    let provider = Arc::new(ciphers::provider(options)?);
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&versions::enabled(options)?)
        .map_err(|_| TlsError::NoCipherSuite)?
        .dangerous()
        .with_custom_certificate_verifier(verifier(options, &provider)?);
    let mut config = match identity(options, &provider)? {
        Some(identity) => builder.with_client_cert_resolver(identity),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = protocols(options);
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Every file that matters: when one of them changes, all are read again.
pub(crate) fn files(options: &Options) -> impl Iterator<Item = &PathBuf> {
    [&options.cert_file, &options.key_file, &options.trusted_ca_file, &options.crl_file].into_iter().flatten()
}

/// Until when everything that is shown is good, and so are the authorities that it depends on; `None` if nothing is shown.
pub(crate) fn expiry(options: &Options) -> Option<SystemTime> {
    let chain = files::certificates(options.cert_file.as_ref()?).ok()?;
    chain_expires_at(&chain, &authorities(options))
}

/// The certificate that is shown, if there is one.
pub(crate) fn leaf(options: &Options) -> Option<Certificate> {
    Certificate::parse(&files::certificates(options.cert_file.as_ref()?).ok()?[0]).ok()
}

/// Checks that the certificate in `cert_file`, if there is one, is valid by this machine's clock.
///
/// # Errors
/// It has expired, is not valid yet, or cannot be read.
pub fn check_dates(options: &Options) -> Result<(), TlsError> {
    let Some(path) = &options.cert_file else { return Ok(()) };
    let leaf = parse(path, &files::certificates(path)?[0])?;
    chain::check_dates(&leaf, UnixTime::now(), true).map_err(|cause| unusable(path, leaf.refused(cause)))
}

/// The certificates of the named file of authorities; none if there is no such file.
pub(crate) fn authorities(options: &Options) -> Vec<CertificateDer<'static>> {
    options.trusted_ca_file.as_ref().and_then(|path| files::certificates(path).ok()).unwrap_or_default()
}

fn protocols(options: &Options) -> Vec<Vec<u8>> {
    options.protocols.iter().map(|name| name.as_bytes().to_vec()).collect()
}

fn verifier(options: &Arc<Options>, provider: &CryptoProvider) -> Result<Arc<Verifier>, TlsError> {
    let algorithms = provider.signature_verification_algorithms;
    let trust = if options.skips_verification {
        None
    } else {
        let revocations =
            options.crl_file.as_deref().map(files::revocations).transpose()?.unwrap_or_default();
        Some(Trust {
            anchors: anchors(options)?,
            public_cas: PublicCas::MOZILLA,
            revocations,
            algorithms: algorithms.all,
        })
    };
    Ok(Arc::new(Verifier::new(trust, algorithms, options.clone())))
}

/// The CAs that `options` trust. Those of the system that cannot be parsed are left out.
fn anchors(options: &Options) -> Result<Vec<Certificate>, TlsError> {
    let mut anchors = Vec::new();
    if let Some(path) = &options.trusted_ca_file {
        anchors = files::certificates(path)?.iter().map(|der| parse(path, der)).collect::<Result<_, _>>()?;
    }
    if let Some(pem) = &options.extra_ca_pem {
        let name = Path::new("the additional CA certificate");
        for der in files::certificates_in(name, pem.as_bytes())? {
            anchors.push(parse(name, &der)?);
        }
    }
    if options.trusted_ca_file.is_none() && !options.distrusts_system || options.also_trusts_system {
        let system = rustls_native_certs::load_native_certs().certs;
        anchors.extend(system.iter().filter_map(|der| Certificate::parse(der).ok()));
    }
    Ok(anchors)
}

/// The certificate chain and key that this side presents. rustls would compare the two only for certificates of version 3.
fn identity(options: &Options, provider: &CryptoProvider) -> Result<Option<Arc<SingleCertAndKey>>, TlsError> {
    let (Some(cert), Some(key)) = (&options.cert_file, &options.key_file) else { return Ok(None) };
    let chain = files::certificates(cert)?;
    let leaf = parse(cert, &chain[0])?;
    leaf.check_key_size().map_err(|refusal| unusable(cert, refusal))?;
    let signer = provider.key_provider.load_private_key(files::private_key(key)?).map_err(|_| {
        unusable(key, "the key is not RSA of 2048 to 8192 bits, ECDSA on P-256, P-384 or P-521, or Ed25519")
    })?;
    if signer.public_key().is_some_and(|public| *public != *leaf.key.der) {
        return Err(TlsError::Mismatch { cert: cert.clone(), key: key.clone() });
    }
    Ok(Some(Arc::new(CertifiedKey::new(chain, signer).into())))
}

fn parse(path: &Path, der: &CertificateDer<'_>) -> Result<Certificate, TlsError> {
    Certificate::parse(der).map_err(|refusal| unusable(path, refusal))
}
