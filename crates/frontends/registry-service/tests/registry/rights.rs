//! Authentication and permissions.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::fixture::{Api, start};

#[sim_test::test]
async fn a_user_changes_only_the_services_that_their_role_covers() {
    let (cluster, anonymous) = start().await;
    anonymous.register(json!({ "Name": "db", "Check": { "TTL": "1h" } })).await;
    cluster.enable_authentication("alice", "registry/services/web").await;
    let alice =
        Api { authorization: Some(format!("Basic {}", STANDARD.encode("alice:alice"))), ..anonymous.clone() };

    assert_eq!(anonymous.get("/v1/catalog/services").await.status, 403);
    assert_eq!(anonymous.get("/althing/v1/registry/prometheus").await.status, 401);
    assert_eq!(alice.get("/v1/health/service/db").await.status, 200);
    alice.register(json!({ "Name": "web" })).await;

    for (method, path, body, status) in [
        ("PUT", "/v1/agent/service/register", r#"{"Name": "db"}"#, 403),
        ("PUT", "/v1/agent/service/register", r#"{"Name": "web", "ID": "db"}"#, 403),
        (
            "PUT",
            "/v1/agent/service/register",
            r#"{"Name": "web", "Check": {"CheckID": "service:db", "TTL": "1s"}}"#,
            409,
        ),
        ("PUT", "/v1/agent/service/deregister/db", "", 403),
        ("PUT", "/v1/agent/check/pass/service:db", "", 403),
        ("PUT", "/v1/agent/maintenance?enable=true", "", 403),
        ("PUT", "/v1/catalog/deregister", r#"{"Node": "althing"}"#, 403),
        ("PUT", "/v1/session/create", "", 403),
        ("PUT", "/v1/txn", r#"[{"KV": {"Verb": "get", "Key": "a"}}]"#, 403),
        ("GET", "/v1/kv/a", "", 403),
        ("POST", "/althing/v1/registry/commit", "{}", 403),
    ] {
        assert_eq!(alice.send(method, path, body).await.status, status, "{path} {body}");
    }
}

#[sim_test::test]
async fn a_checks_credentials_are_hidden_from_users_that_run_no_checks() {
    let (cluster, anonymous) = start().await;
    let check = json!({ "HTTP": "http://127.0.0.1:1/?token=secret", "Header": { "Token": ["secret"] }, "Body": "secret", "Interval": "1h" });
    anonymous.register(json!({ "Name": "db", "Check": check })).await;
    let rows = async |api: &Api| api.get("/althing/v1/registry/rows").await.body.to_string();
    assert!(rows(&anonymous).await.contains("secret"));

    cluster.enable_authentication("alice", "registry/services/web").await;
    let alice = Api { authorization: Some(format!("Basic {}", STANDARD.encode("alice:alice"))), ..anonymous };
    let shown = rows(&alice).await;
    assert!(shown.contains("service:db") && !shown.contains("secret"), "{shown}");
}

#[sim_test::test]
async fn a_caller_is_refused_before_its_path_is_judged_and_may_log_in_by_query() {
    let (cluster, api) = start().await;
    api.put("/v1/kv/a%20b/c", json!(1)).await;
    cluster.enable_authentication("alice", "registry/kv/").await;
    let token = format!("Basic%20{}", STANDARD.encode("alice:alice").replace('=', "%3D"));

    for (method, path, anonymous, logged_in) in [
        ("GET", "/v1/kv/a%20b/c?", 403, 200),
        ("GET", "/v1/kv/?keys&", 403, 200),
        ("GET", "/v1/kv?recurse&", 403, 200),
        ("POST", "/v1/kv/a?", 403, 405),
        ("GET", "/v1/kv/%ff?", 400, 400),
        ("GET", "/v1/catalog/services/?", 403, 200),
        ("GET", "/v1/catalog/services?dc=other&", 403, 500),
        ("GET", "/v1/health/service/?", 403, 400),
        ("GET", "/v1/agent/service/register?", 403, 405),
        ("GET", "/v1/agent/service/deregister/a?", 403, 405),
        ("GET", "/v1/agent/service/register/a?", 403, 404),
        ("GET", "/v1/nothing?", 403, 404),
        ("GET", "/v1/acl/tokens?", 501, 501),
        ("GET", "/althing/v1/registry/instances?", 401, 200),
        ("PUT", "/althing/v1/registry/instances?", 401, 405),
        ("PUT", "/althing/v1/registry/rows?", 401, 404),
    ] {
        let refused = api.send(method, path, "").await;
        assert_eq!(refused.status, anonymous, "{method} {path}");
        assert_eq!(refused.body.is_string(), path.starts_with("/v1/"), "{refused:?}");
        let answer = api.send(method, &format!("{path}token={token}"), "").await;
        assert_eq!(answer.status, logged_in, "{method} {path}");
    }
}
