//! Certificates by SNI, from files and from the store.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use gateway_proxy::Link;
use http::Method;
use serde_json::json;
use service_kit::testing::call;
use tls::rustls::pki_types::CertificateDer;
use tls::rustls::pki_types::pem::PemObject;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::harness::{Fixture, start_gateway, until};

#[sim_test::test]
async fn files_are_chosen_by_name_and_a_broken_one_leaves_the_old_in_force() {
    let dir = tempfile::tempdir().unwrap();
    let [exact, wild] = ["a.web.test", "*.web.test"].map(|name| make(&dir.path().join(name), name));
    let fixture = Fixture::start_with(|config| {
        config.listeners[0].is_secure = true;
        config.sites.cert_dir = Some(dir.path().into());
    })
    .await;
    assert_eq!(shown(fixture.address, "b.web.test").await, Some(wild));
    assert_eq!(shown(fixture.address, "new.test").await, None);

    fs::write(dir.path().join("a.web.test/cert.pem"), "cut off").unwrap();
    let added = make(&dir.path().join("new"), "new.test");
    until(|| fixture.metric("certificate_expiry_timestamp_seconds{host=\"new.test\"}") > 0).await;
    assert_eq!(shown(fixture.address, "new.test").await, Some(added));
    assert_eq!(shown(fixture.address, "a.web.test").await, Some(exact));
}

#[sim_test::test]
async fn a_stored_challenge_is_answered_and_a_stored_certificate_is_in_the_snapshot() {
    let fixture = Fixture::start().await;
    let certificate = make(fixture.dir.path(), "web.test");
    let [chain, key] =
        ["cert.pem", "key.pem"].map(|name| fs::read_to_string(fixture.dir.path().join(name)).unwrap());
    let row = json!({ "chain": chain, "key": key, "challenge": "token.proof" }).to_string();
    for (value, expected) in [(&row[..], true), (&row, true), ("{}", false)] {
        let request = json!({ "key": "hosts/web.test", "value": value });
        assert_eq!(call(fixture.api(), Method::POST, "/althing/v1/gateway/acme", &request).await.1, expected);
    }
    fixture.route(json!({ "host": "web.test", "acme": true, "https_only": true })).await;
    assert_eq!(fixture.get("/.well-known/acme-challenge/token").await.body(), "token.proof");
    assert_eq!(fixture.get("/.well-known/acme-challenge/other").await.status(), 308);

    fixture.gateway.stop(Duration::ZERO).await;
    let link = Link::remote(std::sync::Arc::new(crate::harness::Down));
    let (_gateway, address) =
        start_gateway(&fixture.cluster, &fixture.dir, link, |config| config.listeners[0].is_secure = true);
    assert_eq!(shown(address, "web.test").await, Some(certificate));
}

#[sim_test::test]
async fn a_missing_certificate_is_a_failure_only_for_a_host_with_a_route() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::start_with(|config| {
        config.listeners[0].is_secure = true;
        config.sites.cert_dir = Some(dir.path().into());
    })
    .await;
    fixture.route(json!({ "host": "web.test" })).await;
    for (name, failures) in [("unknown.test", 0), ("127.0.0.1", 0), ("web.test", 1)] {
        assert_eq!(shown(fixture.address, name).await, None);
        tokio::time::sleep(Duration::from_millis(10)).await;
        assert_eq!(fixture.alarming_failures(), failures, "{name}");
    }
}

fn make(directory: &Path, name: &str) -> CertificateDer<'static> {
    let made = tls::make_self_signed(directory, &[name.to_owned()], Duration::from_secs(3600)).unwrap();
    CertificateDer::from_pem_file(made.cert_file.unwrap()).unwrap()
}

async fn shown(address: SocketAddr, name: &'static str) -> Option<CertificateDer<'static>> {
    let options = tls::Options { skips_verification: true, ..tls::Options::default() };
    let connector = TlsConnector::from(tls::Tls::dialing(options).unwrap().latest());
    let stream =
        connector.connect(name.try_into().unwrap(), TcpStream::connect(address).await.unwrap()).await.ok()?;
    Some(stream.get_ref().1.peer_certificates()?[0].clone())
}
