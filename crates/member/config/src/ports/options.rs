//! What follows the `?` in `--listen NAME=ADDRESS?OPTION=VALUE&…`: a port's own authentication and TLS.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serving::login::{PortAuth, PortDemands, PortPolicy};

use crate::values;

const NAMES: &str = "auth, admin, cert-file, key-file, trusted-ca-file, client-cert-auth and client-crl-file";
/// The services whose ports have no login.
const WITHOUT_USERS: [&str; 3] = ["gateway", "dns", "gossip"];

/// The options of one address. The default follows the client port in everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PortOptions {
    auth: PortAuth,
    admin: Option<bool>,
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
    trusted_ca_file: Option<PathBuf>,
    client_crl_file: Option<PathBuf>,
    client_cert_auth: Option<bool>,
}

impl PortOptions {
    /// Reads the options of the port called `port`. One that would have no effect is an error, since it was meant to guard something.
    pub(super) fn parse(text: &str, port: &str, is_secure: bool) -> Result<PortOptions, String> {
        let (mut options, mut seen) = (PortOptions::default(), BTreeSet::new());
        for pair in text.split('&') {
            let found = pair.split_once('=').filter(|(_, value)| !value.is_empty());
            let (name, value) = found.ok_or_else(|| format!("expected OPTION=VALUE, not {pair:?}"))?;
            if !seen.insert(name) {
                return Err(format!("{name} is given twice"));
            }
            if WITHOUT_USERS.contains(&port) && matches!(name, "auth" | "admin" | "client-cert-auth") {
                return Err(format!("{port} has no users, so {name} would have no effect"));
            }
            options.set(name, value)?;
        }
        options.check(port, is_secure)?;
        Ok(options)
    }

    pub(super) fn with_auth(auth: PortAuth) -> PortOptions {
        PortOptions { auth, ..PortOptions::default() }
    }

    pub(super) fn has_certificate(&self) -> bool {
        self.cert_file.is_some()
    }

    /// The port's own TLS, if it has that. It takes only versions, cipher suites and revocations from `client`.
    pub(super) fn tls(&self, client: &tls::Options) -> Option<tls::Options> {
        // A certificate that the client port's CA has revoked must not pass at another port that trusts the same CA.
        let shares_ca = self.trusted_ca_file.is_some() && self.trusted_ca_file == client.trusted_ca_file;
        let inherited_crl = if shares_ca { client.crl_file.clone() } else { None };
        self.has_certificate().then(|| tls::Options {
            cert_file: self.cert_file.clone(),
            key_file: self.key_file.clone(),
            trusted_ca_file: self.trusted_ca_file.clone(),
            crl_file: self.client_crl_file.clone().or(inherited_crl),
            requires_certificate: self.trusted_ca_file.is_some(),
            cipher_suites: client.cipher_suites.clone(),
            min_version: client.min_version,
            max_version: client.max_version,
            protocols: ["h2", "http/1.1"].map(str::to_owned).to_vec(),
            ..tls::Options::default()
        })
    }

    /// A port is weaker than the client port if it lacks that port's check of certificates or its login, or lets another CA name users.
    pub(super) fn policy(&self, is_secure: bool, client_needs_certificate: bool) -> PortPolicy {
        let shares_tls = is_secure && !self.has_certificate();
        let names_users = self.client_cert_auth == Some(true);
        let is_weaker =
            (client_needs_certificate && !shares_tls) || self.auth == PortAuth::None || names_users;
        PortPolicy {
            auth: self.auth,
            is_restricted: self.admin.map_or(is_weaker, |admin| !admin),
            certificates_name_users: self.has_certificate().then_some(names_users),
        }
    }

    /// What the address asks of its clients. `is_local` says that no other machine can reach it.
    pub(super) fn demands(
        &self,
        is_secure: bool,
        is_local: bool,
        client_needs_certificate: bool,
    ) -> PortDemands {
        let certificate = match self.has_certificate() {
            true => self.trusted_ca_file.is_some(),
            false => is_secure && client_needs_certificate,
        };
        PortDemands { auth: self.auth, certificate, own_machine: is_local }
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let boolean =
            || values::boolean(value).ok_or_else(|| format!("{name} is true or false, not {value:?}"));
        match (name, value) {
            ("auth", "cluster") => self.auth = PortAuth::Cluster,
            ("auth", "none") => self.auth = PortAuth::None,
            ("auth", "required") => self.auth = PortAuth::Required,
            ("auth", _) => return Err(format!("auth is cluster, none or required, not {value:?}")),
            ("admin", _) => self.admin = Some(boolean()?),
            ("cert-file", _) => self.cert_file = Some(value.into()),
            ("key-file", _) => self.key_file = Some(value.into()),
            ("trusted-ca-file", _) => self.trusted_ca_file = Some(value.into()),
            ("client-crl-file", _) => self.client_crl_file = Some(value.into()),
            ("client-cert-auth", _) => self.client_cert_auth = Some(boolean()?),
            _ => return Err(format!("unknown option {name:?}: there are {NAMES}")),
        }
        Ok(())
    }

    fn check(&self, port: &str, is_secure: bool) -> Result<(), &'static str> {
        let (has_ca, is_open) = (self.trusted_ca_file.is_some(), self.auth == PortAuth::None);
        let names_users = self.client_cert_auth == Some(true);
        let faults = [
            (self.has_certificate() != self.key_file.is_some(), "cert-file and key-file need each other"),
            (self.has_certificate() && !is_secure, "cert-file needs an address that starts with tls://"),
            (
                (has_ca || self.client_cert_auth.is_some()) && !self.has_certificate(),
                "trusted-ca-file and client-cert-auth need the port's own cert-file",
            ),
            (
                (names_users || self.client_crl_file.is_some()) && !has_ca,
                "client-cert-auth and client-crl-file need trusted-ca-file",
            ),
            (is_open && names_users, "with auth=none, certificates name no users"),
            (
                is_open && (self.admin == Some(true) || port == keyspaces::SYSTEM),
                "a port with auth=none cannot administer the cluster",
            ),
        ];
        faults.into_iter().find(|(applies, _)| *applies).map_or(Ok(()), |(_, why)| Err(why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_restricted_if_it_lacks_a_guard_of_the_client_port() {
        // Whether it is restricted without, and with, certificates on the client port.
        for (text, is_secure, expected) in [
            ("auth=cluster", false, [false, true]),
            ("auth=required", true, [false, false]),
            ("auth=none", true, [true, true]),
            ("admin=true", false, [false, false]),
            ("admin=false", true, [true, true]),
            ("cert-file=c&key-file=k&trusted-ca-file=ca", true, [false, true]),
            ("cert-file=c&key-file=k&trusted-ca-file=ca&client-cert-auth=true", true, [true, true]),
        ] {
            let options = PortOptions::parse(text, "events", is_secure).unwrap();
            assert_eq!(
                [false, true].map(|client| options.policy(is_secure, client).is_restricted),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn a_port_that_trusts_the_client_ports_ca_has_its_revocations() {
        let client = tls::Options {
            trusted_ca_file: Some("ca".into()),
            crl_file: Some("list".into()),
            ..Default::default()
        };
        for (own, expected) in
            [("ca", Some("list")), ("ca&client-crl-file=own", Some("own")), ("other", None)]
        {
            let text = format!("cert-file=c&key-file=k&trusted-ca-file={own}");
            let tls = PortOptions::parse(&text, "events", true).unwrap().tls(&client).unwrap();
            assert_eq!(tls.crl_file, expected.map(PathBuf::from), "{own}");
        }
    }

    #[test]
    fn an_option_that_would_guard_nothing_is_refused() {
        for (port, text, reason) in [
            ("a", "", "expected OPTION=VALUE"),
            ("a", "auth=", "expected OPTION=VALUE"),
            ("a", "auth=off", "cluster, none or required"),
            ("a", "Auth=none", "unknown option"),
            ("a", "auth=required&auth=none", "twice"),
            ("a", "auth=none&admin=true", "cannot administer"),
            ("system", "auth=none", "cannot administer"),
            ("gateway", "auth=required", "has no users"),
            ("a", "cert-file=c", "need each other"),
            ("a", "cert-file=c&key-file=k", "tls://"),
            ("a", "trusted-ca-file=ca", "own cert-file"),
            ("a", "client-crl-file=l", "need trusted-ca-file"),
        ] {
            let why = PortOptions::parse(text, port, false).unwrap_err();
            assert!(why.contains(reason), "{text}: {why}");
        }
    }
}
