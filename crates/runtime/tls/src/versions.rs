//! Which versions of TLS a side speaks.

use std::fmt;
use std::str::FromStr;

use rustls::SupportedProtocolVersion;
use rustls::version::{TLS12, TLS13};

use crate::{Options, TlsError};

/// A version of TLS, spelled as etcd's `--tls-min-version` spells it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// `TLS1.2`
    Tls12,
    /// `TLS1.3`
    Tls13,
}

impl FromStr for Version {
    type Err = TlsError;

    fn from_str(text: &str) -> Result<Version, TlsError> {
        match text {
            "TLS1.2" => Ok(Version::Tls12),
            "TLS1.3" => Ok(Version::Tls13),
            _ => Err(TlsError::UnknownVersion(text.to_owned())),
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Version::Tls12 => "TLS1.2",
            Version::Tls13 => "TLS1.3",
        })
    }
}

/// Returns the versions between the minimum and the maximum of `options`.
pub(crate) fn enabled(options: &Options) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    let min = options.min_version.unwrap_or(Version::Tls12);
    let max = options.max_version.unwrap_or(Version::Tls13);
    if min > max {
        return Err(TlsError::VersionRange { min, max });
    }
    if min == Version::Tls13 && !options.cipher_suites.is_empty() {
        return Err(TlsError::CipherSuitesWithoutTls12);
    }
    let all = [(Version::Tls13, &TLS13), (Version::Tls12, &TLS12)].into_iter();
    Ok(all.filter(|(version, _)| (min..=max).contains(version)).map(|(_, supported)| supported).collect())
}
