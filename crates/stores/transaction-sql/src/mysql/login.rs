//! Opens a MySQL or MariaDB session: TLS, then the login. Where the driver cannot do what the server's own client can, the error says so.

use mysql_async::{ClientIdentity, Conn, DriverError, Error, OptsBuilder, SslOpts};
use transaction_contract::address::SslMode;
use transaction_contract::participant::BranchError;

use super::connection::failure;
use crate::Endpoint;

const METHODS: &str = "give the user mysql_native_password, caching_sha2_password, ed25519, a client certificate, or PAM with clear text";

/// Parts of the driver's refusals of certificates that OpenSSL accepts, and what they mean.
const STRICTER_THAN_OPENSSL: [(&str, &str); 3] = [
    ("UnsupportedCertVersion", "is of X.509 version 1"),
    ("CaUsedAsEndEntity", "is marked as a CA"),
    ("not valid for any names", "has no subject alternative name"),
];

pub async fn connect(endpoint: &Endpoint, options: OptsBuilder) -> Result<Conn, BranchError> {
    // The driver panics on a method that it knows of, but was built without.
    let connected = serving::catch_panic("database login", Box::pin(negotiate(endpoint, options))).await;
    match connected
        .map_err(|panic| BranchError::unavailable(format_args!("the login failed ({panic}); {METHODS}")))?
    {
        Ok(conn) => Ok(conn),
        Err(Error::Driver(DriverError::UnknownAuthPlugin { name })) => {
            Err(BranchError::unavailable(format_args!("the login method {name} is not supported; {METHODS}")))
        }
        Err(Error::Driver(DriverError::CleartextPluginDisabled)) => Err(BranchError::unavailable(
            "the server asks for the password in clear text, which needs sslmode=require or stricter",
        )),
        Err(error) => {
            Err(match STRICTER_THAN_OPENSSL.iter().find(|(part, _)| error.to_string().contains(part)) {
                Some((_, flaw)) => BranchError::unavailable(format_args!(
                    "a certificate {flaw}, which the MySQL driver does not accept; issue a version 3 certificate with a subject \
                 alternative name and CA:FALSE, or choose plain text with ssl-mode=DISABLED"
                )),
                None => failure(error),
            })
        }
    }
}

async fn negotiate(endpoint: &Endpoint, options: OptsBuilder) -> Result<Conn, Error> {
    let mode = endpoint.address.ssl_mode();
    let options = options.enable_cleartext_plugin(mode >= SslMode::Require);
    let with = |tls: Option<SslOpts>| Conn::new(options.clone().ssl_opts(tls));
    let tls = match mode {
        SslMode::Disable => return with(None).await,
        SslMode::Prefer | SslMode::Require => SslOpts::default().with_danger_accept_invalid_certs(true),
        SslMode::VerifyCa | SslMode::VerifyFull => {
            let roots = endpoint.roots.iter().map(|root| root.to_vec().into()).collect();
            SslOpts::default().with_disable_built_in_roots(true).with_root_certs(roots)
        }
    };
    let pem = endpoint.client_certificate.as_ref().map(|own| own.pem.as_bytes());
    let tls = tls
        .with_client_identity(pem.map(|pem| ClientIdentity::new(pem.to_vec().into(), pem.to_vec().into())));
    match (with(Some(tls.clone())).await, mode) {
        (Err(Error::Driver(DriverError::NoClientSslFlagFromServer)), SslMode::Prefer) => with(None).await,
        // The driver's switch for skipping the name does not recognise rustls's error. So ask for a name that the certificate has.
        (Err(error), SslMode::VerifyCa) => match presented_name(&error.to_string()) {
            Some(name) => with(Some(tls.with_danger_tls_hostname_override(Some(name)))).await,
            None => Err(error),
        },
        (result, _) => result,
    }
}

fn presented_name(error: &str) -> Option<String> {
    let name = error.split_once("only valid for ")?.1.split(['(', ')']).nth(1)?;
    Some(name.trim_matches('"').replace('*', "any"))
}
