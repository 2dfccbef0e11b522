//! Calls that wait for their turn, sagas that are refused for that, and calls that are skipped.

use std::sync::atomic::Ordering;
use std::time::Duration;

use http::Request;
use serde_json::{Value, json};
use service_kit::json;
use serving::http::full_body;
use tokio::time::sleep;

use super::Test;

const SECOND: Duration = Duration::from_secs(1);

#[sim_test::test]
async fn a_queued_action_is_not_called_after_a_stop_or_its_time_out() {
    let test = Test::start_blocked().await;
    assert_eq!(test.submit("late", &["ok"], Some(2)).await, 200);
    assert_eq!(test.submit("stopped", &["ok"], None).await, 200);
    sleep(SECOND).await;
    assert!(test.metrics().contains("althing_dtm_queued_calls 2\n"));
    assert_eq!(test.post("forceStop", &json!({ "gid": "stopped" })).await.0, 200);
    test.until("late", "aborting").await;

    test.service.is_healthy.store(true, Ordering::SeqCst);
    test.until("late", "failed").await;
    test.until("blocker", "succeed").await;
    assert_eq!(test.operations(), ["01 compensate", "02 action"]);
}

#[sim_test::test]
async fn a_saga_that_could_not_finish_in_time_is_refused_and_others_wait() {
    let test = Test::start_blocked().await;
    assert_eq!(test.submit("queued", &["ok"], Some(600)).await, 200);
    sleep(5 * SECOND).await;
    assert!(!test.is_overloaded(), "a short queue is ordinary");

    let mut hurried = test.saga("hurried", &["ok"]);
    hurried["timeout_to_fail"] = 4.into();
    let request = Request::post("/api/dtmsvr/submit").body(full_body(hurried.to_string())).unwrap();
    let (head, body) = test.table().answer(request).await.into_parts();
    let body = json::read_bytes(body, 1024).await.unwrap();
    let body = String::from_utf8_lossy(&body);
    assert!(head.status == 429 && !body.contains("FAILURE") && !body.contains("ONGOING"), "{body}");
    assert!(head.headers.contains_key("retry-after"));
    assert_eq!(test.get("query?gid=hurried").await["transaction"], Value::Null);
    assert!(test.is_overloaded() && test.metrics().contains("althing_dtm_refused_total 1\n"));

    assert_eq!(test.submit("queued", &["ok"], Some(4)).await, 200, "a repetition is no new work");
    assert_eq!(test.submit("patient", &["ok"], None).await, 200);
    test.service.is_healthy.store(true, Ordering::SeqCst);
    test.until("patient", "succeed").await;
    assert_eq!(test.post("submit", &hurried).await.0, 200);
}

#[sim_test::test]
async fn an_old_queue_is_reported_until_it_is_worked_off() {
    let test = Test::start_blocked().await;
    assert_eq!(test.submit("queued", &["ok"], None).await, 200);
    sleep(11 * SECOND).await;
    assert!(test.is_overloaded() && test.metrics().contains("althing_dtm_queue_age_seconds 1"));
    test.service.is_healthy.store(true, Ordering::SeqCst);
    test.until("queued", "succeed").await;
    test.until("blocker", "succeed").await;
    assert!(!test.is_overloaded());
}

#[sim_test::test]
async fn skipping_a_compensation_that_cannot_succeed_lets_the_earlier_steps_be_undone() {
    let test = Test::start().await;
    let mut saga = test.saga("g", &["ok", "refuse"]);
    saga["steps"][1]["compensate"] = test.url("flaky").into();
    assert_eq!(test.post("submit", &saga).await.0, 425);
    let skip = |branch| json!({ "gid": "g", "branch_id": branch, "op": "compensate" });
    assert_eq!(test.post("skipCall", &skip("01")).await.0, 409);
    assert_eq!(test.post("skipCall", &skip("02")).await.0, 200);
    test.until("g", "failed").await;
    assert_eq!(test.operations(), ["01 action", "02 action", "02 compensate", "01 compensate"]);
    let rows = test.get("query?gid=g").await["branches"].take();
    assert_eq!([&rows[0]["skipped"], &rows[2]["skipped"]], [&Value::Null, &json!(true)]);
}
