//! The client port with certificates.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::common::{PATIENCE, TestServer, put, refusal};
use etcd_proto::authpb;
use etcd_proto::etcdserverpb::*;
use tls::testing::{Authority, Wish};
use tls::{Options, Tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::Code;
use tonic::transport::Channel;

async fn dial(server: &TestServer, options: Options) -> Result<Channel, tonic::transport::Error> {
    let options = Options { protocols: vec!["h2".into()], ..options };
    let tls = Arc::new(Tls::dialing(options).unwrap());
    client::dial::connect(&format!("localhost:{}", server.address.port()), Some(&tls), PATIENCE).await
}

/// A server that demands certificates of `authority`.
async fn demanding(authority: &Authority) -> TestServer {
    let options = authority.options("server", Wish::default());
    TestServer::encrypted(Options { requires_certificate: true, ..options }).await
}

#[sim_test::test(multi_thread)]
async fn a_certificates_common_name_is_its_user() {
    let authority = Authority::new();
    let server = demanding(&authority).await;
    let channel = |name: &'static str| dial(&server, authority.options(name, Wish::default()));
    let mut auth = AuthClient::new(channel("root").await.unwrap());
    for name in ["root", "ann"] {
        let options = Some(authpb::UserAddOptions { no_password: true });
        auth.user_add(AuthUserAddRequest { name: name.into(), options, ..Default::default() }).await.unwrap();
    }
    auth.user_grant_role(AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() })
        .await
        .unwrap();
    auth.auth_enable(AuthEnableRequest {}).await.unwrap();
    KvClient::new(channel("root").await.unwrap()).put(put("k", "v")).await.unwrap();
    for stranger in ["ann", "eve"] {
        let denied = refusal(KvClient::new(channel(stranger).await.unwrap()).put(put("k", "v")).await);
        assert_eq!(denied, (Code::PermissionDenied, "etcdserver: permission denied".to_owned()));
    }
}

#[sim_test::test(multi_thread)]
async fn whoever_shows_no_good_certificate_is_not_served() {
    let authority = Authority::new();
    let server = demanding(&authority).await;
    let unknown = Options { trusted_ca_file: Some(authority.certificate_file()), ..Options::default() };
    let expired = authority.options("ann", Wish { expired: true });
    for options in [unknown, expired] {
        // With TLS 1.3 the client learns of it when it first reads.
        let refused = match dial(&server, options).await {
            Err(_) => true,
            Ok(channel) => KvClient::new(channel).put(put("k", "v")).await.is_err(),
        };
        assert!(refused);
    }
    let plain = client::dial::connect(&server.address.to_string(), None, PATIENCE).await;
    assert!(plain.is_err() || KvClient::new(plain.unwrap()).put(put("k", "v")).await.is_err());
}

/// GHSA-3wh4-j44w-pg92: one port that asks for less is one too many.
#[sim_test::test(multi_thread)]
async fn the_port_for_metrics_demands_the_same_certificates() {
    let authority = Authority::new();
    let options = Options { requires_certificate: true, ..authority.options("server", Wish::default()) };
    let server = TestServer::encrypted_for_metrics(options).await;
    let get = async |options: Options| {
        let tls = Tls::dialing(options).unwrap().latest();
        let socket = TcpStream::connect(server.address).await.unwrap();
        let mut stream =
            TlsConnector::from(tls).connect("localhost".try_into().unwrap(), socket).await.ok()?;
        stream.write_all(b"GET /health HTTP/1.0\r\n\r\n").await.ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.ok()?;
        Some(answer)
    };
    let ann = authority.options("ann", Wish::default());
    assert!(get(ann).await.unwrap().starts_with("HTTP/1.0 200 "));
    let nobody = Options { trusted_ca_file: Some(authority.certificate_file()), ..Options::default() };
    assert_eq!(get(nobody).await, None);
    assert_eq!(get(authority.options("bob", Wish { expired: true })).await, None);
}

/// Certificates are renewed while clients come and go: none of them notices, and new ones see the new one.
#[sim_test::test(multi_thread)]
async fn certificates_are_renewed_under_load() {
    let authority = Authority::new();
    let server = demanding(&authority).await;
    let client = authority.options("ann", Wish::default());
    let mut stays = KvClient::new(dial(&server, client.clone()).await.unwrap());
    let (start, mut connections) = (Instant::now(), 0);
    let mut renewed = false;
    while start.elapsed() < Duration::from_secs(3) {
        if !renewed && start.elapsed() > Duration::from_secs(1) {
            authority.options("server", Wish::default());
            renewed = true;
        }
        let mut comes = KvClient::new(dial(&server, client.clone()).await.unwrap());
        comes.put(put("k", "new")).await.unwrap();
        stays.put(put("k", "old")).await.unwrap();
        connections += 1;
        // Handshakes take no simulated time.
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(renewed && connections > 10, "{connections}");
}
