//! What a repeated gid gets while its record is kept, after that, and after a fork.

use std::time::Duration;

use saga_service::Settings;
use serde_json::json;
use tokio::time::sleep;

use super::{SETTINGS, Test};

const SECOND: Duration = Duration::from_secs(1);

#[sim_test::test]
async fn a_gid_keeps_its_first_result_after_its_record_is_removed() {
    let mut test = Test::start().await;
    test.restart_with(Settings { record_retention: SECOND, ..SETTINGS });
    for path in ["ok", "ok2"] {
        test.get(&format!("subscribe?topic=t&url={}", test.url(path))).await;
    }
    let message = json!({
        "gid": "sent", "trans_type": "msg", "steps": [{ "action": "topic://t" }], "payloads": ["{}"], "wait_result": true,
    });
    let requests =
        [(test.saga("paid", &["ok"]), 200), (test.saga("undone", &["refuse"]), 409), (message, 200)];
    for (request, status) in &requests {
        assert_eq!(test.post("submit", request).await.0, *status);
    }
    test.calls();
    sleep(5 * SECOND).await;
    assert_eq!(test.get("all").await["transactions"], json!([]));

    for (request, status) in &requests {
        assert_eq!(test.post("submit", request).await.0, *status, "{request}");
    }
    assert_eq!(test.post("submit", &test.saga("paid", &["ok2"])).await.0, 400);
    assert_eq!(test.post("prepare", &json!({ "gid": "paid", "trans_type": "tcc" })).await.0, 409);
    let shown = json!({ "gid": "paid", "trans_type": "saga", "status": "succeed" });
    assert_eq!(test.get("query?gid=paid").await["transaction"], shown);
    assert_eq!(test.calls(), [""; 0]);
}

#[sim_test::test]
async fn an_assigned_gid_that_is_too_old_is_forgotten_and_does_not_run_again() {
    let mut test = Test::start().await;
    test.restart_with(Settings { record_retention: SECOND, gid_retention: 2 * SECOND, ..SETTINGS });
    let old = test.new_gid().await;
    assert_eq!(test.post("submit", &test.saga(&old, &["ok"])).await.0, 200);
    sleep(6 * SECOND).await;

    assert_eq!(test.get(&format!("query?gid={old}")).await["forgotten"], true);
    let (status, answer) = test.post("submit", &test.saga(&old, &["ok"])).await;
    assert!(status == 410 && answer.get("dtm_result").is_none(), "{answer}");
    let new = test.new_gid().await;
    assert_eq!(test.post("submit", &test.saga(&new, &["ok"])).await.0, 200);
    assert_eq!(test.operations().len(), 2);
}

#[sim_test::test]
async fn a_gid_that_another_history_has_assigned_does_not_run_unless_its_record_is_there() {
    let test = Test::start().await;
    let (kept, lost) = (test.new_gid().await, test.new_gid().await);
    assert_eq!(test.post("submit", &test.saga(&kept, &["ok"])).await.0, 200);
    test.cluster.record_fork(true).await;

    let new = test.new_gid().await;
    assert_eq!(test.get(&format!("query?gid={new}")).await, json!({ "transaction": null, "branches": [] }));
    assert_eq!(test.get(&format!("query?gid={lost}")).await["may_be_lost"], true);
    for (gid, status) in [(&kept, 200), (&lost, 503), (&new, 200)] {
        assert_eq!(test.post("submit", &test.saga(gid, &["ok"])).await.0, status);
    }
    assert!(test.calls().iter().all(|call| !call.contains(&lost)));
}

#[sim_test::test]
async fn a_message_whose_sender_cannot_be_asked_is_not_prepared() {
    let test = Test::start().await;
    let mut message = test.saga("g", &["ok"]);
    message["trans_type"] = "msg".into();
    let (status, answer) = test.post("prepare", &message).await;
    assert!(status == 400 && answer.to_string().contains("query_prepared"), "{answer}");
    assert_eq!(test.get("all").await["transactions"], json!([]));
    assert_eq!(test.post("submit", &message).await.0, 200);
}
