//! How blocking queries end when their member or agent is cut off, replaced or stopped.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use serde_json::json;
use service_kit::SYSTEM;
use service_kit::testing::TestCluster;
use serving::Tasks;
use serving::lifecycle::CutOff;
use serving::prometheus::{Collector, Text};
use tokio::task::JoinHandle;

use crate::agent::{Link, start_agent_with};
use crate::fixture::{Answer, Api, start};

const KEY: &str = "/v1/kv/job";
const NODES: &str = "/v1/catalog/nodes";
const TIMEOUT: Duration = Duration::from_secs(60);

#[sim_test::test]
async fn a_member_that_is_cut_off_ends_all_but_stale_queries() {
    let (cluster, member) = start().await;
    member.put(KEY, json!(1)).await;
    let plain = block(&member, KEY, "").await;
    let consistent = block(&member, KEY, "&consistent").await;
    let stale = block(&member, KEY, "&stale").await;
    await_waiters(&member, 3).await;

    cluster.cut_off(SYSTEM);

    assert_eq!(plain.await.unwrap().status, 503);
    assert_eq!(consistent.await.unwrap().status, 503);
    member.put(KEY, json!(2)).await;
    assert_eq!(stale.await.unwrap().body[0]["Value"], "Mg==");
}

#[sim_test::test]
async fn an_agent_ends_its_queries_while_its_member_is_cut_off() {
    let (cluster, member) = start().await;
    let (agent, _link, _tasks) = start_own_agent(&cluster, &member).await;
    let forwarded = block(&agent, KEY, "").await;
    let local = block(&agent, NODES, "").await;
    let stale = block(&agent, NODES, "&stale").await;
    await_waiters(&agent, 2).await;

    cluster.cut_off(SYSTEM);

    assert_eq!(forwarded.await.unwrap().status, 503);
    assert_eq!(local.await.unwrap().status, 503);
    assert_eq!(agent.get(NODES).await.status, 200, "a plain read still uses the agent's copy");
    cluster.host.shutdown().lifecycle().set_cut_off(CutOff::default());
    member.put("/v1/catalog/register", json!({ "Node": "db1", "Address": "127.0.0.3" })).await;
    assert_eq!(stale.await.unwrap().status, 200);
}

#[sim_test::test]
async fn an_agent_ends_its_queries_while_its_link_is_silent() {
    let (cluster, member) = start().await;
    let (agent, link, _tasks) = start_own_agent(&cluster, &member).await;
    let forwarded = block(&agent, KEY, "&consistent").await;
    await_waiters(&member, 1).await;

    link.is_cut.store(true, Relaxed);
    assert_eq!(forwarded.await.unwrap().status, 503);

    link.is_cut.store(false, Relaxed);
    let waits_again = async {
        while agent.get(&format!("{KEY}?index=999999&wait=1ms")).await.status != 200 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, waits_again).await.expect("the agent finds its member again");
}

#[sim_test::test]
async fn a_replaced_cluster_ends_every_query() {
    let (cluster, member) = start().await;
    let (agent, _link, _tasks) = start_own_agent(&cluster, &member).await;
    let queries =
        [block(&member, KEY, "&stale").await, block(&agent, KEY, "").await, block(&agent, NODES, "").await];
    await_waiters(&member, 2).await;
    await_waiters(&agent, 1).await;

    cluster.host.shutdown().lifecycle().note_replaced();

    for query in queries {
        assert_eq!(query.await.unwrap().status, 421);
    }
}

#[sim_test::test]
async fn a_stopping_agent_answers_queries_and_completes_registrations() {
    let (cluster, member) = start().await;
    let (agent, _link, mut tasks) = start_own_agent(&cluster, &member).await;
    let queries = [block(&agent, KEY, "&consistent").await, block(&agent, NODES, "").await];
    await_waiters(&member, 1).await;
    await_waiters(&agent, 1).await;
    let shutdown = tasks.shutdown();
    tasks.spawn(async move {
        shutdown.requested().await;
        agent.register(json!({ "Name": "web" })).await;
    });

    tasks.stop(TIMEOUT).await;

    for query in queries {
        assert_eq!(query.await.unwrap().status, 200);
    }
    assert_eq!(member.get("/v1/catalog/service/web").await.body[0]["ServiceID"], "web");
}

#[sim_test::test]
async fn a_stopping_member_answers_queries_and_completes_writes() {
    let (mut cluster, member) = start().await;
    member.put(KEY, json!(1)).await;
    let query = block(&member, KEY, "&consistent").await;
    await_waiters(&member, 1).await;

    cluster.begin_stop().await;

    assert_eq!(query.await.unwrap().status, 200);
    member.put(KEY, json!(2)).await;
    assert_eq!(member.get(KEY).await.body[0]["Value"], "Mg==");
}

/// An agent with a life cycle of its own, once it is in the catalog. [`KEY`] exists.
async fn start_own_agent(cluster: &TestCluster, member: &Api) -> (Api, Arc<Link>, Tasks) {
    let tasks = Tasks::default();
    member.put(KEY, json!(1)).await;
    member.get(NODES).await;
    let (agent, link) =
        start_agent_with(cluster, member, |settings| settings.shutdown = tasks.shutdown()).await;
    agent.watch(NODES, |nodes| nodes.as_array().is_some_and(|nodes| nodes.len() == 2)).await;
    (agent, link, tasks)
}

/// Starts a query that waits for the next change.
async fn block(api: &Api, path: &str, options: &str) -> JoinHandle<Answer> {
    let query = format!("{path}?index={}{options}", api.get(path).await.index);
    let api = api.clone();
    tokio::spawn(async move { api.get(&query).await })
}

async fn await_waiters(api: &Api, count: usize) {
    let sample = format!("althing_registry_blocking_queries {count}\n");
    let has_them = || {
        let mut text = Text::default();
        api.registry.write_metrics(&mut text);
        text.finish().contains(&sample)
    };
    assert!(timing::wait_until(TIMEOUT, Duration::from_millis(2), has_them).await, "{sample}");
}
