//! The Maintenance service, and what its alarms do to others (`etcd-api.md` §4.7).

use crate::common::{TestServer, http_get, put, refusal, revision, within};
use etcd_port::ServerConfig;
use etcd_proto::etcdserverpb as pb;
use pb::MaintenanceClient;
use pb::alarm_request::AlarmAction;
use pb::downgrade_request::DowngradeAction;
use tonic::Code;

/// Changes or lists alarms; returns those that are answered, as etcd prints them.
async fn alarm(server: &TestServer, action: AlarmAction, member_id: u64, kind: pb::AlarmType) -> String {
    let request = pb::AlarmRequest { action: action.into(), member_id, alarm: kind.into() };
    let answer = maintenance(server).alarm(request).await.unwrap().into_inner();
    let shown =
        answer.alarms.iter().map(|alarm| format!("{}:{}", alarm.member_id, alarm.alarm().as_str_name()));
    shown.collect::<Vec<_>>().join(" ")
}

fn maintenance(server: &TestServer) -> MaintenanceClient {
    MaintenanceClient::new(server.channel.clone())
}

/// §4.7: a member over its quota takes nothing that needs space; deletes and compaction make room.
#[sim_test::test]
async fn a_full_store_refuses_what_needs_space_and_says_so() {
    let config = ServerConfig { quota_bytes: 100_000, ..Default::default() };
    let mut server = TestServer::with(config).await;
    let no_space = (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded".to_owned());
    let value = "v".repeat(20_000);
    let refused = within(async {
        loop {
            if let Err(status) = server.kv.put(put("k", &value)).await {
                return (status.code(), status.message().to_owned());
            }
        }
    });
    assert_eq!(refused.await, no_space);
    let mut maintenance = pb::MaintenanceClient::new(server.channel.clone());
    let list = pb::AlarmRequest::default();
    let alarms = maintenance.alarm(list).await.unwrap().into_inner().alarms;
    assert_eq!(alarms[0].alarm, i32::from(pb::AlarmType::Nospace));
    let status = maintenance.status(pb::StatusRequest {}).await.unwrap().into_inner();
    assert!(status.errors[0].ends_with("alarm:NOSPACE "), "{:?}", status.errors);

    let delete = pb::DeleteRangeRequest { key: "k".into(), ..Default::default() };
    let revision = revision(&server.kv.delete_range(delete).await.unwrap().into_inner().header);
    server.kv.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    // Nothing else needs to be written for the space to be freed.
    within(async {
        while server.kv.put(put("k", "small")).await.is_err() {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    })
    .await;
}

/// As etcd 3.5 answers, but for reads, which it goes on to serve.
#[sim_test::test]
async fn an_alarm_is_raised_and_taken_back_by_hand() {
    use AlarmAction::{Activate, Deactivate, Get};
    use pb::AlarmType::{Corrupt, None, Nospace};
    let mut server = TestServer::start().await;
    server.put("k", "v").await;
    assert_eq!(alarm(&server, Activate, 5, None).await, "");
    assert_eq!(alarm(&server, Activate, 5, Nospace).await, "5:NOSPACE");
    assert_eq!(alarm(&server, Activate, 6, Corrupt).await, "6:CORRUPT");
    assert_eq!(alarm(&server, Activate, 6, Corrupt).await, "6:CORRUPT");
    assert_eq!(alarm(&server, Get, 0, None).await, "5:NOSPACE 6:CORRUPT");
    assert_eq!(alarm(&server, Get, 0, Nospace).await, "5:NOSPACE");
    let status = maintenance(&server).status(pb::StatusRequest {}).await.unwrap().into_inner();
    assert_eq!(status.errors, ["memberID:5 alarm:NOSPACE ", "memberID:6 alarm:CORRUPT "]);

    let corrupt = (Code::DataLoss, "etcdserver: corrupt cluster".to_owned());
    let read = pb::RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
    assert_eq!(refusal(server.range(read).await), corrupt);
    let delete = pb::DeleteRangeRequest { key: "k".into(), ..Default::default() };
    assert_eq!(refusal(server.kv.delete_range(delete).await), corrupt);
    assert!(maintenance(&server).hash_kv(pb::HashKvRequest { revision: 0 }).await.is_ok());

    assert_eq!(alarm(&server, Deactivate, 7, Corrupt).await, "", "it has none");
    assert_eq!(alarm(&server, Deactivate, 6, Corrupt).await, "6:CORRUPT");
    let no_space = (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded".to_owned());
    assert_eq!(refusal(server.kv.put(put("k", "")).await), no_space);
    assert_eq!(alarm(&server, Deactivate, 5, Nospace).await, "5:NOSPACE");
    assert_eq!(server.put("k", "").await, 3);
}

#[sim_test::test]
async fn health_knows_of_alarms_unless_they_are_excluded() {
    let server = TestServer::start().await;
    alarm(&server, AlarmAction::Activate, 5, pb::AlarmType::Corrupt).await;
    let get = async |path| http_get(server.address, path).await;
    let alarmed = get("/health").await;
    assert!(alarmed.ends_with(r#"{"health":"false","reason":"ALARM CORRUPT"}"#), "{alarmed}");
    assert!(get("/health?exclude=NOSPACE&exclude=CORRUPT").await.starts_with("HTTP/1.1 200 "));
    assert!(get("/livez").await.starts_with("HTTP/1.1 200 "));
    let not_ready = get("/readyz").await;
    assert!(not_ready.starts_with("HTTP/1.1 503 "), "{not_ready}");
    let lines = "[-]data_corruption failed: alarm activated: CORRUPT\n[+]serializable_read ok\n\
                 [+]linearizable_read ok\n[+]non_learner ok\n";
    assert!(not_ready.ends_with(lines), "{not_ready}");
    let ready = get("/readyz?exclude=data_corruption&exclude=non_learner&verbose").await;
    assert!(ready.ends_with("\r\n\r\n[+]serializable_read ok\n[+]linearizable_read ok\nok\n"), "{ready}");
    assert!(get("/readyz/linearizable_read").await.ends_with("\r\n\r\nok\n"));
    assert!(get("/livez/linearizable_read").await.starts_with("HTTP/1.1 404 "));
}

/// The refusals of etcd 3.5; nothing is granted, because there is nothing to go back to.
#[sim_test::test]
async fn there_is_no_version_to_go_back_to() {
    let server = TestServer::start().await;
    let ask = async |action: DowngradeAction, version: &str| {
        let request = pb::DowngradeRequest { action: action.into(), version: version.to_owned() };
        refusal(maintenance(&server).downgrade(request).await)
    };
    let invalid = |text: &str| (Code::InvalidArgument, format!("etcdserver: {text}"));
    for action in [DowngradeAction::Validate, DowngradeAction::Enable] {
        for version in ["3.4.0", "3.4", "3.5.0"] {
            assert_eq!(ask(action, version).await, invalid("invalid downgrade target version"));
        }
        for version in ["", "x", "3", "3.4.0.1", "3.x"] {
            assert_eq!(ask(action, version).await, invalid("wrong downgrade target version format"));
        }
    }
    let nothing = (Code::FailedPrecondition, "etcdserver: no inflight downgrade job".to_owned());
    assert_eq!(ask(DowngradeAction::Cancel, "").await, nothing);
}
