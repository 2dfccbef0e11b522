//! The lock API against a real member.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use etcd_machine::{CompareResult, CompareTarget, TxnRequest};
use http::{Method, Request, StatusCode};
use lock_service::{Locks, PATH};
use serde_json::{Value, json};
use service_kit::testing::{OTHER, TestCluster, call, until};
use service_kit::{DEFAULT, Store, ops};
use serving::http::full_body;
use tokio::task::JoinHandle;

#[sim_test::test]
async fn a_token_has_one_holder_and_only_that_one_gives_it_back() {
    let (_cluster, api) = start().await;
    let racers: Vec<_> = (0..8).map(|_| api.spawn(json!({ "kind": "token" }))).collect();
    let mut answers = Vec::new();
    for racer in racers {
        answers.push(racer.await.unwrap());
    }
    answers.retain(|answer| answer["error"] != "busy");
    let [first] = &answers[..] else { panic!("{answers:?}") };

    assert_eq!(api.post("release", json!({ "lease": "7", "fence": first["fence"] })).await["error"], "lost");
    assert_eq!(api.post("release", json!({ "lease": first["lease"], "fence": 1 })).await["error"], "lost");
    assert_eq!(api.on("release", first).await, json!({ "was": "held", "count": 0 }));
    assert!(api.acquire(json!({ "kind": "token" })).await["fence"].as_i64() > first["fence"].as_i64());
}

#[sim_test::test]
async fn a_ticket_is_told_each_place_until_it_holds_the_lock() {
    let (_cluster, api) = start().await;
    let mut tickets = Vec::new();
    for place in 0..4 {
        tickets.push(api.acquire(json!({ "kind": "ticket" })).await);
        assert_eq!(tickets[place]["place"], place);
    }
    for (leaving, was, place) in [(1, "waiting", 3), (0, "held", 2), (2, "held", 1)] {
        let request = json!({ "lease": tickets[3]["lease"], "fence": tickets[3]["fence"], "place": place });
        let (first, released) =
            tokio::join!(api.post("wait", request.clone()), api.on("release", &tickets[leaving]));
        let moved = if first["place"] == place { api.post("wait", request).await } else { first };
        assert_eq!((&moved["place"], &released["was"]), (&json!(place - 1), &json!(was)));
    }
    assert_eq!(api.on("renew", &tickets[3]).await["state"], "held");
}

#[sim_test::test]
async fn a_writer_waits_for_readers_and_later_readers_wait_for_it() {
    let (_cluster, api) = start().await;
    let readers =
        [api.acquire(json!({ "kind": "read" })).await, api.acquire(json!({ "kind": "read" })).await];
    let writer = api.spawn(json!({ "kind": "write" }));
    api.until_waiting(1).await;
    assert_eq!(api.acquire(json!({ "kind": "read", "timeout_ms": 0 })).await["error"], "busy");
    for reader in &readers {
        assert!(!writer.is_finished());
        assert_eq!(api.on("release", reader).await["was"], "held");
    }
    assert_eq!(writer.await.unwrap()["state"], "held");
}

#[sim_test::test]
async fn a_semaphore_never_has_more_holders_than_permits() {
    let (_cluster, api) = start().await;
    let semaphore = json!({ "kind": "semaphore", "permits": 3 });
    let first = [
        api.acquire(semaphore.clone()).await,
        api.acquire(semaphore.clone()).await,
        api.acquire(semaphore.clone()).await,
    ];
    assert_eq!(api.acquire(json!({ "kind": "semaphore", "permits": 4 })).await["error"], "conflict");
    let inside = Arc::new(AtomicUsize::new(first.len()));
    let work = |_| {
        let (api, semaphore, inside) = (api.clone(), semaphore.clone(), inside.clone());
        tokio::spawn(async move {
            let grant = api.acquire(semaphore).await;
            assert!(inside.fetch_add(1, Ordering::SeqCst) < 3);
            assert_eq!(api.on("renew", &grant).await["state"], "held");
            inside.fetch_sub(1, Ordering::SeqCst);
            api.on("release", &grant).await;
        })
    };
    let workers: Vec<_> = (0..12).map(work).collect();
    api.until_waiting(12).await;
    // The oldest holder stays: any permit will do.
    for grant in &first[1..] {
        inside.fetch_sub(1, Ordering::SeqCst);
        api.on("release", grant).await;
    }
    for worker in workers {
        worker.await.unwrap();
    }
}

#[sim_test::test]
async fn a_busy_semaphore_takes_its_new_size_once_the_old_holders_have_left() {
    let (_cluster, api) = start().await;
    let of = |permits: u32| json!({ "kind": "semaphore", "permits": permits, "wait": false });
    let old = api.acquire(of(1)).await;
    let first =
        api.acquire(json!({ "kind": "semaphore", "permits": 2, "wait": false, "resize": true })).await;
    let second = api.acquire(of(2)).await;
    assert_eq!([&first["place"], &second["place"]], [1, 2]);
    assert_eq!(api.acquire(of(1)).await["error"], "conflict");
    api.on("release", &old).await;
    assert_eq!(api.on("renew", &second).await["state"], "held");
    assert_eq!(api.acquire(of(1)).await["error"], "conflict");
}

#[sim_test::test]
async fn fences_pass_those_of_an_earlier_keyspace() {
    let (_cluster, api) = start().await;
    api.store.handle().set_fence_floor(5000);
    assert_eq!(api.acquire(json!({})).await["fence"], 5001);
    assert_eq!(api.acquire(json!({ "name": "other" })).await["fence"], 5002);
}

#[sim_test::test]
async fn a_retry_finds_its_place_and_a_re_entry_counts() {
    let (_cluster, api) = start().await;
    let request = json!({ "request_id": "first" });
    let (grant, retry) = tokio::join!(api.acquire(request.clone()), api.acquire(request));
    assert_eq!((&grant, &grant["count"]), (&retry, &json!(1)));

    let again = api.acquire(json!({ "lease": grant["lease"] })).await;
    assert_eq!((&again["fence"], &again["count"]), (&grant["fence"], &json!(2)));
    assert_eq!(api.acquire(json!({ "lease": grant["lease"], "kind": "read" })).await["error"], "conflict");
    assert_eq!(api.post("release", json!({ "request_id": "first" })).await["count"], 1);
    assert_eq!(api.post("release", json!({ "request_id": "first" })).await["error"], "lost");
    assert_eq!(api.on("release", &grant).await["count"], 0);
}

#[sim_test::test]
async fn a_waiter_that_times_out_or_disconnects_leaves_unless_it_can_retry() {
    let (_cluster, api) = start().await;
    let holder = api.acquire(json!({})).await;
    let waiters = [api.spawn(json!({})), api.spawn(json!({ "request_id": "r" }))];
    api.until_waiting(2).await;
    let queue = api.lock().await["waiters"].take();

    // A waiter is listed before its join has returned, and loses its place if it disconnects in between.
    // This acquire is later in the log, so both joins have returned once it is answered.
    assert_eq!(api.acquire(json!({ "timeout_ms": 20 })).await["error"], "timed_out");
    let fences = |waiters: &Value| -> Vec<Value> {
        waiters.as_array().unwrap().iter().map(|waiter| waiter["fence"].clone()).collect()
    };
    assert_eq!(fences(&api.lock().await["waiters"]), fences(&queue));

    waiters.iter().for_each(JoinHandle::abort);
    api.until_waiting(1).await;
    let kept = api.lock().await["waiters"][0].clone();
    api.on("release", &holder).await;
    assert_eq!(api.acquire(json!({ "request_id": "r" })).await["fence"], kept["fence"]);
}

#[sim_test::test]
async fn a_stop_keeps_the_place_of_a_waiter_that_can_retry_and_withdraws_any_other() {
    let (mut cluster, api) = start().await;
    let holder = api.acquire(json!({})).await;
    let anonymous = api.spawn(json!({}));
    api.until_waiting(1).await;
    let named = api.spawn(json!({ "request_id": "r" }));
    api.until_waiting(2).await;
    let place = api.lock().await["waiters"][1].take();

    cluster.begin_stop().await;

    assert_eq!(anonymous.await.unwrap()["error"], "unavailable");
    assert_eq!(named.await.unwrap()["error"], "unavailable");
    api.on("release", &holder).await;
    assert_eq!(api.lock().await["holders"][0]["fence"], place["fence"]);
    let poll = api.on("wait", &place).await;
    assert_eq!(poll["state"], "held", "a grant is delivered during the stop");
}

#[sim_test::test]
async fn waits_end_when_the_member_is_cut_off_or_replaced() {
    for (is_cut_off, message) in [(true, "cut off"), (false, "another cluster")] {
        let (cluster, api) = start().await;
        api.acquire(json!({})).await;
        let waiters = [api.spawn(json!({})), api.spawn(json!({ "request_id": "r" }))];
        api.until_waiting(2).await;
        cluster.cut_off(OTHER);
        assert_eq!(api.acquire(json!({ "timeout_ms": 20 })).await["error"], "timed_out");

        // A waiter is listed a moment before its wait begins, so the news is repeated.
        until(async || {
            match is_cut_off {
                true => cluster.cut_off(DEFAULT),
                false => cluster.host.shutdown().lifecycle().note_replaced(),
            }
            waiters.iter().all(JoinHandle::is_finished)
        })
        .await;

        for waiter in waiters {
            let answer = waiter.await.unwrap();
            assert_eq!(answer["error"], "unavailable");
            assert!(answer["message"].to_string().contains(message), "{answer}");
        }
        api.until_waiting(1).await;
        if is_cut_off {
            let kept = api.lock().await["waiters"][0].take();
            assert_eq!(api.on("wait", &kept).await["error"], "unavailable");
        }
    }
}

#[sim_test::test]
async fn an_attempt_that_times_out_does_not_withdraw_its_retry() {
    let (_cluster, api) = start().await;
    api.acquire(json!({})).await;
    let first = api.spawn(json!({ "request_id": "r", "timeout_ms": 2000 }));
    api.until_waiting(1).await;
    let retry = api.acquire(json!({ "request_id": "r", "wait": false })).await;
    assert_eq!(first.await.unwrap()["error"], "timed_out");
    assert_eq!(api.on("renew", &retry).await["place"], 1);
}

#[sim_test::test]
async fn the_waiter_that_closes_a_cycle_is_refused() {
    let (_cluster, api) = start().await;
    let (a, b) = (api.acquire(json!({})).await, api.acquire(json!({ "name": "b" })).await);
    let older = api.spawn(json!({ "lease": b["lease"] }));
    api.until_waiting(1).await;

    let refusal = api.acquire(json!({ "name": "b", "lease": a["lease"] })).await;
    let (one, two) = (a["lease"].as_str().unwrap(), b["lease"].as_str().unwrap());
    let cycle = format!(
        r#"deadlock: lease {one} waits for "b" behind lease {two}, lease {two} waits for "l" behind lease {one}"#
    );
    assert_eq!(refusal, json!({ "error": "deadlock", "message": cycle }));
    api.on("release", &a).await;
    assert_eq!(older.await.unwrap()["state"], "held");
}

#[sim_test::test]
async fn a_lock_delay_follows_an_expiry_but_not_a_release() {
    let (_cluster, api) = start().await;
    let released = api.acquire(json!({ "kind": "token", "lock_delay_seconds": 600 })).await;
    api.on("release", &released).await;
    let expiring = api.acquire(json!({ "kind": "token", "ttl_seconds": 1, "lock_delay_seconds": 600 })).await;
    until(async || api.lock().await["holders"][0]["state"] == "expired").await;
    assert!(!guarded_write(&api.store, &expiring).await);
    assert_eq!(api.acquire(json!({ "kind": "token" })).await["error"], "busy");
    let delay_lease = api.lock().await["holders"][0]["lease"].take();
    assert_eq!(api.acquire(json!({ "lease": delay_lease })).await["error"], "conflict");

    api.post("break", json!({})).await;
    api.acquire(json!({ "ttl_seconds": 1, "lock_delay_seconds": 1 })).await;
    assert_eq!(api.acquire(json!({})).await["state"], "held", "the delay ends by itself");
}

#[sim_test::test]
async fn a_broken_lock_guards_nothing_and_passes_on() {
    let (_cluster, api) = start().await;
    let holder = api.acquire(json!({ "label": "backup" })).await;
    let waiter = api.spawn(json!({}));
    api.until_waiting(1).await;
    assert!(guarded_write(&api.store, &holder).await);
    assert_eq!(api.post("break", json!({})).await["removed"][0]["label"], "backup");
    assert!(!guarded_write(&api.store, &holder).await);
    assert_eq!(api.on("renew", &holder).await["error"], "lost");
    assert!(guarded_write(&api.store, &waiter.await.unwrap()).await);

    api.store.write(vec![ops::put("data/key", "precious")]).await.unwrap();
    assert_eq!(api.post("break", json!({ "name": "data" })).await["error"], "conflict");
}

#[sim_test::test]
async fn locks_belong_to_a_keyspace_and_need_the_right_to_its_keys() {
    let (cluster, api) = start().await;
    let elsewhere = api.post(&format!("acquire?keyspace={OTHER}"), json!({})).await;
    assert!(guarded_write(&cluster.host.keyspace(OTHER).unwrap(), &elsewhere).await);
    assert_eq!(api.acquire(json!({ "kind": "token" })).await["state"], "held");
    assert_eq!(api.post("acquire?keyspace=system", json!({})).await["error"], "permission_denied");
    api.acquire(json!({ "name": "ann/l" })).await;
    let (_, listing) =
        call(api.routes.clone(), Method::GET, &format!("{PATH}?prefix=ann"), &Value::Null).await;
    assert_eq!(listing["locks"].as_array().unwrap().len(), 1);

    cluster.enable_authentication("ann", "ann/").await;
    assert_eq!(api.acquire(json!({})).await["error"], "unauthenticated");
    for (route, name, expected) in [("acquire", "ann/m", 200), ("acquire", "m", 403), ("break", "l", 403)] {
        let request = Request::post(format!("{PATH}/{route}")).header("authorization", "Basic YW5uOmFubg==");
        let request = request.body(full_body(json!({ "name": name }).to_string())).unwrap();
        assert_eq!(api.routes.clone().answer(request).await.status(), expected, "{route} {name}");
    }
}

#[sim_test::test]
async fn open_work_names_the_holder_and_its_break_never_hits_the_next() {
    let (cluster, api) = start().await;
    api.acquire(json!({ "name": "secret" })).await;
    cluster.enable_authentication("ann", "ann/").await;
    let as_ann = async |method: Method, path: &str, body: &Value| -> Value {
        let request =
            Request::builder().method(method).uri(path).header("authorization", "Basic YW5uOmFubg==");
        let response = api.routes.answer(request.body(full_body(body.to_string())).unwrap()).await;
        service_kit::json::read(response.into_body()).await.unwrap()
    };
    for label in ["web-1", "web-2"] {
        let request = json!({ "name": "ann/l", "label": label, "wait": false, "ttl_seconds": 3600 });
        as_ann(Method::POST, &format!("{PATH}/acquire"), &request).await;
    }
    let list = async || as_ann(Method::GET, "/althing/v1/work/locks", &Value::Null).await["work"].take();

    let listed = list().await;
    let [work] = &listed.as_array().unwrap()[..] else { panic!("{listed}") };
    assert_eq!((&work["owner"], &work["waiting"]), (&json!("web-1, as ann"), &json!(1)));
    assert!(work["age_ms"].is_u64());
    for removed in [1, 0] {
        let action = &work["actions"][0];
        let answer = as_ann(Method::POST, action["path"].as_str().unwrap(), &action["body"]).await;
        assert_eq!(answer["removed"].as_array().unwrap().len(), removed);
        assert_eq!(list().await[0]["owner"], "web-2, as ann");
    }
}

#[sim_test::test]
async fn bad_requests_are_refused_and_write_nothing() {
    let (_cluster, api) = start().await;
    let before = api.store.revision();
    for body in [
        json!({ "name": "" }),
        json!({ "name": "l", "kind": "spin" }),
        json!({ "name": "l", "kind": "semaphore" }),
        json!({ "name": "l", "kind": "semaphore", "permits": 0 }),
        json!({ "name": "l", "permits": 2 }),
        json!({ "name": "l", "ttl_seconds": 86_401 }),
        json!({ "name": "l", "lease": "xyz" }),
        json!({ "name": "l", "min_hold_seconds": 86_401 }),
        json!({ "name": "l", "timeout": 5 }),
    ] {
        let (status, answer) =
            call(api.routes.clone(), Method::POST, &format!("{PATH}/acquire"), &body).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{body}: {answer}");
    }
    assert_eq!(api.post("acquire", json!({ "lease": "5" })).await["error"], "lost");
    assert_eq!(api.store.revision(), before);
}

#[sim_test::test]
async fn the_leader_vouches_for_a_holder_of_any_kind_until_it_is_broken() {
    let (_cluster, api) = start().await;
    for kind in ["consensus", "token", "ticket", "read", "write"] {
        let grant = api.acquire(json!({ "kind": kind })).await;
        let (key, fence) = (grant["key"].as_str().unwrap().to_owned(), grant["fence"].as_i64().unwrap());
        let lease = api.store.get_local(key.clone()).unwrap().unwrap().lease;
        let confirms = async |fence, lease| api.store.confirms(key.clone().into(), fence, lease).await;
        assert!(confirms(fence, lease).await, "{kind}");
        assert!(!confirms(fence + 1, lease).await && !confirms(fence, lease ^ 1).await, "{kind}");
        api.post("break", json!({})).await;
        assert!(!confirms(fence, lease).await, "{kind}");
    }
}

#[sim_test::test]
async fn a_least_holding_time_starts_with_the_grant_and_outlasts_the_release() {
    let (_cluster, api) = start().await;
    let request = json!({ "min_hold_seconds": 600, "lock_delay_seconds": 600, "wait": false });
    let holder = api.acquire(json!({})).await;
    let leaver = api.acquire(request.clone()).await;
    let waiter = api.acquire(request).await;
    assert_eq!(api.on("release", &leaver).await["was"], "waiting");
    api.on("release", &holder).await;
    assert_eq!(api.on("wait", &waiter).await["state"], "held", "a waiter leaves nothing behind");
    assert_eq!(
        api.acquire(json!({ "lease": waiter["lease"], "min_hold_seconds": 601 })).await["error"],
        "conflict"
    );

    assert_eq!(api.on("release", &waiter).await, json!({ "was": "held", "count": 0 }));
    assert!(!guarded_write(&api.store, &waiter).await);
    assert_eq!(api.acquire(json!({ "kind": "token" })).await["error"], "busy");
    assert_eq!(api.post("break", json!({})).await["removed"][0]["min_hold_seconds"], 600);

    let short = api.acquire(json!({ "kind": "token", "min_hold_seconds": 1 })).await;
    assert_eq!(api.on("release", &short).await["was"], "held");
    assert_eq!(api.acquire(json!({})).await["state"], "held", "the time ends by itself");
}

/// Reading a key allocates, so allocations count the keys that were read.
#[sim_test::test]
fn joining_polling_leaving_and_handing_over_cost_no_more_in_a_long_queue() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (_cluster, api) = runtime.block_on(start());
    let allocations = |kind: &str, length: usize| {
        let request = json!({ "kind": kind, "permits": (kind == "semaphore").then_some(1), "wait": false });
        let (holder, next) = runtime.block_on(async {
            api.store.write(vec![ops::delete_prefix("l/")]).await.unwrap();
            let holder = api.acquire(json!({})).await;
            let next = api.acquire(request.clone()).await;
            api.store
                .write((0..length).map(|it| ops::put(format!("l/other-{it}"), "")).collect())
                .await
                .unwrap();
            api.on("renew", &next).await;
            (holder, next)
        });
        let work = async {
            let last = api.acquire(request).await;
            let poll = json!({ "lease": last["lease"], "fence": last["fence"], "place": 1 });
            assert_eq!(api.post("wait", poll).await["place"], length + 2);
            assert_eq!(api.acquire(json!({ "kind": "token" })).await["error"], "busy");
            assert_eq!(api.on("release", &last).await["was"], "waiting");
            api.on("release", &holder).await;
            assert_eq!(api.on("wait", &next).await["state"], "held");
        };
        allocation_counter::measure(|| runtime.block_on(work)).count_total
    };
    for kind in ["consensus", "ticket", "read", "write", "semaphore"] {
        let [short, long] = [10, 1_000].map(|length| allocations(kind, length));
        assert!(long < 2 * short, "{kind}: {short} allocations among 10 waiters, and {long} among 1,000");
    }
}

/// Calls the API about the lock `l`, unless a request names another.
#[derive(Clone)]
struct Api {
    routes: Arc<service_kit::RouteTable>,
    store: Store,
}

async fn start() -> (TestCluster, Api) {
    let cluster = TestCluster::start().await;
    let api = Api {
        routes: cluster.table(Locks::new(&cluster.host).routes()),
        store: cluster.host.keyspace(DEFAULT).expect("it exists"),
    };
    (cluster, api)
}

impl Api {
    async fn post(&self, route: &str, mut body: Value) -> Value {
        if body["name"].is_null() {
            body["name"] = "l".into();
        }
        call(self.routes.clone(), Method::POST, &format!("{PATH}/{route}"), &body).await.1
    }

    /// Leases outlast the test unless it says otherwise.
    async fn acquire(&self, mut body: Value) -> Value {
        if body["lease"].is_null() && body["ttl_seconds"].is_null() {
            body["ttl_seconds"] = 3600.into();
        }
        self.post("acquire", body).await
    }

    fn spawn(&self, body: Value) -> JoinHandle<Value> {
        let api = self.clone();
        tokio::spawn(async move { api.acquire(body).await })
    }

    async fn on(&self, route: &str, grant: &Value) -> Value {
        self.post(route, json!({ "lease": grant["lease"], "fence": grant["fence"] })).await
    }

    async fn lock(&self) -> Value {
        call(self.routes.clone(), Method::GET, &format!("{PATH}?name=l"), &Value::Null).await.1["locks"][0]
            .take()
    }

    async fn until_waiting(&self, count: usize) {
        until(async || self.lock().await["waiters"].as_array().map(Vec::len) == Some(count)).await;
    }
}

/// A plain etcd transaction on the grant's key.
async fn guarded_write(store: &Store, grant: &Value) -> bool {
    let (key, fence) =
        (grant["key"].as_str().expect("a key").to_owned(), grant["fence"].as_i64().expect("a fence"));
    let compare = vec![ops::compare(key, CompareResult::Equal, CompareTarget::Create(fence))];
    let request = TxnRequest { compare, success: vec![ops::put("guarded", "")], failure: Vec::new() };
    store.txn(request).await.expect("an answer").1.succeeded
}
