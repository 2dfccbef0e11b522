//! Checks a configuration without starting a member. Nothing here writes a file or opens a socket.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::SystemTime;

use report::failure::Failure;
use tls::{Options, Tls, TlsError};
use types::with_sources;

use crate::certificates::Certificates;
use crate::data_dir::DataDir;
use crate::key_file::ENCRYPTION_KEY_FILE;
use crate::settings::Settings;
use crate::{Config, JwtOptions, file};

/// Checks the text of a configuration file for another machine, and so reads none of the files that it names. Returns the warnings.
///
/// # Errors
/// A value cannot be read, or two contradict each other.
pub fn text(path: &str, text: &str) -> Result<Vec<String>, Failure> {
    let mut file = file::parse(path, text).map_err(|what| Failure::new(format_args!("{path}: {what}")))?;
    file.values.remove(ENCRYPTION_KEY_FILE);
    let settings = Settings::merge(&BTreeMap::new(), &BTreeMap::new(), Some(file))?;
    Config::from_settings(&settings, &DataDir::unused(&settings))?;
    Ok(settings.warnings())
}

/// Loads the certificates and the keys of tokens, as a start would.
///
/// # Errors
/// A file is missing or unusable, or a certificate has expired or is not valid yet.
pub fn credentials(config: &Config) -> Result<(), Failure> {
    let given = |certificates: &Option<Certificates>| match certificates {
        Some(Certificates::Given(options)) => Some(options.clone()),
        Some(Certificates::Made { .. }) | None => None,
    };
    let peer = given(&config.peer_certificates);
    let accepted = given(&config.certificates).into_iter().chain(peer.clone());
    for options in accepted.chain(config.ports.own_certificates()) {
        load(options, Tls::accepting)?;
    }
    if let Some(options) = peer {
        dialing(config.peer_dialing.clone().into_iter().fold(options, |options, own| own.apply(options)))?;
    }
    dialing(config.outbound_tls.clone())?;
    config.jwt.as_ref().map(JwtOptions::ready).transpose().map(drop)
}

/// Loads the files of a side that dials.
///
/// # Errors
/// As for [`credentials`].
pub fn dialing(options: Options) -> Result<(), Failure> {
    load(options, Tls::dialing)
}

fn load<C>(options: Options, open: fn(Options) -> Result<Tls<C>, TlsError>) -> Result<(), Failure> {
    let loaded = open(options.clone()).map_err(|error| Failure::new(with_sources(&error)))?;
    match options.cert_file.as_deref().map(Path::display).zip(loaded.expires_at()) {
        Some((path, end)) if end <= SystemTime::now() => {
            Err(Failure::new(format_args!("the certificate in {path}, or its CA, has expired"))
                .next("renew it"))
        }
        _ => tls::check_dates(&options).map_err(|error| Failure::new(with_sources(&error))),
    }
}

#[cfg(test)]
mod tests {
    use tls::testing::{Authority, Wish};

    use super::*;

    #[test]
    fn a_text_is_checked_without_the_files_that_it_names() {
        let warnings = text("f", "encryption-key-file: /nowhere\ncolour: red").unwrap();
        assert_eq!(warnings, ["the unknown key colour in f is ignored"]);
        assert!(text("f", "backup-continuous: true").unwrap_err().what().contains("needs a destination"));
    }

    #[test]
    fn an_expired_certificate_is_refused() {
        let authority = Authority::new();
        dialing(authority.options("current", Wish::default())).unwrap();
        let refusal = dialing(authority.options("old", Wish { expired: true })).unwrap_err();
        assert!(refusal.what().ends_with("old.pem, or its CA, has expired"), "{refusal}");
    }
}
