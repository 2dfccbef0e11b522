//! The route table of a member with every service: who is refused, and its OpenAPI document.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use cluster::wait::PATIENCE;
use serde_json::Value;
use serving::routes::{Methods, OPENAPI_PATH};
use tonic::client::Grpc;
use tonic::transport::Endpoint;

use crate::process::{Server, free_port};

const OPENAPI_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/openapi.json");

/// The paths that answer without a login, as in `docs/operating/security.md`. One that ends in `/` stands for those below it too.
const PUBLIC: &[&str] = &[
    "/health",
    "/livez",
    "/livez/",
    "/readyz",
    "/readyz/",
    "/writable",
    "/version",
    "/metrics",
    "/ui",
    "/althing/v1/dashboard/session",
    "/althing/v1/decision",
    "/althing/v1/gateway/ready",
    "/althing/v1/mirror/peer/standing",
];

#[test]
fn every_route_refuses_a_request_without_a_login_unless_it_is_listed_as_public() {
    let server = start();
    // These routes look for their keyspace first.
    server.client(&["keyspace", "create", "x", "--model", "eventual", "--replicas", "1"]);
    let routes = list_routes(&server);
    server.client(&["user", "add", "root:secret"]);
    server.client(&["auth", "enable"]);

    let is_listed =
        |path: &str| PUBLIC.iter().any(|it| *it == path || it.ends_with('/') && path.starts_with(it));
    let mut open = Vec::new();
    for ((path, kind), is_public) in routes.iter().filter(|((path, _), _)| !is_listed(path)) {
        let segments = path.split('/').map(|segment| if segment.starts_with('{') { "x" } else { segment });
        let mut target = segments.collect::<Vec<_>>().join("/");
        let is_catch_all = ["any", "fallback"].contains(&kind.as_str());
        if kind == "fallback" {
            target += if path.ends_with('/') { "x/no/such/route" } else { "/x/no/such/route" };
        }
        let method = if is_catch_all { "PATCH".to_owned() } else { kind.to_uppercase() };
        let is_grpc = !is_catch_all && target.split('/').nth(1).is_some_and(|service| service.contains('.'));
        let head = if is_grpc { call_grpc(&server, &target) } else { send(&server, &method, &target).0 };
        // An API may report an unknown path or method before the login.
        let refusals: &[&str] = match is_catch_all && *is_public {
            true => &[" 404 ", " 405 ", " 501 ", "grpc-status: 12\r"],
            false => &[" 401 ", " 403 ", "grpc-status: 16\r"],
        };
        if !refusals.iter().any(|refusal| head.contains(refusal)) {
            open.push(format!("{method} {target}: {head}"));
        }
    }
    assert!(open.is_empty(), "{open:#?}");
    for path in ["/v1/agent/services", "/althing/v1/locks", "/althing/v1/gossip/members", "/debug/vars"] {
        assert!(routes.keys().any(|(listed, _)| listed == path), "{path} was not called");
    }
}

#[test]
fn the_openapi_file_is_what_a_member_serves() {
    let document = openapi(&start());
    let text = serde_json::to_string_pretty(&document).unwrap() + "\n";
    for reference in text.split("\"$ref\": \"#").skip(1).filter_map(|rest| rest.split('"').next()) {
        assert!(document.pointer(reference).is_some(), "{reference} is not defined");
    }
    if std::env::var_os("UPDATE_OPENAPI").is_some() {
        std::fs::write(OPENAPI_FILE, &text).unwrap();
    }
    assert!(
        std::fs::read_to_string(OPENAPI_FILE).unwrap() == text,
        "docs/openapi.json is outdated: run `UPDATE_OPENAPI=1 cargo test -p althing --test cli openapi`"
    );
}

/// The gateway and gossip add routes only if they have a port.
fn start() -> Server {
    let listen = format!("--listen=gateway=127.0.0.1:{},gossip=127.0.0.1:{}", free_port(), free_port());
    Server::start_with(&["--bcrypt-cost=4", &listen])
}

fn openapi(server: &Server) -> Value {
    let (head, body) = send(server, "GET", OPENAPI_PATH);
    serde_json::from_str(&body).unwrap_or_else(|error| panic!("{error}: {head}{body}"))
}

/// The path and the method (or `any`, or `fallback`) of every route on the client port, and whether its rule is public.
pub fn list_routes(server: &Server) -> BTreeMap<(String, String), bool> {
    let (document, mut routes) = (openapi(server), BTreeMap::new());
    for (path, operations) in document["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            routes.insert((path.clone(), method.clone()), operation["x-access"] == "public");
        }
    }
    for (route, access) in document["x-other-routes"].as_object().unwrap() {
        let (path, method) = route.split_once(' ').unwrap();
        routes.insert((path.to_owned(), method.to_owned()), access == "public");
    }
    for (methods, path, access) in etcd_port::endpoint_routes() {
        let method = match methods {
            Methods::One(method) => method.as_str(),
            Methods::Any => "any",
            Methods::Fallback => "fallback",
        };
        routes.insert((path.to_owned(), method.to_owned()), access.allows_anonymous());
    }
    routes
}

/// The status of a call with an empty message, as a header. It may come in trailers, which need HTTP/2.
fn call_grpc(server: &Server, target: &str) -> String {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let endpoint =
            Endpoint::from_shared(format!("http://{}", server.endpoint)).unwrap().timeout(PATIENCE);
        let mut client = Grpc::new(endpoint.connect().await.unwrap());
        client.ready().await.unwrap();
        let codec = tonic_prost::ProstCodec::<(), ()>::default();
        let answer = client.unary(tonic::Request::new(()), target.parse().unwrap(), codec).await;
        format!("grpc-status: {}\r", answer.map_or_else(|status| status.code() as i32, |_| 0))
    })
}

/// The head and the body of the response. The media type is one that OTLP accepts.
fn send(server: &Server, method: &str, target: &str) -> (String, String) {
    let mut stream = TcpStream::connect(&server.endpoint).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let request = format!(
        "{method} {target} HTTP/1.1\r\nHost: {}\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n",
        server.endpoint
    );
    stream.write_all(request.as_bytes()).unwrap();
    let (mut reader, mut head, mut body) = (BufReader::new(stream), String::new(), String::new());
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(reader.read_line(&mut head).unwrap(), 0, "{method} {target}: {head}");
    }
    reader.read_to_string(&mut body).unwrap();
    (head, body)
}
