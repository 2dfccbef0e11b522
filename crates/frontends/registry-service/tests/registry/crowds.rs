//! Many clients that ask the same thing cost one rendering.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::join_all;
use serde_json::json;
use serving::prometheus::{Collector, Text};

use crate::fixture::{Api, column, start};

const CROWD: usize = 10;

/// Enough for their answers to be rendered on another thread.
const INSTANCES: usize = 40;

#[sim_test::test]
async fn watchers_of_a_service_share_one_rendering_of_each_change() {
    let (_cluster, api) = start().await;
    join_all((0..INSTANCES).map(|node| register(&api, node, "passing"))).await;
    let index = api.get("/v1/health/service/web?passing").await.index;
    let before = renderings(&api);

    let paths: Vec<_> = (1..=CROWD)
        .map(|wait| format!("/v1/health/service/web?passing&index={index}&wait={wait}m"))
        .collect();
    let (answers, ()) =
        tokio::join!(join_all(paths.iter().map(|path| api.get(path))), register(&api, 0, "critical"));

    assert_eq!(renderings(&api) - before, 1);
    for answer in answers {
        assert!(answer.index > index);
        assert_eq!(column(&answer.body, "/Node/Node").len(), INSTANCES - 1);
    }
    assert_eq!(column(&api.get("/v1/health/service/web").await.body, "/Node/Node").len(), INSTANCES);
    assert_eq!(api.get("/v1/health/service/web?tag=none").await.body, json!([]));
}

#[sim_test::test]
async fn every_listing_is_rendered_once_for_a_crowd_and_again_after_a_change() {
    let (_cluster, api) = start().await;
    for name in ["first", "second"] {
        api.register(
            json!({ "Name": "web", "ID": name, "Tags": [name], "Port": 80, "Check": { "TTL": "1h" } }),
        )
        .await;
        api.put("/v1/catalog/register", json!({ "Node": name, "Address": "127.0.0.3" })).await;
        api.put(&format!("/v1/kv/{name}"), json!(1)).await;
        api.session(json!({ "Name": name })).await;
        for path in [
            "/v1/agent/checks",
            "/v1/agent/services",
            "/v1/catalog/node/althing",
            "/v1/catalog/node-services/althing",
            "/v1/catalog/nodes",
            "/v1/catalog/service/web",
            "/v1/catalog/services",
            "/v1/health/checks/web",
            "/v1/health/node/althing",
            "/v1/health/service/web",
            "/v1/health/state/any",
            "/v1/kv/?keys",
            "/v1/kv/?recurse",
            "/v1/session/list",
            "/althing/v1/registry/instances",
            "/althing/v1/registry/prometheus",
            "/althing/v1/registry/rows",
        ] {
            let before = renderings(&api);
            for answer in join_all((0..CROWD).map(|_| api.get(path))).await {
                assert!(answer.body.to_string().contains(name), "{path}: {answer:?}");
            }
            assert_eq!(renderings(&api) - before, 1, "{path}");
        }
    }
}

#[sim_test::test]
async fn a_listing_is_shared_only_among_equal_rights() {
    let (cluster, anybody) = start().await;
    anybody.put("/v1/kv/own", json!(1)).await;
    anybody.put("/v1/kv/secret", json!(1)).await;
    assert_eq!(anybody.get("/v1/kv/?keys").await.body, json!(["own", "secret"]));

    cluster.enable_authentication("alice", "registry/kv/own").await;
    let alice = Api { authorization: Some(format!("Basic {}", STANDARD.encode("alice:alice"))), ..anybody };
    for answer in join_all((0..CROWD).map(|_| alice.get("/v1/kv/?keys"))).await {
        assert_eq!(answer.body, json!(["own"]));
    }
    assert_eq!(renderings(&alice), 2);
}

#[sim_test::test]
async fn idle_queries_end_when_their_callers_lose_access() {
    let (cluster, api) = start().await;
    let path = format!("/v1/kv/quiet?index={}", u32::MAX);
    let waiting = join_all((0..CROWD).map(|_| api.get(&path)));
    let (answers, _) = tokio::join!(biased; waiting, cluster.enable_authentication("alice", "registry/kv/"));
    assert!(answers.iter().all(|answer| answer.status == 403), "{answers:?}");
}

async fn register(api: &Api, node: usize, status: &str) {
    let registration = json!({
        "Node": format!("node{node}"),
        "Address": "127.0.0.3",
        "Service": { "Service": "web", "Port": 80 },
        "Check": { "Name": "up", "Status": status, "ServiceID": "web" },
    });
    api.put("/v1/catalog/register", registration).await;
}

fn renderings(api: &Api) -> u64 {
    let mut text = Text::default();
    api.registry.write_metrics(&mut text);
    let text = text.finish();
    let count = text.lines().find_map(|line| line.strip_prefix("althing_registry_renderings_total "));
    count.expect("the series").parse().expect("a number")
}
