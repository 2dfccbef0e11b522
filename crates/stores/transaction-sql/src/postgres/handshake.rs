//! Opens a PostgreSQL session: TLS, then the login.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::BytesMut;
use fallible_iterator::FallibleIterator;
use postgres_protocol::authentication::{md5_hash, sasl};
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;
use sha2::{Digest, Sha256, Sha384, Sha512};
use tls::rustls::client::ResolvesClientCert;
use tls::rustls::pki_types::ServerName;
use tls::rustls::sign::CertifiedKey;
use tls::rustls::{ClientConfig, SignatureScheme};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use transaction_contract::address::{Address, CertificateMode, ChannelBinding, SslMode};
use transaction_contract::participant::{BranchError, ErrorKind};
use x509_parser::oid_registry as oid;

use super::cancel::CancelKey;
use super::wire::{Wire, server_error};
use crate::Endpoint;

/// The SQLSTATE with which `pg_hba.conf` refuses a connection. A wrong password has another one.
const INVALID_AUTHORIZATION: &str = "28000";

/// Why an attempt gave no session.
enum AttemptError {
    /// The server has offered TLS, but the handshake failed, or the server refuses this login over TLS.
    OverTls(BranchError),
    Other(BranchError),
}

impl AttemptError {
    fn into_cause(self) -> BranchError {
        let (AttemptError::OverTls(cause) | AttemptError::Other(cause)) = self;
        cause
    }
}

impl<E: Into<BranchError>> From<E> for AttemptError {
    fn from(error: E) -> AttemptError {
        AttemptError::Other(error.into())
    }
}

/// A connection that is ready for the startup message.
struct Transport {
    wire: Wire,
    is_encrypted: bool,
    /// The data for channel binding.
    certificate_hash: Option<Vec<u8>>,
}

/// Returns the session, and the process id that the other side announced.
pub async fn open(
    endpoint: &Arc<Endpoint>,
    name: &str,
    addresses: &[SocketAddr],
) -> Result<(Wire, i32), BranchError> {
    let mode = endpoint.address.ssl_mode();
    match attempt(endpoint, name, addresses, mode).await {
        // As libpq does. A server can have TLS on, and admit this user only by a `hostnossl` line.
        Err(AttemptError::OverTls(first)) if mode == SslMode::Prefer => {
            let second = attempt(endpoint, name, addresses, SslMode::Disable).await;
            second.map_err(|error| {
                let error = error.into_cause();
                BranchError { message: format!("over TLS: {first}; in plain text: {error}"), ..error }
            })
        }
        first => first.map_err(AttemptError::into_cause),
    }
}

async fn attempt(
    endpoint: &Arc<Endpoint>,
    name: &str,
    addresses: &[SocketAddr],
    mode: SslMode,
) -> Result<(Wire, i32), AttemptError> {
    let address = &endpoint.address;
    let socket = dial::connect_any(addresses).await?;
    let server = socket.peer_addr()?;
    let Transport { mut wire, is_encrypted, certificate_hash } = secure(socket, endpoint, name, mode).await?;
    let parameters = [
        ("user", address.user.as_str()),
        ("database", &address.database),
        ("client_encoding", "UTF8"),
        ("application_name", &address.application_name),
        ("options", address.options.trim()),
    ];
    frontend::startup_message(
        parameters.into_iter().filter(|(_, value)| !value.is_empty()),
        &mut wire.output,
    )?;
    let binding = certificate_hash.filter(|_| address.channel_binding != ChannelBinding::Disable);
    match log_in(&mut wire, address, binding).await {
        Err(error) if is_encrypted && error.sqlstate.as_deref() == Some(INVALID_AUTHORIZATION) => {
            return Err(AttemptError::OverTls(error));
        }
        login => login?,
    }
    let (mut process_id, mut secret) = (0, 0);
    wire.read_reply(|message| {
        if let Message::BackendKeyData(key) = message {
            (process_id, secret) = (key.process_id(), key.secret_key());
        }
        Ok(())
    })
    .await?;
    let (endpoint, name) = (endpoint.clone(), name.to_owned());
    wire.cancel_key = Some(CancelKey(Box::new(move || {
        Box::pin(async move {
            let socket = TcpStream::connect(server).await?;
            let mut wire =
                secure(socket, &endpoint, &name, mode).await.map_err(AttemptError::into_cause)?.wire;
            frontend::cancel_request(process_id, secret, &mut wire.output);
            Ok(wire.close().await?)
        })
    })));
    Ok((wire, process_id))
}

async fn secure(
    mut socket: TcpStream,
    endpoint: &Endpoint,
    name: &str,
    mode: SslMode,
) -> Result<Transport, AttemptError> {
    let check_certificate = |is_sent: bool| match endpoint.address.certificate_mode {
        CertificateMode::Require if !is_sent => Err(BranchError::unavailable(
            "sslcertmode=require needs TLS, a client certificate, and a server that asks for it",
        )),
        _ => Ok(()),
    };
    if mode == SslMode::Disable || !offers_tls(&mut socket).await? {
        if mode > SslMode::Prefer {
            return Err(BranchError::unavailable("the server does not support TLS").into());
        }
        check_certificate(false)?;
        return Ok(Transport {
            wire: Wire::new(Box::new(socket)),
            is_encrypted: false,
            certificate_hash: None,
        });
    }
    let server_name = ServerName::try_from(name.to_owned()).map_err(BranchError::unavailable)?;
    let (connector, own) = connector(endpoint)?;
    let stream =
        connector.connect(server_name, socket).await.map_err(|error| AttemptError::OverTls(error.into()))?;
    check_certificate(own.is_some_and(|own| own.is_sent.load(Ordering::Relaxed)))?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    if mode >= SslMode::VerifyCa {
        let host = (mode == SslMode::VerifyFull).then_some(name);
        tls::verify_like_libpq(chain, &endpoint.roots, host).map_err(BranchError::unavailable)?;
    }
    let certificate_hash = chain.first().and_then(|leaf| end_point_hash(leaf));
    Ok(Transport { wire: Wire::new(Box::new(stream)), is_encrypted: true, certificate_hash })
}

async fn offers_tls(socket: &mut TcpStream) -> std::io::Result<bool> {
    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    socket.write_all(&request).await?;
    Ok(socket.read_u8().await? == b'S')
}

/// The client certificate of one connection.
#[derive(Debug)]
struct OwnCertificate {
    key: Arc<CertifiedKey>,
    is_sent: AtomicBool,
}

impl ResolvesClientCert for OwnCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.is_sent.store(true, Ordering::Relaxed);
        Some(self.key.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// The handshake proves that the server holds its certificate's key. The certificate is verified afterwards.
fn connector(endpoint: &Endpoint) -> Result<(TlsConnector, Option<Arc<OwnCertificate>>), BranchError> {
    let options = tls::Options { skips_verification: true, ..tls::Options::default() };
    let mut config =
        ClientConfig::clone(&tls::Tls::dialing(options).map_err(BranchError::unavailable)?.latest());
    let mut offered = None;
    if let Some(own) = &endpoint.client_certificate
        && endpoint.address.certificate_mode != CertificateMode::Disable
    {
        let key = config
            .crypto_provider()
            .key_provider
            .load_private_key(own.key.clone_key())
            .map_err(BranchError::unavailable)?;
        let key = Arc::new(CertifiedKey::new(own.chain.clone(), key));
        let resolver = Arc::new(OwnCertificate { key, is_sent: AtomicBool::new(false) });
        config.client_auth_cert_resolver = resolver.clone();
        offered = Some(resolver);
    }
    Ok((TlsConnector::from(Arc::new(config)), offered))
}

/// `tls-server-end-point` (RFC 5929 §4.1): the certificate under the hash of its signature, and at least SHA-256.
fn end_point_hash(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let algorithm = &parsed.signature_algorithm.algorithm;
    if [oid::OID_PKCS1_SHA1WITHRSA, oid::OID_PKCS1_SHA256WITHRSA, oid::OID_SIG_ECDSA_WITH_SHA256]
        .contains(algorithm)
    {
        Some(Sha256::digest(certificate).to_vec())
    } else if [oid::OID_PKCS1_SHA384WITHRSA, oid::OID_SIG_ECDSA_WITH_SHA384].contains(algorithm) {
        Some(Sha384::digest(certificate).to_vec())
    } else if [oid::OID_PKCS1_SHA512WITHRSA, oid::OID_SIG_ECDSA_WITH_SHA512].contains(algorithm) {
        Some(Sha512::digest(certificate).to_vec())
    } else {
        None
    }
}

async fn log_in(
    wire: &mut Wire,
    address: &Address,
    certificate_hash: Option<Vec<u8>>,
) -> Result<(), BranchError> {
    let password = address
        .password
        .as_ref()
        .map(|password| password.expose().as_bytes())
        .ok_or_else(|| BranchError::unavailable("the URL has no password"));
    let challenge = next(wire).await?;
    check_method(&challenge, address)?;
    if let Message::AuthenticationSasl(body) = &challenge
        && !body.mechanisms().any(|name| Ok(name.starts_with(sasl::SCRAM_SHA_256)))?
    {
        return Err(unsupported());
    }
    let offers_binding = match &challenge {
        Message::AuthenticationSasl(body) => {
            body.mechanisms().any(|name| Ok(name == sasl::SCRAM_SHA_256_PLUS))?
        }
        _ => false,
    };
    let (mechanism, binding) = match certificate_hash {
        Some(hash) if offers_binding => {
            (sasl::SCRAM_SHA_256_PLUS, sasl::ChannelBinding::tls_server_end_point(hash))
        }
        _ if address.channel_binding == ChannelBinding::Require => {
            return Err(BranchError::unavailable(
                "channel binding is required, and needs TLS and SCRAM at the server",
            ));
        }
        Some(_) => (sasl::SCRAM_SHA_256, sasl::ChannelBinding::unrequested()),
        None => (sasl::SCRAM_SHA_256, sasl::ChannelBinding::unsupported()),
    };
    match challenge {
        Message::AuthenticationOk => return Ok(()),
        Message::AuthenticationCleartextPassword => frontend::password_message(password?, &mut wire.output)?,
        Message::AuthenticationMd5Password(body) => {
            let hash = md5_hash(address.user.as_bytes(), password?, body.salt());
            frontend::password_message(hash.as_bytes(), &mut wire.output)?;
        }
        Message::AuthenticationSasl(_) => {
            scram(wire, mechanism, sasl::ScramSha256::new(password?, binding)).await?
        }
        _ => return Err(unsupported()),
    }
    matches!(next(wire).await?, Message::AuthenticationOk).then_some(()).ok_or_else(unsupported)
}

/// It precedes any use of the password, which `require_auth` keeps from a server that asks for it in a weak form.
fn check_method(challenge: &Message, address: &Address) -> Result<(), BranchError> {
    let method = match challenge {
        Message::AuthenticationOk => "none",
        Message::AuthenticationCleartextPassword => "password",
        Message::AuthenticationMd5Password(_) => "md5",
        Message::AuthenticationSasl(_) => "scram-sha-256",
        _ => return Err(unsupported()),
    };
    match address.login_methods.contains(&method) {
        true => Ok(()),
        false => Err(BranchError::unavailable(format_args!(
            "the server's login method is {method}, which require_auth forbids"
        ))),
    }
}

async fn scram(wire: &mut Wire, mechanism: &str, mut scram: sasl::ScramSha256) -> Result<(), BranchError> {
    frontend::sasl_initial_response(mechanism, scram.message(), &mut wire.output)?;
    let Message::AuthenticationSaslContinue(challenge) = next(wire).await? else { return Err(unsupported()) };
    scram.update(challenge.data())?;
    frontend::sasl_response(scram.message(), &mut wire.output)?;
    let Message::AuthenticationSaslFinal(proof) = next(wire).await? else { return Err(unsupported()) };
    Ok(scram.finish(proof.data())?)
}

async fn next(wire: &mut Wire) -> Result<Message, BranchError> {
    match wire.receive().await {
        Ok(Message::ErrorResponse(body)) => Err(server_error(&body)),
        Err(error) if error.kind == ErrorKind::Rejected => {
            Err(BranchError::unavailable("the server does not speak PostgreSQL's protocol"))
        }
        other => other,
    }
}

fn unsupported() -> BranchError {
    BranchError::unavailable(
        "the server asks for a login by GSSAPI, SSPI or OAuth, for which members have no credentials; allow a password or a client \
         certificate in pg_hba.conf",
    )
}
