//! Verifies a member's certificate, which may itself be one of the trusted CAs.
//!
//! `openssl req -x509` marks a self-signed certificate as a CA, and `webpki` alone refuses a server that presents a CA.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme};

use crate::error::Cause;

#[derive(Debug)]
pub(super) struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    standard: Arc<WebPkiServerVerifier>,
}

impl Verifier {
    pub fn new(
        trusted: Vec<CertificateDer<'static>>,
        provider: Arc<CryptoProvider>,
    ) -> Result<Verifier, Cause> {
        let mut roots = RootCertStore::empty();
        trusted.iter().try_for_each(|it| roots.add(it.clone()))?;
        let standard = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build()?;
        Ok(Verifier { trusted, standard })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.standard.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            // `webpki` reports this only after it has checked the validity period. The test below holds it to that order.
            Err(Error::InvalidCertificate(CertificateError::Other(other)))
                if matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)) =>
            {
                if !self.trusted.iter().any(|it| it == certificate) {
                    let reason = "it is a CA certificate, and not one of those that this client trusts";
                    return Err(CertificateError::Other(OtherError(Cause::from(reason).into())).into());
                }
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::tls::{certificates, provider};

    /// Self-signed and marked as a CA, for the name `n1`, from the end of 2026 to the end of 2036.
    const PEM: &[u8] = b"-----BEGIN CERTIFICATE-----
MIIBPTCB8KADAgECAhRdaYEnWpFjVszzv0EAql5FdHvW2TAFBgMrZXAwDTELMAkG
A1UEAwwCbjEwHhcNMjYxMjMxMTkyMDA5WhcNMzYxMjI4MTkyMDA5WjANMQswCQYD
VQQDDAJuMTAqMAUGAytlcAMhAGpvAJ+tp5tkpIfmWrOoLACIwIEje+MvaF6Q3Rul
SGURo2IwYDAdBgNVHQ4EFgQUjlr3x8dwqQ7ChNdIUKat6SWdvB8wHwYDVR0jBBgw
FoAUjlr3x8dwqQ7ChNdIUKat6SWdvB8wDwYDVR0TAQH/BAUwAwEB/zANBgNVHREE
BjAEggJuMTAFBgMrZXADQQC5Ae3sB82YvWPtV7W5GED4mV2EVMscuToopSRMn35Y
Oa7+t4rh3VqJg6KzYqvVeKQ1m1tzgiBTr2d6j5UL5FUJ
-----END CERTIFICATE-----";

    #[test]
    fn a_self_signed_certificate_needs_its_name_and_its_validity_period() {
        let verifier = Verifier::new(certificates(PEM).unwrap(), provider()).unwrap();
        let verify = |name: &str, year: u64| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
            verifier.verify_server_cert(&verifier.trusted[0], &[], &name.try_into().unwrap(), &[], now)
        };
        verify("n1", 2030).unwrap();
        for (name, year, reason) in
            [("n2", 2030, "not valid for name"), ("n1", 2020, "not valid yet"), ("n1", 2040, "expired")]
        {
            let error = verify(name, year).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
