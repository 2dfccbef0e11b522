//! Registration, discovery and blocking queries.

use serde_json::json;

use crate::fixture::{CLIENT_ADDRESS, column, start};

#[sim_test::test]
async fn a_blocking_query_is_woken_only_by_its_own_service() {
    let (_cluster, api) = start().await;
    api.register(json!({ "Name": "web", "Check": { "TTL": "1h", "Status": "passing" } })).await;
    let index = api.get("/v1/health/service/web").await.index;

    api.register(json!({ "Name": "other" })).await;
    api.put("/v1/agent/check/pass/service%3Aweb", json!(null)).await;
    assert_eq!(api.get(&format!("/v1/health/service/web?index={index}&wait=10ms")).await.index, index);

    let path = format!("/v1/health/service/web?index={index}");
    let (woken, _) = tokio::join!(api.get(&path), api.put("/v1/agent/service/deregister/web", json!(null)));
    assert!(woken.index > index);
    assert_eq!(woken.body, json!([]));
}

#[sim_test::test]
async fn a_member_that_restarts_does_not_hide_a_deregistration() {
    let (mut cluster, api) = start().await;
    for id in ["a", "b"] {
        api.register(json!({ "Name": "web", "ID": id })).await;
    }
    let index = api.get("/v1/health/service/web").await.index;
    api.put("/v1/agent/service/deregister/b", json!(null)).await;

    cluster.restart_services();
    let api = crate::fixture::Api::of_member(&cluster);
    let answer = api.get(&format!("/v1/health/service/web?index={index}")).await;
    assert_eq!(column(&answer.body, "/Service/ID"), ["a"]);
}

#[sim_test::test]
async fn an_instance_without_an_address_gets_its_clients() {
    let (_cluster, api) = start().await;
    api.register(
        json!({ "name": "web", "port": 80, "meta": { "zone": "a", "git-sha": "1" }, "tags": ["v1"] }),
    )
    .await;
    let found = api.get("/v1/health/service/WEB?tag=v1&passing").await.body;
    assert_eq!(column(&found, "/Node/Address"), [CLIENT_ADDRESS]);

    let groups = api.get("/althing/v1/registry/prometheus?service=web").await.body;
    assert_eq!(column(&groups, "/targets/0"), [format!("{CLIENT_ADDRESS}:80")]);
    assert_eq!(groups[0]["labels"]["__meta_althing_zone"], "a");
    assert_eq!(groups[0]["labels"]["__meta_althing_metadata_git_sha"], "1");
}

#[sim_test::test]
async fn a_bad_registration_names_its_field_and_leaves_the_old_one() {
    let (_cluster, api) = start().await;
    api.register(json!({ "Name": "web", "Port": 80 })).await;
    let http =
        |extra: &str| format!(r#""Check": {{"HTTP": "http://127.0.0.1:1/", "Interval": "1s", {extra}}}"#);
    for (fields, status, message) in [
        (r#""Name": """#, 400, "Name: is required"),
        (r#""Port": 70000"#, 400, "Port: 70000 is not between"),
        (r#""Port": "80""#, 400, "Port: invalid type"),
        (r#""Prot": 80"#, 400, "Prot: unknown field"),
        (r#""Address": "a b""#, 400, "Address: \"a b\" is not"),
        (r#""Address": "0.0.0.0""#, 400, "wildcard"),
        (r#""Weights": {"Passing": 0, "Warning": 1}"#, 400, "Weights.Passing"),
        (r#""Meta": {"a b": "c"}"#, 400, "Meta: the key"),
        (r#""Checks": [{"TTL": "1s"}, {"TTL": "soon"}]"#, 400, "Checks[1].TTL"),
        (r#""Check": {"TCP": "127.0.0.1:1"}"#, 400, "Check.Interval: is required"),
        (r#""Check": {"TCP": "127.0.0.1", "Interval": "1s"}"#, 400, "Check.TCP: must be HOST:PORT"),
        (r#""Check": {"HTTP": "ftp://127.0.0.1/", "Interval": "1s"}"#, 400, "Check.HTTP: must be"),
        (r#""Check": {"TTL": "1s", "CheckID": "serfHealth"}"#, 400, "reserved"),
        (&http(r#""Header": {"X": ["a\r\nY: b"]}"#), 400, "Check.Header"),
        (&http(r#""Method": "GET /x""#), 400, "Check.Method"),
        (r#""Check": {"Args": ["true"], "Interval": "1s"}"#, 500, "Scripts are disabled"),
        (r#""Connect": {"SidecarService": {}}"#, 501, "Connect"),
    ] {
        let answer =
            api.send("PUT", "/v1/agent/service/register", format!(r#"{{"Name": "web", {fields}}}"#)).await;
        assert_eq!(answer.status, status, "{fields}: {answer:?}");
        assert!(answer.body.as_str().unwrap().contains(message), "{fields}: {answer:?}");
    }
    assert_eq!(api.get("/v1/agent/service/web").await.body["Port"], 80);
}

#[sim_test::test]
async fn requests_outside_the_api_get_consuls_status_codes() {
    let (_cluster, api) = start().await;
    for (method, path, status) in [
        ("GET", "/v1/acl/tokens", 501),
        ("GET", "/v1/health/connect/web", 501),
        ("GET", "/v1/catalog/nodes?ns=team", 501),
        ("GET", "/v1/nothing", 404),
        ("GET", "/v1/agent/service/register", 405),
        ("GET", "/v1/catalog/nodes?stale&consistent", 400),
        ("GET", "/v1/catalog/nodes?index=x", 400),
        ("PUT", "/v1/agent/check/pass/missing", 404),
    ] {
        assert_eq!(api.send(method, path, "").await.status, status, "{method} {path}");
    }
    let large = "x".repeat((512 << 10) + 1);
    for (path, body, status, words) in [
        ("/v1/kv/large", &*large, 413, "Request body(524289 bytes) too large"),
        ("/v1/txn", &large, 413, "Request body(524289 bytes) too large"),
        ("/v1/kv/a?acquire=gone", "", 500, "invalid session"),
        ("/v1/kv/a?dc=west", "", 500, "No path to datacenter"),
        (
            "/v1/session/create",
            r#"{"TTL": "5.0s"}"#,
            500,
            "Invalid Session TTL '5000000000', must be between [10s=24h0m0s]",
        ),
        ("/v1/agent/service/register", "{}", 400, "Missing service name"),
    ] {
        let answer = api.send("PUT", path, body.to_owned()).await;
        assert!(answer.status == status && answer.body.as_str().unwrap().starts_with(words), "{answer:?}");
    }
}

#[sim_test::test]
async fn concurrent_changes_leave_no_check_without_its_instance() {
    let (_cluster, api) = start().await;
    for round in 0..10 {
        api.register(json!({ "Name": "web" })).await;
        let check = json!({ "Name": format!("c{round}"), "ServiceID": "web", "TTL": "1h" }).to_string();
        tokio::join!(
            api.send("PUT", "/v1/agent/check/register", check),
            api.put("/v1/agent/service/deregister/web", json!(null)),
        );
        assert_eq!(api.get("/v1/agent/checks").await.body, json!({}));
    }
}
