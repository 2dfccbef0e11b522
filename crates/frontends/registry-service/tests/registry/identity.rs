//! Names without case, and renames by a node's id.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::fixture::{Api, column, start, store_row};

const ID: &str = "aaaaaaaa-0000-0000-0000-000000000000";
const REGISTER: &str = "/v1/catalog/register";
const DEREGISTER: &str = "/v1/catalog/deregister";

#[sim_test::test]
async fn any_spelling_names_the_same_node_instance_and_check() {
    let (_cluster, api) = start().await;
    for (name, status) in [("DB1", "critical"), ("db1", "passing")] {
        let mut body = node(name, "");
        body["Check"] = json!({ "CheckID": name, "ServiceID": "Db1", "Status": status });
        api.put(REGISTER, body).await;
    }
    assert_eq!(nodes(&api).await, ["DB1"]);
    assert_eq!(column(&api.get("/v1/health/node/dB1").await.body, "/Status"), ["passing"]);
    api.session(json!({ "Node": "db1", "NodeChecks": ["db1"] })).await;
    assert_eq!(column(&api.get("/v1/session/node/Db1").await.body, "/Node"), ["DB1"]);

    api.put(DEREGISTER, json!({ "Node": "db1", "ServiceID": "db1" })).await;
    assert!(nodes(&api).await.is_empty());
}

#[sim_test::test]
async fn stored_rows_that_share_a_name_and_an_id_stay_apart() {
    let (cluster, api) = start().await;
    for name in ["DB1", "db1"] {
        let row = json!({ "node": { "name": name, "id": ID, "address": "127.0.0.2", "kind": "external" } });
        store_row(&cluster, &format!("registry/catalog/v1/node/{name}"), row).await;
    }
    api.watch("/v1/catalog/node/db1", |found| found["Node"]["Node"] == "db1").await;
    for name in ["DB1", "db1"] {
        api.put(REGISTER, node(name, ID)).await;
    }
    assert_eq!(nodes(&api).await, ["DB1", "db1"]);
    api.put(DEREGISTER, json!({ "Node": "DB1" })).await;
    assert_eq!(nodes(&api).await, ["db1"]);
}

#[sim_test::test]
async fn concurrent_registrations_of_one_name_or_id_leave_one_node() {
    let (_cluster, api) = start().await;
    assert!(nodes(&api).await.is_empty());
    let bodies = [node("DB1", ""), node("db1", ""), node("old", ID), node("new", ID)];
    futures_util::future::join_all(bodies.map(|body| api.put(REGISTER, body))).await;
    assert_eq!(nodes(&api).await.len(), 2);
}

#[sim_test::test]
async fn another_spelling_or_a_rename_needs_the_right_to_the_stored_name() {
    let (cluster, api) = start().await;
    api.put(REGISTER, node("DB1", ID)).await;
    cluster.enable_authentication("alice", "registry/nodes/db").await;
    let alice = Api { authorization: Some(format!("Basic {}", STANDARD.encode("alice:alice"))), ..api };
    for (name, id, status) in [("db1", "", 403), ("db2", ID, 403), ("db2", "", 200)] {
        let body = json!({ "Node": name, "ID": id, "Address": "127.0.0.3" });
        assert_eq!(alice.send("PUT", REGISTER, body.to_string()).await.status, status, "{body}");
    }
}

fn node(name: &str, id: &str) -> Value {
    json!({ "Node": name, "ID": id, "Address": "127.0.0.2", "Service": { "Service": "db", "ID": name } })
}

async fn nodes(api: &Api) -> Vec<String> {
    column(&api.get("/v1/catalog/service/db").await.body, "/Node").into_iter().map(str::to_owned).collect()
}
