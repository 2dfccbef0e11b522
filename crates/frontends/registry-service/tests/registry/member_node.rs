//! A member's own node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use registry_catalog::{Node, NodeKind, Status};
use registry_service::{DataDir, Definitions};
use serde_json::json;
use service_kit::testing::TestCluster;
use tempfile::TempDir;

use crate::agent::start_agent_with;
use crate::fixture::{Api, column, start, store_row};

#[sim_test::test]
async fn a_members_node_has_its_own_instances_and_sessions_until_the_member_drops_it() {
    let (mut cluster, member) = start().await;
    let (node, _disk) = start_node(&cluster, &member).await;
    for api in [&member, &node] {
        api.register(json!({ "Name": "web" })).await;
        api.session(json!({})).await;
    }
    assert_eq!(column(&node.get("/v1/catalog/service/web").await.body, "/Node"), ["althing", "app1"]);
    assert_eq!(column(&member.get("/v1/session/node/app1").await.body, "/Node"), ["app1"]);
    assert_eq!(node.get("/v1/agent/self").await.body["Config"]["Server"], true);

    cluster.restart_services();
    let member = Api::of_member(&cluster);
    member.registry.tidy_member_nodes(None);
    member.watch("/v1/session/list", |found| column(found, "/Node") == ["althing"]).await;
    assert_eq!(column(&member.get("/v1/catalog/service/web").await.body, "/Node"), ["althing"]);
}

#[sim_test::test]
async fn a_member_takes_an_agents_node_only_once_the_agent_is_dead() {
    let (cluster, member) = start().await;
    let (agent, _link) = start_agent_with(&cluster, &member, |_| {}).await;
    agent.register(json!({ "Name": "web" })).await;
    let (node, _disk) = start_node(&cluster, &member).await;
    assert_eq!(node.send("PUT", "/v1/session/create", "{}").await.status, 409);
    assert_eq!(column(&member.get("/v1/catalog/service/web").await.body, "/Address"), ["127.0.0.2"]);

    member.registry.set_node_health("app1", Status::Critical, "dead").await.unwrap();
    agent.watch("/v1/catalog/service/web", |found| column(found, "/Address") == ["127.0.0.3"]).await;
    assert_eq!(agent.send("PUT", "/v1/session/create", "{}").await.status, 409);
    assert_eq!(agent.send("PUT", "/v1/agent/service/register", r#"{"Name": "late"}"#).await.status, 409);
}

#[sim_test::test]
async fn registrations_and_sessions_wait_for_the_node_of_a_replaced_member_and_reads_do_not() {
    let (cluster, member) = start().await;
    // As after a restore on other members, several nodes have lost their members. Ours is the last.
    for (name, removed) in [("a", 1), ("app0", 2), ("app1", 3)] {
        let node =
            Node { name: name.to_owned(), kind: NodeKind::Agent, member: Some(removed), ..Node::default() };
        store_row(&cluster, &format!("registry/catalog/v1/node/{name}"), json!({ "node": node })).await;
    }
    member.watch("/v1/catalog/nodes", |found| column(found, "/Node").contains(&"app1")).await;
    member.registry.tidy_member_nodes(Some("app1".to_owned()));
    let (node, _disk) = start_node(&cluster, &member).await;
    let started = Instant::now();

    node.get("/v1/catalog/services").await;
    assert!(started.elapsed() < Duration::from_secs(1), "a read took {:?}", started.elapsed());
    assert!(node.registry.own_node_refusal().is_none(), "doctor would report it");

    let register = async {
        node.register(json!({ "Name": "web" })).await;
        assert_eq!(column(&member.get("/v1/catalog/service/web").await.body, "/Address"), ["127.0.0.3"]);
    };
    let ((), session) = tokio::join!(register, node.session(json!({})));
    assert_eq!(column(&member.get("/v1/session/node/app1").await.body, "/ID"), [session]);
    // The holders of the old node's locks have had their time, once.
    assert!((5..7).contains(&started.elapsed().as_secs()), "{:?}", started.elapsed());
}

async fn start_node(cluster: &TestCluster, member: &Api) -> (Api, TempDir) {
    let disk = tempfile::tempdir().expect("a directory");
    let node = Node { name: "app1".to_owned(), address: "127.0.0.3".to_owned(), ..Node::default() };
    let data_dir = DataDir::open(disk.path()).expect("it is new");
    let started =
        member.registry.start_own_node(node, data_dir, Arc::new(|| Ok(Definitions::new("app1", false))));
    let registry = started.await.expect("valid definitions");
    let table = cluster.host.route_table(registry.routes()).expect("no routes clash");
    (Api::of(registry, table), disk)
}
