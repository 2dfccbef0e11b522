//! Why a handshake failed, in plain words.

use std::error::Error;
use std::sync::Arc;
use std::{fmt, io};

use rustls::{AlertDescription, CertificateError, InvalidMessage, OtherError, PeerIncompatible};
use x509_parser::time::ASN1Time;

/// A certificate that is not accepted: the presented one, or a CA above it.
pub(crate) struct Refusal {
    pub(crate) subject: String,
    pub(crate) cause: Cause,
}

/// Each text continues "the certificate …".
#[derive(Debug, thiserror::Error)]
pub(crate) enum Cause {
    #[error("is malformed: {0}")]
    Malformed(&'static str),
    #[error("is not signed by a trusted CA, or an intermediate certificate is missing")]
    UnknownIssuer,
    #[error("is not signed by a trusted CA: it names {issuer:?} as its issuer, but another key signed it")]
    Signature { issuer: String },
    #[error(
        "is signed with an insecure or unsupported algorithm, such as SHA-1: issue it again with SHA-256"
    )]
    SignatureAlgorithm,
    #[error("has an RSA key of {bits} bits, and at least {min} are needed")]
    ShortKey { bits: usize, min: usize },
    #[error("was presented without proof of its private key")]
    NoProofOfKey,
    #[error("has expired")]
    Expired,
    #[error("of a CA in the chain expired on {not_after}")]
    CaExpired { not_after: ASN1Time },
    #[error("is not valid before {not_before}: check the clocks")]
    NotYetValid { not_before: ASN1Time },
    #[error("is revoked")]
    Revoked,
    #[error("has a critical extension that is not supported ({oid})")]
    CriticalExtension { oid: String },
    #[error("may not be used in this role: its extended key usage lacks {needed}")]
    Purpose { needed: &'static str },
    #[error("signed another one, but is not a CA: it lacks basicConstraints CA:TRUE")]
    NotCa,
    #[error("signed another one, but its key usage lacks keyCertSign")]
    MayNotSign,
    #[error("allows at most {max} intermediate CAs below it, and the chain has more")]
    PathTooLong { max: u32 },
    #[error("is for {name}, which the name constraints of its CA forbid")]
    NameConstraint { name: String },
    #[error("comes with too many certificates or names to verify")]
    TooComplex,
    #[error("is not valid for name {wanted}: its subject alternative names are {held}")]
    WrongHost { wanted: String, held: String },
    #[error(
        "is not valid for name {wanted}: it has no subject alternative name, and the common name does not count"
    )]
    NoHost { wanted: String },
    #[error("has a common name that is not allowed here")]
    CommonName,
    #[error("is from a public CA, and fails the checks for such certificates: {0}")]
    PublicRules(Box<rustls::Error>),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.subject.as_str() {
            "" => write!(f, "the certificate {}", self.cause),
            subject => write!(f, "the certificate {subject:?} {}", self.cause),
        }
    }
}

/// rustls prints errors that are not its own with `Debug`.
impl fmt::Debug for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Error for Refusal {}

/// The common causes become rustls's own errors, because it picks by them the alert that tells the other side what is wrong.
impl From<Refusal> for rustls::Error {
    fn from(refusal: Refusal) -> rustls::Error {
        rustls::Error::InvalidCertificate(match refusal.cause {
            Cause::UnknownIssuer => CertificateError::UnknownIssuer,
            Cause::Expired => CertificateError::Expired,
            Cause::Revoked => CertificateError::Revoked,
            _ => CertificateError::Other(OtherError(Arc::new(refusal))),
        })
    }
}

/// Says in plain words why TLS failed, if `error` or one of its sources is a failure of TLS.
pub fn explain(error: &(dyn Error + 'static)) -> Option<String> {
    if let Some(error) = error.downcast_ref::<rustls::Error>() {
        return Some(describe(error));
    }
    // An `io::Error` skips the error that it wraps when asked for its source.
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(wrapped) => explain(wrapped),
        None => explain(error.source()?),
    }
}

fn describe(error: &rustls::Error) -> String {
    use AlertDescription as Alert;
    use rustls::Error::{AlertReceived, InvalidCertificate};
    let theirs = |cause: Cause| format!("the certificate {cause}");
    let ours = |cause: Cause| format!("the other side refused our certificate: it {cause}");
    match error {
        InvalidCertificate(CertificateError::Other(refusal)) => refusal.to_string(),
        InvalidCertificate(CertificateError::UnknownIssuer) => theirs(Cause::UnknownIssuer),
        InvalidCertificate(CertificateError::Expired) => theirs(Cause::Expired),
        InvalidCertificate(CertificateError::Revoked) => theirs(Cause::Revoked),
        InvalidCertificate(CertificateError::BadSignature) => theirs(Cause::NoProofOfKey),
        AlertReceived(Alert::UnknownCA) => ours(Cause::UnknownIssuer),
        AlertReceived(Alert::CertificateExpired) => ours(Cause::Expired),
        AlertReceived(Alert::CertificateRevoked) => ours(Cause::Revoked),
        AlertReceived(Alert::BadCertificate | Alert::CertificateUnknown | Alert::UnsupportedCertificate) => {
            "the other side refused our certificate; its log says why".to_owned()
        }
        AlertReceived(Alert::CertificateRequired) => {
            "the other side requires a client certificate".to_owned()
        }
        rustls::Error::NoCertificatesPresented => {
            "a certificate is required, and none was presented".to_owned()
        }
        AlertReceived(Alert::ProtocolVersion)
        | rustls::Error::PeerIncompatible(
            PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled
            | PeerIncompatible::SupportedVersionsExtensionRequired
            | PeerIncompatible::ServerDoesNotSupportTls12Or13
            | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig,
        ) => "the two sides have no TLS version in common".to_owned(),
        rustls::Error::PeerIncompatible(PeerIncompatible::NoCipherSuitesInCommon) => {
            "the two sides have no TLS cipher suite in common".to_owned()
        }
        rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the other side does not speak TLS: one URL says http:// and the other https://".to_owned()
        }
        other => format!("TLS failed: {other}"),
    }
}
