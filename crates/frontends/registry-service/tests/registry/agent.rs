//! A registry in an agent, connected to a member.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use etcd_machine::{ANONYMOUS_ROLE, AuthChange, Command, Grant, Permission, PermissionKind, Scope};
use http::{Request, Response};
use http_body_util::BodyExt;
use registry_catalog::{Node, Status};
use registry_service::{AgentSettings, DataDir, Definitions, MemberClient, MemberResponse, Registry};
use serde_json::{Value, json};
use service_kit::testing::TestCluster;
use service_kit::{AllowList, ApiError, Outbound};
use serving::http::full_body;
use serving::routes::{NoLogin, RouteTable};
use tokio::net::TcpListener;

use crate::fixture::{Api, column, start, store_row};

pub struct Link {
    member: Api,
    /// Only new requests fail. Those that are under way go on waiting, as on a dead link.
    pub is_cut: AtomicBool,
}

impl MemberClient for Link {
    fn send(&self, mut request: Request<Bytes>) -> MemberResponse<'_> {
        let has_own = ["token", "authorization", "x-consul-token"]
            .iter()
            .any(|name| request.headers().contains_key(*name));
        if let Some(login) = self.member.authorization.as_ref().filter(|_| !has_own) {
            request.headers_mut().insert("authorization", login.parse().expect("a header"));
        }
        Box::pin(async {
            if self.is_cut.load(Ordering::Relaxed) {
                return Err(ApiError::unavailable("no member is reachable"));
            }
            let (head, body) = (self.member.answer)(request.map(full_body)).await.into_parts();
            Ok(Response::from_parts(head, body.collect().await.expect("a body").to_bytes()))
        })
    }
}

/// An agent that may connect nowhere.
async fn start_agent(cluster: &TestCluster, member: &Api) -> (Api, Arc<Link>) {
    start_agent_with(cluster, member, |_| {}).await
}

pub async fn start_agent_with(
    cluster: &TestCluster,
    member: &Api,
    adjust: impl FnOnce(&mut AgentSettings),
) -> (Api, Arc<Link>) {
    let link = Arc::new(Link { member: member.clone(), is_cut: AtomicBool::new(false) });
    let mut settings = AgentSettings {
        has_login: member.authorization.is_some(),
        node: Node { name: "app1".to_owned(), address: "127.0.0.2".to_owned(), ..Node::default() },
        data_dir: None,
        read_definitions: Arc::new(|| Ok(Definitions::new("app1", false))),
        client: link.clone(),
        outbound: Outbound::new(AllowList::default()),
        shutdown: cluster.host.shutdown().clone(),
    };
    adjust(&mut settings);
    let registry = Registry::for_agent(settings).await.expect("valid definitions");
    let table = RouteTable::new(registry.agent_routes(), Arc::new(NoLogin)).expect("no routes clash");
    (Api::of(registry, table), link)
}

#[sim_test::test]
async fn an_agents_instances_and_sessions_go_with_its_node() {
    let (cluster, member) = start().await;
    let (agent, _link) = start_agent(&cluster, &member).await;
    agent.register(json!({ "Name": "web", "Port": 80 })).await;
    let session = agent.session(json!({})).await;
    assert_eq!(
        column(&member.get("/v1/health/service/web?passing").await.body, "/Node/Address"),
        ["127.0.0.2"]
    );
    assert_eq!(column(&member.get("/v1/session/node/app1").await.body, "/ID"), [session]);

    member.registry.set_node_health("app1", Status::Critical, "not responding").await.unwrap();
    agent.watch("/v1/health/service/web?passing", |found| *found == json!([])).await;
    agent.watch("/v1/session/list", |found| *found == json!([])).await;
}

#[sim_test::test]
async fn an_agent_answers_reads_and_heartbeats_without_a_member() {
    let (cluster, member) = start().await;
    let (agent, link) = start_agent(&cluster, &member).await;
    agent.register(json!({ "Name": "web", "Check": { "TTL": "1h", "Status": "passing" } })).await;

    link.is_cut.store(true, Ordering::Relaxed);
    agent.put("/v1/agent/check/pass/service:web", json!(null)).await;
    assert_eq!(column(&agent.get("/v1/health/service/web?passing").await.body, "/Service/ID"), ["web"]);
    agent.put("/v1/agent/check/fail/service:web", json!(null)).await;
    link.is_cut.store(false, Ordering::Relaxed);
    member.await_status("web", "critical").await;
}

#[sim_test::test]
async fn an_agent_expires_its_own_ttl() {
    let (cluster, member) = start().await;
    let (agent, _link) = start_agent(&cluster, &member).await;
    agent.register(json!({ "Name": "web", "Check": { "TTL": "200ms", "Status": "passing" } })).await;
    assert_eq!(member.await_status("web", "critical").await, "TTL expired");
}

#[sim_test::test]
async fn a_check_outside_allow_outbound_is_refused() {
    let (cluster, member) = start().await;
    let (agent, _link) = start_agent(&cluster, &member).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let check = json!({ "TCP": listener.local_addr().unwrap().to_string(), "Interval": "1s" });

    let refused = agent
        .send("PUT", "/v1/agent/service/register", json!({ "Name": "db", "Check": check }).to_string())
        .await;
    assert_eq!(refused.status, 400);
    assert!(refused.body.as_str().unwrap().contains("--allow-outbound"), "{refused:?}");
    assert_eq!(agent.get("/v1/agent/services").await.body, json!({}));
}

#[sim_test::test]
async fn a_stored_check_outside_allow_outbound_is_not_probed() {
    let (cluster, member) = start().await;
    member
        .put(
            "/v1/catalog/register",
            json!({ "Node": "app1", "Address": "127.0.0.2", "Service": { "Service": "db" } }),
        )
        .await;
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let schedule = json!({ "interval_ms": 50, "timeout_ms": 10_000, "successes_before_passing": 0, "failures_before_critical": 0 });
    let kind = json!({ "type": "tcp", "address": listener.local_addr().unwrap(), "schedule": schedule });
    let check = json!({ "node": "app1", "id": "c", "instance": "db", "status": "passing", "kind": kind });
    store_row(&cluster, "registry/catalog/v1/check/app1/c", json!({ "check": check })).await;

    let _agent = start_agent(&cluster, &member).await;
    member
        .watch("/v1/health/checks/db", |checks| checks[0]["Output"].to_string().contains("--allow-outbound"))
        .await;
    listener.set_nonblocking(true).unwrap();
    assert_eq!(listener.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

#[sim_test::test]
async fn an_agent_applies_its_callers_rights() {
    let (cluster, member) = start().await;
    cluster.enable_authentication("ann", "registry/services/web").await;
    let by = |api: &Api, login: &str| Api { authorization: Some(format!("Basic {login}")), ..api.clone() };
    let (agent, link) = start_agent(&cluster, &by(&member, "cm9vdDpyb290")).await;
    let (root, ann, forger) = (by(&agent, "cm9vdDpyb290"), by(&agent, "YW5uOmFubg=="), by(&agent, "eDp4"));
    root.register(json!({ "Name": "db", "Check": { "TTL": "1h", "Status": "passing" } })).await;
    ann.register(json!({ "Name": "web" })).await;
    for path in ["/v1/agent/check/pass/service:db", "/v1/kv/a", "/v1/agent/service/deregister/db"] {
        for caller in [&ann, &forger, &agent] {
            assert_eq!(caller.send("PUT", path, "").await.status, 403, "{path} {:?}", caller.authorization);
        }
    }
    assert_eq!(agent.get("/v1/catalog/services").await.status, 200);
    assert_eq!(agent.send("GET", "/v1/status/peers", "").await.status, 200);

    link.is_cut.store(true, Ordering::Relaxed);
    for (caller, name, status) in
        [(&ann, "web", 200), (&ann, "db", 403), (&forger, "web", 503), (&agent, "web", 503)]
    {
        assert_eq!(status_of_registering(caller, name).await, status, "{name} {:?}", caller.authorization);
    }
}

#[sim_test::test]
async fn a_caller_without_a_token_has_the_rights_of_the_anonymous_role() {
    let (cluster, member) = start().await;
    cluster.enable_authentication("ann", "").await;
    let permission =
        Permission { kind: PermissionKind::ReadWrite, key: "web".into(), range_end: Bytes::new() };
    let grant = Grant { scope: Scope::Services, permission };
    let change = AuthChange::Scoped { role: ANONYMOUS_ROLE.to_owned(), grant, revokes: false };
    cluster.host.keyspace(service_kit::DEFAULT).unwrap().propose(Command::Auth(change)).await.unwrap();
    let as_root = Api { authorization: Some("Basic cm9vdDpyb290".to_owned()), ..member };
    let (agent, link) = start_agent(&cluster, &as_root).await;
    for is_cut in [false, true] {
        link.is_cut.store(is_cut, Ordering::Relaxed);
        assert_eq!(status_of_registering(&agent, "web").await, 200);
        assert_eq!(status_of_registering(&agent, "db").await, 403);
    }
}

/// Its certificate or password may be there only for later, and its first caller may come during an outage.
#[sim_test::test]
async fn an_agent_with_a_login_takes_anybodys_registration_in_an_outage_only_if_authentication_was_off() {
    let (cluster, member) = start().await;
    let as_root = Api { authorization: Some("Basic cm9vdDpyb290".to_owned()), ..member };
    let (agent, link) = start_agent(&cluster, &as_root).await;
    agent.get("/v1/catalog/services").await;
    link.is_cut.store(true, Ordering::Relaxed);
    assert_eq!(status_of_registering(&agent, "web").await, 200);
    link.is_cut.store(false, Ordering::Relaxed);
    assert_eq!(status_of_registering(&agent, "db").await, 200);

    cluster.enable_authentication("ann", "").await;
    // Longer than one poll of the catalog.
    tokio::time::sleep(Duration::from_secs(25)).await;
    link.is_cut.store(true, Ordering::Relaxed);
    assert_eq!(status_of_registering(&agent, "web").await, 503);
}

async fn status_of_registering(caller: &Api, name: &str) -> u16 {
    caller.send("PUT", "/v1/agent/service/register", json!({ "Name": name }).to_string()).await.status
}

#[sim_test::test]
async fn changes_during_an_outage_survive_a_power_loss_and_results_do_not() {
    let (cluster, member) = start().await;
    let (disk, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (agent, link) =
        start_agent_with(&cluster, &member, |settings| settings.data_dir = DataDir::open(disk.path()).ok())
            .await;
    assert!(DataDir::open(disk.path()).is_err(), "it is locked");
    let web = |id| json!({ "Name": "web", "ID": id, "Check": { "TTL": "1h", "Status": "passing" } });
    agent.register(web("kept")).await;
    agent.register(web("old")).await;
    link.is_cut.store(true, Ordering::Relaxed);
    agent.register(web("new")).await;
    agent.put("/v1/agent/service/deregister/old", json!(null)).await;

    std::fs::copy(disk.path().join("althing-agent.json"), copy.path().join("althing-agent.json")).unwrap();
    let (restarted, _link) =
        start_agent_with(&cluster, &member, |settings| settings.data_dir = DataDir::open(copy.path()).ok())
            .await;
    restarted.registry.old_results_replaced().await;
    let checks = member.get("/v1/health/checks/web").await.body;
    assert_eq!(
        (column(&checks, "/ServiceID"), column(&checks, "/Status")),
        (vec!["kept", "new"], vec!["critical"; 2])
    );
}

#[sim_test::test]
async fn a_restart_keeps_the_results_of_ttl_checks_and_their_expiry() {
    let (cluster, member) = start().await;
    let (disk, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (agent, link) =
        start_agent_with(&cluster, &member, |settings| settings.data_dir = DataDir::open(disk.path()).ok())
            .await;
    for (name, report) in [("up", "pass"), ("slow", "warn"), ("down", "fail"), ("old", "pass")] {
        agent.register(json!({ "Name": name, "Check": { "TTL": "1h", "Status": "passing" } })).await;
        agent.put(&format!("/v1/agent/check/{report}/service:{name}?note={name}"), json!(null)).await;
    }
    let session = agent.session(json!({ "Checks": ["service:up"] })).await;
    link.is_cut.store(true, Ordering::Relaxed);

    std::fs::copy(disk.path().join("althing-agent.json"), copy.path().join("althing-agent.json")).unwrap();
    std::fs::create_dir(copy.path().join("althing-ttl-results")).unwrap();
    for number in 0..4 {
        let file = format!("althing-ttl-results/{number}");
        let read = || serde_json::from_slice::<Value>(&std::fs::read(disk.path().join(&file)).ok()?).ok();
        let has_report = || read().is_some_and(|result| result["check"]["output"] != "");
        timing::wait_until(Duration::from_secs(60), Duration::from_millis(10), has_report).await;
        let mut result = read().unwrap();
        if result["check"]["output"] == "old" {
            result["expires_at"] = json!(os::since_boot() + Duration::from_secs(1));
        }
        std::fs::write(copy.path().join(&file), result.to_string()).unwrap();
    }
    let (restarted, _link) =
        start_agent_with(&cluster, &member, |settings| settings.data_dir = DataDir::open(copy.path()).ok())
            .await;
    restarted.registry.old_results_replaced().await;

    member.await_status("old", "critical").await;
    for (name, status) in [("up", "passing"), ("slow", "warning"), ("down", "critical")] {
        assert_eq!(member.await_status(name, status).await, name);
    }
    assert_eq!(column(&member.get("/v1/session/list").await.body, "/ID"), [session]);
}

#[sim_test::test]
async fn results_are_current_only_once_a_failure_during_an_outage_is_in_the_catalog() {
    let (cluster, member) = start().await;
    let (agent, link) = start_agent(&cluster, &member).await;
    agent.register(json!({ "Name": "web", "Check": { "TTL": "1h", "Status": "passing" } })).await;
    assert!(agent.registry.has_current_results().await);
    link.is_cut.store(true, Ordering::Relaxed);
    agent.put("/v1/agent/check/fail/service:web", json!(null)).await;
    assert!(!agent.registry.has_current_results().await);

    link.is_cut.store(false, Ordering::Relaxed);
    while !agent.registry.has_current_results().await {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(column(&member.get("/v1/health/checks/web").await.body, "/Status"), ["critical"]);
}

#[sim_test::test]
async fn an_agent_repairs_the_catalog_but_leaves_overridden_tags() {
    let (cluster, member) = start().await;
    let (agent, _link) = start_agent(&cluster, &member).await;
    agent.register(json!({ "Name": "web", "Port": 80, "Tags": ["own"], "EnableTagOverride": true })).await;
    for id in ["stray", "web"] {
        member
            .put(
                "/v1/catalog/register",
                json!({ "Node": "app1", "Service": { "ID": id, "Service": "web", "Tags": ["primary"] } }),
            )
            .await;
    }
    let is_repaired = |found: &Value| column(found, "/ServiceID") == ["web"] && found[0]["ServicePort"] == 80;
    member.watch("/v1/catalog/service/web?tag=primary", is_repaired).await;
    member.registry.deregister_node("app1").await.unwrap();
    member.watch("/v1/catalog/service/web?tag=primary", is_repaired).await;
}

#[sim_test::test(real)] // Its checks run scripts.
async fn a_reload_replaces_what_files_define_or_changes_nothing() {
    let (cluster, member) = start().await;
    let file = Arc::new(Mutex::new(json!({ "name": "first" })));
    let read = file.clone();
    let (agent, _link) = start_agent_with(&cluster, &member, |settings| {
        settings.read_definitions = Arc::new(move || {
            let mut definitions = Definitions::new("app1", true);
            definitions.add_service(read.lock().unwrap().clone(), "a:1").map_err(|error| error.message)?;
            definitions.add_service(json!({ "name": "same", "check": { "ttl": "1h" } }), "b:1").unwrap();
            Ok(definitions)
        });
    })
    .await;
    agent.register(json!({ "Name": "by-api" })).await;
    agent.put("/v1/agent/check/pass/service:same", json!(null)).await;
    for (script, timeout, status, output) in [
        ("echo fine", "1m", "passing", "fine\n"),
        ("echo slow >&2; exit 1", "1m", "warning", "slow\n"),
        ("exit 2", "1m", "critical", "exit status: 2"),
        ("sleep 60", "50ms", "critical", "Timed out (50ms) running check"),
    ] {
        *file.lock().unwrap() = json!({ "name": "db", "check": { "args": ["sh", "-c", script], "interval": "1h", "timeout": timeout } });
        agent.put("/v1/agent/reload", json!(null)).await;
        member
            .watch("/v1/health/checks/db", |checks| {
                checks[0]["Status"] == status && checks[0]["Output"] == output
            })
            .await;
    }
    let remote = std::mem::take(&mut *file.lock().unwrap());
    assert_eq!(agent.send("PUT", "/v1/agent/service/register", remote.to_string()).await.status, 500);
    assert_eq!(agent.send("PUT", "/v1/agent/reload", "").await.status, 500);
    assert_eq!(
        column(&member.get("/v1/catalog/node-services/app1").await.body["Services"], "/ID"),
        ["by-api", "db", "same"]
    );
    assert_eq!(agent.get("/v1/agent/health/service/id/same").await.status, 200);
}

#[sim_test::test]
async fn an_edited_check_keeps_its_result_and_its_sessions() {
    let (cluster, member) = start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let file = Arc::new(Mutex::new(json!({ "ttl": "1h" })));
    let read = file.clone();
    let (agent, _link) = start_agent_with(&cluster, &member, |settings| {
        settings.outbound = Outbound::new(AllowList::everything());
        settings.read_definitions = Arc::new(move || {
            let mut definitions = Definitions::new("app1", false);
            definitions.add_service(json!({ "name": "web", "check": *read.lock().unwrap() }), "a:1").unwrap();
            Ok(definitions)
        });
    })
    .await;
    agent.put("/v1/agent/check/pass/service:web?note=fine", json!(null)).await;
    member.await_status("web", "passing").await;
    let session = agent.session(json!({ "Checks": ["service:web"] })).await;

    for edit in
        [json!({ "ttl": "2h" }), json!({ "tcp": address, "interval": "1h", "success_before_passing": 3 })]
    {
        *file.lock().unwrap() = edit;
        agent.put("/v1/agent/reload", json!(null)).await;
        let check = &agent.get("/v1/agent/checks").await.body["service:web"];
        assert_eq!((&check["Status"], &check["Output"]), (&json!("passing"), &json!("fine")));
    }
    member.watch("/v1/health/checks/web", |checks| checks[0]["Type"] == "tcp").await;
    assert_eq!(column(&member.get("/v1/session/list").await.body, "/ID"), [session]);
}

#[sim_test::test]
async fn a_restart_keeps_the_results_of_probes_unless_the_node_was_found_dead() {
    for (liveness, expected) in [(Status::Passing, "passing"), (Status::Critical, "critical")] {
        let (mut cluster, member) = start().await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let needing = |successes: u32| {
            let check = json!({ "tcp": address, "interval": "1h", "success_before_passing": successes });
            move |settings: &mut AgentSettings| {
                settings.outbound = Outbound::new(AllowList::everything());
                settings.read_definitions = Arc::new(move || {
                    let mut definitions = Definitions::new("app1", false);
                    definitions.add_service(json!({ "name": "web", "check": check }), "a:1").unwrap();
                    Ok(definitions)
                });
            }
        };
        let (_agent, link) = start_agent_with(&cluster, &member, needing(1)).await;
        member.await_status("web", "passing").await;
        link.is_cut.store(true, Ordering::Relaxed);
        cluster.restart_services();
        let member = Api::of_member(&cluster);
        member.registry.set_node_health("app1", liveness, "").await.unwrap();

        // The new process gets no result of its own for an hour.
        let (restarted, _link) = start_agent_with(&cluster, &member, needing(2)).await;
        restarted.registry.old_results_replaced().await;
        member.await_status("web", expected).await;
        assert_eq!(restarted.get("/v1/agent/checks").await.body["service:web"]["Status"], expected);
    }
}

#[sim_test::test]
async fn only_a_failed_agents_instance_can_be_removed_at_a_member() {
    let (cluster, member) = start().await;
    let (agent, link) = start_agent(&cluster, &member).await;
    agent.register(json!({ "Name": "web" })).await;
    link.is_cut.store(true, Ordering::Relaxed);
    for (liveness, status) in [(Status::Passing, 409), (Status::Critical, 200)] {
        member.registry.set_node_health("app1", liveness, "").await.unwrap();
        let answer = member.send("DELETE", "/althing/v1/registry/instances?node=app1&id=web", "").await;
        assert_eq!(answer.status, status, "{answer:?}");
    }
}

#[sim_test::test]
async fn agents_of_the_last_release_are_told_to_follow_consul() {
    let (_cluster, member) = start().await;
    let names = &member.get("/althing/v1/registry/rows").await.body["names"];
    assert_eq!(names["datacenter"], "dc1");
    for flag in ["is_strict", "lists_files", "claims_names"] {
        assert_eq!(names[flag], true, "{flag}");
    }
}

#[sim_test::test]
async fn a_new_data_directory_adopts_registrations_but_not_what_old_files_defined() {
    let (mut cluster, member) = start().await;
    let with_file = |name: &'static str| {
        move |settings: &mut AgentSettings| {
            settings.read_definitions = Arc::new(move || {
                let mut definitions = Definitions::new("app1", false);
                definitions.add_service(json!({ "name": name, "weights": { "passing": 5 } }), "a:1").unwrap();
                definitions.add_check(json!({ "name": format!("{name}-disk"), "ttl": "1h" }), "a:2").unwrap();
                Ok(definitions)
            });
        }
    };
    let (agent, link) = start_agent_with(&cluster, &member, with_file("billing")).await;
    agent.register(json!({ "Name": "by-api" })).await;
    let listed = member.watch("/v1/catalog/service/billing", |found| *found != json!([])).await;
    assert_eq!(listed[0]["ServiceWeights"], json!({ "Passing": 5, "Warning": 1 }));
    link.is_cut.store(true, Ordering::Relaxed);
    cluster.restart_services();

    let member = Api::of_member(&cluster);
    let _agent = start_agent_with(&cluster, &member, with_file("search")).await;
    member
        .watch("/v1/catalog/node-services/app1", |node| {
            column(&node["Services"], "/ID") == ["by-api", "search"]
        })
        .await;
    member
        .watch("/v1/health/node/app1", |checks| column(checks, "/CheckID") == ["search-disk", "serfHealth"])
        .await;
}

#[sim_test::test]
async fn force_leave_removes_only_a_failed_agents_node() {
    let (cluster, member) = start().await;
    let (agent, link) = start_agent(&cluster, &member).await;
    agent.register(json!({ "Name": "web" })).await;
    link.is_cut.store(true, Ordering::Relaxed);
    for (status, instances) in [(Status::Passing, 1), (Status::Critical, 0)] {
        member.registry.set_node_health("app1", status, "").await.unwrap();
        assert_eq!(member.send("PUT", "/v1/agent/force-leave/app1?prune", "").await.status, 200);
        assert_eq!(column(&member.get("/v1/catalog/service/web").await.body, "/ServiceID").len(), instances);
    }
}
