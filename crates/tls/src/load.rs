//! From files to what rustls works with.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::names::expires_at;
use crate::verify::{Clients, Servers};
use crate::{Options, TlsError, versions};

/// For who accepts connections.
pub(crate) fn server(options: &Arc<Options>) -> Result<ServerConfig, TlsError> {
    let provider = Arc::new(provider(&options.cipher_suites)?);
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&versions::enabled(options)?)
        .map_err(|source| mismatch(options, source))?;
    let builder = if options.requires_certificate && !options.believes_anybody {
        let path = options.trusted_ca_file.as_ref().ok_or(TlsError::NoAuthority)?;
        let genuine = WebPkiClientVerifier::builder_with_provider(Arc::new(roots(path)?), provider)
            .with_crls(revoked(options)?)
            .allow_unknown_revocation_status()
            .build()
            .map_err(|error| unusable(path, &error))?;
        builder.with_client_cert_verifier(Arc::new(Clients { genuine, options: options.clone() }))
    } else {
        builder.with_no_client_auth()
    };
    let (chain, key) = shown(options)?.ok_or_else(|| TlsError::Missing {
        path: options.cert_file.clone().unwrap_or_default(),
        what: "certificate",
    })?;
    let mut config = builder.with_single_cert(chain, key).map_err(|source| mismatch(options, source))?;
    config.alpn_protocols = protocols(options);
    Ok(config)
}

/// For who dials.
pub(crate) fn client(options: &Arc<Options>) -> Result<ClientConfig, TlsError> {
    let provider = Arc::new(provider(&options.cipher_suites)?);
    let genuine = if options.believes_anybody { None } else { Some(servers(options, provider.clone())?) };
    let verifier = Servers { genuine, provider: provider.clone(), options: options.clone() };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions::enabled(options)?)
        .map_err(|source| mismatch(options, source))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match shown(options)? {
        Some((chain, key)) => {
            builder.with_client_auth_cert(chain, key).map_err(|source| mismatch(options, source))?
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = protocols(options);
    Ok(config)
}

/// Judges those whom we dial by the named authorities, or by those that the system believes.
fn servers(
    options: &Options,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
    let (path, roots) = match &options.trusted_ca_file {
        Some(path) => (path.clone(), roots(path)?),
        None => (PathBuf::from("the system's store of authorities"), systems()),
    };
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider)
        .with_crls(revoked(options)?)
        .allow_unknown_revocation_status()
        .build();
    Ok(verifier.map_err(|error| unusable(&path, &error))?)
}

fn protocols(options: &Options) -> Vec<Vec<u8>> {
    options.protocols.iter().map(|name| name.as_bytes().to_vec()).collect()
}

/// Every file that matters: when one of them changes, all are read again.
pub(crate) fn files(options: &Options) -> impl Iterator<Item = &PathBuf> {
    [&options.cert_file, &options.key_file, &options.trusted_ca_file, &options.crl_file].into_iter().flatten()
}

type Chain = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

fn shown(options: &Options) -> Result<Option<Chain>, TlsError> {
    let (Some(cert), Some(key)) = (&options.cert_file, &options.key_file) else { return Ok(None) };
    let chain = certificates(cert)?;
    let private = PrivateKeyDer::from_pem_slice(&read(key)?)
        .map_err(|_| TlsError::Missing { path: key.clone(), what: "private key" })?;
    Ok(Some((chain, private)))
}

/// Until when everything that is shown is good; `None` if nothing is.
pub(crate) fn expiry(options: &Options) -> Option<SystemTime> {
    let chain = certificates(options.cert_file.as_ref()?).ok()?;
    chain.iter().filter_map(expires_at).min()
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(path)?).collect();
    match all {
        Ok(all) if !all.is_empty() => Ok(all),
        _ => Err(TlsError::Missing { path: path.to_owned(), what: "certificate" }),
    }
}

fn roots(path: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots.add(certificate).map_err(|error| unusable(path, &error))?;
    }
    Ok(roots)
}

fn systems() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    // What cannot be used is left out: others believe it, we do not.
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

fn revoked(options: &Options) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
    let Some(path) = &options.crl_file else { return Ok(Vec::new()) };
    let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(&read(path)?).collect();
    match lists {
        Ok(lists) if !lists.is_empty() => Ok(lists),
        _ => Err(TlsError::Missing { path: path.clone(), what: "list of revocations" }),
    }
}

fn provider(wanted: &[String]) -> Result<CryptoProvider, TlsError> {
    let mut provider = aws_lc_rs::default_provider();
    if wanted.is_empty() {
        return Ok(provider);
    }
    // Go writes TLS_AES_128_GCM_SHA256 for what is TLS13_AES_128_GCM_SHA256 here.
    let name =
        |suite: &rustls::SupportedCipherSuite| format!("{:?}", suite.suite()).replace("TLS13_", "TLS_");
    let known: Vec<String> = provider.cipher_suites.iter().map(name).collect();
    if let Some(unknown) = wanted.iter().find(|wanted| !known.contains(wanted)) {
        return Err(TlsError::CipherSuite { name: unknown.clone(), known: known.join(", ") });
    }
    provider.cipher_suites.retain(|suite| wanted.contains(&name(suite)));
    Ok(provider)
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    fs::read(path).map_err(|source| TlsError::Read { path: path.to_owned(), source })
}

fn unusable(path: &Path, error: &dyn std::error::Error) -> TlsError {
    TlsError::Unusable { path: path.to_owned(), reason: error.to_string() }
}

fn mismatch(options: &Options, source: rustls::Error) -> TlsError {
    let [cert, key] = [&options.cert_file, &options.key_file].map(|path| path.clone().unwrap_or_default());
    TlsError::Mismatch { cert, key, source }
}
