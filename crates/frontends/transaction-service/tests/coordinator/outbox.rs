use http::StatusCode;
use serde_json::{Value, json};
use service_kit::fork::{OpenWork, ResumeAction};
use service_kit::ops;

use crate::fixture::{Fixture, HANG, HOUR, until};

fn publishing(id: &str, messages: &[&str]) -> Value {
    let published = messages.iter().map(|message| json!({ "publish": "t", "message": message }));
    json!({ "id": id, "operations": published.chain([json!({ "resource": "a", "payload": 1 })]).collect::<Value>() })
}

fn delivered(fixture: &Fixture) -> Vec<Value> {
    delivered_to(fixture, "topic/t")
}

pub fn delivered_to(fixture: &Fixture, step: &str) -> Vec<Value> {
    fixture.services.bodies(step).iter().map(|delivery| delivery[1].clone()).collect()
}

pub async fn stored(fixture: &Fixture, rows: &str) -> usize {
    fixture.cluster.host.system().unwrap().list(format!("coordinator/v1/{rows}/")).await.unwrap().1.len()
}

pub async fn until_empty(fixture: &Fixture) {
    for rows in ["open", "outbox", "messages", "logs", "taken", "parked", "lots"] {
        until(async || stored(fixture, rows).await == 0).await;
    }
}

/// Waits until the list shows that a delivery has failed, and returns that destination's entry.
pub async fn until_failing(fixture: &Fixture, error: &str) -> Value {
    let backlog = async || fixture.client.get("outbox").await.1["destinations"][0].take();
    until(async || backlog().await["error"].to_string().contains(error)).await;
    backlog().await
}

#[sim_test::test]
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

#[sim_test::test]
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
}

#[sim_test::test]
async fn bytes_and_headers_outlive_a_leader_and_bad_headers_are_refused() {
    let mut fixture = Fixture::start(HOUR).await;
    let request = |to: &str, headers: Value| json!({ "operations": [{ "publish": "t", "to": to, "message_base64": "/wA=", "headers": headers }] });
    for (to, headers, reason) in [
        ("topic", json!({ "Authorization": "x" }), "is reserved"),
        ("topic", json!({ "Althing-Key": "x" }), "is reserved"),
        ("topic", json!({ "Althing_Key": "x" }), "letters, digits and hyphens"),
        ("topic", json!({ "a": "1\r\nb: 2" }), "printable ASCII"),
        ("topic", json!({ "a": "1", "A": "2" }), "given twice"),
        ("topic", json!({ "a": "x".repeat(4096) }), "at most"),
        ("stream", json!({ "id": "x" }), "is reserved"),
        ("list", json!({ "a": "1" }), "no headers"),
    ] {
        let refusal = fixture.client.refused("transactions", request(to, headers), "invalid").await;
        assert!(refusal.contains(reason), "{refusal}");
    }
    fixture.services.set("topic/t", StatusCode::BAD_GATEWAY);
    fixture.client.ok("transactions", request("topic", json!({ "Schema": "v2" }))).await;
    fixture.fail_over().await;
    until_failing(&fixture, "as told").await;
    let waiting = fixture.client.get("outbox/messages?destination=topic:t").await.1["messages"][0].take();
    assert_eq!([&waiting["message_base64"], &waiting["headers"]["Schema"]], ["/wA=", "v2"]);
    fixture.services.set("topic/t", StatusCode::OK);
    until_empty(&fixture).await;
    assert_eq!(delivered(&fixture), [json!({ "base64": "/wA=" })]);
}

#[sim_test::test]
async fn a_fork_holds_the_messages_of_a_running_leader() {
    let fixture = Fixture::start(HOUR).await;
    fixture.services.set("topic/t", StatusCode::BAD_GATEWAY);
    fixture.client.ok("transactions", json!({ "operations": [{ "publish": "t", "message": "old" }] })).await;
    until_failing(&fixture, "as told").await;

    fixture.cluster.record_fork(false).await;
    fixture.services.set("topic/t", StatusCode::OK);
    until_failing(&fixture, "in doubt").await;
    assert!(delivered(&fixture).is_empty());

    fixture.client.coordinator.resume("topic/t", ResumeAction::Continue).await.unwrap();
    until_empty(&fixture).await;
    assert_eq!(delivered(&fixture), ["old"]);
}

#[sim_test::test]
async fn an_outlet_that_panics_is_reported_and_delays_no_other() {
    let fixture = Fixture::start(HOUR).await;
    let operations =
        json!([{ "publish": "s", "to": "stream", "message": 1 }, { "publish": "t", "message": 2 }]);
    fixture.client.ok("transactions", json!({ "operations": operations })).await;
    until(async || {
        let mut report = serving::health::Report::default();
        serving::prometheus::Collector::report_health(&serving::TaskFailures, &mut report);
        report.conditions.iter().any(|condition| condition.name == "task_failing")
            && delivered(&fixture) == ["2"]
    })
    .await;
}

#[sim_test::test]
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

#[sim_test::test]
async fn messages_leave_in_the_order_of_decisions_although_a_later_transaction_ends_first() {
    let fixture = Fixture::start(HOUR).await;
    let Fixture { client, services, .. } = &fixture;
    services.set("a/commit", HANG);
    let _request = client.run_in_background(publishing("t", &["placed"]));
    services.called("a/commit").await;
    client.ok("transactions", json!({ "operations": [{ "publish": "t", "message": "cancelled" }] })).await;
    until_failing(&fixture, "waits for transaction t to end").await;
    assert!(delivered(&fixture).is_empty());
    services.set("a/commit", StatusCode::OK);
    until_empty(&fixture).await;
    assert_eq!(delivered(&fixture), ["placed", "cancelled"]);
}

#[sim_test::test]
async fn a_refused_message_is_shown_holds_up_the_next_and_can_be_skipped_or_discarded() {
    let mut fixture = Fixture::start(HOUR).await;
    for step in ["message/bad", "message/worse"] {
        fixture.services.set(step, StatusCode::BAD_GATEWAY);
    }
    let answer = fixture.client.ok("transactions", publishing("t", &["bad", "worse", "good"])).await;
    let backlog = until_failing(&fixture, "as told").await;
    assert_eq!((&backlog["destination"], &backlog["messages"]), (&json!("topic:t"), &json!(3)));

    let [bad, worse, good] = [0, 1, 2].map(|index| &answer["results"][index]["message_id"]);
    let one = json!({ "destination": "topic:t", "id": worse });
    assert_eq!(fixture.client.ok("outbox/discard", one.clone()).await["discarded"], 1);
    fixture.client.refused("outbox/discard", one, "not_found").await;
    fixture.fail_over().await;
    let waiting = fixture.client.get("outbox/messages?destination=topic:t").await.1;
    assert_eq!(
        waiting["messages"],
        json!([{ "id": bad, "message": "bad" }, { "id": good, "message": "good" }])
    );
    assert!(delivered(&fixture).is_empty());

    let next = json!({ "destination": "topic:t", "next": true });
    assert_eq!(fixture.client.ok("outbox/discard", next).await["discarded"], 1);
    until_empty(&fixture).await;
    assert_eq!(fixture.client.get("outbox").await.1["destinations"], json!([]));
    assert_eq!(delivered(&fixture), ["good"]);
}

#[sim_test::test]
async fn a_dead_subscriber_delays_no_other_and_keeps_its_messages_until_they_are_discarded() {
    let mut fixture = Fixture::start(HOUR).await;
    fixture.subscribe(&["dead", "t"]).await;
    fixture.services.set("topic/dead", StatusCode::BAD_GATEWAY);
    let numbers: Vec<String> = (0..200).map(|number| number.to_string()).collect();
    fixture
        .client
        .ok("transactions", publishing("t", &Vec::from_iter(numbers.iter().map(String::as_str))))
        .await;
    until(async || delivered(&fixture) == numbers).await;
    let subscribers = until_failing(&fixture, "as told").await["subscribers"].take();
    assert_eq!((&subscribers[0]["url"], &subscribers[0]["messages"]), (&json!("dead"), &json!(200)));
    assert_eq!(subscribers[1], Value::Null);

    // It saves the cursors too.
    let for_dead = |next| json!({ "destination": "topic:t", "subscriber": "dead", "next": next });
    assert_eq!(fixture.client.ok("outbox/discard", for_dead(true)).await["discarded"], 1);
    fixture.fail_over().await;
    fixture.subscribe(&["dead", "t", "late"]).await;
    fixture.client.ok("transactions", publishing("u", &["last"])).await;
    fixture.services.called("topic/late").await;
    assert_eq!(stored(&fixture, "messages").await, 200);
    assert_eq!(fixture.client.ok("outbox/discard", for_dead(false)).await["discarded"], 200);
    until_empty(&fixture).await;
    assert_eq!(delivered(&fixture)[199..], ["199", "last"]);
    assert_eq!(delivered_to(&fixture, "topic/late"), ["last"]);
}

#[sim_test::test]
async fn the_backlog_of_the_last_subscriber_waits_for_the_next() {
    let fixture = Fixture::start(HOUR).await;
    fixture.services.set("topic/t", StatusCode::BAD_GATEWAY);
    fixture.client.ok("transactions", publishing("t", &["kept"])).await;
    until_failing(&fixture, "as told").await;
    fixture.subscribe(&[]).await;
    until_failing(&fixture, "has no subscribers").await;
    fixture.subscribe(&["next"]).await;
    until_empty(&fixture).await;
    assert_eq!(delivered_to(&fixture, "topic/next"), ["kept"]);
}

#[sim_test::test]
async fn a_new_subscription_of_the_same_url_does_not_get_the_old_backlog() {
    let fixture = Fixture::start(HOUR).await;
    fixture.subscribe(&["again#1", "t"]).await;
    fixture.services.set("topic/again", StatusCode::BAD_GATEWAY);
    fixture.client.ok("transactions", publishing("t", &["old"])).await;
    until_failing(&fixture, "as told").await;
    fixture.subscribe(&["again#2", "t"]).await;
    fixture.client.ok("transactions", publishing("u", &["new"])).await;
    until(async || delivered(&fixture) == ["old", "new"]).await;
    fixture.services.set("topic/again", StatusCode::OK);
    until_empty(&fixture).await;
    assert_eq!(delivered_to(&fixture, "topic/again"), ["new"]);
}

#[sim_test::test]
async fn a_call_that_hangs_is_shown_and_ends_when_its_message_is_skipped() {
    let fixture = Fixture::start(HOUR).await;
    fixture.services.set("message/hangs", HANG);
    fixture.client.ok("transactions", publishing("t", &["hangs", "next"])).await;
    until_failing(&fixture, "has not answered").await;
    fixture.client.ok("outbox/discard", json!({ "destination": "topic:t", "next": true })).await;
    until_empty(&fixture).await;
    assert_eq!(delivered(&fixture), ["next"]);
}

#[sim_test::test]
async fn a_full_log_refuses_messages_and_names_its_slowest_subscriber() {
    let mut fixture = Fixture::start(HOUR).await;
    // The numbers of a log that holds more than any quota, without its rows.
    let offset = |index: u64, bytes: u64| json!({ "index": index, "bytes": bytes });
    let head = offset(7, 1 << 40);
    let cursors = json!({ "": { "next": offset(0, 0), "number": 0 } });
    let log = json!({ "destination": { "topic": "t" }, "deleted": 0, "seen": head, "head": head, "cursors": cursors });
    let row = ops::put("coordinator/v1/logs/full", log.to_string());
    fixture.cluster.host.system().unwrap().write(vec![row]).await.unwrap();
    fixture.fail_over().await;
    until_failing(&fixture, "is missing").await;
    let refusal = fixture.client.refused("transactions", publishing("t", &["more"]), "outbox_full").await;
    assert!(
        refusal.starts_with("7 messages are waiting for the subscriber t of the topic \"t\""),
        "{refusal}"
    );
    fixture.client.ok("outbox/discard", json!({ "destination": "topic:t" })).await;
    fixture.client.ok("transactions", publishing("t", &["more"])).await;
}

#[sim_test::test]
async fn the_rows_of_cluster_version_3_enter_the_logs_and_come_first_in_a_list() {
    let mut fixture = Fixture::start(HOUR).await;
    let list = |key: &str| json!({ "list": { "keyspace": "redis", "key": key } });
    let row = |number: usize, destination: Value, body: &str| {
        let (position, message) =
            (format!("{number:030}"), json!({ "id": body, "destination": destination, "body": body }));
        let value = json!({ "origin": 1, "position": position, "message": message });
        ops::put(format!("coordinator/v1/outbox/{position}"), value.to_string())
    };
    let steps = ["batch/l", "batch/large", "topic/t"];
    for step in steps {
        fixture.services.set(step, StatusCode::BAD_GATEWAY);
    }
    let operations = json!([{ "publish": "l", "to": "list", "message": "new" }]);
    fixture.client.ok("transactions", json!({ "operations": operations })).await;
    // These take several writes.
    let large = Vec::from_iter((0..5).map(|number| number.to_string().repeat(50 << 10)));
    let mut rows = vec![row(1, json!({ "topic": "t" }), "one"), row(2, json!({ "topic": "t" }), "two")];
    rows.extend([row(3, list("l"), "older"), row(4, list("l"), "old")]);
    let system = fixture.cluster.host.system().unwrap();
    system.write(rows).await.unwrap();
    for (number, body) in large.iter().enumerate() {
        system.write(vec![row(10 + number, list("large"), body)]).await.unwrap();
    }

    fixture.fail_over().await;
    assert_eq!(stored(&fixture, "outbox").await, 0);
    fixture.fail_over().await;
    let waiting = fixture.client.get("outbox/messages?destination=list:redis:l").await.1;
    assert_eq!([0, 1, 2].map(|index| &waiting["messages"][index]["message"]), ["older", "old", "new"]);

    for step in steps {
        fixture.services.set(step, StatusCode::OK);
    }
    until_empty(&fixture).await;
    assert_eq!(delivered_to(&fixture, "batch/l"), ["older", "old", "new"]);
    assert!(fixture.services.bodies("batch/l").is_sorted_by_key(|delivery| delivery[2].to_string()));
    assert_eq!(delivered(&fixture), ["one", "two"]);
    assert!(delivered_to(&fixture, "batch/large") == large);
}
