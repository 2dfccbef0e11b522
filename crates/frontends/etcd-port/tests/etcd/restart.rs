//! What clients get from a member that has started and not caught up.

use std::path::Path;
use std::time::Duration;

use etcd_port::ServerConfig;
use etcd_proto::etcdserverpb as pb;
use etcd_store::{Node, Storage};
use pb::AuthClient;
use pb::ClusterClient;
use pb::MaintenanceClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::Code;

use crate::common::{TestServer, http_get, pair, refusal, within};

fn impatient() -> ServerConfig {
    ServerConfig { election_timeout: Duration::from_millis(100), ..ServerConfig::default() }
}

#[sim_test::test]
async fn a_state_from_before_authentication_was_enabled_is_never_served() {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("restart-{}", std::process::id()));
    let [first, second] = pair().map(|mut config| {
        config.storage = Storage::Directory(directory.join(&config.name));
        config
    });
    let other = Node::start(&second).unwrap();
    let mut server = TestServer::of(first.clone(), impatient(), true).await;
    server.put("secret", "v").await;
    server.server.take().unwrap().stop(Duration::ZERO).await;
    server.node.stop().await; // the key is in the state on disk now

    let mut server = TestServer::of(first.clone(), impatient(), true).await;
    let mut auth = AuthClient::new(server.channel.clone());
    let root = || "root".to_owned();
    auth.user_add(pb::AuthUserAddRequest { name: root(), password: root(), ..Default::default() })
        .await
        .unwrap();
    auth.role_add(pb::AuthRoleAddRequest { name: root() }).await.unwrap();
    auth.user_grant_role(pb::AuthUserGrantRoleRequest { user: root(), role: root() }).await.unwrap();
    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    server.server.take().unwrap().stop(Duration::from_secs(5)).await;
    drop((server, other)); // as a crash

    let server = TestServer::of(first, impatient(), false).await;
    assert!(!server.node.handle().reader().auth_status().enabled, "the state on disk is the old one");
    let read = pb::RangeRequest { key: "secret".into(), serializable: true, ..Default::default() };
    let mut kv = server.kv.clone();
    let read = tokio::spawn(async move { kv.range(read).await });
    MaintenanceClient::new(server.channel.clone()).status(pb::StatusRequest {}).await.unwrap_err();
    let other = Node::start(&second).unwrap();
    let (code, text) = refusal(within(read).await.unwrap());
    assert!(code == Code::Unavailable || text == "etcdserver: user name is empty", "{text}");
    assert!(within(server.node.handle().wait_ready()).await);
    assert!(server.node.handle().reader().auth_status().enabled);
    drop((server, other));
    std::fs::remove_dir_all(directory).ok();
}

#[sim_test::test]
async fn operators_are_told_what_the_member_waits_for() {
    let [first, _absent] = pair();
    let server = TestServer::of(first, impatient(), false).await;
    let text =
        "etcdserver: member is catching up: the cluster is new, and waits for all of its initial members";
    let expected = (Code::Unavailable, text.to_owned());
    let status = MaintenanceClient::new(server.channel.clone()).status(pb::StatusRequest {}).await;
    assert_eq!(refusal(status), expected);
    let list = pb::MemberListRequest { linearizable: false };
    assert_eq!(refusal(ClusterClient::new(server.channel.clone()).member_list(list).await), expected);
    for (path, code) in [
        ("/health", 503),
        ("/readyz?exclude=linearizable_read", 503),
        ("/debug/vars", 503),
        ("/livez", 200),
        ("/health?serializable=true", 200),
    ] {
        let answer = http_get(server.address, path).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {code} ")), "{path}: {answer}");
    }
    assert_eq!(server.metric("althing_catching_up").await, 1);
}

#[sim_test::test]
async fn the_http2_handshake_is_answered_only_once_the_member_serves() {
    let [first, second] = pair();
    let server = TestServer::of(first, impatient(), false).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    let mut header = [0; 9];
    assert!(tokio::time::timeout(Duration::from_millis(100), stream.read(&mut header)).await.is_err());
    let _other = Node::start(&second).unwrap();
    within(stream.read_exact(&mut header)).await.unwrap();
    assert_eq!(header[3], 4, "a SETTINGS frame");
    assert_eq!(server.metric("althing_catching_up").await, 0);
}
