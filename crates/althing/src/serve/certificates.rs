//! The flags that name certificates, for clients and for peers alike.

use std::path::PathBuf;
use std::time::Duration;

use tls::Options;

use super::settings::Settings;
use super::url::Url;
use crate::failure::{Failure, chain};

/// The names of one side's flags.
pub struct Flags {
    cert: &'static str,
    key: &'static str,
    trusted_ca: &'static str,
    client_cert_auth: &'static str,
    crl: &'static str,
    allowed_cn: Option<&'static str>,
    allowed_hostname: &'static str,
    auto: &'static str,
    /// Where a certificate is kept that the server makes, below `--data-dir`.
    made_in: &'static str,
}

/// For clients.
pub const CLIENT: Flags = Flags {
    cert: "cert-file",
    key: "key-file",
    trusted_ca: "trusted-ca-file",
    client_cert_auth: "client-cert-auth",
    crl: "client-crl-file",
    allowed_cn: None,
    allowed_hostname: "client-cert-allowed-hostname",
    auto: "auto-tls",
    made_in: "fixtures/client",
};

/// For peers.
pub const PEER: Flags = Flags {
    cert: "peer-cert-file",
    key: "peer-key-file",
    trusted_ca: "peer-trusted-ca-file",
    client_cert_auth: "peer-client-cert-auth",
    crl: "peer-crl-file",
    allowed_cn: Some("peer-cert-allowed-cn"),
    allowed_hostname: "peer-cert-allowed-hostname",
    auto: "peer-auto-tls",
    made_in: "fixtures/peer",
};

/// Certificates that are there, or that have to be made first.
#[derive(Clone, Debug)]
pub enum Certificates {
    /// Named by flags.
    Given(Options),
    /// To be made for these hosts, for so long.
    Made {
        /// Where, below the data directory.
        directory: &'static str,
        /// Names and addresses in it.
        hosts: Vec<String>,
        /// How long it is good.
        valid_for: Duration,
        /// What else was asked for.
        options: Options,
    },
}

impl Certificates {
    /// Reads what the flags say for a side that listens on `urls`; `None` if nothing there is encrypted.
    ///
    /// # Errors
    /// Flags that contradict each other or the URLs.
    pub fn from_settings(
        settings: &Settings,
        flags: &Flags,
        urls: &[Url],
    ) -> Result<Option<Certificates>, Failure> {
        let path = |name| Some(settings.text(name)).filter(|text| !text.is_empty()).map(PathBuf::from);
        let list = |name| settings.text(name).split(',').filter(|part| !part.is_empty()).map(str::to_owned);
        let Some(url) = urls.iter().find(|url| url.is_secure) else { return Ok(None) };
        let options = Options {
            cert_file: path(flags.cert),
            key_file: path(flags.key),
            trusted_ca_file: path(flags.trusted_ca),
            crl_file: path(flags.crl),
            // As in etcd: naming an authority is demanding its certificates.
            requires_certificate: settings.is_on(flags.client_cert_auth)? || path(flags.trusted_ca).is_some(),
            believes_anybody: false,
            allowed_common_names: flags.allowed_cn.into_iter().flat_map(list).collect(),
            allowed_hostnames: list(flags.allowed_hostname).collect(),
            cipher_suites: list("cipher-suites").collect(),
            min_version: None,
            max_version: None,
            protocols: Vec::new(),
        };
        if options.cert_file.is_some() && options.key_file.is_some() {
            return Ok(Some(Certificates::Given(options)));
        }
        if !settings.is_on(flags.auto)? {
            let what = format!("{url} needs a certificate");
            return Err(Failure::new(what)
                .next(format_args!("--{} and --{}, or --{}", flags.cert, flags.key, flags.auto)));
        }
        let years = settings.number("self-signed-cert-validity", 1, 100)?;
        let valid_for = Duration::from_secs(years * 365 * 86_400);
        let hosts = urls.iter().map(|url| url.host().to_owned()).collect();
        Ok(Some(Certificates::Made { directory: flags.made_in, hosts, valid_for, options }))
    }

    /// The options, once the certificate exists.
    ///
    /// # Errors
    /// It cannot be made.
    pub fn ready(&self, data_dir: &std::path::Path) -> Result<Options, Failure> {
        match self {
            Certificates::Given(options) => Ok(options.clone()),
            Certificates::Made { directory, hosts, valid_for, options } => {
                let made = tls::make_self_signed(&data_dir.join(directory), hosts, *valid_for);
                let made = made.map_err(|error| Failure::new(chain(&error)))?;
                // Nobody can have been told of a certificate that was made here.
                Ok(Options {
                    cert_file: made.cert_file,
                    key_file: made.key_file,
                    believes_anybody: true,
                    ..options.clone()
                })
            }
        }
    }
}
