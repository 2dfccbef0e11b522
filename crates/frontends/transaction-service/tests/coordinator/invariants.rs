use http::{Method, StatusCode};
use serde_json::{Value, json};
use service_kit::fork::OpenWork;
use service_kit::ops;

use crate::fixture::{BREAK, Fixture, HANG, HOUR, calls, transaction, until};
use crate::outbox::{delivered_to, until_empty, until_failing};

fn publish(message: &str) -> Value {
    json!({ "operations": [{ "publish": "t", "message": message }] })
}

#[sim_test::test]
async fn a_broken_invariant_restarts_the_coordinator_from_its_records() {
    for (step, invariant) in [("admit", "InRequest"), ("call", "InTask")] {
        let fixture = Fixture::start(HOUR).await;
        let Fixture { client, services, .. } = &fixture;
        services.set("b/commit", StatusCode::BAD_GATEWAY);
        client.run_in_background(transaction("2pc", &["a", "b"]));
        client.when("state", "committed").await;

        services.set(step, BREAK);
        let (_, answer) = client.post("transactions", publish("first")).await;

        until(async || client.get("transactions/t").await.1.to_string().contains("taken over in epoch 2"))
            .await;
        let failure = supervisor::failures().into_iter().find(|it| it.task == "transaction").unwrap();
        assert_eq!(failure.broken_invariant.as_deref(), Some(invariant));
        services.set("b/commit", StatusCode::OK);
        client.ok("transactions", publish("second")).await;
        until_empty(&fixture).await;
        assert_eq!(client.when("finished", true).await["state"], "committed");
        if step == "admit" {
            assert_eq!(answer["error"], "unknown_outcome");
            assert_eq!(delivered_to(&fixture, "topic/t"), ["second"]);
        } else {
            assert_eq!(delivered_to(&fixture, "topic/t"), ["first", "second"]);
        }
    }
}

#[sim_test::test]
async fn a_record_that_could_break_an_invariant_counts_as_unreadable() {
    for (sound, damaged) in
        [(r#""epoch":1"#, r#""epoch":9"#), (r#""preparing","#, r#""preparing","is_one_phase":true,"#)]
    {
        let mut fixture = Fixture::start(HOUR).await;
        fixture.services.set("b/prepare", HANG);
        fixture.client.run_in_background(transaction("2pc", &["a", "b"]));
        fixture.services.called("b/prepare").await;
        let system = fixture.cluster.host.system().unwrap();
        let row = system.get("coordinator/v1/open/t").await.unwrap().unwrap();
        let value = String::from_utf8_lossy(&row.value).replacen(sound, damaged, 1);
        system.write(vec![ops::put(row.key, value)]).await.unwrap();

        fixture.fail_over().await;

        let client = &fixture.client;
        client.ok("transactions", calls(&["c"])).await;
        assert_eq!(client.get("transactions/t").await.1["error"], "internal");
        assert_eq!(client.get("transactions").await.1["incomplete"], true);
        assert_eq!(client.send(Method::DELETE, "resources/a", String::new()).await.0, StatusCode::CONFLICT);
        assert!(fixture.services.bodies("a/abort").is_empty());
    }
}

#[sim_test::test]
async fn an_unreadable_log_takes_no_messages_until_an_operator_discards_it() {
    let mut fixture = Fixture::start(HOUR).await;
    fixture.services.set("topic/t", StatusCode::BAD_GATEWAY);
    fixture.client.ok("transactions", publish("waiting")).await;
    let destination = until_failing(&fixture, "as told").await["destination"].take();
    let system = fixture.cluster.host.system().unwrap();
    let row = system.list("coordinator/v1/logs/").await.unwrap().1.remove(0);
    // The epoch row goes too, so that the old leader cannot save the log again.
    system.write(vec![ops::put(row.key, "{"), ops::put("coordinator/v1/epoch", "{")]).await.unwrap();

    fixture.fail_over().await;

    let client = &fixture.client;
    assert!(client.refused("transactions", publish("refused"), "internal").await.contains("unreadable"));
    assert_eq!(client.ok("outbox/discard", json!({ "destination": destination })).await["discarded"], 1);
    fixture.services.set("topic/t", StatusCode::OK);
    client.ok("transactions", publish("later")).await;
    until_empty(&fixture).await;
    assert_eq!(delivered_to(&fixture, "topic/t"), ["later"]);
}

#[sim_test::test]
async fn an_unreadable_fork_holds_the_work_that_was_open() {
    let mut fixture = Fixture::start(HOUR).await;
    fixture.services.set("b/commit", StatusCode::BAD_GATEWAY);
    fixture.client.run_in_background(transaction("2pc", &["a", "b"]));
    fixture.services.called("b/commit").await;
    fixture.cluster.host.system().unwrap().write(vec![ops::put("restored", "{")]).await.unwrap();

    fixture.fail_over().await;

    assert_eq!(fixture.client.coordinator.in_doubt().unwrap(), ["tx/t"]);
}
