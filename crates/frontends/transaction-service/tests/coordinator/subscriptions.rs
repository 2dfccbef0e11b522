use http::{Method, StatusCode};
use serde_json::{Value, json};
use service_kit::topics::Topic;

use crate::fixture::{Fixture, HANG, HOUR, until};
use crate::outbox::{delivered_to, stored, until_empty, until_failing};

/// More than a subscriber has in memory.
const REFUSED_KEYS: usize = 600;

const PATH: &str = "subscriptions/t/mailer";
const URL: &str = "http://shop:old@mailer/";
const NEW_URL: &str = "http://shop:new@mailer/";

#[sim_test::test]
async fn a_key_that_hangs_holds_up_no_other_and_a_new_leader_knows_what_overtook_it() {
    let mut fixture = start(json!({ "url": URL })).await;
    fixture.services.set("message/a1", HANG);
    publish(&fixture, "a1 b1 a2 b2").await;
    until(async || stored_backlog(&fixture) == 2).await;
    assert_eq!(delivered(&fixture, URL), ["b1", "b2"]);
    assert!(fixture.client.get(PATH).await.1["oldest_age_ms"].as_u64() > Some(0));
    assert!(!fixture.client.metrics().contains("althing_outbox_oldest_message_seconds 0\n"));

    fixture.services.set("message/a1", StatusCode::OK);
    fixture.fail_over().await;
    until_empty(&fixture).await;
    assert_eq!(delivered(&fixture, URL), ["b1", "b2", "a1", "a2"]);
}

/// The stuck key splits the others' messages into more runs than are stored.
#[sim_test::test]
async fn a_long_backlog_of_one_key_stops_no_other_and_a_new_leader_repeats_nothing() {
    const PAIRS: usize = 1100;
    let mut fixture = start(json!({ "url": URL })).await;
    fixture.services.set("message/a0", HANG);
    for pairs in Vec::from_iter((0..PAIRS).map(|it| format!("a{it} b{it}"))).chunks(100) {
        publish(&fixture, &pairs.join(" ")).await;
    }
    until(async || delivered(&fixture, URL).len() == PAIRS).await;
    until(async || stored_frontier(&fixture).await == Some((2 * PAIRS, 1))).await;

    fixture.services.set("message/a0", StatusCode::OK);
    fixture.fail_over().await;
    until_empty(&fixture).await;
    let expected = ["b", "a"].map(|key| Vec::from_iter((0..PAIRS).map(|it| format!("{key}{it}"))));
    assert_eq!(delivered(&fixture, URL), expected.concat());
}

#[sim_test::test]
async fn a_subscription_of_dtm_keeps_its_total_order_and_its_backlog_with_a_new_url() {
    let fixture = Fixture::start(HOUR).await;
    fixture.subscribe(&[URL, "t"]).await;
    fixture.services.set(&format!("topic/{URL}"), StatusCode::UNAUTHORIZED);
    publish(&fixture, "a1 a2 b1").await;
    until_failing(&fixture, "as told").await;
    let listed = fixture.client.get("subscriptions?topic=t").await.1["subscriptions"][0].take();
    assert_eq!((&listed["url"], &listed["parallel"]), (&json!("http://shop:xxxxx@mailer/"), &json!(1)));

    let path = format!("subscriptions/t/{}", listed["name"].as_str().unwrap());
    let (_, changed) = fixture.client.send(Method::PATCH, &path, json!({ "url": NEW_URL }).to_string()).await;
    assert_eq!(changed["name"], listed["name"]);
    until_empty(&fixture).await;
    assert_eq!(delivered(&fixture, NEW_URL), ["a1", "a2", "b1"]);
}

#[sim_test::test]
async fn retry_after_is_ignored_for_a_subscription_of_dtm_and_on_request() {
    let fixture = Fixture::start(HOUR).await;
    fixture.subscribe(&[NEW_URL]).await;
    fixture.client.ok(PATH, json!({ "url": URL, "retry_after_max_seconds": 0 })).await;
    for url in [URL, NEW_URL] {
        fixture.services.set(&format!("topic/{url}"), StatusCode::TOO_MANY_REQUESTS);
        publish(&fixture, "a1").await;
        until_failing(&fixture, "as told").await;
        fixture.services.set(&format!("topic/{url}"), StatusCode::OK);
        until_empty(&fixture).await;
    }
    assert_eq!([URL, NEW_URL].map(|url| delivered(&fixture, url).len()), [2, 2]);
}

#[sim_test::test]
async fn a_backlog_is_removed_only_on_request_and_then_goes_to_nobody() {
    let fixture = start(json!({ "url": URL })).await;
    fixture.services.set("message/a1", HANG);
    publish(&fixture, "a1 a2").await;
    assert_eq!(remove(&fixture, "").await["error"], "has_backlog");
    assert_eq!(remove(&fixture, "?discard").await["discarded"], 2);
    assert_eq!(stored(&fixture, "messages").await, 0);
    assert_eq!(remove(&fixture, "").await["error"], "not_found");
    assert_eq!(fixture.cluster.host.system().unwrap().get(Topic::key("t")).await.unwrap(), None);
}

#[sim_test::test]
async fn parked_keys_stop_no_other_and_keep_their_order_under_a_new_leader() {
    let mut fixture = start_with_parked_keys().await;
    publish_to_refused_keys(&fixture, "second").await;
    publish(&fixture, "g2").await;
    until(async || {
        delivered(&fixture, URL) == ["g1", "g2"] && stored_backlog(&fixture) == 2 * REFUSED_KEYS as u64
    })
    .await;

    fixture.fail_over().await;
    publish(&fixture, "g3").await;
    until(async || delivered(&fixture, URL) == ["g1", "g2", "g3"]).await;
    answer_first_messages(&fixture, StatusCode::OK);
    until_empty(&fixture).await;
    let mut messages: Vec<String> = serde_json::from_value(delivered(&fixture, URL)[3..].into()).unwrap();
    messages.sort_by_key(|message| message[..3].to_owned());
    let expected = (0..REFUSED_KEYS).flat_map(|key| ["first", "second"].map(|it| format!("{key:03} {it}")));
    assert_eq!(messages, Vec::from_iter(expected));
}

#[sim_test::test]
async fn parked_messages_go_to_the_next_subscriber() {
    let fixture = start_with_parked_keys().await;
    fixture.subscribe(&[]).await;
    until(async || stored(&fixture, "lots").await == 0).await;
    answer_first_messages(&fixture, StatusCode::OK);
    fixture.subscribe(&["next"]).await;
    until_empty(&fixture).await;
    assert_eq!(delivered(&fixture, "next").len(), REFUSED_KEYS);
}

#[sim_test::test]
async fn parked_messages_are_delivered_in_order_once_calls_are_no_longer_parallel() {
    let fixture = start_with_parked_keys().await;
    fixture.client.send(Method::PATCH, PATH, json!({ "parallel": 1, "url": NEW_URL }).to_string()).await;
    fixture.services.set(&format!("topic/{URL}"), StatusCode::BAD_GATEWAY);
    answer_first_messages(&fixture, StatusCode::OK);
    until_empty(&fixture).await;
    assert_eq!(
        delivered(&fixture, NEW_URL),
        Vec::from_iter((0..REFUSED_KEYS).map(|it| format!("{it:03} first")))
    );
}

#[sim_test::test]
async fn a_message_that_keeps_failing_is_set_aside_until_it_is_repeated_or_discarded() {
    let mut fixture = start(json!({ "url": URL, "set_aside_after": 1 })).await;
    for step in ["message/a1", "message/a2"] {
        fixture.services.set(step, StatusCode::UNPROCESSABLE_ENTITY);
    }
    publish(&fixture, "a1 a2 a3").await;
    until_empty(&fixture).await;
    fixture.fail_over().await;
    let Fixture { client, services, .. } = &fixture;
    assert!(client.metrics().contains("althing_outbox_set_aside_messages 2"));
    assert_eq!(remove(&fixture, "").await["error"], "has_backlog");

    services.set("message/a1", StatusCode::OK);
    client.refused(&format!("{PATH}/set-aside/retry"), json!({ "all": true }), "delivery_failed").await;
    assert_eq!(delivered(&fixture, URL), ["a3", "a1"]);
    let left = client.get(&format!("{PATH}/set-aside")).await.1["messages"].take();
    let id = &left[0]["id"];
    assert_eq!(left, json!([{ "id": id, "key": "a", "message": "a2", "error": "as told" }]));
    assert_eq!(client.ok(&format!("{PATH}/set-aside/discard"), json!({ "id": id })).await["discarded"], 1);
    assert_eq!(stored(&fixture, "set-aside").await, 0);
    assert_eq!(remove(&fixture, "").await["discarded"], 0);
}

#[sim_test::test]
async fn the_backlog_of_a_departed_subscriber_is_set_aside_and_can_be_delivered_later() {
    let mut fixture = start(json!({ "url": URL })).await;
    fixture.client.ok("subscriptions/t/other", json!({ "url": "http://other/" })).await;
    fixture.services.set(&format!("topic/{URL}"), StatusCode::BAD_GATEWAY);
    publish_to_refused_keys(&fixture, "first").await;
    depart(&fixture).await;
    fixture.fail_over().await;
    until_empty(&fixture).await;
    publish(&fixture, "later").await;
    until_empty(&fixture).await;
    assert_eq!(delivered(&fixture, "http://other/").last(), Some(&json!("later")));
    assert_eq!(stored(&fixture, "set-aside").await, REFUSED_KEYS);

    fixture.client.ok(PATH, json!({ "url": NEW_URL })).await;
    fixture.client.ok(&format!("{PATH}/set-aside/retry"), json!({ "all": true })).await;
    let expected = Vec::from_iter((0..REFUSED_KEYS).map(|it| format!("{it:03} first")));
    assert_eq!(delivered(&fixture, NEW_URL), expected);
}

#[sim_test::test]
async fn removing_a_departed_subscriber_spares_the_backlog_that_is_kept_for_the_next() {
    let fixture = start(json!({ "url": URL })).await;
    fixture.client.ok("subscriptions/t/other", json!({ "url": "http://other/" })).await;
    fixture.services.set("message/a1", HANG);
    publish(&fixture, "a1 a2").await;
    until(async || stored_backlog(&fixture) == 2).await;
    depart(&fixture).await;
    fixture.subscribe(&[]).await;
    until(async || stored(&fixture, "set-aside").await == 2).await;
    assert_eq!(remove(&fixture, "").await["error"], "has_backlog");
    assert_eq!(remove(&fixture, "?discard").await["discarded"], 2);

    fixture.services.set("message/a1", StatusCode::OK);
    fixture.subscribe(&["next"]).await;
    until_empty(&fixture).await;
    assert_eq!(delivered(&fixture, "next"), ["a1", "a2"]);
}

#[sim_test::test]
async fn adding_may_be_repeated_and_bad_settings_are_refused() {
    let Fixture { client, .. } = &start(json!({ "url": URL })).await;
    client.ok(PATH, json!({ "url": URL })).await;
    for (suffix, body, code, reason) in [
        ("", json!({ "url": NEW_URL }), "conflict", "other settings"),
        ("2", json!({ "url": URL }), "conflict", "has this URL"),
        ("2", json!({}), "invalid", "needs a url"),
        ("2", json!({ "url": "shop:secret@mailer" }), "invalid", "must be like"),
        ("2", json!({ "url": "http://shop:xxxxx@mailer/" }), "invalid", "the real one"),
        ("2", json!({ "url": NEW_URL, "parallel": 0 }), "invalid", "from 1 to 128"),
        ("/set-aside/discard", json!({}), "invalid", "id or all"),
        ("/set-aside/retry", json!({ "id": "t.1" }), "not_found", "no message with this id"),
    ] {
        let refusal = client.refused(&format!("{PATH}{suffix}"), body, code).await;
        assert!(refusal.contains(reason), "{refusal}");
    }
}

/// The topic `t` has only the subscription `mailer`.
async fn start(settings: Value) -> Fixture {
    let fixture = Fixture::start(HOUR).await;
    fixture.subscribe(&[]).await;
    fixture.client.ok(PATH, settings).await;
    fixture
}

/// The message `g1` has overtaken the first message of each refused key, and the stored frontier leaves the parked ones out.
async fn start_with_parked_keys() -> Fixture {
    let fixture = start(json!({ "url": URL })).await;
    answer_first_messages(&fixture, StatusCode::UNPROCESSABLE_ENTITY);
    publish_to_refused_keys(&fixture, "first").await;
    publish(&fixture, "g1").await;
    until(async || stored_frontier(&fixture).await.is_some_and(|(_, keys)| keys < REFUSED_KEYS)).await;
    assert!(stored(&fixture, "parked").await > 0);
    fixture
}

/// Removes the first subscriber, as dtm's `unsubscribe` does.
async fn depart(fixture: &Fixture) {
    let system = fixture.cluster.host.system().unwrap();
    let mut topic = Topic::read(&system, "t").await.unwrap();
    let removed = topic.subscribers.remove(0);
    topic.set_backlog_aside(removed);
    assert!(system.txn(topic.to_write().unwrap()).await.unwrap().1.succeeded);
}

fn answer_first_messages(fixture: &Fixture, status: StatusCode) {
    (0..REFUSED_KEYS).for_each(|key| fixture.services.set(&format!("message/{key:03} first"), status));
}

async fn publish_to_refused_keys(fixture: &Fixture, word: &str) {
    let publish =
        |key: usize| json!({ "publish": "t", "message": format!("{key:03} {word}"), "key": key.to_string() });
    for operations in Vec::from_iter((0..REFUSED_KEYS).map(publish)).chunks(200) {
        fixture.client.ok("transactions", json!({ "operations": operations })).await;
    }
}

/// The first letter of each message is its key.
async fn publish(fixture: &Fixture, messages: &str) {
    let operations = messages.split(' ').map(|it| json!({ "publish": "t", "message": it, "key": it[..1] }));
    fixture.client.ok("transactions", json!({ "operations": operations.collect::<Value>() })).await;
}

async fn remove(fixture: &Fixture, query: &str) -> Value {
    fixture.client.send(Method::DELETE, &format!("{PATH}{query}"), String::new()).await.1
}

fn delivered(fixture: &Fixture, url: &str) -> Vec<Value> {
    delivered_to(fixture, &format!("topic/{url}"))
}

fn stored_backlog(fixture: &Fixture) -> u64 {
    let system = fixture.cluster.host.system().unwrap();
    let topic = Topic::read_local(&system, "t").unwrap();
    transaction_service::stored_backlog(&system, &topic, &topic.subscribers[0], system.revision()).unwrap()
}

/// How many messages it describes, and how many keys wait.
async fn stored_frontier(fixture: &Fixture) -> Option<(usize, usize)> {
    let (_, rows) = fixture.cluster.host.system().unwrap().list("coordinator/v1/taken/").await.unwrap();
    let readers: Value = serde_json::from_slice(&rows.first()?.value).unwrap();
    let frontier = &readers.as_object()?.values().next()?["frontier"];
    let [start, end] = ["start", "end"].map(|bound| frontier["indexes"][bound].as_u64());
    Some(((end? - start?) as usize, frontier["waiting"].as_object()?.len()))
}
