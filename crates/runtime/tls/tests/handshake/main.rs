//! Who is believed: real certificates, and handshakes without sockets.
#![allow(clippy::unwrap_used)]

mod chains;
mod files;
mod pki;
mod suites;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, HandshakeKind, ServerConfig, ServerConnection};
use tls::testing::{Authority, Wish};
use tls::{Options, Tls, TlsError, Version, common_name, rustls};

/// Lets two sides shake hands, and returns the name that the client showed, or why one of them gave up.
fn shake(
    server: &Tls<ServerConfig>,
    client: &Tls<ClientConfig>,
    host: &str,
) -> Result<Option<String>, String> {
    let name = ServerName::try_from(host.to_owned()).unwrap();
    let dials = ClientConnection::new(client.latest(), name).unwrap();
    greet(dials, ServerConnection::new(server.latest()).unwrap())
}

fn greet(mut dials: ClientConnection, mut accepts: ServerConnection) -> Result<Option<String>, String> {
    exchange(&mut dials, &mut accepts)?;
    Ok(accepts.peer_certificates().and_then(|shown| common_name(&shown[0])))
}

/// Carries bytes both ways until the handshake is over.
fn exchange(dials: &mut ClientConnection, accepts: &mut ServerConnection) -> Result<(), String> {
    let explain = |error: rustls::Error| tls::explain(&error).unwrap();
    while dials.is_handshaking() || accepts.is_handshaking() || dials.wants_write() || accepts.wants_write() {
        let mut wire = Vec::new();
        while dials.wants_write() {
            dials.write_tls(&mut wire).unwrap();
        }
        let mut wire = &wire[..];
        while !wire.is_empty() {
            accepts.read_tls(&mut wire).unwrap();
            accepts.process_new_packets().map_err(|error| format!("server: {}", explain(error)))?;
        }
        let mut wire = Vec::new();
        while accepts.wants_write() {
            accepts.write_tls(&mut wire).unwrap();
        }
        let mut wire = &wire[..];
        while !wire.is_empty() {
            dials.read_tls(&mut wire).unwrap();
            dials.process_new_packets().map_err(|error| format!("client: {}", explain(error)))?;
        }
    }
    Ok(())
}

/// A server that demands certificates of `authority`.
fn demanding(authority: &Authority, change: impl FnOnce(&mut Options)) -> Tls<ServerConfig> {
    let mut options = authority.options("server", Wish::default());
    options.requires_certificate = true;
    change(&mut options);
    Tls::accepting(options).unwrap()
}

#[test]
fn whoever_shows_a_good_certificate_is_let_in_by_its_name() {
    let authority = Authority::new();
    let server = demanding(&authority, |_| {});
    let ann = Tls::dialing(authority.options("ann", Wish::default())).unwrap();
    assert_eq!(shake(&server, &ann, "localhost"), Ok(Some("ann".to_owned())));
    assert_eq!(shake(&server, &ann, "127.0.0.1"), Ok(Some("ann".to_owned())));
}

/// Why a server of `authority` and a client that expects `host` do not come together.
fn refusal(authority: &Authority, client: Options, host: &str) -> String {
    shake(&demanding(authority, |_| {}), &Tls::dialing(client).unwrap(), host).unwrap_err()
}

#[test]
fn a_certificate_of_another_authority_is_refused() {
    let (authority, stranger) = (Authority::new(), Authority::named("stranger"));
    let foreign = stranger.options("ann", Wish::default());
    let trusting = Options { trusted_ca_file: good_ca(&authority), ..foreign.clone() };
    for (client, who_refuses) in [(trusting, "server: "), (foreign, "client: ")] {
        let reason = refusal(&authority, client, "localhost");
        assert!(reason.starts_with(who_refuses) && reason.contains("not signed by a trusted CA"), "{reason}");
    }
}

#[test]
fn an_expired_certificate_is_refused() {
    let authority = Authority::new();
    let reason = refusal(&authority, authority.options("ann", Wish { expired: true }), "localhost");
    assert!(reason.contains("expired"), "{reason}");
}

#[test]
fn whoever_shows_no_certificate_is_refused() {
    let authority = Authority::new();
    let nothing = Options { trusted_ca_file: good_ca(&authority), ..Options::default() };
    let reason = refusal(&authority, nothing, "localhost");
    assert!(reason.contains("none was presented"), "{reason}");
}

#[test]
fn a_certificate_for_another_host_is_refused() {
    let authority = Authority::new();
    let reason = refusal(&authority, authority.options("ann", Wish::default()), "example.com");
    assert!(reason.contains("not valid for name"), "{reason}");
}

fn good_ca(authority: &Authority) -> Option<PathBuf> {
    Some(authority.certificate_file())
}

#[test]
fn revoked_certificates_are_void() {
    let authority = Authority::new();
    let [ann, bob] = ["ann", "bob"].map(|name| authority.options(name, Wish::default()));
    let list = authority.revoke(&["ann"]);
    let server = demanding(&authority, |options| options.crl_file = Some(list));
    let [ann, bob] = [ann, bob].map(|options| Tls::dialing(options).unwrap());
    assert!(shake(&server, &ann, "localhost").unwrap_err().contains("is revoked"));
    assert_eq!(shake(&server, &bob, "localhost"), Ok(Some("bob".to_owned())));
}

/// The revocation list is reloaded, so a stolen certificate is refused without a restart.
#[test]
fn a_certificate_is_void_as_soon_as_the_list_says_so() {
    let authority = Authority::new();
    let ann = Tls::dialing(authority.options("ann", Wish::default())).unwrap();
    let server = demanding(&authority, |options| options.crl_file = Some(authority.revoke(&[])));
    assert_eq!(shake(&server, &ann, "localhost"), Ok(Some("ann".to_owned())));
    authority.revoke(&["ann"]);
    let accepts = ServerConnection::new(server.latest_at(Instant::now() + Duration::from_secs(5))).unwrap();
    let dials = ClientConnection::new(ann.latest(), "localhost".try_into().unwrap()).unwrap();
    assert!(greet(dials, accepts).unwrap_err().contains("is revoked"));
}

#[test]
fn only_those_on_the_lists_are_wanted() {
    let authority = Authority::new();
    let ann = Tls::dialing(authority.options("ann", Wish::default())).unwrap();
    for (name, is_welcome) in [("ann", true), ("bob", false)] {
        let server = demanding(&authority, |options| options.allowed_common_names = vec![name.to_owned()]);
        assert_eq!(shake(&server, &ann, "localhost").is_ok(), is_welcome, "{name}");
    }
    for (name, is_welcome) in [("localhost", true), ("db.example.com", false)] {
        let server = demanding(&authority, |options| options.allowed_hostnames = vec![name.to_owned()]);
        assert_eq!(shake(&server, &ann, "localhost").is_ok(), is_welcome, "{name}");
    }
}

#[test]
fn renewed_certificates_are_used_and_broken_ones_are_not() {
    let authority = Authority::new();
    let options = authority.options("server", Wish::default());
    let cert = options.cert_file.clone().unwrap();
    let server = Tls::accepting(options.clone()).unwrap();
    let first = server.latest();
    let start = Instant::now();
    let after = |seconds| server.latest_at(start + Duration::from_secs(seconds));
    assert!(Arc::ptr_eq(&first, &after(1)), "nothing changed");
    std::fs::write(&cert, "nothing").unwrap();
    assert!(Arc::ptr_eq(&first, &after(2)), "the old ones stay");
    authority.options("server", Wish::default());
    assert!(!Arc::ptr_eq(&first, &after(3)));
    std::fs::write(&cert, "nothing").unwrap();
    let broken = Tls::accepting(options).unwrap_err();
    assert!(matches!(&broken, TlsError::Missing { path, .. } if *path == cert), "{broken}");
}

#[test]
fn a_valid_certificate_is_not_replaced_by_one_outside_its_dates() {
    for (from, until, reason) in [(2000, 2001, "has expired"), (3000, 3001, "is not valid before")] {
        let authority = Authority::new();
        let options = authority.options("server", Wish::default());
        let server = Tls::accepting(options.clone()).unwrap();
        let first = server.latest();
        let after = |seconds| server.latest_at(Instant::now() + Duration::from_secs(seconds));

        let key = tls::generate_key().unwrap();
        let mut params = rcgen::CertificateParams::default();
        params.not_before = rcgen::date_time_ymd(from, 1, 1);
        params.not_after = rcgen::date_time_ymd(until, 1, 1);
        std::fs::write(options.cert_file.unwrap(), params.self_signed(&key).unwrap().pem()).unwrap();
        std::fs::write(options.key_file.unwrap(), key.serialize_pem()).unwrap();
        assert!(Arc::ptr_eq(&first, &after(1)));
        assert!(server.reload_failure().unwrap().contains(reason));

        authority.options("server", Wish::default());
        assert!(!Arc::ptr_eq(&first, &after(2)));
        assert_eq!(server.reload_failure(), None);
    }
}

#[test]
fn a_server_can_make_its_own() {
    let directory = tempfile::tempdir().unwrap();
    let make = || tls::make_self_signed(directory.path(), &["localhost".into()], Duration::from_secs(3600));
    let options = make().unwrap();
    let server = Tls::accepting(options.clone()).unwrap();
    let careless = Tls::dialing(Options { skips_verification: true, ..Options::default() }).unwrap();
    assert_eq!(shake(&server, &careless, "anything"), Ok(None));
    let careful = Options { trusted_ca_file: options.cert_file.clone(), ..Options::default() };
    assert_eq!(shake(&server, &Tls::dialing(careful).unwrap(), "localhost"), Ok(None));
    let before = std::fs::read(options.cert_file.unwrap()).unwrap();
    assert_eq!(std::fs::read(make().unwrap().cert_file.unwrap()).unwrap(), before, "made once");
}

/// A resumed session would not be verified again.
#[test]
fn no_session_is_resumed_where_certificates_are_verified() {
    let authority = Authority::new();
    let mut resuming = (*Tls::dialing(authority.options("ann", Wish::default())).unwrap().latest()).clone();
    resuming.resumption = rustls::client::Resumption::default();
    let resuming = Arc::new(resuming);
    for version in [Version::Tls12, Version::Tls13] {
        let second_handshake = |requires_certificate| {
            let server = demanding(&authority, |options| {
                (options.requires_certificate, options.max_version) = (requires_certificate, Some(version));
            });
            [(); 2].map(|()| {
                let mut dials =
                    ClientConnection::new(resuming.clone(), "localhost".try_into().unwrap()).unwrap();
                exchange(&mut dials, &mut ServerConnection::new(server.latest()).unwrap()).unwrap();
                dials.handshake_kind().unwrap()
            })[1]
        };
        assert_eq!(second_handshake(false), HandshakeKind::Resumed, "{version}");
        assert_eq!(second_handshake(true), HandshakeKind::Full, "{version}");
    }
}

#[test]
fn a_failure_of_tls_is_found_inside_other_errors() {
    let alert = rustls::Error::AlertReceived(rustls::AlertDescription::CertificateExpired);
    let wrapped = TlsError::Read { path: PathBuf::new(), source: std::io::Error::other(alert) };
    assert_eq!(tls::explain(&wrapped).unwrap(), "the other side refused our certificate: it has expired");
    assert_eq!(tls::explain(&std::io::Error::other("connection refused")), None);
}
