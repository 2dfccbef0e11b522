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
    /// The certificate's key is another one, or nothing that can sign.
    #[error("{} does not fit {}", key.display(), cert.display())]
    Mismatch {
        /// The certificate.
        cert: PathBuf,
        /// The key.
        key: PathBuf,
        /// Why.
        #[source]
        source: rustls::Error,
    },
    /// Certificates are to be demanded, and nothing says which are good.
    #[error("certificates are demanded, but no authority is named that gives them out")]
    NoAuthority,
    /// The authorities or revocations make no sense.
    #[error("{} cannot be used: {reason}", path.display())]
    Unusable {
        /// The file.
        path: PathBuf,
        /// Why.
        reason: String,
    },
    /// A cipher suite that does not exist here.
    #[error("there is no cipher suite {name}; there are {known}")]
    CipherSuite {
        /// The name.
        name: String,
        /// All that there are.
        known: String,
    },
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
