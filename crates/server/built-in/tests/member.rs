//! One real member with the built-in models and services, asked over plain HTTP.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use built_in::Options;
use config::settings::Settings;
use member::Member;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

const TIMEOUT: Duration = Duration::from_secs(60);
const STATUS: &str = "GET /althing/v1/status";

#[sim_test::test]
fn status_lists_the_replicas_of_every_model_with_their_current_quotas() {
    let (runtime, dir) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let (member, clients) = start(&runtime, dir.path(), &[]);
    let models = ["etcd", "redis", "zookeeper", "eventual"];
    for model in models {
        let keyspace = json!({ "name": format!("of-{model}"), "model": model, "replicas": 1 });
        let created = send(clients, "POST /althing/v1/keyspaces", "", &keyspace.to_string());
        assert!(created.starts_with("HTTP/1.0 201"), "{created}");
    }
    let has_quota = |status: &Value, model: &str, bytes: u64| {
        let listed =
            status["models"].as_array().unwrap().iter().find(|listed| listed["name"] == model).unwrap();
        let mut replicas = listed["replicas"].as_array().unwrap().iter();
        replicas
            .any(|replica| replica["keyspace"] == format!("of-{model}") && replica["quota_bytes"] == bytes)
    };
    let status =
        wait_for_status(clients, |status| models.iter().all(|model| has_quota(status, model, 2 << 30)));
    assert_eq!(status["rings"][0]["keyspace"], "of-eventual", "{status}");

    for model in models {
        let line = format!("PATCH /althing/v1/keyspaces/of-{model}");
        let updated = send(clients, &line, "", r#"{"options":{"quota-bytes":"5000000"}}"#);
        assert!(updated.starts_with("HTTP/1.0 200"), "{updated}");
    }
    wait_for_status(clients, |status| models.iter().all(|model| has_quota(status, model, 5_000_000)));

    let keyspaces = member.context().keyspaces.clone();
    let _stopped = runtime.block_on(member.stop());
    let running: Vec<_> = keyspaces.replicas().into_iter().map(|replica| replica.keyspace).collect();
    assert_eq!(running, ["default"]);
}

#[sim_test::test]
fn each_socket_serves_the_routes_and_the_etcd_api_as_its_kind_allows() {
    let (runtime, dir) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let [http, metrics, own] = free_addresses();
    let flags = [
        ("listen-client-http-urls", format!("http://{http}")),
        ("listen-metrics-urls", format!("http://{metrics}")),
        ("listen", format!("default={own}")),
    ];
    let (member, grpc) = start(&runtime, dir.path(), &flags);
    let (as_grpc, elsewhere) = ("content-type: application/grpc\r\n", "althing-keyspace: missing\r\n");
    for (address, line, headers, code) in [
        (http, STATUS, "", 200),
        (http, "GET /version", "", 200),
        (http, STATUS, as_grpc, 404),
        (http, STATUS, "origin: http://other.example\r\nsec-fetch-site: cross-site\r\n", 403),
        (http, STATUS, elsewhere, 200),
        (http, "GET /version", elsewhere, 404),
        (grpc, STATUS, "", 415),
        (grpc, "GET /version", "", 415),
        (metrics, STATUS, "", 404),
        (metrics, "GET /version", "", 200),
        (own, STATUS, "", 200),
        (own, STATUS, elsewhere, 404),
        (own, "GET /version", "", 200),
    ] {
        let response = send(address, line, headers, "");
        assert!(response.starts_with(&format!("HTTP/1.0 {code}")), "{address} {line} {headers}: {response}");
        assert_eq!(response.contains(elsewhere), headers == elsewhere, "{response}");
    }
    assert!(send(metrics, "GET /metrics", "", "").contains("althing_requests_total{api=\"etcd\"}"));
    runtime.block_on(member.stop());
}

#[sim_test::test]
fn the_gateway_serves_while_the_rest_of_a_member_stops() {
    let (runtime, dir) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let [gateway] = free_addresses();
    let (member, clients) = start(&runtime, dir.path(), &[("listen", format!("gateway={gateway}"))]);
    // The client port waits for the rest of this request, and the replicas stop only after that.
    let mut unfinished = TcpStream::connect(clients).unwrap();
    unfinished
        .write_all(b"POST /v3/kv/put HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\n\r\n{")
        .unwrap();

    let stop = runtime.spawn(member.stop());
    while TcpStream::connect(clients).is_ok() {
        std::thread::sleep(Duration::from_millis(10));
    }
    std::thread::sleep(Duration::from_secs(1));

    let response = send(gateway, "GET /", "", "");
    assert!(response.starts_with("HTTP/1.0 "), "{response}");
    drop(unfinished);
    let _stopped = runtime.block_on(stop).unwrap();
    assert!(TcpStream::connect(gateway).is_err());
}

/// A member that is ready, and its client address.
fn start(runtime: &Runtime, data_dir: &Path, more_flags: &[(&'static str, String)]) -> (Member, SocketAddr) {
    let [clients, peers] = free_addresses();
    let flags = [
        ("data-dir", data_dir.display().to_string()),
        ("listen-client-urls", format!("http://{clients}")),
        ("listen-peer-urls", format!("http://{peers}")),
    ];
    let mut settings =
        Settings::gather(&flags.iter().chain(more_flags).cloned().collect(), None, []).expect("flags");
    let config = config::configure(&mut settings).expect("a configuration");
    let (models, services) = built_in::parts(Options::from_settings(&settings, &config).expect("options"));
    let _runtime = runtime.enter();
    let member = Member::start(config, models, services).expect("the member starts");
    assert!(runtime.block_on(member.context().ready()));
    (member, clients)
}

fn free_addresses<const N: usize>() -> [SocketAddr; N] {
    [(); N].map(|()| sim_test::free_address())
}

/// The whole response. `line` is a method and a path, and each of `headers` ends with a line break.
fn send(address: SocketAddr, line: &str, headers: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("the member listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    let request = format!(
        "{line} HTTP/1.0\r\nhost: {address}\r\n{headers}content-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).expect("the member reads");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("the member answers");
    response
}

fn wait_for_status(address: SocketAddr, is_expected: impl Fn(&Value) -> bool) -> Value {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let response = send(address, STATUS, "", "");
        let status = serde_json::from_str(response.split_once("\r\n\r\n").expect("a body").1).expect("JSON");
        if is_expected(&status) {
            return status;
        }
        assert!(Instant::now() < deadline, "{status}");
        std::thread::sleep(Duration::from_millis(50));
    }
}
