//! Users at the door: who gets in, as clients see it (`etcd-api.md` §4.8).

use std::collections::BTreeSet;
use std::str::FromStr;
use std::time::Duration;

use crate::common::{As, TestServer, everything, http_get, put, refusal, within};
use etcd_port::{Jwt, ServerConfig};
use etcd_proto::Streaming;
use etcd_proto::authpb;
use etcd_proto::etcdserverpb::watch_request::RequestUnion;
use etcd_proto::etcdserverpb::*;
use http::uri::PathAndQuery;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request};

impl TestServer {
    /// With users `root`, `ann` who may read and write what begins with `a`, and `eve` who may nothing.
    pub async fn guarded() -> TestServer {
        TestServer::guarded_with(ServerConfig::default()).await
    }

    pub async fn guarded_with(config: ServerConfig) -> TestServer {
        let server = TestServer::with(ServerConfig { bcrypt_cost: 4, ..config }).await;
        let mut auth = AuthClient::new(server.channel.clone());
        for name in ["root", "ann", "eve"] {
            let user =
                AuthUserAddRequest { name: name.into(), password: format!("{name}'s"), ..Default::default() };
            auth.user_add(user).await.unwrap();
        }
        auth.role_add(AuthRoleAddRequest { name: "a".into() }).await.unwrap();
        let perm = authpb::Permission {
            perm_type: authpb::permission::Type::Readwrite.into(),
            key: "a".into(),
            range_end: "b".into(),
        };
        let grant = AuthRoleGrantPermissionRequest { name: "a".into(), perm: Some(perm) };
        auth.role_grant_permission(grant).await.unwrap();
        for (user, role) in [("root", "root"), ("ann", "a")] {
            let grant = AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
            auth.user_grant_role(grant).await.unwrap();
        }
        auth.auth_enable(AuthEnableRequest {}).await.unwrap();
        server
    }
}

/// Every RPC that the server counts, as `/service/method`, and how many messages go which way.
async fn every_rpc(server: &TestServer) -> BTreeSet<(String, String)> {
    let page = http_get(server.address, "/metrics").await;
    let label = |line: &str, name: &str| {
        let (_, rest) = line.split_once(&format!("{name}=\"")).unwrap();
        rest.split_once('"').unwrap().0.to_owned()
    };
    let lines = page.lines().filter(|line| line.starts_with("grpc_server_started_total{"));
    lines
        .map(|line| {
            let path = format!("/{}/{}", label(line, "grpc_service"), label(line, "grpc_method"));
            (path, label(line, "grpc_type"))
        })
        .collect()
}

/// Calls an RPC with an empty message, whatever it is, and returns the refusal, if there is one.
async fn call(channel: &Channel, path: &str, kind: &str, token: Option<&str>) -> Option<(Code, String)> {
    let mut client = tonic::client::Grpc::new(channel.clone());
    client.ready().await.unwrap();
    let mut request = Request::new(WatchProgressRequest {});
    request.set_timeout(Duration::from_millis(400));
    if let Some(token) = token {
        request.metadata_mut().insert("token", MetadataValue::try_from(token).unwrap());
    }
    let path = PathAndQuery::from_str(path).unwrap();
    let codec = tonic_prost::ProstCodec::<WatchProgressRequest, WatchProgressRequest>::default();
    let status = if kind == "unary" {
        client.unary(request, path, codec).await.err()
    } else {
        client.server_streaming(request, path, codec).await.err()
    };
    status.map(|status| (status.code(), status.message().to_owned()))
}

/// No RPC is left open by forgetting it, as in CVE-2026-33413 (`AccessChecked`). The list of RPCs is the server's own.
#[sim_test::test(multi_thread)]
async fn every_rpc_is_walked_by_everybody() {
    let server = TestServer::guarded().await;
    let [root, eve] = [("root", "root's"), ("eve", "eve's")];
    let root = server.token(root.0, root.1).await.unwrap();
    let eve = server.token(eve.0, eve.1).await.unwrap();
    let open = [
        "/etcdserverpb.Auth/Authenticate",
        "/etcdserverpb.Auth/AuthStatus",
        "/etcdserverpb.Watch/Watch",
        "/grpc.health.v1.Health/Check",
        "/grpc.health.v1.Health/Watch",
        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
    ];
    // What a user without any role may call; it still has to say whose keys, users and roles it wants.
    let for_users = [
        "etcdserverpb.KV/Range",
        "etcdserverpb.KV/Put",
        "etcdserverpb.KV/DeleteRange",
        "etcdserverpb.KV/Txn",
        "etcdserverpb.Lease/",
        "etcdserverpb.Cluster/MemberList",
        "etcdserverpb.Maintenance/Status",
        "etcdserverpb.Maintenance/Alarm",
        "etcdserverpb.Auth/UserGet",
        "etcdserverpb.Auth/RoleGet",
        "althingpb.Grants/List",
        "v3lockpb.Lock/",
        "v3electionpb.Election/",
    ];
    let empty = Some((Code::InvalidArgument, "etcdserver: user name is empty".to_owned()));
    let invalid = Some((Code::Unauthenticated, "etcdserver: invalid auth token".to_owned()));
    let denied = Some((Code::PermissionDenied, "etcdserver: permission denied".to_owned()));
    let rpcs = every_rpc(&server).await;
    assert!(rpcs.len() >= 52, "{rpcs:?}");
    let mut cells = 0;
    for (path, kind) in &rpcs {
        let is_open = open.contains(&path.as_str());
        let is_for_users = for_users.iter().any(|prefix| path[1..].starts_with(prefix));
        let [nobody, forged, user, admin] =
            [None, Some("forged.token"), Some(eve.as_str()), Some(root.as_str())].map(|token| {
                // Turning the checks off is for last.
                (path != "/etcdserverpb.Auth/AuthDisable" || token != Some(root.as_str()))
                    .then(|| call(&server.channel, path, kind, token))
            });
        let (nobody, forged, user) = (nobody.unwrap().await, forged.unwrap().await, user.unwrap().await);
        let admin = match admin {
            Some(admin) => admin.await,
            None => None,
        };
        assert_eq!(nobody == empty, !is_open, "{path} by nobody: {nobody:?}");
        assert_eq!(forged == invalid, !is_open, "{path} with a forged token: {forged:?}");
        assert!(is_open || is_for_users || user == denied, "{path} by a user: {user:?}");
        assert!(![&empty, &invalid].contains(&&user) || is_open, "{path} by a user: {user:?}");
        // Whom to add? That is another question than who asks.
        let is_let_in = ![&empty, &invalid, &denied].contains(&&admin) || path.ends_with("Auth/UserAdd");
        assert!(is_let_in || is_open, "{path} by root: {admin:?}");
        cells += 4;
    }
    let disable = call(&server.channel, "/etcdserverpb.Auth/AuthDisable", "unary", Some(&root)).await;
    assert_eq!(disable, None);
    assert!(server.kv.clone().range(everything()).await.is_ok(), "everybody is let in again");
    println!("{cells} cells of RPC and caller");
}

#[sim_test::test(multi_thread)]
async fn users_reach_their_own_keys() {
    let server = TestServer::guarded().await;
    let mut ann = KvClient::new(server.by("ann").await);
    let mut eve = KvClient::new(server.by("eve").await);
    let denied = (Code::PermissionDenied, "etcdserver: permission denied".to_owned());
    ann.put(put("a1", "v")).await.unwrap();
    assert_eq!(refusal(ann.put(put("b1", "v")).await), denied);
    assert_eq!(refusal(eve.put(put("a1", "v")).await), denied);
    assert_eq!(refusal(ann.range(everything()).await), denied);
    let own = RangeRequest { key: "a".into(), range_end: "b".into(), ..Default::default() };
    assert_eq!(ann.range(own.clone()).await.unwrap().into_inner().count, 1);
    let serializable = RangeRequest { serializable: true, ..own };
    assert_eq!(refusal(eve.range(serializable).await), denied);
    let compact = CompactionRequest { revision: 1, physical: false };
    assert_eq!(refusal(ann.compact(compact).await), denied);
}

/// The stream is open to all; each watcher is let in or refused by itself, in etcd's words.
#[sim_test::test(multi_thread)]
async fn a_watcher_is_refused_what_its_user_may_not_read() {
    let server = TestServer::guarded().await;
    let watch = |key: &str| {
        let create = WatchCreateRequest { key: key.to_owned().into(), ..Default::default() };
        WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
    };
    let answers = |client: As| async move {
        let requests = tokio_stream::iter([watch("a1"), watch("b1")]);
        let mut stream = WatchClient::new(client).watch(requests).await.unwrap().into_inner();
        let mut reasons = Vec::new();
        for _ in 0..2 {
            let answer = within(stream.message()).await.unwrap().unwrap();
            assert!(answer.created);
            assert_eq!(answer.canceled, answer.watch_id == -1);
            reasons.push(answer.cancel_reason);
        }
        reasons
    };
    let denied = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    assert_eq!(answers(server.by("ann").await).await, ["", denied]);
    assert_eq!(answers(server.by("root").await).await, ["", ""]);
    assert_eq!(answers(server.by("eve").await).await, [denied, denied]);
    let forged = server.showing(Some("forged.token"));
    // etcd's clients look for these words before they show their password again.
    let invalid = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";
    assert_eq!(answers(forged).await, [invalid, invalid]);
}

/// A stream with one watcher, which is there.
async fn watching(client: As, key: &str) -> Streaming<WatchResponse> {
    let create = WatchCreateRequest { key: key.to_owned().into(), ..Default::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let answers = WatchClient::new(client).watch(tokio_stream::once(create)).await;
    let mut answers = answers.unwrap().into_inner();
    let created = within(answers.message()).await.unwrap().unwrap();
    assert!(created.created && !created.canceled);
    answers
}

/// A client that keeps its permission for a key is still sent every event of it, once.
#[sim_test::test(multi_thread)]
async fn what_is_written_after_a_right_was_taken_away_is_not_shown() {
    let server = TestServer::guarded().await;
    let mut anns = watching(server.by("ann").await, "a1").await;
    let mut roots = watching(server.by("root").await, "a1").await;
    let mut kv = KvClient::new(server.by("root").await);
    kv.put(put("a1", "before")).await.unwrap();
    let before = within(anns.message()).await.unwrap().unwrap();
    assert_eq!(before.events[0].kv.as_ref().unwrap().value, "before");
    let revoke = AuthUserRevokeRoleRequest { name: "ann".into(), role: "a".into() };
    AuthClient::new(server.by("root").await).user_revoke_role(revoke).await.unwrap();
    kv.put(put("a1", "after")).await.unwrap();
    for value in ["before", "after"] {
        let answer = within(roots.message()).await.unwrap().unwrap();
        assert_eq!(answer.events.len(), 1);
        assert_eq!(answer.events[0].kv.as_ref().unwrap().value, value);
    }
    let end = within(anns.message()).await.unwrap().unwrap();
    assert!(end.canceled && end.events.is_empty(), "{end:?}");
    assert_eq!(end.cancel_reason, "rpc error: code = PermissionDenied desc = etcdserver: permission denied");
}

/// etcd's clients open a stream again after `Unavailable`, with a new token if they can have one, and go on where they were.
#[sim_test::test(multi_thread)]
async fn whoever_watched_as_nobody_has_to_say_who_they_are_once_it_matters() {
    let server = TestServer::guarded().await;
    let mut auth = AuthClient::new(server.by("root").await);
    auth.auth_disable(AuthDisableRequest {}).await.unwrap();
    let mut anybodys = watching(server.showing(None), "a1").await;
    auth.auth_enable(AuthEnableRequest {}).await.unwrap();
    let empty = (Code::Unavailable, "etcdserver: user name is empty".to_owned());
    assert_eq!(refusal(within(anybodys.message()).await), empty);
}

#[sim_test::test(multi_thread)]
async fn a_stream_from_before_users_were_told_apart_is_refused_new_watchers() {
    let server = TestServer::guarded().await;
    let mut auth = AuthClient::new(server.by("root").await);
    auth.auth_disable(AuthDisableRequest {}).await.unwrap();
    let (requests, coming) = mpsc::channel(1);
    let answers = WatchClient::new(server.showing(None)).watch(ReceiverStream::new(coming)).await;
    auth.auth_enable(AuthEnableRequest {}).await.unwrap();
    let create = WatchCreateRequest { key: "a1".into(), ..Default::default() };
    requests.send(WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }).await.unwrap();
    let answer = within(answers.unwrap().into_inner().message()).await.unwrap().unwrap();
    assert_eq!((answer.watch_id, answer.canceled), (-1, true));
    assert!(answer.cancel_reason.ends_with("etcdserver: user name is empty"), "{}", answer.cancel_reason);
}

#[sim_test::test(multi_thread)]
async fn a_token_ends_with_the_password_that_it_was_given_for() {
    let server = TestServer::guarded().await;
    let ann = server.by("ann").await;
    let mut kv = KvClient::new(ann);
    let mut root = AuthClient::new(server.by("root").await);
    root.role_add(AuthRoleAddRequest { name: "other".into() }).await.unwrap();
    kv.put(put("a1", "what happens to others is no reason")).await.unwrap();
    let new =
        AuthUserChangePasswordRequest { name: "ann".into(), password: "new".into(), ..Default::default() };
    root.user_change_password(new).await.unwrap();
    let invalid = (Code::Unauthenticated, "etcdserver: invalid auth token".to_owned());
    assert_eq!(refusal(kv.put(put("a1", "")).await), invalid);
    let wrong =
        (Code::InvalidArgument, "etcdserver: authentication failed, invalid user ID or password".to_owned());
    assert_eq!(refusal(server.token("ann", "ann's").await), wrong);
    assert_eq!(refusal(server.token("nobody", "").await), wrong);
    assert!(server.token("ann", "new").await.is_ok());
}

/// `--auth-token jwt`: whoever has the key makes tokens, and what they say counts as if a password had been shown.
#[sim_test::test(multi_thread)]
async fn json_web_tokens_are_given_out_and_known() {
    let jwt = Jwt::new("HS256", Some(b"secret"), None, Duration::from_secs(60)).unwrap();
    let server = TestServer::guarded_with(ServerConfig { jwt: Some(jwt), ..ServerConfig::default() }).await;
    let token = server.token("ann", "ann's").await.unwrap();
    assert_eq!(token.split('.').count(), 3);
    let mut ann = KvClient::new(server.showing(Some(&token)));
    ann.put(put("a1", "v")).await.unwrap();
    let denied = (Code::PermissionDenied, "etcdserver: permission denied".to_owned());
    assert_eq!(refusal(ann.put(put("b1", "v")).await), denied);
    let unsigned = format!("{}.", token.rsplit_once('.').unwrap().0);
    let invalid = (Code::Unauthenticated, "etcdserver: invalid auth token".to_owned());
    assert_eq!(refusal(KvClient::new(server.showing(Some(&unsigned))).put(put("a1", "")).await), invalid);
}
