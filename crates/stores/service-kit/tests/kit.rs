//! The kit against a real member.

use std::time::Duration;

use bytes::Bytes;
use etcd_machine::{Command, KvError, Need};
use http::{HeaderMap, Request, StatusCode};
use node::Outage;
use service_kit::testing::TestCluster;
use service_kit::{AllowList, CUT_OFF_MAX, Outbound, OutboundError, StoreError, json, ops};
use serving::http::full_body;
use serving::routes::{Access, Route, handler};

#[sim_test::test]
async fn a_watch_delivers_history_and_then_new_changes_once_each() {
    let cluster = TestCluster::start().await;
    let store = cluster.host.system().unwrap();
    let first = store.write(vec![ops::put("a/1", "x"), ops::put("b", "x")]).await.unwrap();
    let mut watch = store.watch("a/", first);
    store.write(vec![ops::put("b", "y")]).await.unwrap();
    let last = store.write(vec![ops::delete("a/1")]).await.unwrap();
    for expected in [first, last] {
        let changes = watch.next().await.unwrap();
        assert_eq!((changes.len(), changes[0].revision, changes[0].events.len()), (1, expected, 1));
    }

    store.propose(Command::Compact { revision: last }).await.unwrap();
    assert_eq!(store.watch("a/", first).next().await, Err(StoreError::Refused(KvError::Compacted)));
}

#[sim_test::test]
async fn a_withdrawn_write_fails_without_an_effect() {
    let cluster = TestCluster::start().await;
    let store = cluster.host.keyspace(service_kit::DEFAULT).unwrap();
    let (withdrawable, guard) = store.withdrawable();
    withdrawable.write(vec![ops::put("before", "x")]).await.unwrap();
    drop(guard);
    assert!(withdrawable.write(vec![ops::put("after", "x")]).await.is_err());
    store.write(vec![ops::put("other", "x")]).await.unwrap();
    let keys = Vec::from_iter(store.list("").await.unwrap().1.into_iter().map(|row| row.key));
    assert_eq!(keys, ["before", "other"]);
}

#[sim_test::test]
async fn a_watch_ends_at_a_revision_that_is_too_large_to_hold() {
    let cluster = TestCluster::start().await;
    let store = cluster.host.keyspace(service_kit::DEFAULT).unwrap();
    for number in 0..17 {
        store.write(vec![ops::put(format!("a/{number}"), vec![0; 1 << 20])]).await.unwrap();
    }
    let before = store.write(vec![ops::put("a/small", "x")]).await.unwrap();
    store.write(vec![ops::delete_prefix("a/")]).await.unwrap();
    let mut watch = store.watch("a/", before);
    assert_eq!(watch.next().await.unwrap().len(), 1);
    assert_eq!(watch.next().await, Err(StoreError::Refused(KvError::ResponseTooLarge)));
    assert_eq!(store.watch("a/small", before + 1).next().await.unwrap().len(), 1);
}

/// Each watch is opened just as a write is applied, between the publication of its events and of its revision if possible.
#[sim_test::test]
async fn a_watch_that_begins_during_a_write_skips_no_revision() {
    let cluster = TestCluster::start().await;
    let store = cluster.host.system().unwrap();
    let first = store.write(vec![ops::put("k", "x")]).await.unwrap();
    let mut signal = store.watch("k", first + 1);
    for revision in first + 1..first + 300 {
        let begin_late = async {
            signal.next().await.unwrap();
            store.watch("k", revision)
        };
        let (written, mut watch) = tokio::join!(store.write(vec![ops::put("k", "x")]), begin_late);
        assert_eq!(written, Ok(revision));
        let changes = tokio::time::timeout(Duration::from_secs(30), watch.next()).await;
        assert_eq!(changes.expect("the revision was skipped").unwrap()[0].revision, revision);
    }
}

#[sim_test::test]
async fn with_authentication_on_a_caller_needs_a_login_and_the_right() {
    let cluster = TestCluster::start().await;
    let identify = async |authorization: Option<&str>| {
        let headers = authorization.map(|value| (http::header::AUTHORIZATION, value.parse().unwrap()));
        cluster.host.users().identify(&HeaderMap::from_iter(headers), None).await
    };
    assert_eq!(identify(None).await.unwrap().require(&[Need::Root]), Ok(()));

    cluster.enable_authentication("ann", "a/").await;
    for shown in [None, Some("Bearer forged"), Some("Basic YW5uOndyb25n")] {
        assert_eq!(identify(shown).await.unwrap_err().status, StatusCode::UNAUTHORIZED, "{shown:?}");
    }
    let ann = identify(Some("Basic YW5uOmFubg==")).await.unwrap();
    assert_eq!(ann.require(&[Need::Write(b"a/1", b"")]), Ok(()));
    assert_eq!(ann.require(&[Need::Write(b"b", b"")]).unwrap_err().status, StatusCode::FORBIDDEN);
    assert_eq!([b"a/1", b"b/1"].map(|key| ann.allows(&[Need::Write(key, b"")])), [Ok(true), Ok(false)]);
}

#[sim_test::test]
async fn a_member_out_of_service_refuses_logins_only_after_its_limit_and_only_until_it_is_back() {
    let (cluster, default) = with_users().await;
    let answer = || handler(&(), async |(), _, _| Ok(json::ok(&true)));
    let paths = ["/althing/v1/eventual/carts", "/althing/v1/doctor"];
    let routes = cluster.table(paths.map(|path| Route::any(path, Access::LocalUser, answer())).into());
    let status = async |login: &str, method: &str, path: &str| {
        let request = Request::builder().method(method).uri(path).header("authorization", login);
        routes.answer(request.body(full_body("")).unwrap()).await.status().as_u16()
    };
    let set_outage = |outage| default.set_health(node::Health { outage, ..node::Health::default() });
    let ([data, doctor], second) = (paths, Duration::from_secs(1));

    // Neither an idle time nor outages that add up count.
    for outage in [None, None, Some(Outage::Stalled), None, Some(Outage::Stalled)] {
        set_outage(outage);
        tokio::time::sleep(CUT_OFF_MAX - 2 * second).await;
        assert_eq!(status(ANN, "PUT", data).await, 200);
    }
    tokio::time::sleep(4 * second).await;
    for (login, method, path, expected) in [
        (ANN, "GET", data, 503),
        (ANN, "GET", doctor, 200),
        (ROOT, "GET", data, 200),
        (ROOT, "PUT", data, 503),
    ] {
        assert_eq!(status(login, method, path).await, expected, "{login} {method} {path}");
    }
    set_outage(None);
    assert_eq!(status(ANN, "PUT", data).await, 200);
}

#[sim_test::test]
async fn a_logout_ends_one_token_also_for_a_member_that_has_only_its_record() {
    let (mut cluster, _) = with_users().await;
    let mut tokens = Vec::new();
    for _ in 0..2 {
        let token = cluster.host.users().issue_token([127, 0, 0, 1].into(), "ann", "ann".to_owned());
        tokens.push(token.await.unwrap());
    }
    let are_valid = |cluster: &TestCluster| {
        let accounts = cluster.host.users().accounts();
        Vec::from_iter(tokens.iter().map(|token| accounts.check_token(token).unwrap().is_some()))
    };
    let headers = |login: &str| HeaderMap::from_iter([(http::header::AUTHORIZATION, login.parse().unwrap())]);
    assert_eq!(are_valid(&cluster), [true, true]);
    assert_eq!(cluster.host.log_out(&headers(ANN)).await.unwrap_err().status, StatusCode::BAD_REQUEST);
    cluster.host.log_out(&headers(&format!("Bearer {}", tokens[0]))).await.unwrap();
    assert_eq!(are_valid(&cluster), [false, true]);
    cluster.restart_services();
    assert_eq!(are_valid(&cluster), [false, true]);
}

#[sim_test::test]
async fn a_failed_login_names_only_a_user_that_exists() {
    let (cluster, _) = with_users().await;
    let users = cluster.host.users();
    for name in ["althing_a-token-in-the-wrong-field", "ann"] {
        users.log_in([127, 0, 0, 1].into(), name, "wrong".to_owned()).await.unwrap_err();
    }
    let named = Vec::from_iter(users.access_log().take().into_iter().map(|record| record.user));
    assert_eq!(named, [None, Some("ann".to_owned())]);
}

const ANN: &str = "Basic YW5uOmFubg==";
const ROOT: &str = "Basic cm9vdDpyb290";

/// Also returns the replica of `default`.
async fn with_users() -> (TestCluster, etcd_store::Handle) {
    let cluster = TestCluster::start().await;
    cluster.enable_authentication("ann", "a/").await;
    let default = cluster.host.keyspace(service_kit::DEFAULT).expect("every cluster has it").handle().clone();
    cluster.host.serve_user_announcements(default.clone());
    (cluster, default)
}

#[sim_test::test]
async fn a_long_response_is_an_error_unless_the_caller_asks_for_its_start() {
    let long = Route::get(
        "/",
        Access::Public,
        None,
        handler(&(), async |(), _, _| Ok(json::ok(&"x".repeat(2 << 20)))),
    );
    let cluster = TestCluster::start().await;
    let url = format!("http://{}/", cluster.serve(cluster.table(vec![long])).await);
    let (outbound, timeout) = (cluster.host.outbound(), Duration::from_secs(30));
    let request = || Request::get(&url).body(Bytes::new()).unwrap();

    assert!(matches!(outbound.http(request(), timeout).await, Err(OutboundError::Exchange(_))));
    assert_eq!(outbound.http_truncated(request(), timeout).await.unwrap().body().len(), 1 << 20);
}

#[sim_test::test]
async fn an_outbound_call_reaches_only_what_is_allowed() {
    let hello = Route::get("/", Access::Public, None, handler(&(), async |(), _, _| Ok(json::ok(&"hello"))));
    let cluster = TestCluster::start().await;
    let url = format!("http://{}/", cluster.serve(cluster.table(vec![hello])).await);
    let call = async |outbound: &Outbound| {
        outbound.http(Request::get(&url).body(Bytes::new()).unwrap(), Duration::from_secs(30)).await
    };

    assert_eq!(call(cluster.host.outbound()).await.unwrap().body(), "\"hello\"\n");
    for allowed in [AllowList::default(), "127.0.0.2".parse().unwrap()] {
        assert_eq!(
            call(&Outbound::new(allowed)).await.unwrap_err(),
            OutboundError::NotAllowed("127.0.0.1".into())
        );
    }
}

#[sim_test::test]
async fn steps_that_contend_for_one_row_each_take_effect_once() {
    let cluster = TestCluster::start().await;
    let store = cluster.host.keyspace(service_kit::DEFAULT).unwrap();
    let plan = |store: &service_kit::Store| {
        let row = store.get_local("row")?.unwrap_or_default();
        let compare = vec![ops::unchanged("row", row.mod_revision)];
        let txn =
            etcd_machine::TxnRequest { compare, success: vec![ops::put("row", "")], failure: Vec::new() };
        Ok::<_, StoreError>(service_kit::Step::Write(txn, row.version))
    };
    let steps = futures_util::future::join_all((0..20).map(|_| store.step("row", plan))).await;
    let mut versions_read: Vec<i64> = steps.into_iter().map(|step| step.unwrap().1).collect();
    versions_read.sort_unstable();
    assert_eq!(versions_read, Vec::from_iter(0..20));
}
