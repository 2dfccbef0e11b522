//! The KV store, transactions, sessions and locks.

use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::fixture::{Api, column, start, store_row};

async fn acquire(api: &Api, key: &str, session: &str) -> bool {
    api.put(&format!("/v1/kv/{key}?acquire={session}"), json!(1)).await == true
}

fn operation(verb: &str, key: &str) -> Value {
    json!({ "KV": { "Verb": verb, "Key": key, "Value": "MQ==" } })
}

#[sim_test::test]
async fn one_of_many_sessions_gets_a_lock() {
    let (_cluster, api) = start().await;
    let sessions = join_all((0..8).map(|_| api.session(json!({})))).await;
    let acquired = join_all(sessions.iter().map(|session| acquire(&api, "lock", session))).await;
    assert_eq!(acquired.iter().filter(|acquired| **acquired).count(), 1);
    assert_eq!(api.get("/v1/kv/lock").await.body[0]["LockIndex"], 1);
}

#[sim_test::test]
async fn plain_writes_keep_a_concurrent_lock_and_replace_a_row_of_an_earlier_release() {
    let (cluster, api) = start().await;
    let session = api.session(json!({})).await;
    let released_form = r#"{"value":"MQ==","flags":0,"lock_index":4,"session":null}"#;
    let row = service_kit::ops::put("registry/kv/v1/entry/k", released_form);
    cluster.host.system().unwrap().write(vec![row]).await.unwrap();
    api.watch("/v1/kv/k", |entries| entries[0]["LockIndex"] == 4).await;
    assert_eq!(api.put("/v1/kv/k", json!(2)).await, true);

    let writes = join_all((10..30).map(|value| api.put("/v1/kv/k", json!(value))));
    let (is_acquired, written) = tokio::join!(acquire(&api, "k", &session), writes);
    assert!(is_acquired && written.iter().all(|answer| *answer == true));
    let entry = &api.get("/v1/kv/k").await.body[0];
    assert_eq!((&entry["LockIndex"], &entry["Session"]), (&json!(5), &json!(session)));
}

#[sim_test::test]
async fn concurrent_compare_and_set_loses_no_increment() {
    let (_cluster, api) = start().await;
    api.put("/v1/kv/counter", json!(0)).await;
    let increment = || async {
        loop {
            let read = api.get("/v1/kv/counter?raw").await;
            let next = json!(read.body.as_u64().unwrap() + 1);
            if api.put(&format!("/v1/kv/counter?cas={}", read.index), next).await == true {
                return;
            }
        }
    };
    join_all((0..8).map(|_| increment())).await;
    assert_eq!(api.get("/v1/kv/counter?raw").await.body, 8);
}

#[sim_test::test]
async fn a_failing_check_ends_its_session_and_delays_the_lock() {
    let (_cluster, api) = start().await;
    api.put("/v1/agent/check/register", json!({ "Name": "alive", "TTL": "1h", "Status": "passing" })).await;
    let holder = api.session(json!({ "Checks": ["alive"], "LockDelay": "60s" })).await;
    let rival = api.session(json!({})).await;
    assert!(acquire(&api, "lock", &holder).await);

    api.put("/v1/agent/check/fail/alive", json!(null)).await;
    api.watch("/v1/kv/lock", |entries| entries[0]["Session"].is_null()).await;
    assert_eq!(api.send("PUT", &format!("/v1/session/renew/{holder}"), "").await.status, 404);
    assert!(!acquire(&api, "lock", &rival).await);
}

/// A member whose copy lags plans all its renewals on the same rows. Each must count, so none may depend on the one before.
#[sim_test::test]
async fn renewals_that_are_planned_together_all_restart_the_timer() {
    let (cluster, api) = start().await;
    let session = api.session(json!({ "TTL": "1h" })).await;
    let (system, path) = (cluster.host.system().unwrap(), format!("/v1/session/renew/{session}"));
    join_all((0..8).map(|_| api.put(&path, json!(null)))).await;
    let row = system.get(format!("registry/kv/v1/session/{session}")).await.unwrap();
    assert_eq!(row.unwrap().version, 9);
    api.put(&format!("/v1/session/destroy/{session}"), json!(null)).await;
    assert_eq!(api.send("PUT", &path, "").await.status, 404);
}

#[sim_test::test]
async fn a_lock_is_free_again_after_its_delay() {
    let (_cluster, api) = start().await;
    let (holder, rival) = (api.session(json!({ "LockDelay": "50ms" })).await, api.session(json!({})).await);
    assert!(acquire(&api, "lock", &holder).await);
    api.put(&format!("/v1/session/destroy/{holder}"), json!(null)).await;
    for _ in 0..1000 {
        if acquire(&api, "lock", &rival).await {
            return assert_eq!(api.get("/v1/kv/lock").await.body[0]["LockIndex"], 2);
        }
        tokio::time::sleep(std::time::Duration::from_millis(30)).await;
    }
    panic!("the lock delay never ended");
}

#[sim_test::test]
async fn a_session_with_more_locks_than_fit_in_one_transaction_ends() {
    let (_cluster, api) = start().await;
    let session = api.session(json!({ "Behavior": "delete", "LockDelay": "0s" })).await;
    for batch in 0..3 {
        let lock = |number| json!({ "KV": { "Verb": "lock", "Key": format!("k/{batch}/{number}"), "Session": session } });
        api.put("/v1/txn", (0..100).map(lock).collect()).await;
    }
    api.put(&format!("/v1/session/destroy/{session}"), json!(null)).await;
    assert_eq!(api.get("/v1/kv/k/?keys").await.status, 404);
    assert_eq!(api.get("/v1/session/list").await.body, json!([]));
}

#[sim_test::test]
async fn a_transaction_sees_its_own_writes_and_fails_as_a_whole() {
    let (_cluster, api) = start().await;
    api.put("/v1/txn", ["t/a", "t/b", "t/c", "u"].iter().map(|key| operation("set", key)).collect()).await;
    let replace =
        json!([operation("delete-tree", "t/"), operation("set", "t/b"), operation("get-tree", "t/")]);
    assert_eq!(column(&api.put("/v1/txn", replace).await["Results"], "/KV/Key"), ["t/b", "t/b"]);

    let failing = json!([operation("delete", "u"), operation("check-not-exists", "t/b")]);
    let refused = api.send("PUT", "/v1/txn", failing.to_string()).await;
    assert_eq!((refused.status, &refused.body["Errors"][0]["OpIndex"]), (409, &json!(1)));
    assert_eq!(api.get("/v1/kv/?keys").await.body, json!(["t/b", "u"]));
}

#[sim_test::test]
async fn a_transaction_whose_results_are_too_large_changes_nothing() {
    let (_cluster, api) = start().await;
    assert_eq!(api.send("PUT", "/v1/kv/large", vec![b'x'; 300 << 10]).await.status, 200);
    let mut operations = vec![operation("get-tree", "l"); 127];
    operations.push(operation("delete", "large"));
    assert_eq!(api.send("PUT", "/v1/txn", json!(operations).to_string()).await.status, 413);
    assert_eq!(api.get("/v1/kv/?keys").await.body, json!(["large"]));
}

#[sim_test::test]
async fn a_stored_session_expires_and_releases_its_stored_lock() {
    let (cluster, api) = start().await;
    api.get("/v1/session/list").await;
    let entry = json!({ "value": "MQ==", "flags": 7, "lock_index": 1, "session": "s" });
    store_row(&cluster, "registry/kv/v1/entry/lock", entry).await;
    let session = json!({
        "id": "s", "name": "", "node": "althing", "checks": ["serfHealth"], "ttl_ms": 50, "lock_delay_ms": 0, "behavior": "release",
    });
    store_row(&cluster, "registry/kv/v1/session/s", session).await;

    api.watch("/v1/kv/lock", |entries| entries[0]["Flags"] == 7 && entries[0]["Session"].is_null()).await;
    assert_eq!(api.get("/v1/session/list").await.body, json!([]));
}

#[sim_test::test]
async fn a_session_that_is_renewed_only_in_the_leaders_memory_lives_until_that_stops() {
    let (cluster, api) = start().await;
    api.get("/v1/session/list").await;
    let (system, key) = (cluster.host.system().unwrap(), "registry/kv/v1/session/s");
    let session = json!({
        "id": "s", "name": "", "node": "althing", "checks": [], "ttl_ms": 1000, "lock_delay_ms": 0, "behavior": "release",
    });
    store_row(&cluster, key, session).await;
    let created = system.get(key).await.unwrap().unwrap().create_revision;
    for _ in 0..25 {
        assert!(system.touch(key.into(), created).await);
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    api.watch("/v1/session/list", |sessions| *sessions == json!([])).await;
    assert!(!system.touch(key.into(), created).await);
}

#[sim_test::test]
async fn a_deletion_moves_only_the_indexes_of_its_own_key_and_prefixes() {
    let (_cluster, api) = start().await;
    api.put("/v1/txn", ["shop/a", "shop/b", "other"].iter().map(|key| operation("set", key)).collect()).await;
    let (index, of_missing) =
        (api.get("/v1/kv/shop/?keys").await.index, api.get("/v1/kv/missing").await.index);
    api.send("DELETE", "/v1/kv/other", "").await;
    let path = format!("/v1/kv/shop/?keys&index={index}");
    assert_eq!(api.get(&format!("{path}&wait=0.0093591976165771s")).await.index, index);
    assert_eq!(api.get("/v1/kv/missing").await.index, of_missing);

    let (woken, _) = tokio::join!(api.get(&path), api.send("DELETE", "/v1/kv/shop/b", ""));
    assert_eq!(woken.body, json!(["shop/a"]));
}

#[sim_test::test]
async fn a_path_is_cleaned_unless_its_folder_exists_as_written() {
    let (_cluster, api) = start().await;
    api.put("/v1/txn", json!([{ "KV": { "Verb": "set", "Key": "old//a", "Value": "MQ==" } }])).await;
    for path in ["/v1/kv//new/./x/../a", "/v1/kv/old//b"] {
        api.put(path, json!(1)).await;
    }
    assert_eq!(api.send("DELETE", "/v1/kv/new//?recurse", "").await.status, 400);
    assert_eq!(api.get("/v1/kv/?keys").await.body, json!(["new/a", "old//a", "old//b"]));
}
