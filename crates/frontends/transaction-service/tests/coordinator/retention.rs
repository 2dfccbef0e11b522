use std::time::Duration;

use http::StatusCode;
use serde_json::{Value, json};
use service_kit::cluster_time::{self, Agreement, Offset};
use tokio::time::sleep;
use transaction_service::RetentionTimes;

use crate::fixture::{Fixture, HOUR, calls, transaction};

const BEGIN: &str = "transactions/begin?fingerprint=lamp";
const DEFAULTS: RetentionTimes = RetentionTimes { records: HOUR, ids: Duration::from_secs(7 * 24 * 3600) };

/// Long enough for a new leader's first pass over what has expired.
const FIRST_PASS: Duration = Duration::from_secs(40);

#[sim_test::test]
async fn a_clients_id_keeps_its_result_for_a_day_and_commits_once_for_a_week() {
    let mut fixture = Fixture::keeping(DEFAULTS).await;
    let one_shot = || transaction("2pc", &["a"]);
    let begun = || json!({ "id": "order" });
    let first = fixture.client.ok("transactions", one_shot()).await;
    commit_with_result(&fixture, begun()).await;

    restart_at_hour(&mut fixture, 23).await;
    let client = &fixture.client;
    assert_eq!(client.get("transactions").await.1["transactions"], json!([]));
    assert_eq!(client.ok("transactions", one_shot()).await, first);
    let (_, repeated) = client.post(BEGIN, begun()).await;
    assert_eq!((&repeated["error"], &repeated["result"]), (&json!("already_committed"), &json!(17)));

    restart_at_hour(&mut fixture, 7 * 24 - 1).await;
    let client = &fixture.client;
    assert_eq!(client.ok("transactions", one_shot()).await["state"], "committed");
    let (_, repeated) = client.post(BEGIN, begun()).await;
    assert_eq!((&repeated["error"], &repeated["result_lost"]), (&json!("already_committed"), &json!(true)));
    let (_, shown) = client.get("transactions/order").await;
    assert_eq!((&shown["state"], &shown["result_lost"]), (&json!("committed"), &json!(true)));
    client.refused("transactions", transaction("2pc", &["b"]), "id_reused").await;
    client.refused("transactions/begin?fingerprint=desk", begun(), "id_reused").await;
    assert_eq!(fixture.services.bodies("a/commit").len(), 1);

    restart_at_hour(&mut fixture, 7 * 24 + 1).await;
    assert_eq!(fixture.client.get("transactions/t").await.0, StatusCode::NOT_FOUND);
    let (_, left) = fixture.cluster.host.system().unwrap().list("coordinator/").await.unwrap();
    assert!(left.iter().all(|row| row.key.starts_with(b"coordinator/v1/")), "{left:?}");
    commit_with_result(&fixture, begun()).await;
}

#[sim_test::test]
async fn an_old_abort_stays_the_outcome_of_a_request_and_leaves_the_id_of_a_begin_free() {
    let mut fixture = Fixture::keeping(DEFAULTS).await;
    fixture.services.set("a/prepare", StatusCode::CONFLICT);
    fixture.client.refused("transactions", transaction("2pc", &["a"]), "aborted").await;
    fixture.services.set("a/prepare", StatusCode::OK);
    let path = fixture.client.begin(json!({ "id": "order" })).await;
    fixture.client.ok(&format!("{path}/abort"), json!({})).await;

    restart_at_hour(&mut fixture, 48).await;
    fixture.client.refused("transactions", transaction("2pc", &["a"]), "aborted").await;
    commit_with_result(&fixture, json!({ "id": "order" })).await;
}

#[sim_test::test]
async fn an_old_assigned_id_is_forgotten_also_after_the_retention_was_raised() {
    let mut fixture = Fixture::keeping(DEFAULTS).await;
    let committed = fixture.client.begin(json!({})).await;
    fixture.client.ok(&format!("{committed}/operations"), calls(&["a"])).await;
    fixture.client.ok(&format!("{committed}/commit"), json!({})).await;

    restart_at_hour(&mut fixture, 2).await;
    let lost = fixture.client.begin(json!({})).await;
    fixture.retention.records = 24 * HOUR;
    fixture.fail_over().await;
    let (status, shown) = fixture.client.get(&committed).await;
    assert_eq!((status, &shown["error"]), (StatusCode::GONE, &json!("forgotten")));
    fixture.client.refused(&format!("{committed}/commit"), json!({}), "forgotten").await;
    fixture.client.refused(&format!("{lost}/commit"), json!({}), "not_found").await;
}

async fn commit_with_result(fixture: &Fixture, begin: Value) {
    let begun = fixture.client.ok(BEGIN, begin).await;
    let commit = format!("transactions/{}/commit", begun["id"].as_str().unwrap());
    fixture.client.ok(&commit, json!({ "result": 17 })).await;
}

/// The cluster is down until so many hours after the test began.
async fn restart_at_hour(fixture: &mut Fixture, hour: i64) {
    // The ends of transactions are written a moment after their answers.
    sleep(Duration::from_secs(1)).await;
    let start = Offset::of(cluster_time::system(), Duration::ZERO);
    cluster_time::set(Agreement::Confirmed(Offset(start.0 + hour * 3_600_000)));
    fixture.fail_over().await;
    sleep(FIRST_PASS).await;
}
