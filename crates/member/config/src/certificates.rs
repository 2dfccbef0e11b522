//! The flags that name certificates, for clients and for peers alike.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tls::{Options, Version};

use super::settings::Settings;
use super::url::Url;
use super::values;
use report::failure::Failure;
use types::with_sources;

/// The names of one side's flags.
pub struct Flags {
    cert: &'static str,
    key: &'static str,
    trusted_ca: &'static str,
    client_cert_auth: &'static str,
    crl: &'static str,
    allowed_cn: &'static str,
    allowed_hostname: &'static str,
    auto: &'static str,
    /// Where a generated certificate is kept, below `--data-dir`.
    made_in: &'static str,
    /// Whether this side opens connections too.
    dials: bool,
}

/// For clients.
pub const CLIENT: Flags = Flags {
    cert: "cert-file",
    key: "key-file",
    trusted_ca: "trusted-ca-file",
    client_cert_auth: "client-cert-auth",
    crl: "client-crl-file",
    allowed_cn: "client-cert-allowed-cn",
    allowed_hostname: "client-cert-allowed-hostname",
    auto: "auto-tls",
    made_in: "fixtures/client",
    dials: false,
};

/// For peers.
pub const PEER: Flags = Flags {
    cert: "peer-cert-file",
    key: "peer-key-file",
    trusted_ca: "peer-trusted-ca-file",
    client_cert_auth: "peer-client-cert-auth",
    crl: "peer-crl-file",
    allowed_cn: "peer-cert-allowed-cn",
    allowed_hostname: "peer-cert-allowed-hostname",
    auto: "peer-auto-tls",
    made_in: "fixtures/peer",
    dials: true,
};

/// The certificate and key for dialing peers, where they differ from those for accepting.
#[derive(Clone, Debug)]
pub struct DialingIdentity {
    cert_file: PathBuf,
    key_file: PathBuf,
}

impl DialingIdentity {
    /// `None` if neither flag is set.
    ///
    /// # Errors
    /// Only one of them is.
    pub fn from_settings(settings: &Settings) -> Result<Option<DialingIdentity>, Failure> {
        let (cert, key) = ("peer-client-cert-file", "peer-client-key-file");
        match (path(settings, cert), path(settings, key)) {
            (Some(cert_file), Some(key_file)) => Ok(Some(DialingIdentity { cert_file, key_file })),
            (None, None) => Ok(None),
            _ => Err(Failure::new(format_args!(
                "only one of {} and {} is set",
                settings.cite(cert),
                settings.cite(key)
            ))
            .next("set both, or neither")),
        }
    }

    /// The same options, presenting this certificate.
    pub fn apply(self, options: Options) -> Options {
        Options { cert_file: Some(self.cert_file), key_file: Some(self.key_file), ..options }
    }
}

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
    /// Reads what the flags say for a side that uses `urls`; `None` if it needs no certificate.
    ///
    /// # Errors
    /// Flags that contradict each other or the URLs.
    pub fn from_settings(
        settings: &Settings,
        flags: &Flags,
        urls: &[Url],
    ) -> Result<Option<Certificates>, Failure> {
        let options = options(settings, flags)?;
        let is_auto = settings.is_on(flags.auto)?;
        let is_given = options.cert_file.is_some() && options.key_file.is_some();
        let Some(url) = urls.iter().find(|url| url.is_secure) else {
            let unused =
                [flags.cert, flags.key, flags.trusted_ca, flags.client_cert_auth, flags.crl, flags.auto];
            let why = "this member listens without TLS; use https:// URLs";
            warn_about(settings, &[&unused[..], &[flags.allowed_cn, flags.allowed_hostname]].concat(), why);
            // While a cluster moves to TLS, other members may have https:// URLs already.
            let can_dial = flags.dials
                && is_given
                && options.cert_file.as_ref().is_some_and(|path| os::watched(path, Path::exists));
            return Ok(can_dial.then_some(Certificates::Given(options)));
        };
        let checks = [flags.crl, flags.allowed_cn, flags.allowed_hostname];
        if is_given {
            if !options.requires_certificate {
                warn_about(
                    settings,
                    &checks,
                    &format!("no certificate is required without --{}", flags.trusted_ca),
                );
            }
            warn_about(settings, &[flags.auto], &format!("--{} is set", flags.cert));
            return Ok(Some(Certificates::Given(options)));
        }
        if !is_auto {
            let what = format!("{url} needs a certificate and its key");
            return Err(Failure::new(what)
                .next(format_args!("--{} and --{}, or --{}", flags.cert, flags.key, flags.auto)));
        }
        let unused = [&checks[..], &[flags.trusted_ca, flags.client_cert_auth]].concat();
        warn_about(settings, &unused, &format!("no certificate is verified with --{}", flags.auto));
        let years = settings.number_or_default("self-signed-cert-validity", 100)?;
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
                let made = made.map_err(|error| Failure::new(with_sources(&error)))?;
                // Nobody can have been told of a certificate that was made here.
                Ok(Options {
                    cert_file: made.cert_file,
                    key_file: made.key_file,
                    skips_verification: true,
                    ..options.clone()
                })
            }
        }
    }
}

/// What one side's flags say, whether or not a URL uses TLS.
pub(crate) fn options(settings: &Settings, flags: &Flags) -> Result<Options, Failure> {
    let list = |name| values::list(settings.text(name)).map(str::to_owned).collect();
    let trusted_ca_file = path(settings, flags.trusted_ca);
    let (min_version, max_version) =
        (version(settings, "tls-min-version")?, version(settings, "tls-max-version")?);
    if (min_version, max_version) == (Version::Tls13, Version::Tls12) {
        let why = format!("which is newer than {}", settings.cite("tls-max-version"));
        return Err(settings.invalid("tls-min-version", why, "TLS1.2"));
    }
    Ok(Options {
        cert_file: path(settings, flags.cert),
        key_file: path(settings, flags.key),
        crl_file: path(settings, flags.crl),
        // As in etcd, naming a CA requires its certificates.
        requires_certificate: settings.is_on(flags.client_cert_auth)? || trusted_ca_file.is_some(),
        trusted_ca_file,
        allowed_common_names: list(flags.allowed_cn),
        allowed_hostnames: list(flags.allowed_hostname),
        cipher_suites: list("cipher-suites"),
        min_version: Some(min_version),
        max_version: Some(max_version),
        ..Options::default()
    })
}

/// The CA and the client certificate of health checks and callbacks.
pub(crate) fn outbound(settings: &Settings) -> Result<Options, Failure> {
    let [trusted_ca_file, cert_file, key_file] =
        ["outbound-ca-file", "outbound-cert-file", "outbound-key-file"].map(|name| path(settings, name));
    if cert_file.is_some() != key_file.is_some() {
        return Err(Failure::new("--outbound-cert-file and --outbound-key-file need each other"));
    }
    Ok(Options { trusted_ca_file, cert_file, key_file, ..Options::default() })
}

fn version(settings: &Settings, name: &'static str) -> Result<Version, Failure> {
    settings
        .text(name)
        .trim()
        .parse()
        .map_err(|_| settings.invalid(name, "neither TLS1.2 nor TLS1.3", "TLS1.3"))
}

fn path(settings: &Settings, name: &str) -> Option<PathBuf> {
    settings.value(name).map(|value| PathBuf::from(&value.text))
}

/// One line for those of `names` that are set and do not protect incoming connections.
fn warn_about(settings: &Settings, names: &[&str], why: &str) {
    let set = names.iter().filter_map(|name| settings.value(name));
    let set: Vec<_> =
        set.filter(|value| values::boolean(&value.text) != Some(false)).map(|value| value.cite()).collect();
    if !set.is_empty() {
        settings.warn(format!("no effect on incoming connections: {}: {why}", set.join(", ")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(
        flags: &[(&'static str, &str)],
        url: &str,
    ) -> Result<(Option<Certificates>, Vec<String>), String> {
        let settings = Settings::of(flags, &[], "").unwrap();
        let found = Certificates::from_settings(&settings, &CLIENT, &[Url::parse(url, "").unwrap()]);
        found.map(|found| (found, settings.warnings())).map_err(|failure| failure.to_string())
    }

    const GIVEN: [(&str, &str); 2] = [("cert-file", "c"), ("key-file", "k")];

    #[test]
    fn versions_and_lists_reach_the_options() {
        let flags = [("tls-max-version", "TLS1.2"), ("cipher-suites", "A, B,")];
        let (Some(Certificates::Given(options)), _) =
            read(&[&GIVEN[..], &flags].concat(), "unixs://s").unwrap()
        else {
            panic!("no certificate");
        };
        assert_eq!(
            (options.max_version, options.cipher_suites),
            (Some(Version::Tls12), vec!["A".into(), "B".into()])
        );
    }

    #[test]
    fn impossible_versions_are_refused_with_or_without_tls() {
        assert!(
            read(&[("tls-min-version", "TLS1.1")], "http://h:1").unwrap_err().contains("neither TLS1.2 nor")
        );
        let crossed = [("tls-min-version", "TLS1.3"), ("tls-max-version", "TLS1.2")];
        assert!(read(&crossed, "http://h:1").unwrap_err().contains("newer than --tls-max-version"));
    }

    #[test]
    fn a_setting_that_protects_nothing_is_named() {
        let warning = |flags: &[(&'static str, &str)], url| read(flags, url).unwrap().1.join("\n");
        assert!(
            warning(&GIVEN, "http://h:1")
                .contains("--cert-file, --key-file: this member listens without TLS")
        );
        assert_eq!(warning(&[("client-cert-auth", "false")], "http://h:1"), "");
        assert_eq!(warning(&GIVEN, "https://h:1"), "");
        let allowed = [&GIVEN[..], &[("client-cert-allowed-cn", "a")]].concat();
        assert!(warning(&allowed, "https://h:1").contains("without --trusted-ca-file"));
        assert!(
            warning(&[("auto-tls", "1"), ("trusted-ca-file", "ca")], "https://h:1")
                .contains("with --auto-tls")
        );
    }
}
