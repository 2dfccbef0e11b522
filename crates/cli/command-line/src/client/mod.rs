//! The client commands: each speaks etcd's API to any endpoint, ours or etcd's.

pub mod auth;
pub mod can_stop;
pub mod del;
mod drain;
pub mod elect;
pub mod get;
pub mod lease;
pub mod lock;
pub mod maintenance;
pub mod members;
pub mod move_leader;
pub mod password;
pub mod put;
mod range;
mod replace;
pub mod role;
pub mod show;
pub mod status;
pub mod token;
pub mod txn;
pub mod txn_syntax;
pub mod user;
pub mod watch;

use std::ffi::OsStr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Arg, Args, Command};

use crate::failure::Failure;
use crate::output;
use client::{Client, Credentials, authority, runtime, srv};

/// Where etcd and `althing dev` listen.
const ENDPOINT: &str = "127.0.0.1:2379";
/// Before a domain whose SRV records name the members.
const SRV: &str = "srv://";

/// Options of the client commands.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Client options")]
pub struct ClientArgs {
    /// Members to connect to, in order: HOST:PORT, https://HOST:PORT, unix://PATH, or srv://DOMAIN to look them up in DNS
    /// [env: ALTHING_ENDPOINTS, ETCDCTL_ENDPOINTS] [default: 127.0.0.1:2379]
    #[arg(long, global = true, value_name = "ENDPOINTS", value_delimiter = ',')]
    pub endpoints: Vec<String>,
    /// Print JSON, one object per line
    #[arg(long, global = true)]
    pub json: bool,
    /// etcdctl's spelling of --json
    #[arg(short, long, global = true, hide = true, value_name = "FORMAT", value_parser = ["simple", "table", "json"])]
    write_out: Option<String>,
    /// As in etcdctl: how long each answer may take
    #[arg(long, global = true, hide = true, value_name = "DURATION", value_parser = crate::duration::parse)]
    command_timeout: Option<Duration>,
    /// Accepted as in etcdctl, with a warning
    #[arg(long, global = true, hide = true, value_name = "DURATION", value_parser = crate::duration::parse)]
    dial_timeout: Option<Duration>,
    /// The etcd or eventual keyspace to use [default: that of the endpoint's port]
    #[arg(long, global = true, value_name = "NAME", env = "ALTHING_KEYSPACE", value_parser = parse_keyspace)]
    pub keyspace: Option<String>,
    #[command(flatten)]
    pub credentials: CredentialArgs,
}

/// Login and TLS settings. The variables are etcdctl's.
#[derive(Clone, Debug, Default, Args)]
pub struct CredentialArgs {
    /// Log in as NAME:PASSWORD, or as NAME with a prompt for the password; also from ALTHING_USER and ALTHING_PASSWORD
    #[arg(long, global = true, value_name = "USER", env = "ETCDCTL_USER", hide_env_values = true)]
    pub user: Option<String>,
    /// The user's password, if it is not part of --user
    #[arg(long, global = true, value_name = "PASSWORD", env = "ETCDCTL_PASSWORD", hide_env_values = true)]
    pub password: Option<String>,
    /// CA certificates that verify the servers, in PEM [default: the system's]
    #[arg(long, global = true, value_name = "FILE", env = "ETCDCTL_CACERT", value_parser = path_parser())]
    pub cacert: Option<PathBuf>,
    /// Client certificate, in PEM
    #[arg(long, global = true, value_name = "FILE", env = "ETCDCTL_CERT", value_parser = path_parser())]
    pub cert: Option<PathBuf>,
    /// Private key of the client certificate, in PEM
    #[arg(id = "client-key", long = "key", global = true, value_name = "FILE", env = "ETCDCTL_KEY", value_parser = path_parser())]
    pub key: Option<PathBuf>,
    /// Skip TLS certificate verification (insecure)
    #[arg(long, global = true)]
    pub insecure_skip_tls_verify: bool,
}

impl CredentialArgs {
    /// Reads the certificates. Connections use TLS if an endpoint's scheme says so, or a certificate is named.
    ///
    /// # Errors
    /// A file cannot be read, or the password is missing.
    pub fn read(&self, is_secure: bool) -> Result<Credentials, Failure> {
        let options = tls::Options {
            cert_file: non_empty(&self.cert),
            key_file: non_empty(&self.key),
            trusted_ca_file: non_empty(&self.cacert),
            skips_verification: self.insecure_skip_tls_verify,
            protocols: vec!["h2".to_owned()],
            ..tls::Options::default()
        };
        if options.key_file.is_some() && options.cert_file.is_none() {
            output::warning("--key has no effect without --cert");
        }
        let is_secure = is_secure || options.trusted_ca_file.is_some() || options.cert_file.is_some();
        if self.insecure_skip_tls_verify && !is_secure {
            output::warning("--insecure-skip-tls-verify has no effect: no endpoint starts with https://");
        }
        let tls = is_secure.then(|| tls::Tls::dialing(options)).transpose();
        let tls = tls.map_err(|error| Failure::new(types::with_sources(&error)))?.map(Arc::new);
        Ok(Credentials { tls, user: self.login()?, keyspace: None })
    }

    /// The user's name and password; asks for the password if there is a terminal.
    /// Whether it names a user or a client certificate. It reads no file, and asks for no password.
    pub fn has_login(&self) -> bool {
        let users = [self.user.clone(), std::env::var("ALTHING_USER").ok()];
        users.iter().any(|user| non_empty(user).is_some()) || non_empty(&self.cert).is_some()
    }

    fn login(&self) -> Result<Option<(String, String)>, Failure> {
        // The Python package reads these too.
        let or_variable = |value, name| non_empty(value).or_else(|| non_empty(&std::env::var(name).ok()));
        let Some(user) = or_variable(&self.user, "ALTHING_USER") else {
            if non_empty(&self.password).is_some() {
                output::warning("--password has no effect without --user");
            }
            return Ok(None);
        };
        let login = match (non_empty(&self.password), user.split_once(':')) {
            (Some(password), _) => (user, password),
            (None, Some((name, password))) => (name.to_owned(), password.to_owned()),
            (None, None) if self.password.is_some() => (user, String::new()),
            (None, None) => {
                if let Some(password) = or_variable(&self.password, "ALTHING_PASSWORD") {
                    return Ok(Some((user, password)));
                }
                let password = password::prompt(&format!("Password for {user}")).map_err(|error| {
                    Failure::new(format_args!("--user {user} has no password, and {error}"))
                        .next("--user NAME:PASSWORD, or ETCDCTL_PASSWORD")
                })?;
                (user, password)
            }
        };
        Ok(Some(login))
    }
}

impl ClientArgs {
    /// Returns the definitions of these options.
    pub fn options() -> Vec<Arg> {
        ClientArgs::augment_args(Command::new("client")).get_arguments().cloned().collect()
    }

    /// Turns etcdctl's `-w json` into `--json`.
    pub fn apply_write_out(&mut self) {
        if self.write_out.as_deref() == Some("json") {
            output::warning("-w json is read as --json, whose fields differ from etcdctl's");
            self.json = true;
        }
    }

    /// Returns a client for these endpoints and credentials. It connects at its first call.
    ///
    /// # Errors
    /// An endpoint is malformed, or the credentials cannot be read.
    pub fn client(&self) -> Result<Client, Failure> {
        let given = self.given_endpoints()?;
        let is_secure = given.iter().any(|endpoint| client::is_secure(endpoint));
        let credentials = Arc::new(Credentials {
            keyspace: non_empty(&self.keyspace),
            ..self.credentials.read(is_secure)?
        });
        let mut client = Client::new(&authorities(&given)?, credentials, self.json);
        if let Some(timeout) = self.command_timeout {
            client = client.with_timeout(timeout);
        }
        if self.dial_timeout.is_some() {
            output::warning("--dial-timeout has no effect");
        }
        Ok(client)
    }

    /// `HOST:PORT` of every endpoint, for a command that supports neither TLS, Unix sockets nor logins.
    ///
    /// # Errors
    /// An endpoint is malformed, or needs one of those.
    pub fn plaintext_endpoints(&self, command: &str) -> Result<Vec<String>, Failure> {
        let given = self.given_endpoints()?;
        let addresses = authorities(&given)?;
        let is_unsupported =
            |(given, address): &(&String, &String)| client::is_secure(given) || client::is_unix(address);
        if let Some((given, _)) = given.iter().zip(&addresses).find(is_unsupported) {
            return Err(Failure::new(format_args!(
                "althing {command} supports only TCP without TLS, not {given}"
            ))
            .next("--endpoints http://HOST:PORT"));
        }
        if non_empty(&self.keyspace).is_some() {
            return Err(Failure::new(format_args!("althing {command} does not support --keyspace"))
                .next("--endpoints with the keyspace's own port"));
        }
        let CredentialArgs { user, cacert, cert, .. } = &self.credentials;
        if non_empty(user).is_some() || non_empty(cacert).or(non_empty(cert)).is_some() {
            output::warning(format_args!("althing {command} ignores --user, --cacert and --cert"));
        }
        Ok(addresses)
    }

    /// From the flag, the environment or the default; a domain's are looked up.
    fn given_endpoints(&self) -> Result<Vec<String>, Failure> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let named = || ["ALTHING_ENDPOINTS", "ETCDCTL_ENDPOINTS"].into_iter().find_map(variable);
        let given = match &self.endpoints[..] {
            [] => match variable("ETCDCTL_DISCOVERY_SRV") {
                Some(domain) => vec![format!("{SRV}{domain}")],
                None => {
                    named().unwrap_or_else(|| ENDPOINT.to_owned()).split(',').map(str::to_owned).collect()
                }
            },
            given => given.to_vec(),
        };
        let mut endpoints = Vec::new();
        for endpoint in given.iter().map(|endpoint| endpoint.trim()).filter(|endpoint| !endpoint.is_empty()) {
            match endpoint.strip_prefix(SRV) {
                Some(domain) => endpoints.extend(look_up(domain)?),
                None => endpoints.push(endpoint.to_owned()),
            }
        }
        if endpoints.is_empty() {
            return Err(Failure::new("the list of endpoints is empty").next("--endpoints 127.0.0.1:2379"));
        }
        Ok(endpoints)
    }
}

/// The endpoints that DNS names for a domain: those that speak TLS, if there are any.
fn look_up(domain: &str) -> Result<Vec<String>, Failure> {
    let suffix = std::env::var("ETCDCTL_DISCOVERY_SRV_NAME").unwrap_or_default();
    let mut found = runtime()?.block_on(srv::find("etcd-client", &suffix, domain))?;
    let is_secure = found.iter().any(|found| found.is_secure);
    found.retain(|found| found.is_secure == is_secure);
    Ok(found.iter().map(srv::Found::url).collect())
}

fn authorities(endpoints: &[String]) -> Result<Vec<String>, Failure> {
    endpoints.iter().map(|endpoint| authority(endpoint)).collect()
}

/// An empty value counts as unset, as it does for etcdctl's variables.
fn non_empty<T: AsRef<OsStr> + Clone>(value: &Option<T>) -> Option<T> {
    value.clone().filter(|value| !value.as_ref().is_empty())
}

fn parse_keyspace(name: &str) -> Result<String, &'static str> {
    if !name.is_empty() {
        keyspaces::check_name(name)?;
    }
    Ok(name.to_owned())
}

/// Unlike clap's own parser for paths, this accepts an empty one.
fn path_parser() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}
