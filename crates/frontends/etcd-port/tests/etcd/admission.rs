//! What those who share a cluster notice of each other: quotas of prefixes, and turns when many write.

use std::time::Duration;

use crate::common::{TestServer, put, refusal, within};
use etcd_port::{Prefixes, ServerConfig};
use etcd_proto::etcdserverpb::DeleteRangeRequest;
use tonic::Code;

const USED: &str = "althing_prefix_bytes{prefix=\"/a/\"}";

/// The count follows a moment after the change.
async fn until_used(server: &TestServer, bytes: i64) {
    within(async {
        while server.metric(USED).await != bytes {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}

#[sim_test::test]
async fn a_full_prefix_takes_nothing_more_until_something_is_deleted() {
    let prefix_quotas = Prefixes::parse("/a/=100", |text| text.parse().ok()).unwrap();
    let mut server = TestServer::with(ServerConfig { prefix_quotas, ..ServerConfig::default() }).await;
    let much = "x".repeat(70);
    server.put("/a/1", &much).await;
    server.put("/a/1", &much).await;
    within(until_used(&server, 74)).await;
    let full =
        "etcdserver: the quota of \"/a/\" is exceeded; delete something there, or raise --prefix-quotas";
    assert_eq!(refusal(server.kv.put(put("/a/2", &much)).await), (Code::ResourceExhausted, full.to_owned()));
    server.put("/b", &much).await;

    let delete = DeleteRangeRequest { key: "/a/1".into(), ..Default::default() };
    server.kv.delete_range(delete).await.unwrap();
    within(until_used(&server, 0)).await;
    server.put("/a/2", &much).await;
}

/// More than may be under way at a time.
#[sim_test::test]
async fn everybody_in_a_crowd_is_served() {
    let server = TestServer::start().await;
    let crowd = (0..3000).map(|number| {
        let mut kv = server.kv.clone();
        tokio::spawn(async move { kv.put(put(&number.to_string(), "")).await.map(drop) })
    });
    for one in crowd.collect::<Vec<_>>() {
        within(one).await.unwrap().unwrap();
    }
    assert_eq!(server.metric("althing_writes_waiting").await, 0);
}
