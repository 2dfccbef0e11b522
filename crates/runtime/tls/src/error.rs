use std::io;
use std::path::PathBuf;

use crate::Version;

/// Why certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// A file holds no such thing, or not in PEM.
    #[error("{} holds no {what} in PEM", path.display())]
    Missing {
        /// Which.
        path: PathBuf,
        /// What was looked for.
        what: &'static str,
    },
    /// The key belongs to another certificate.
    #[error("{} is not the key of the first certificate in {}", key.display(), cert.display())]
    Mismatch {
        /// The certificate.
        cert: PathBuf,
        /// The key.
        key: PathBuf,
    },
    /// Client certificates are required, and no CA is named.
    #[error(
        "client certificates are required, but no CA is trusted: name its certificate with --trusted-ca-file \
         (for peers, --peer-trusted-ca-file)"
    )]
    NoAuthority,
    /// A file holds the right kind of thing, in a form that cannot be used.
    #[error("{} cannot be used: {reason}", path.display())]
    Unusable {
        /// The file.
        path: PathBuf,
        /// Why.
        reason: String,
    },
    /// A cipher suite that does not exist here.
    #[error("unknown cipher suite {name:?}: use {known}")]
    CipherSuite {
        /// The name.
        name: String,
        /// All that there are.
        known: String,
    },
    /// The list leaves nothing to speak.
    #[error(
        "the maximum TLS version is TLS1.2, and no listed cipher suite is offered for it: add one with ECDHE and GCM"
    )]
    NoCipherSuite,
    /// Text that names no supported version of TLS.
    #[error("unknown TLS version {0:?}: use TLS1.2 or TLS1.3")]
    UnknownVersion(String),
    /// No version lies between the limits.
    #[error("the minimum TLS version, {min}, is above the maximum, {max}")]
    VersionRange {
        /// The minimum.
        min: Version,
        /// The maximum.
        max: Version,
    },
    /// A list of cipher suites would have no effect.
    #[error(
        "cipher suites cannot be chosen when the minimum TLS version is TLS1.3: they apply to TLS1.2 only"
    )]
    CipherSuitesWithoutTls12,
    /// A certificate could not be made or kept.
    #[error("cannot make a certificate in {}: {reason}", path.display())]
    Make {
        /// The directory.
        path: PathBuf,
        /// Why.
        reason: String,
    },
}
