use std::time::Duration;

use super::fixture::*;
use crate::protocol::{Acl, ErrorCode, Read, Request, Write, permission};
use crate::{CloseReason, Identity, SaslDigest, Settings, Status};

#[test]
fn a_session_lasts_for_the_configured_timeout() {
    let mut cluster =
        Cluster::with(Settings { timeout_ms_min: 120_000, timeout_ms_max: 200_000, ..Settings::default() });
    let mut client = cluster.connect(0);
    cluster.succeed(&mut client, &[create("/leader", 1)]);
    cluster.pass(Duration::from_secs(120));
    assert_eq!(cluster.paths(), ["/leader"]);
    cluster.pass(Duration::from_secs(2));
    assert!(cluster.paths().is_empty());
}

#[test]
fn a_private_node_is_hidden_from_all_but_the_super_user() {
    let mut cluster = Cluster::with(Settings {
        super_digest: Some(Identity::digest("super:right").id),
        ..Settings::default()
    });
    let mut client = cluster.connect(0);
    let log_in =
        |secret: &'static str| Request::Auth { scheme: "digest".into(), secret: Some(secret.as_bytes()) };
    let hide = Write::SetAcl { path: "/a".into(), acl: vec![Acl::anyone(permission::CREATE)], version: -1 };
    cluster.succeed(
        &mut client,
        &[create("/a", 0), Request::Write(hide), create("/a/x", 1), create("/b", 1), log_in("super:wrong")],
    );
    let attempts = [Request::Read(Read::Exists { path: "/a".into(), watch: false }), set("/a", b"x")];

    assert_eq!(cluster.call(&mut client, &attempts), vec![Got::error(ErrorCode::NoAuth); 2]);
    cluster.succeed(&mut client, &[log_in("super:right"), get("/a/x", true), get("/b", true)]);
    cluster.succeed(&mut client, &attempts);

    let public = [(client.session.session, "/b".to_owned())];
    assert_eq!(cluster.replica(0).public_watches(9), public);
    assert_eq!(cluster.replica(0).export().unwrap().public_ephemerals().collect::<Vec<_>>(), public);
}

#[test]
fn nothing_is_served_before_a_required_login() {
    let sasl_users = [("ann".to_owned(), SaslDigest::of("ann", "secret"))].into();
    let mut cluster = Cluster::with(Settings { sasl_users, requires_sasl: true, ..Settings::default() });
    for request in
        [create("/a", 0), get("/", false), Request::Read(Read::GetAllChildrenNumber { path: "/".into() })]
    {
        let mut client = cluster.connect(0);
        cluster.succeed(&mut client, &[Request::Sasl { token: b"" }]);
        assert_eq!(cluster.call(&mut client, &[request]), [Got::error(ErrorCode::SaslRequired)]);
        assert_eq!(client.status, Status::Closed(CloseReason::SaslRequired));
    }
    assert!(cluster.paths().is_empty());
}
