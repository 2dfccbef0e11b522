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

/// Checks the text of a configuration file for another machine, and so reads no variable, and none of the files that it names. Returns the warnings.
///
/// # Errors
/// A value cannot be read, or two contradict each other.
pub fn text(path: &str, text: &str) -> Result<Vec<String>, Failure> {
    let mut file = file::parse(path, text).map_err(|what| Failure::new(format_args!("{path}: {what}")))?;
    file.values.remove(ENCRYPTION_KEY_FILE);
    // A value that is neither true nor false stays, and is refused.
    file.values.retain(|name, value| {
        *name != "outbound-proxy-from-env" || crate::values::boolean(&value.text).is_none()
    });
    let settings = Settings::merge(&BTreeMap::new(), &BTreeMap::new(), Some(file))?;
    Config::from_settings(&settings, &DataDir::unused(&settings))?;
    Ok(settings.warnings())
}

/// Loads the certificates and the keys of tokens, as a start would.
///
/// # Errors
/// A file is missing or unusable, or a certificate has expired or is not valid yet.
pub fn credentials(config: &Config) -> Result<(), Failure> {
    accepting_sides(config).try_for_each(|options| load(options, Tls::accepting))?;
    dialing_sides(config).try_for_each(dialing)?;
    config.jwt.as_ref().map(JwtOptions::ready).transpose().map(drop)
}

/// The configuration with which a member that is `running` would start again. It resolves no name, and accepts an expired
/// certificate, as a start does.
///
/// # Errors
/// A value or a file is unusable, or the member would not find its data or could not decrypt it.
pub fn restart(settings: &Settings, running: &Config) -> Result<Config, Failure> {
    let data_dir = DataDir::choose(settings, Path::new(""))?;
    if !data_dir.is_used {
        let path = data_dir.path.display();
        return Err(Failure::new(format_args!(
            "{} is {path}, where no data can be read",
            settings.cite("data-dir")
        )));
    }
    if data_dir.token != running.token {
        return Err(Failure::new(format_args!("{} has changed", settings.cite("initial-cluster-token"))));
    }
    let config = Config::from_settings(settings, &data_dir)?;
    if let Some(keys) = &running.encryption {
        encryption::Key::find(config.encryption.as_ref(), keys.current().id(), &config.data_dir)
            .map_err(Failure::new)?;
    }
    for options in accepting_sides(&config) {
        Tls::accepting(options).map_err(|error| Failure::new(with_sources(&error)))?;
    }
    dialing_sides(&config).try_for_each(named_files)?;
    config.jwt.as_ref().map(JwtOptions::ready).transpose()?;
    Ok(config)
}

/// Loads the files of a side that dials, if it names any. It does not judge their dates.
///
/// # Errors
/// A file is missing or unusable.
pub fn named_files(options: Options) -> Result<(), Failure> {
    if options.cert_file.is_some() || options.trusted_ca_file.is_some() {
        Tls::dialing(options).map_err(|error| Failure::new(with_sources(&error)))?;
    }
    Ok(())
}

fn accepting_sides(config: &Config) -> impl Iterator<Item = Options> {
    config
        .certificates
        .iter()
        .chain(&config.peer_certificates)
        .filter_map(given)
        .chain(config.ports.own_certificates())
}

fn dialing_sides(config: &Config) -> impl Iterator<Item = Options> {
    let as_dialer =
        |options| config.peer_dialing.clone().into_iter().fold(options, |options, own| own.apply(options));
    config.peer_certificates.iter().filter_map(given).map(as_dialer).chain([config.outbound_tls.clone()])
}

fn given(certificates: &Certificates) -> Option<Options> {
    match certificates {
        Certificates::Given(options) => Some(options.clone()),
        Certificates::Made { .. } => None,
    }
}

/// Loads the files of a side that dials.
///
/// # Errors
/// As for [`credentials`].
pub fn dialing(options: Options) -> Result<(), Failure> {
    load(options, Tls::dialing)
}

fn load<C: Send + Sync + 'static>(
    options: Options,
    open: fn(Options) -> Result<Tls<C>, TlsError>,
) -> Result<(), Failure> {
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
        let warnings = text("f", "encryption-key-file: /nowhere\ndisable-log-sampling: true").unwrap();
        assert_eq!(warnings, ["etcd's key disable-log-sampling in f has no effect"]);
        assert!(text("f", "name: a\ncolour: red").unwrap_err().what().contains("unknown key colour"));
        text("f", "outbound-proxy-from-env: true").unwrap();
        text("f", "outbound-proxy-from-env: maybe").unwrap_err();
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
