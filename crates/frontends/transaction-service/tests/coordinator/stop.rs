use http::StatusCode;
use serde_json::json;

use crate::fixture::{Fixture, HANG, HOUR, calls, transaction};

#[sim_test::test]
async fn a_stopping_member_answers_a_request_with_its_outcome() {
    let mut fixture = Fixture::start(HOUR).await;
    fixture.services.set("b/prepare", HANG);
    let request = fixture.client.run_in_background(calls(&["a", "b"]));
    fixture.services.called("b/prepare").await;

    fixture.cluster.begin_stop().await;
    fixture.services.set("b/prepare", StatusCode::OK);

    assert_eq!(request.await.unwrap().1["state"], "committed");
}

#[sim_test::test]
async fn a_departing_leader_finishes_its_transactions_and_begins_no_other() {
    let mut fixture = Fixture::start(HOUR).await;
    let path = fixture.client.begin(json!({})).await;
    fixture.client.ok(&format!("{path}/operations"), calls(&["a"])).await;

    fixture.cluster.host.depart().await;
    fixture.cluster.begin_stop().await;

    let client = &fixture.client;
    let committed = client.ok(&format!("{path}/commit?chain"), json!({})).await;
    assert_eq!(committed["state"], "committed");
    assert!(committed["next"].is_null());
    client.refused("transactions", calls(&["c"]), "unavailable").await;
    assert!(fixture.services.steps("c").is_empty());
}

#[sim_test::test]
async fn a_departing_leader_tells_a_decision_without_waiting_for_a_late_branch() {
    let mut fixture = Fixture::start(HOUR).await;
    fixture.services.set("b/commit", HANG);
    let request = fixture.client.run_in_background(transaction("2pc", &["a", "b"]));
    fixture.services.called("b/commit").await;

    fixture.cluster.host.depart().await;
    fixture.fail_over().await;

    assert_eq!(request.await.unwrap().1["state"], "committed");
}
