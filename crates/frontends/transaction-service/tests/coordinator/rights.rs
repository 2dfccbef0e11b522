use etcd_machine::{AuthChange, Command};
use http::StatusCode;
use serde_json::json;

use crate::fixture::{Fixture, HOUR, calls, transaction, until};

#[sim_test::test]
async fn a_resource_takes_a_granted_role() {
    let Fixture { client, services, cluster, .. } = &Fixture::start(HOUR).await;
    cluster.enable_authentication("ann", "ann/").await;
    let (root, ann) = (client.as_user("root"), client.as_user("ann"));
    client.refused("transactions", calls(&["a"]), "unauthenticated").await;
    ann.refused("transactions", calls(&["a"]), "permission_denied").await;
    ann.refused("resources/a/grant", json!({ "role": "ann" }), "permission_denied").await;
    ann.refused("resources", json!({ "name": "d", "url": "http://127.0.0.1/" }), "permission_denied").await;
    assert!(services.steps("a").is_empty());

    root.ok("resources/a/grant", json!({ "role": "ann" })).await;
    ann.ok("transactions", calls(&["a"])).await;
    ann.refused("transactions", calls(&["a", "b"]), "permission_denied").await;
    assert_eq!(ann.get("resources").await.1["resources"].as_array().unwrap().len(), 1);

    root.ok("resources/a/revoke", json!({ "role": "ann" })).await;
    ann.refused("transactions", calls(&["a"]), "permission_denied").await;
}

#[sim_test::test]
async fn a_grant_does_not_pass_to_a_new_role_of_the_same_name() {
    let fixture = Fixture::start(HOUR).await;
    fixture.cluster.enable_authentication("ann", "ann/").await;
    let (root, ann) = (fixture.client.as_user("root"), fixture.client.as_user("ann"));
    root.ok("resources/a/grant", json!({ "role": "ann" })).await;
    ann.ok("transactions", calls(&["a"])).await;

    change_users(&fixture, AuthChange::RoleDelete { name: "ann".to_owned() }).await;
    give_ann_a_new_role(&fixture, "ann").await;
    ann.refused("transactions", calls(&["a"]), "permission_denied").await;
    assert_eq!(root.get("resources").await.1["resources"][0]["roles"], json!([]));

    // Nor does another grant to the new role revive it.
    root.ok("resources/b/grant", json!({ "role": "ann" })).await;
    ann.refused("transactions", calls(&["a"]), "permission_denied").await;
    assert_eq!(root.ok("resources/a/grant", json!({ "role": "ann" })).await["roles"], json!(["ann"]));
    ann.ok("transactions", calls(&["a", "b"])).await;
}

/// A row of an earlier release is the same: it has only the role's name.
#[sim_test::test]
async fn a_grant_that_is_older_than_its_role_ends_with_that_role() {
    let fixture = Fixture::start(HOUR).await;
    fixture.cluster.enable_authentication("ann", "ann/").await;
    let (root, ann) = (fixture.client.as_user("root"), fixture.client.as_user("ann"));
    root.ok("resources/a/grant", json!({ "role": "later" })).await;
    give_ann_a_new_role(&fixture, "later").await;
    ann.ok("transactions", calls(&["a"])).await;

    let system = fixture.cluster.host.system().unwrap();
    let row = async || system.get("coordinator/v1/resources/a").await.unwrap().unwrap().value;
    until(async || String::from_utf8_lossy(&row().await).contains("bound")).await;
    ann.ok("transactions", calls(&["a"])).await;
    change_users(&fixture, AuthChange::RoleDelete { name: "later".to_owned() }).await;
    give_ann_a_new_role(&fixture, "later").await;
    ann.refused("transactions", calls(&["a"]), "permission_denied").await;
}

#[sim_test::test]
async fn a_transaction_belongs_to_the_user_who_began_it() {
    let Fixture { client, cluster, .. } = &Fixture::start(HOUR).await;
    cluster.enable_authentication("ann", "ann/").await;
    let (root, ann) = (client.as_user("root"), client.as_user("ann"));
    root.ok("resources/a/grant", json!({ "role": "ann" })).await;
    root.ok("transactions", transaction("2pc", &["a"])).await;
    let (roots, anns) = (root.begin(json!({})).await, ann.begin(json!({})).await);

    assert_eq!(ann.get("transactions/t").await.0, StatusCode::NOT_FOUND);
    for step in ["operations", "commit", "abort"] {
        ann.refused(&format!("{roots}/{step}"), json!({}), "permission_denied").await;
    }
    ann.refused(&format!("{anns}/resolve"), json!({ "action": "rollback" }), "permission_denied").await;
    assert_eq!(ann.get("transactions").await.1["transactions"].as_array().unwrap().len(), 1);
    assert_eq!(root.get("transactions").await.1["transactions"].as_array().unwrap().len(), 3);
}

#[sim_test::test]
async fn each_user_has_its_own_ids_and_listing() {
    let mut fixture = Fixture::start(HOUR).await;
    fixture.cluster.enable_authentication("ann", "ann/").await;
    let (root, ann) = (fixture.client.as_user("root"), fixture.client.as_user("ann"));
    root.ok("resources/a/grant", json!({ "role": "ann" })).await;
    root.ok("transactions", transaction("2pc", &["b"])).await;
    let anns = ann.ok("transactions", transaction("2pc", &["a"])).await;
    let global_id = anns["global_id"].as_str().unwrap();
    for _ in 0..3 {
        root.ok("transactions", calls(&["b"])).await;
    }
    let system = fixture.cluster.host.system().unwrap();
    until(async || system.list("coordinator/v1/open/").await.unwrap().1.is_empty()).await;

    fixture.fail_over().await;
    let (root, ann) = (fixture.client.as_user("root"), fixture.client.as_user("ann"));
    assert_eq!(ann.ok("transactions", transaction("2pc", &["a"])).await["id"], "t");
    assert_eq!(fixture.services.bodies("a/prepare").len(), 1);
    ann.refused("transactions", transaction("2pc", &["a", "a"]), "id_reused").await;
    assert_eq!(ann.get("transactions?limit=2").await.1["transactions"][0]["global_id"], global_id);
    assert_eq!(ann.get("transactions/t").await.1["user"], "ann");
    assert_eq!(root.get("transactions/t").await.1["user"], "root");
    assert_eq!(root.get(&format!("transactions/{global_id}")).await.1["user"], "ann");
}

#[sim_test::test]
async fn a_path_that_only_the_leader_resolves_needs_the_same_rights() {
    let Fixture { client, cluster, .. } = &Fixture::start(HOUR).await;
    cluster.enable_authentication("ann", "ann/").await;
    let (root, ann) = (client.as_user("root"), client.as_user("ann"));
    client.refused("transactions/t/nothing", json!({}), "unauthenticated").await;
    ann.refused("transactions/t/nothing", json!({}), "not_found").await;
    ann.refused("resources/a/grant/", json!({ "role": "ann" }), "permission_denied").await;
    root.ok("resources/a/grant/", json!({ "role": "ann" })).await;
}

async fn give_ann_a_new_role(fixture: &Fixture, role: &str) {
    change_users(fixture, AuthChange::RoleAdd { name: role.to_owned() }).await;
    change_users(fixture, AuthChange::UserGrantRole { user: "ann".to_owned(), role: role.to_owned() }).await;
}

async fn change_users(fixture: &Fixture, change: AuthChange) {
    let users = fixture.cluster.host.keyspace(service_kit::DEFAULT).unwrap();
    users.propose(Command::Auth(change)).await.unwrap();
}
