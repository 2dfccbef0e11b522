//! Whether members with given files accept each other's certificates. Pure.
//!
//! Issuers are matched by name. That finds a step of a runbook that was left out; signatures are verified by `certificate`.

use std::fmt;

use tls::rustls::pki_types::CertificateDer;
use tls::rustls::pki_types::pem::PemObject;

use crate::CONFIGURATION;
use crate::bundle::Bundle;
use crate::settings::Settings;

pub const CLIENT_CA: &str = "althing/ca.pem";
pub const CLIENT_CERTIFICATE: &str = "althing/member.pem";
pub const PEER_CA: &str = "althing/peer-ca.pem";
pub const PEER_CERTIFICATE: &str = "althing/peer.pem";

#[derive(PartialEq, Eq)]
pub struct Certificate {
    der: CertificateDer<'static>,
    subject: String,
    issuer: String,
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
    let name = tls::common_name(&certificates(&chain).first()?.der).unwrap_or_default();
    let allowed: Vec<_> = settings.items("peer-cert-allowed-cn").collect();
    (!allowed.is_empty() && !allowed.contains(&name.as_str()))
        .then_some("its peer-cert-allowed-cn lacks the name")
}

fn settings_naming(files: &Bundle, key: &str, path: &str) -> Option<Settings> {
    let settings = Settings::parse(&files.text(CONFIGURATION));
    settings.filter(|it| it.items(key).any(|file| file.strip_prefix("/etc/") == Some(path)))
}

impl fmt::Display for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, until {}", self.subject, self.last_day)?;
        if self.issuer == self.subject { Ok(()) } else { write!(f, ", issued by {}", self.issuer) }
    }
}
