//! dtm's API against a real member, with a service that records its calls.

#[path = "dtm/gids.rs"]
mod gids;
#[path = "dtm/queue.rs"]
mod queue;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::{Method, Request, StatusCode};
use saga_service::{Dtm, Settings, TopicOutlet};
use serde_json::{Value, json};
use service_kit::fork::{OpenWork, ResumeAction};
use service_kit::outbox::{Call, Message, Topics};
use service_kit::testing::{TestCluster, call};
use service_kit::topics::{Subscriber, Topic};
use service_kit::{Identity, Route, RouteTable, json};
use serving::health::Report;
use serving::http::{Body, full_body};
use serving::prometheus::{Collector, Text};
use serving::routes::{Access, Outcome, handler};

#[sim_test::test]
async fn a_saga_that_waits_for_its_result_hears_of_success_and_of_compensation() {
    let test = Test::start().await;
    let mut saga = test.saga("a b&op=x", &["ok"]);
    saga["branch_headers"] = json!({ "x-tenant": "7" });
    assert_eq!(test.post("submit", &saga).await, (200, json!({ "dtm_result": "SUCCESS" })));
    assert_eq!(
        test.calls(),
        ["POST /ok?gid=a+b%26op%3Dx&trans_type=saga&branch_id=01&op=action 7 {\"n\":0}"]
    );
    assert_eq!((test.post("submit", &saga).await.0, test.calls().len()), (200, 0));

    let (status, answer) = test.post("submit", &test.saga("g", &["ok", "refuse", "ok"])).await;
    assert_eq!((status, &answer["dtm_result"]), (409, &json!("FAILURE")));
    assert_eq!(test.operations(), ["01 action", "02 action", "02 compensate", "01 compensate"]);
    let rows = test.get("query?gid=g").await["branches"].take();
    let statuses: Vec<_> =
        rows.as_array().unwrap().iter().map(|row| row["status"].as_str().unwrap()).collect();
    assert_eq!(statuses, ["succeed", "succeed", "succeed", "failed", "prepared", "prepared"]);

    assert!(test.metrics().contains("althing_dtm_calls_total{result=\"failure\"} 1\n"));
}

#[sim_test::test]
async fn a_wait_for_the_result_outlasts_the_start_of_a_stop() {
    let mut test = Test::start().await;
    let saga = test.saga("g", &["slow"]);
    let table = test.table();
    let submit = tokio::spawn(async move { call(table, Method::POST, "/api/dtmsvr/submit", &saga).await });
    test.until("g", "submitted").await;

    test.cluster.begin_stop().await;
    test.service.is_healthy.store(true, Ordering::SeqCst);

    assert_eq!(submit.await.unwrap().1["dtm_result"], "SUCCESS");
}

#[sim_test::test]
async fn a_wait_for_the_result_ends_at_a_member_that_is_cut_off() {
    let test = Test::start().await;
    test.cluster.cut_off(service_kit::SYSTEM);
    // Otherwise the wait would last longer than this test allows.
    let saga = test.saga("g", &["slow"]);

    let answer = tokio::time::timeout(Duration::from_secs(25), test.post("submit", &saga)).await;

    assert_eq!(answer.unwrap().1["dtm_result"], "ONGOING");
}

#[sim_test::test]
async fn the_next_leader_goes_on_without_repeating_recorded_steps() {
    let mut test = Test::start().await;
    assert_eq!(test.post("submit", &test.saga("g", &["ok", "flaky"])).await.0, 425);
    assert_eq!(test.get("query?gid=g").await["branches"][3]["last_error"], "status 500 \"\"");

    test.restart_with(SETTINGS);
    test.service.is_healthy.store(true, Ordering::SeqCst);
    assert_eq!(
        test.get("resetCronTime?timeout=1").await,
        json!({ "succeed_count": 1, "has_remaining": false })
    );
    test.until("g", "succeed").await;
    assert_eq!(test.operations(), ["01 action", "02 action", "02 action"]);
}

#[sim_test::test]
async fn a_saga_that_was_open_at_a_fork_waits_for_a_decision_while_new_ones_run() {
    let mut test = Test::start().await;
    let old = test.saga("old", &["flaky"]);
    assert_eq!(test.post("submit", &old).await.0, 425);
    test.cluster.record_fork(true).await;
    assert_eq!(test.dtm.in_doubt().unwrap(), [""; 0]);

    test.cluster.record_fork(false).await;
    test.restart_with(SETTINGS);
    test.service.is_healthy.store(true, Ordering::SeqCst);
    assert_eq!(test.post("resetNextCronTime", &old).await.0, 503);
    assert_eq!(test.get("resetCronTime?timeout=1").await["succeed_count"], 0);
    assert_eq!(test.post("submit", &test.saga("new", &["ok"])).await.0, 200);
    assert!(test.dtm.resume("dtm/old", ResumeAction::Continue).await.is_err());
    assert_eq!(test.dtm.in_doubt().unwrap(), ["dtm/old"]);
    assert_eq!(test.operations(), ["01 action", "01 action"]);

    test.dtm.resume("dtm/old", ResumeAction::Commit).await.unwrap();
    assert_eq!(test.dtm.in_doubt().unwrap(), [""; 0]);
    test.until("old", "succeed").await;
}

#[sim_test::test]
async fn a_fork_stops_a_saga_in_the_middle_of_a_call_and_its_row_shows_the_doubt() {
    let test = Test::start().await;
    let mut old = test.saga("old", &["slow", "ok"]);
    old["wait_result"] = false.into();
    test.post("submit", &old).await;
    while test.calls().is_empty() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    test.cluster.record_fork(false).await;
    test.service.is_healthy.store(true, Ordering::SeqCst);
    assert_eq!(test.post("submit", &test.saga("new", &["ok"; 8])).await.0, 200);
    let row = test.get("all?status=submitted").await["transactions"][0].take();
    assert_eq!((&row["in_doubt"], &row["next_cron_time"]), (&json!(true), &Value::Null));
    assert!(test.calls().iter().all(|call| call.contains("gid=new")));

    test.dtm.resume("dtm/old", ResumeAction::Commit).await.unwrap();
    test.until("old", "succeed").await;
}

#[sim_test::test]
async fn after_a_fork_a_gid_without_a_record_is_not_said_to_have_failed() {
    let mut test = Test::start().await;
    test.cluster.record_fork(true).await;
    // Reaches back to the fork, whatever time that has.
    test.restart_with(Settings { gid_retention: Duration::from_secs(u32::MAX.into()), ..SETTINGS });
    let request = json!({ "gid": "lost", "trans_type": "xa", "branch_id": "01", "url": test.url("ok") });
    for route in ["registerBranch", "submit", "abort"] {
        let (status, answer) = test.post(route, &request).await;
        assert!(status == 503 && answer["message"].to_string().contains("outcome is unknown"), "{answer}");
    }
    assert_eq!(test.get("query?gid=lost").await["may_be_lost"], true);
}

#[sim_test::test]
async fn registered_branches_follow_the_decision() {
    let test = Test::start().await;
    for (trans_type, decision, op) in [
        ("tcc", "submit", "confirm"),
        ("tcc", "abort", "cancel"),
        ("xa", "submit", "commit"),
        ("xa", "abort", "rollback"),
    ] {
        let global = json!({ "gid": op, "trans_type": trans_type, "wait_result": true, "timeout_to_fail": 600, "request_timeout": 60 });
        let url = test.url("ok");
        let branch = json!({ "gid": op, "trans_type": trans_type, "branch_id": "01", "confirm": url, "cancel": url, "url": url });
        assert_eq!(test.post("registerBranch", &branch).await.0, 409);
        for (route, body) in [
            ("prepare", &global),
            ("prepare", &global),
            ("registerBranch", &branch),
            ("registerBranch", &branch),
            (decision, &global),
        ] {
            assert_eq!(test.post(route, body).await.0, 200, "{route} {body}");
        }
        for (route, body) in [("registerBranch", &branch), ("prepare", &global), ("abort", &global)] {
            assert_eq!(test.post(route, body).await.0, 409, "{route} {body}");
        }
        assert_eq!(test.post("submit", &global).await.0, if decision == "submit" { 200 } else { 409 });
        let method = if trans_type == "xa" { "POST" } else { "GET" };
        assert_eq!(
            test.calls(),
            [format!("{method} /ok?gid={op}&trans_type={trans_type}&branch_id=01&op={op}  ")]
        );
    }
    let page = test.get("all?transType=xa&limit=1").await;
    assert_eq!(page["transactions"][0]["gid"], "commit");
    let page =
        test.get(&format!("all?transType=xa&position={}", page["next_position"].as_str().unwrap())).await;
    assert_eq!((&page["transactions"][0]["gid"], &page["next_position"]), (&json!("rollback"), &json!("")));
}

#[sim_test::test]
async fn a_message_fans_out_to_a_topic_after_its_check_back() {
    let test = Test::start().await;
    for path in ["ok", "ok2", "gone"] {
        assert_eq!(
            test.get(&format!("subscribe?topic=t&url={}", test.url(path))).await["dtm_result"],
            "SUCCESS"
        );
    }
    test.get(&format!("unsubscribe?topic=t&url={}", test.url("gone"))).await;
    assert_eq!(test.get("scanKV?cat=topics").await["kv"][0]["k"], "t");

    let message = json!({
        "gid": "m", "trans_type": "msg", "steps": [{ "action": "topic://t" }], "payloads": ["{}"],
        "query_prepared": test.url("ok"), "timeout_to_fail": 1, "request_timeout": 60,
    });
    assert_eq!(test.post("prepare", &message).await.0, 200);
    test.until("m", "succeed").await;
    assert_eq!(test.operations(), ["00 msg", "01-01 action", "01-02 action"]);

    assert_eq!(call(test.table(), Method::DELETE, "/api/dtmsvr/topic/t", &Value::Null).await.0, 200);
    assert_eq!(test.get("queryKV?cat=topics&key=t").await["kv"], json!([]));
}

#[sim_test::test]
async fn a_subscription_keeps_dtms_rules_until_it_is_given_others() {
    let test = Test::start().await;
    let (outlet, subscribe) = (test.outlet(), format!("subscribe?topic=t&url={}", test.url("accepted")));
    let message = message("{}");
    let subscriber = || test.subscribers().remove(0);
    let send = async |number| {
        outlet.call(Call { subscriber: &subscriber(), number, message: &message, is_extra: false }).await
    };
    test.get(&subscribe).await;
    assert_eq!((subscriber().accept, subscriber().timeout), (None, None));
    for (bad, complaint) in [("", "already"), ("&accept=3xx", "2xx or dtm"), ("&timeout=601", "1 to 600")] {
        assert!(test.get(&format!("{subscribe}{bad}")).await["message"].to_string().contains(complaint));
    }
    test.get(&format!("{subscribe}&timeout=60")).await;
    assert!(send(0).await.unwrap_err().reason.contains("status 202"));

    test.get(&format!("{subscribe}&accept=2xx")).await;
    assert_eq!(subscriber().timeout().as_secs(), 60);
    send(2).await.unwrap();
    let call = |branch| format!("POST /accepted?gid=t.1&trans_type=msg&branch_id={branch}&op=action  {{}}");
    assert_eq!(test.calls(), ["01", "01-02"].map(call));
}

#[sim_test::test]
async fn a_call_to_a_subscriber_has_its_type_and_trace_and_returns_retry_after() {
    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    let test = Test::start().await;
    let trace = trace_spans::Context::parse(&format!("00-{TRACE}-00f067aa0ba902b7-01")).map(Box::new);
    for (detects_text, body, chosen, sent) in [
        (false, "a,b", None, "application/json"),
        (false, "a,b", Some("text/csv"), "text/csv"),
        (true, "a,b", None, "text/plain; charset=utf-8"),
        (true, "[1]", None, "application/json"),
    ] {
        let subscriber = &Subscriber { url: test.url("busy").into(), detects_text, ..Subscriber::default() };
        let message =
            &Message { content_type: chosen.map(str::to_owned), trace: trace.clone(), ..message(body) };
        let error =
            test.outlet().call(Call { subscriber, number: 0, message, is_extra: true }).await.unwrap_err();
        assert!(error.reason.starts_with(&format!("status 429 {sent} 00-{TRACE}-")), "{error}");
        assert_eq!((error.retry_after, error.is_outage), (Some(Duration::from_secs(30)), true));
    }
}

#[sim_test::test]
async fn only_an_empty_text_falls_back_to_get_and_only_without_a_handler_for_post() {
    let test = Test::start().await;
    for (path, body, methods, is_delivered) in [
        ("get-only", "", "POST GET", true),
        ("get-only", "{}", "POST", false),
        ("ok", "", "POST", true),
        ("flaky", "", "POST", false),
    ] {
        let subscriber = &Subscriber { url: test.url(path).into(), ..Subscriber::default() };
        let message = &message(body);
        let sent = test.outlet().call(Call { subscriber, number: 0, message, is_extra: true }).await;
        let calls = test.calls();
        let used = Vec::from_iter(calls.iter().filter_map(|call| call.split(' ').next())).join(" ");
        assert_eq!((used.as_str(), sent.is_ok()), (methods, is_delivered), "{path} {body:?}");
    }
}

#[sim_test::test]
async fn unsubscribe_says_what_became_of_the_backlog() {
    let test = Test::start().await;
    let query = |login, path| format!("subscribe?topic=t&url=http://shop:{login}@{}/{path}", test.address);
    let steps =
        [(query("old", "a"), "handed_over"), (query("old", "b"), "set_aside"), (query("new", "a"), "kept")];
    for (subscribe, _) in &steps {
        test.get(subscribe).await;
    }
    let old = [test.subscribers()[0].cursor()];
    for (subscribe, fate) in steps {
        assert_eq!(
            test.get(&format!("un{subscribe}")).await,
            json!({ "dtm_result": "SUCCESS", fate: BACKLOG })
        );
        assert!(test.subscribers().last().is_none_or(|heir| heir.inherits == old));
    }
    let departed = Topic::read_local(&test.cluster.host.system().unwrap(), "t").unwrap().departed;
    let urls = Vec::from_iter(departed.iter().map(|it| it.url.expose()));
    assert_eq!(urls, [format!("http://shop:xxxxx@{}/b", test.address)]);
}

#[sim_test::test]
async fn a_url_as_it_is_shown_unsubscribes_only_if_it_fits_one_subscriber() {
    let test = Test::start().await;
    let change = async |verb: &str, code: &str| {
        test.get(&format!("{verb}?topic=t&url={}%3Fcode={code}", test.url("ok"))).await.to_string()
    };
    for code in ["first", "second"] {
        change("subscribe", code).await;
    }
    assert!(change("subscribe", "xxxxx").await.contains("the real one"));
    assert!(change("unsubscribe", "xxxxx").await.contains("several subscribers"));
    for code in ["first", "xxxxx"] {
        assert!(change("unsubscribe", code).await.contains("SUCCESS"), "{code}");
    }
    assert!(test.subscribers().is_empty());
}

#[sim_test::test]
async fn the_headers_of_a_message_follow_a_redirect_only_on_their_host() {
    let test = Test::start().await;
    let message = &Message { headers: [("X-Tenant".to_owned(), "acme".to_owned())].into(), ..message("1") };
    for (path, redirected) in [("moved", "POST /ok acme 1"), ("moved-away", "POST /ok  1")] {
        let url = format!("http://shop:secret@{}/{path}", test.address).into();
        let subscriber = &Subscriber { url, ..Subscriber::default() };
        test.outlet().call(Call { subscriber, number: 0, message, is_extra: false }).await.unwrap();
        assert_eq!(test.calls()[1], redirected);
    }
}

#[sim_test::test]
async fn force_stop_ends_a_transaction_without_undoing_it() {
    let test = Test::start().await;
    test.post("submit", &test.saga("g", &["flaky"])).await;
    assert_eq!(test.post("forceStop", &json!({ "gid": "g" })).await.0, 200);
    test.until("g", "failed").await;
    assert_eq!(test.get("all?status=submitted").await["transactions"], json!([]));
    assert_eq!(test.operations(), ["01 action"]);
}

#[sim_test::test]
async fn the_gid_of_a_running_saga_is_refused_for_other_work() {
    let test = Test::start().await;
    let saga = |actions: &[&str]| {
        let mut saga = test.saga("g", actions);
        saga["wait_result"] = json!(false);
        saga
    };
    let first = saga(&["slow", "ok"]);
    assert_eq!(test.post("submit", &first).await.0, 200);
    assert_eq!(test.post("submit", &first).await.0, 200);

    let mut other_payload = first.clone();
    other_payload["payloads"][1] = json!("{}");
    let mut other_undo = first.clone();
    other_undo["steps"][0]["compensate"] = json!(test.url("undo"));
    for other in
        [other_payload, other_undo, saga(&["slow"]), saga(&["slow", "ok2"]), saga(&["slow", "ok", "ok"])]
    {
        let (status, answer) = test.post("submit", &other).await;
        assert!(status == 400 && answer.to_string().contains("other steps"), "{other}: {status} {answer}");
    }
    test.service.is_healthy.store(true, Ordering::SeqCst);
    test.until("g", "succeed").await;
    assert_eq!(test.operations(), ["01 action", "02 action"]);
}

#[sim_test::test]
async fn bad_requests_store_nothing_and_never_read_as_a_rollback() {
    let test = Test::start().await;
    for (field, value, expected) in [
        // An address that is reserved for documentation. It is refused without a connection.
        ("steps", json!([{ "action": test.url("ok"), "compensate": "http://192.0.2.1/" }]), 403),
        ("steps", json!([{ "action": "ftp://FAILURE" }]), 400),
        ("steps", json!("FAILURE"), 400),
        ("payloads", json!(["x".repeat(600 << 10)]), 413),
        ("payloads", json!(["x".repeat(2 << 20)]), 413),
    ] {
        let mut saga = test.saga("g", &["ok"]);
        saga[field] = value;
        let (status, answer) = test.post("submit", &saga).await;
        assert!(status == expected && !answer.to_string().contains("FAILURE"), "{status} {answer}");
    }
    assert_eq!(test.post("abort", &json!({ "gid": "g", "trans_type": "tcc" })).await.0, 500);
    assert_eq!(test.get("query?gid=g").await, json!({ "transaction": null, "branches": [] }));
    assert!(test.calls().is_empty());
}

#[sim_test::test]
async fn with_authentication_on_a_user_needs_the_role() {
    for (user, login, expected) in
        [("dtm", "Basic ZHRtOmR0bQ==", 200), ("ann", "Basic YW5uOmFubg==", 403), ("dtm", "", 401)]
    {
        let test = Test::start().await;
        test.cluster.enable_authentication(user, "x/").await;
        let request =
            Request::get("/api/dtmsvr/newGid").header("authorization", login).body(full_body("")).unwrap();
        assert_eq!(test.table().answer(request).await.status(), expected);
    }
}

#[sim_test::test]
async fn refusals_have_dtms_form_and_come_before_not_found() {
    let test = Test::start().await;
    let message = json!({ "message": "no route for POST /api/dtmsvr/query" });
    assert_eq!(test.post("query", &json!({})).await, (404, message));
    test.cluster.enable_authentication("ann", "x/").await;
    for route in ["submit", "query", "nothing", ""] {
        let (status, answer) = test.post(route, &json!({})).await;
        let fields: Vec<_> = answer.as_object().unwrap().keys().map(String::as_str).collect();
        assert_eq!((status, fields), (401, vec!["message"]), "{route}");
    }
}

#[sim_test::test]
async fn a_call_has_its_urls_login_and_follows_a_redirect() {
    let test = Test::start().await;
    let mut saga = test.saga("g", &[]);
    saga["steps"] = json!([{ "action": format!("http://shop:p%40ss@{}/moved", test.address), "data": "1" }]);
    assert_eq!(test.post("submit", &saga).await.0, 200);
    assert_eq!(test.calls()[1], "POST /ok Basic c2hvcDpwQHNz 1");
    assert!(!test.get("query?gid=g").await.to_string().contains("p%40ss"));
}

#[sim_test::test]
async fn the_headers_of_a_submit_replace_those_of_the_prepare() {
    let test = Test::start().await;
    let mut message = test.saga("g", &["ok"]);
    (message["trans_type"], message["payloads"]) = (json!("msg"), json!([null]));
    message["query_prepared"] = test.url("ok").into();
    for (route, headers) in
        [("prepare", json!({ "X-Tenant": "old" })), ("submit", json!({ "x-tenant": "new" }))]
    {
        message["branch_headers"] = headers;
        assert_eq!(test.post(route, &message).await.0, 200);
    }
    assert_eq!(test.calls(), ["GET /ok?gid=g&trans_type=msg&branch_id=01&op=action new "]);
}

/// What the outbox holds for every subscriber.
const BACKLOG: u64 = 20;

fn message(body: &str) -> Message {
    serde_json::from_value(json!({ "id": "t.1", "destination": { "topic": "t" }, "body": body }))
        .expect("a message")
}

const SETTINGS: Settings = Settings {
    record_retention: Duration::from_secs(3600),
    gid_retention: Duration::from_secs(3600),
    destination_calls_max: 64,
};

fn start_dtm(cluster: &TestCluster, settings: Settings) -> Arc<Dtm> {
    Dtm::start(&cluster.host, settings, Arc::new(|| None), |_, _, _, _| Ok(BACKLOG))
}

/// `/moved` redirects, `/moved-away` does so to another name of this host, `/refuse` answers 409, `/accepted` 202, `/flaky` 500 until it is healthy, and anything else 200.
/// `/busy` answers 429 with the request's content type and trace, and `/get-only` answers 405 to other methods.
#[derive(Default)]
struct Service {
    calls: Mutex<Vec<String>>,
    is_healthy: AtomicBool,
}

impl Service {
    async fn answer(self: Arc<Self>, _: Identity, request: Request<Body>) -> Outcome {
        let (head, body) = request.into_parts();
        let body = json::read_bytes(body, 1024).await.expect("a small body");
        let tenant = head
            .headers
            .get("x-tenant")
            .or(head.headers.get("authorization"))
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default();
        let line = format!("{} {} {tenant} {}", head.method, head.uri, String::from_utf8_lossy(&body));
        self.calls.lock().expect("no panic").push(line);
        let status = match head.uri.path() {
            "/moved" => {
                return Ok(http::Response::builder()
                    .status(307)
                    .header("location", "ok")
                    .body(full_body(""))
                    .expect("a response"));
            }
            "/moved-away" => {
                let host = head.headers["host"].to_str().expect("text").replace("127.0.0.1", "localhost");
                let response =
                    http::Response::builder().status(307).header("location", format!("http://{host}/ok"));
                return Ok(response.body(full_body("")).expect("a response"));
            }
            "/busy" => {
                let echoed =
                    ["content-type", "traceparent"].map(|name| head.headers[name].to_str().expect("text"));
                let response = http::Response::builder().status(429).header("retry-after", "30");
                return Ok(response.body(full_body(echoed.join(" "))).expect("a response"));
            }
            "/slow" => {
                while !self.is_healthy.load(Ordering::SeqCst) {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                StatusCode::OK
            }
            "/refuse" => StatusCode::CONFLICT,
            "/accepted" => StatusCode::ACCEPTED,
            "/get-only" if head.method != Method::GET => StatusCode::METHOD_NOT_ALLOWED,
            "/flaky" if !self.is_healthy.load(Ordering::SeqCst) => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::OK,
        };
        Ok(json::response(status, &""))
    }
}

struct Test {
    cluster: TestCluster,
    dtm: Arc<Dtm>,
    service: Arc<Service>,
    address: String,
    /// Serves `service`, and outlives a restart of `cluster`.
    _service_host: TestCluster,
}

impl Test {
    async fn start() -> Test {
        let (cluster, service_host) = (TestCluster::start().await, TestCluster::start().await);
        let service = Arc::new(Service::default());
        let routes = vec![Route::fallback("/", Access::Public, handler(&service, Service::answer))];
        let address = service_host.serve(service_host.table(routes)).await.to_string();
        Test { dtm: start_dtm(&cluster, SETTINGS), cluster, service, address, _service_host: service_host }
    }

    fn restart_with(&mut self, settings: Settings) {
        self.cluster.restart_services();
        self.dtm = start_dtm(&self.cluster, settings);
    }

    /// A member that makes one call at a time, and whose first call hangs until the service is healthy.
    async fn start_blocked() -> Test {
        let mut test = Test::start().await;
        test.restart_with(Settings { destination_calls_max: 1, ..SETTINGS });
        assert_eq!(test.submit("blocker", &["slow", "ok"], None).await, 200);
        service_kit::testing::until(async || !test.calls().is_empty()).await;
        test
    }

    /// Does not wait for the result.
    async fn submit(&self, gid: &str, actions: &[&str], timeout: Option<u32>) -> u16 {
        let mut saga = self.saga(gid, actions);
        (saga["wait_result"], saga["timeout_to_fail"]) = (false.into(), timeout.into());
        self.post("submit", &saga).await.0
    }

    async fn new_gid(&self) -> String {
        self.get("newGid").await["gid"].as_str().expect("a gid").to_owned()
    }

    fn metrics(&self) -> String {
        let mut metrics = Text::default();
        self.dtm.write_metrics(&mut metrics);
        metrics.finish()
    }

    fn is_overloaded(&self) -> bool {
        let mut report = Report::default();
        self.dtm.report_health(&mut report);
        report.conditions.iter().any(|condition| condition.name == "sagas_overloaded")
    }

    fn subscribers(&self) -> Vec<Subscriber> {
        Topic::read_local(&self.cluster.host.system().expect("system"), "t").expect("a topic").subscribers
    }

    fn outlet(&self) -> TopicOutlet {
        TopicOutlet::new(self.cluster.host.clone(), Arc::new(|| None))
    }

    fn table(&self) -> Arc<RouteTable> {
        self.cluster.table(self.dtm.routes())
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}/{path}", self.address)
    }

    fn saga(&self, gid: &str, actions: &[&str]) -> Value {
        let steps: Vec<_> = actions
            .iter()
            .map(|path| json!({ "action": self.url(path), "compensate": self.url("ok") }))
            .collect();
        let payloads: Vec<_> = (0..actions.len()).map(|n| json!({ "n": n }).to_string()).collect();
        json!({
            "gid": gid, "trans_type": "saga", "steps": steps, "payloads": payloads,
            "wait_result": true, "retry_interval": 600, "request_timeout": 60,
        })
    }

    async fn post(&self, route: &str, body: &Value) -> (u16, Value) {
        let (status, answer) = call(self.table(), Method::POST, &format!("/api/dtmsvr/{route}"), body).await;
        (status.as_u16(), answer)
    }

    async fn get(&self, route: &str) -> Value {
        call(self.table(), Method::GET, &format!("/api/dtmsvr/{route}"), &Value::Null).await.1
    }

    async fn until(&self, gid: &str, status: &str) {
        let path = format!("query?gid={gid}");
        service_kit::testing::until(async || self.get(&path).await["transaction"]["status"] == status).await;
    }

    /// The calls since the last look.
    fn calls(&self) -> Vec<String> {
        std::mem::take(&mut self.service.calls.lock().expect("no panic"))
    }

    /// The same, as branch id and operation.
    fn operations(&self) -> Vec<String> {
        let operation =
            |call: &String| Some(call.split_once("branch_id=")?.1.split(' ').next()?.replace("&op=", " "));
        self.calls().iter().filter_map(operation).collect()
    }
}
