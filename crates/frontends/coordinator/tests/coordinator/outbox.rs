use http::StatusCode;
use serde_json::{Value, json};

use crate::fixture::{Fixture, HANG, HOUR, until};

fn publishing(id: &str, messages: &[&str]) -> Value {
    let published = messages.iter().map(|message| json!({ "publish": "t", "message": message }));
    json!({ "id": id, "operations": published.chain([json!({ "resource": "a", "payload": 1 })]).collect::<Value>() })
}

fn delivered(fixture: &Fixture) -> Vec<Value> {
    fixture.services.bodies("topic/t").iter().map(|delivery| delivery[1].clone()).collect()
}

async fn until_empty(fixture: &Fixture) {
    let system = fixture.cluster.host.system().unwrap();
    let is_empty = async |prefix: &'static str| system.list(prefix).await.unwrap().1.is_empty();
    until(async || is_empty("coordinator/v1/open/").await && is_empty("coordinator/v1/outbox/").await).await;
}

#[tokio::test]
async fn only_committed_transactions_publish_and_a_repeated_request_adds_nothing() {
    let fixture = Fixture::start(HOUR).await;
    let Fixture { client, services, .. } = &fixture;
    services.set("a/prepare", StatusCode::CONFLICT);
    client.refused("transactions", publishing("no", &["aborted"]), "aborted").await;
    services.set("a/prepare", StatusCode::OK);
    let answer = client.ok("transactions", publishing("yes", &["one", "two"])).await;
    assert_eq!(
        client.ok("transactions", publishing("yes", &["one", "two"])).await["results"],
        answer["results"]
    );
    client.ok("transactions", json!({ "operations": [{ "publish": "t", "message": { "n": 3 } }] })).await;
    until_empty(&fixture).await;
    assert_eq!(delivered(&fixture), ["one", "two", r#"{"n":3}"#]);
    assert_eq!(services.bodies("topic/t")[1][0], answer["results"][1]["message_id"]);
}

#[tokio::test]
async fn a_message_waits_for_the_branches_and_outlives_two_leaders() {
    let mut fixture = Fixture::start(HOUR).await;
    fixture.services.set("a/commit", HANG);
    let _request = fixture.client.run_in_background(publishing("t", &["first"]));
    fixture.services.called("a/commit").await;
    fixture.fail_over().await;
    assert!(delivered(&fixture).is_empty());

    fixture.services.set("topic/t", StatusCode::BAD_GATEWAY);
    fixture.services.set("a/commit", StatusCode::OK);
    until(async || fixture.client.metrics().contains("althing_outbox_pending_messages 1")).await;
    fixture.fail_over().await;
    fixture.client.ok("transactions", publishing("u", &["second"])).await;
    fixture.services.set("topic/t", StatusCode::OK);
    until_empty(&fixture).await;
    assert_eq!(delivered(&fixture), ["first", "second"]);
    assert!(fixture.services.bodies("topic/t").is_sorted_by_key(|delivery| delivery[2].to_string()));
}

#[tokio::test]
async fn an_outlet_that_panics_is_reported_and_delays_no_other() {
    let fixture = Fixture::start(HOUR).await;
    let operations =
        json!([{ "publish": "l", "to": "list", "message": 1 }, { "publish": "t", "message": 2 }]);
    fixture.client.ok("transactions", json!({ "operations": operations })).await;
    until(async || {
        let mut report = serving::health::Report::default();
        serving::prometheus::Collector::report_health(&serving::TaskFailures, &mut report);
        report.conditions.iter().any(|condition| condition.name == "task_failing")
            && delivered(&fixture) == ["2"]
    })
    .await;
}

#[tokio::test]
async fn messages_beyond_the_limit_abort_their_transaction() {
    let Fixture { client, .. } = &Fixture::start(HOUR).await;
    let large = "x".repeat(200 << 10);
    assert!(
        client
            .refused("transactions", publishing("t", &[&large, &large]), "aborted")
            .await
            .contains("256 KiB")
    );
}

#[tokio::test]
async fn a_refused_message_is_shown_delays_no_other_and_can_be_discarded() {
    let mut fixture = Fixture::start(HOUR).await;
    for step in ["message/bad", "message/worse"] {
        fixture.services.set(step, StatusCode::BAD_GATEWAY);
    }
    let answer = fixture.client.ok("transactions", publishing("t", &["bad", "worse", "good"])).await;
    until(async || fixture.client.get("outbox").await.1["destinations"][0]["messages"] == 2).await;
    assert_eq!(delivered(&fixture), ["good"]);
    let backlog = fixture.client.get("outbox").await.1["destinations"][0].take();
    assert_eq!((&backlog["destination"], &backlog["error"]), (&json!("topic:t"), &json!("as told")));

    let [bad, worse] = [0, 1].map(|index| &answer["results"][index]["message_id"]);
    let one = json!({ "destination": "topic:t", "id": bad });
    assert_eq!(fixture.client.ok("outbox/discard", one.clone()).await["discarded"], 1);
    fixture.client.refused("outbox/discard", one, "not_found").await;
    fixture.fail_over().await;
    let waiting = fixture.client.get("outbox/messages?destination=topic:t").await.1;
    assert_eq!(waiting["messages"], json!([{ "id": worse, "message": "worse" }]));

    assert_eq!(
        fixture.client.ok("outbox/discard", json!({ "destination": "topic:t" })).await["discarded"],
        1
    );
    until_empty(&fixture).await;
    assert_eq!(fixture.client.get("outbox").await.1["destinations"], json!([]));
    assert_eq!(delivered(&fixture), ["good"]);
}
