//! Whether members with given files accept each other's certificates. Pure.
//!
//! Issuers are matched by name. That finds a step of a runbook that was left out; signatures are verified by `certificate`.

use std::fmt;

use tls::rustls::pki_types::pem::PemObject;
use tls::rustls::pki_types::{CertificateDer, CertificateRevocationListDer};

use crate::CONFIGURATION;
use crate::bundle::Bundle;
use crate::settings::Settings;

pub const CLIENT_CA: &str = "althing/ca.pem";
pub const CLIENT_CERTIFICATE: &str = "althing/member.pem";
pub const PEER_CA: &str = "althing/peer-ca.pem";
pub const PEER_CERTIFICATE: &str = "althing/peer.pem";
const ALLOWED_NAMES: &str = "peer-cert-allowed-cn";

#[derive(PartialEq, Eq)]
pub struct Certificate {
    der: CertificateDer<'static>,
    subject: String,
    issuer: String,
    serial: Vec<u8>,
    last_day: String,
}

/// The readable certificates in a text.
pub fn certificates(pem: &str) -> Vec<Certificate> {
    let read = |der: CertificateDer<'static>| {
        let (_, parsed) = x509_parser::parse_x509_certificate(&der).ok()?;
        Some(Certificate {
            der: der.clone(),
            subject: parsed.subject().to_string(),
            issuer: parsed.issuer().to_string(),
            serial: parsed.serial.to_bytes_be(),
            last_day: parsed.validity().not_after.to_datetime().date().to_string(),
        })
    };
    let pem = tls::clean_pem(pem.as_bytes());
    CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok).filter_map(read).collect()
}

/// Whether one of the `authorities` has issued a certificate of `chain`.
pub fn is_issued_by(chain: &str, authorities: &str) -> bool {
    let authorities = certificates(authorities);
    certificates(chain).iter().any(|it| authorities.iter().any(|authority| authority.subject == it.issuer))
}

/// Why the member with the files `verifier` refuses the member with the files `holder`. `None` too if either uses other files.
pub fn refusal(verifier: &Bundle, holder: &Bundle) -> Option<&'static str> {
    let settings = settings_naming(verifier, "peer-trusted-ca-file", PEER_CA)?;
    settings_naming(holder, "peer-cert-file", PEER_CERTIFICATE)?;
    let chain = holder.text(PEER_CERTIFICATE);
    if !is_issued_by(&chain, &verifier.text(PEER_CA)) {
        return Some("its peer-ca.pem lacks the issuer");
    }
    let leaf = certificates(&chain).into_iter().next()?;
    if revocation_file(verifier).is_some_and(|file| revokes(file, &leaf)) {
        return Some("its peer-crl-file revokes it; `althing init --renew` issues another");
    }
    let name = tls::common_name(&leaf.der).unwrap_or_default();
    let allowed: Vec<_> = settings.items(ALLOWED_NAMES).collect();
    (!allowed.is_empty() && !allowed.contains(&name.as_str()))
        .then_some("its peer-cert-allowed-cn lacks the name")
}

/// Whether two versions of a member's files differ in anything that [`refusal`] judges.
pub fn differs(old: &Bundle, new: &Bundle) -> bool {
    [PEER_CA, PEER_CERTIFICATE].into_iter().any(|path| old.0.get(path) != new.0.get(path))
        || revocation_file(old) != revocation_file(new)
        || settings(old).items(ALLOWED_NAMES).ne(settings(new).items(ALLOWED_NAMES))
}

/// The contents of `peer-crl-file`, if that is among the deployed files.
fn revocation_file(files: &Bundle) -> Option<&[u8]> {
    let settings = settings(files);
    let path = settings.items("peer-crl-file").next()?.strip_prefix("/etc/")?;
    files.0.get(path).map(Vec::as_slice)
}

/// `file` holds revocation lists in PEM, or one in DER.
fn revokes(file: &[u8], certificate: &Certificate) -> bool {
    let lists_it = |der: &[u8]| {
        x509_parser::parse_x509_crl(der).is_ok_and(|(_, list)| {
            list.iter_revoked_certificates().any(|entry| entry.serial().to_bytes_be() == certificate.serial)
        })
    };
    let pem = tls::clean_pem(file);
    let mut lists = CertificateRevocationListDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok);
    lists_it(file) || lists.any(|der| lists_it(&der))
}

fn settings(files: &Bundle) -> Settings {
    Settings::parse(&files.text(CONFIGURATION)).unwrap_or_default()
}

fn settings_naming(files: &Bundle, key: &str, path: &str) -> Option<Settings> {
    Some(settings(files)).filter(|it| it.items(key).any(|file| file.strip_prefix("/etc/") == Some(path)))
}

impl fmt::Display for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, until {}", self.subject, self.last_day)?;
        if self.issuer == self.subject { Ok(()) } else { write!(f, ", issued by {}", self.issuer) }
    }
}
