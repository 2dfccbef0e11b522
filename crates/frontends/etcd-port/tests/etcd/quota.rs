//! A full store on disk, and etcd's runbook for it: delete, compact, defragment, disarm.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use etcd_port::ServerConfig;
use etcd_proto::etcdserverpb as pb;
use pb::MaintenanceClient;
use pb::alarm_request::AlarmAction;
use tonic::{Code, Request, Status};
use types::Rng;

use crate::common::{PATIENCE, TestServer, free_url, revision, within};

const QUOTA_BYTES: u64 = 2 << 20;
const VALUE_BYTES: u64 = 128 << 10;

/// So many values fill the store.
const VALUES: u64 = QUOTA_BYTES / VALUE_BYTES;

async fn start(directory: &Path, urls: &[String]) -> Vec<TestServer> {
    TestServer::on_disk(directory, urls, ServerConfig { quota_bytes: QUOTA_BYTES, ..Default::default() })
        .await
}

/// Puts a value that cannot be compressed, and returns the revision.
async fn put(server: &TestServer, key: u64) -> Result<i64, Status> {
    let mut rng = Rng::new(server.node.handle().revision().cast_unsigned());
    let value: Bytes = (0..VALUE_BYTES / 8).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
    let request = pb::PutRequest { key: key.to_string().into(), value, ..Default::default() };
    Ok(revision(&server.kv.clone().put(request).await?.into_inner().header))
}

async fn fill(server: &TestServer, key: impl Fn(u64) -> u64) -> i64 {
    let mut revision = 0;
    for number in 0..VALUES {
        revision = put(server, key(number)).await.unwrap();
    }
    assert_full(server).await;
    revision
}

async fn assert_full(server: &TestServer) {
    assert_eq!(put(server, 0).await.unwrap_err().code(), Code::ResourceExhausted);
    assert_eq!(alarms(server).await.len(), 1);
}

async fn delete_all(server: &TestServer) -> i64 {
    let all = pb::DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), prev_kv: false };
    revision(&server.kv.clone().delete_range(all).await.unwrap().into_inner().header)
}

async fn compact(server: &TestServer, revision: i64) {
    server.kv.clone().compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
}

async fn defragment(server: &TestServer) {
    let mut request = Request::new(pb::DefragmentRequest {});
    request.set_timeout(4 * PATIENCE);
    MaintenanceClient::new(server.channel.clone()).defragment(request).await.unwrap();
}

/// Linearizable: afterwards the member has applied every acknowledged write.
async fn alarms(server: &TestServer) -> Vec<pb::AlarmMember> {
    let list = pb::AlarmRequest::default();
    MaintenanceClient::new(server.channel.clone()).alarm(list).await.unwrap().into_inner().alarms
}

async fn size_in_use(server: &TestServer) -> u64 {
    let status = MaintenanceClient::new(server.channel.clone()).status(pb::StatusRequest {}).await;
    status.unwrap().into_inner().db_size_in_use.cast_unsigned()
}

/// Waits until the first member's table files take less than two values.
async fn files_shrink(directory: &Path) {
    let tables = directory.join("0/member/state/keyspaces/1/tables");
    let bytes = || -> u64 {
        let files = std::fs::read_dir(&tables).unwrap().flatten();
        files.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
    };
    within(async {
        while bytes() > 2 * VALUE_BYTES {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

#[sim_test::test]
async fn after_the_runbook_every_member_of_three_takes_writes() {
    let directory = tempfile::tempdir().unwrap();
    let members = start(directory.path(), &[free_url(), free_url(), free_url()]).await;
    fill(&members[0], |number| number).await;
    let mut raised = Vec::new();
    for member in &members {
        raised.extend(alarms(member).await);
    }
    assert_eq!(raised.len(), 3);
    defragment(&members[0]).await;
    assert_full(&members[0]).await; // live data is not garbage

    compact(&members[1], delete_all(&members[1]).await).await;
    defragment(&members[1]).await; // as etcdctl does without --cluster
    for pb::AlarmMember { member_id, alarm } in raised {
        let disarm = pb::AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm };
        MaintenanceClient::new(members[1].channel.clone()).alarm(disarm).await.unwrap();
    }
    for (member, key) in members.iter().zip(0..) {
        assert_eq!(alarms(member).await, []);
        assert!(size_in_use(member).await < (key + 1) * VALUE_BYTES);
        put(member, key).await.unwrap();
    }
}

#[sim_test::test]
async fn compacting_history_alone_makes_room_and_the_files_shrink_unasked() {
    let directory = tempfile::tempdir().unwrap();
    let server = start(directory.path(), &[free_url()]).await.remove(0);
    let revision = fill(&server, |_| 0).await;
    defragment(&server).await; // so that the history is in the files
    compact(&server, revision).await;
    assert_eq!(size_in_use(&server).await / VALUE_BYTES, 1);
    files_shrink(directory.path()).await;
    put(&server, 0).await.unwrap();
}

#[sim_test::test]
async fn a_delete_takes_no_space_and_defragmenting_returns_it() {
    let directory = tempfile::tempdir().unwrap();
    let server = start(directory.path(), &[free_url()]).await.remove(0);
    for key in 0..VALUES - 2 {
        put(&server, key).await.unwrap();
    }
    defragment(&server).await;
    let before = size_in_use(&server).await;
    delete_all(&server).await;
    assert!(server.metric("etcd_mvcc_db_total_size_in_bytes").await.cast_unsigned() >= before);
    assert_eq!(size_in_use(&server).await, before);
    compact(&server, put(&server, 0).await.unwrap()).await;
    defragment(&server).await;
    assert!(server.metric("althing_state_disk_bytes").await.cast_unsigned() < 2 * VALUE_BYTES);
    files_shrink(directory.path()).await;
}

#[sim_test::test]
async fn a_store_that_restarts_full_is_full_until_it_is_compacted() {
    let (directory, urls) = (tempfile::tempdir().unwrap(), [free_url()]);
    let server = start(directory.path(), &urls).await.remove(0);
    fill(&server, |number| number).await;
    let revision = delete_all(&server).await;
    server.stop().await;
    let server = start(directory.path(), &urls).await.remove(0);
    within(async {
        while alarms(&server).await.is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    assert_full(&server).await;
    compact(&server, revision).await;
    put(&server, 0).await.unwrap();
}

#[sim_test::test]
async fn a_compaction_returns_its_space_without_a_quota_or_a_defragmentation() {
    let directory = tempfile::tempdir().unwrap();
    let server =
        TestServer::on_disk(directory.path(), &[free_url()], ServerConfig::default()).await.remove(0);
    let mut revision = 0;
    for _ in 0..(8 << 20) / VALUE_BYTES {
        revision = put(&server, 0).await.unwrap();
    }
    defragment(&server).await; // so that the history is in the files
    compact(&server, revision).await;
    files_shrink(directory.path()).await;
}
