use std::time::Duration;

use http::StatusCode;
use serde_json::json;
use service_kit::ops;

use crate::fixture::{Fixture, HANG, HOUR, calls, transaction, until};

#[sim_test::test]
async fn each_protocol_takes_every_service_through_its_phases() {
    for (protocol, steps) in
        [("2pc", &["prepare", "commit"][..]), ("3pc", &["can-commit", "pre-commit", "commit"])]
    {
        let Fixture { client, services, .. } = &Fixture::start(HOUR).await;
        let answer = client.ok("transactions", transaction(protocol, &["b", "a", "b"])).await;
        assert_eq!((&answer["state"], &answer["finished"]), (&json!("committed"), &json!(true)));
        assert_eq!(services.steps("a"), steps);
        assert_eq!(services.steps("b"), steps);
        assert_eq!(services.bodies(&format!("b/{}", steps[0]))[0]["payloads"], json!(["b", "b"]));
    }
}

#[sim_test::test]
async fn one_no_aborts_all_and_a_retry_gets_the_same_answer() {
    let Fixture { client, services, .. } = &Fixture::start(HOUR).await;
    services.set("b/prepare", StatusCode::CONFLICT);
    let message = client.refused("transactions", transaction("2pc", &["a", "b"]), "aborted").await;
    assert!(message.contains("resource b: voted no"), "{message}");
    services.set("b/prepare", StatusCode::OK);
    assert_eq!(client.refused("transactions", transaction("2pc", &["a", "b"]), "aborted").await, message);
    assert_eq!(services.steps("a"), ["prepare", "abort"]);
}

#[sim_test::test]
async fn an_id_runs_once_however_often_it_is_sent() {
    let mut fixture = Fixture::start(HOUR).await;
    let request = transaction("2pc", &["a"]);
    let copies: Vec<_> = (0..8).map(|_| fixture.client.run_in_background(request.clone())).collect();
    for copy in copies {
        assert_eq!(copy.await.unwrap().0, StatusCode::OK);
    }
    fixture.fail_over().await;
    assert_eq!(fixture.client.ok("transactions", request).await["results"], json!([{}]));
    assert_eq!(fixture.services.bodies("a/prepare").len(), 1);
    fixture.client.refused("transactions", transaction("2pc", &["b"]), "id_reused").await;
}

#[sim_test::test]
async fn a_missing_vote_or_a_silent_client_times_out() {
    let Fixture { client, services, .. } = &Fixture::start(HOUR).await;
    services.set("b/prepare", HANG);
    let mut request = transaction("2pc", &["a", "b"]);
    request["timeout_ms"] = 300.into();
    assert_eq!(client.post("transactions", request).await.1["reason"]["kind"], "timeout");
    assert!(services.bodies("a/commit").is_empty());

    let path = client.begin(json!({ "timeout_ms": 1 })).await;
    until(async || client.get(&path).await.1["state"] == "aborted").await;
    assert!(client.refused(&format!("{path}/commit"), json!({}), "aborted").await.contains("timed out"));
}

#[sim_test::test]
async fn a_step_by_step_transaction_ends_once() {
    let Fixture { client, services, .. } = &Fixture::start(HOUR).await;
    let (kept, dropped) = (client.begin(json!({})).await, client.begin(json!({})).await);
    client.ok(&format!("{kept}/operations"), calls(&["a"])).await;
    client.ok(&format!("{dropped}/operations"), calls(&["b"])).await;
    client.refused(&format!("{kept}/operations"), calls(&["nowhere"]), "not_found").await;
    for _ in 0..2 {
        client.ok(&format!("{kept}/commit"), json!({})).await;
        client.ok(&format!("{dropped}/abort"), json!({})).await;
    }
    client.refused(&format!("{kept}/abort"), json!({}), "conflict").await;
    client.refused(&format!("{kept}/operations"), calls(&["a"]), "conflict").await;
    client.refused(&format!("{dropped}/commit"), json!({}), "aborted").await;
    assert_eq!(services.steps("a"), ["prepare", "commit"]);
    assert!(services.steps("b").is_empty());
}

#[sim_test::test]
async fn a_key_that_was_read_stays_locked_until_every_service_has_committed() {
    let Fixture { client, services, cluster, .. } = &Fixture::start(HOUR).await;
    services.set("a/commit", HANG);
    let operations = json!([{ "get": "lock" }, { "keyspace": "other", "put": "k", "value": "v" }, { "resource": "a", "payload": 1 }]);
    let request = client.run_in_background(json!({ "id": "t", "operations": operations }));
    let prepared = async |keyspace| cluster.host.branches(keyspace).unwrap().prepared().await.unwrap().len();
    services.called("a/commit").await;
    until(async || prepared("other").await == 0).await;
    assert_eq!(prepared("default").await, 1);

    services.set("a/commit", StatusCode::OK);
    assert_eq!(request.await.unwrap().0, StatusCode::OK);
    client.when("finished", true).await;
    assert_eq!(prepared("default").await, 0);
}

#[sim_test::test]
async fn finished_records_expire_and_damaged_ones_stay() {
    let Fixture { client, services, cluster, .. } = &Fixture::start(Duration::from_millis(100)).await;
    services.set("b/commit", StatusCode::CONFLICT);
    client.refused("transactions", transaction("2pc", &["b"]), "heuristic").await;
    let path =
        format!("transactions/{}", client.ok("transactions", calls(&["a"])).await["id"].as_str().unwrap());
    until(async || client.get(&path).await.1["error"] == "forgotten").await;
    assert_eq!(client.get("transactions/t").await.1["heuristic"], true);

    client.ok("transactions/t/resolve", json!({ "action": "forget" })).await;
    until(async || client.get("transactions/t").await.0 == StatusCode::NOT_FOUND).await;
    let (_, rows) = cluster.host.system().unwrap().list("coordinator/").await.unwrap();
    assert_eq!(rows.len(), 5, "only the epoch, the mark of expiry and the resources are left: {rows:?}");
}

#[sim_test::test]
async fn a_commit_can_begin_the_next_transaction_which_leaves_no_trace_if_it_is_not_used() {
    let Fixture { client, services, .. } = &Fixture::start(HOUR).await;
    let commit = async |path: &str| {
        client.ok(&format!("{path}/operations"), calls(&["a"])).await;
        let next = client.ok(&format!("{path}/commit?chain=true"), json!({})).await["next"].take();
        format!("transactions/{}", next["id"].as_str().unwrap())
    };
    let second =
        commit(&client.begin(json!({ "timeout_ms": 3000, "concurrency": "pessimistic" })).await).await;
    let unused = commit(&second).await;
    assert_eq!(services.bodies("a/commit").len(), 2);
    assert_eq!(client.get(&second).await.1["concurrency"], "pessimistic");
    assert_eq!(client.get("transactions?open").await.1["transactions"], json!([]));

    // Asking about it would use it. This one begins later, and times out later.
    let later = client.begin(json!({ "timeout_ms": 3500 })).await;
    until(async || client.get(&later).await.1["state"] == "aborted").await;
    client.refused(&format!("{unused}/commit"), json!({}), "not_found").await;
    assert!(client.metrics().contains("outcome=\"aborted\"} 1\n"));
}

#[sim_test::test]
async fn a_guard_commits_only_for_the_holder_of_its_lock() {
    let Fixture { client, cluster, .. } = &Fixture::start(HOUR).await;
    let store = cluster.host.keyspace("default").unwrap();
    let guarded = |fence: i64| json!({ "operations": [{ "guard": "jobs", "fence": fence }, { "put": "k", "value": fence.to_string() }] });
    let is_lost =
        async |fence| client.post("transactions", guarded(fence)).await.1["reason"]["lost_lock"] == "jobs";
    let first = store.write(vec![ops::put("jobs/1", "")]).await.unwrap();
    let second = store.write(vec![ops::put("jobs/2", "")]).await.unwrap();
    client.ok("transactions", guarded(first)).await;
    assert!(is_lost(second).await, "it only waits");

    let path = client.begin(json!({})).await;
    client.ok(&format!("{path}/operations"), guarded(first)).await;
    store.write(vec![ops::delete("jobs/1")]).await.unwrap();
    client.ok("transactions", guarded(second)).await;
    client.refused(&format!("{path}/commit"), json!({}), "aborted").await;
    store.write(vec![ops::delete("jobs/2"), ops::put("jobs/1", "")]).await.unwrap();
    assert!(is_lost(first).await, "its key has a new fence");
    assert!(is_lost(second).await, "its key is gone");
    assert_eq!(store.get("k").await.unwrap().unwrap().value, second.to_string());
}

#[sim_test::test]
async fn a_lock_that_is_broken_aborts_its_active_and_preparing_transactions() {
    let Fixture { client, services, cluster, .. } = &Fixture::start(HOUR).await;
    let branches = cluster.host.branches("default").unwrap();
    let guard = json!({ "guard": "jobs", "fence": branches.store().write(vec![ops::put("jobs/1", "")]).await.unwrap() });
    let active = client.begin(json!({ "timeout_ms": 300_000 })).await;
    client.ok(&format!("{active}/operations"), json!({ "operations": [guard] })).await;
    services.set("a/prepare", HANG);
    let operations = json!([guard, { "resource": "a", "payload": 1 }]);
    client.run_in_background(json!({ "id": "t", "timeout_ms": 300_000, "operations": operations }));
    until(async || !branches.prepared().await.unwrap().is_empty()).await;

    until(async || branches.store().write(vec![ops::delete("jobs/1")]).await.is_ok()).await;

    assert_eq!(client.when("state", "aborted").await["reason"]["kind"], "conflict");
    until(async || client.get(&active).await.1["reason"]["kind"] == "conflict").await;
}
