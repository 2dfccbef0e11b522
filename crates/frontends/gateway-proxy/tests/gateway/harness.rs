//! Starts the parts, and talks to them.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::num::NonZero;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use gateway_proxy::{Api, Config, Gateway, Link, Listener, ROUTES_PATH, Reply, Transport};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use registry_catalog::{Instance, Key, Node, Row, RowKey};
use serde_json::Value;
use service_kit::ops;
use service_kit::testing::{TestCluster, call};
use serving::prometheus::Collector;
use serving::prometheus::Text;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const NODE: &str = "test";
const WAIT_MAX: Duration = Duration::from_secs(60);

pub struct Fixture {
    pub cluster: TestCluster,
    pub dir: tempfile::TempDir,
    pub gateway: Gateway,
    pub address: SocketAddr,
}

/// A backend, with the requests that it has seen.
#[derive(Clone)]
pub struct Backend {
    pub port: u16,
    seen: Arc<Mutex<Vec<Request<Bytes>>>>,
}

/// A cluster that never answers.
pub struct Down;

impl Transport for Down {
    fn post(&self, _: &'static str, _: Bytes) -> Reply {
        Box::pin(async { Err("down".to_owned()) })
    }
}

impl Fixture {
    pub async fn start() -> Fixture {
        Fixture::start_with(|_| {}).await
    }

    pub async fn start_with(adjust: impl FnOnce(&mut Config)) -> Fixture {
        let (cluster, dir) = (TestCluster::start().await, tempfile::tempdir().unwrap());
        let (gateway, address) = start_gateway(&cluster, &dir, Link::local(cluster.host.clone()), adjust);
        let fixture = Fixture { cluster, dir, gateway, address };
        fixture
            .put(Row::Node(Node {
                name: NODE.to_owned(),
                address: "127.0.0.1".to_owned(),
                ..Node::default()
            }))
            .await;
        fixture
    }

    /// Registers an instance of `web`, whose id is its port.
    pub async fn register(&self, port: u16) {
        self.register_with(port, |_| {}).await;
    }

    pub async fn register_with(&self, port: u16, adjust: impl FnOnce(&mut Instance)) {
        let mut instance = Instance {
            node: NODE.to_owned(),
            id: port.to_string(),
            service: "web".to_owned(),
            port,
            ..Instance::default()
        };
        adjust(&mut instance);
        self.put(Row::Instance(instance)).await;
    }

    pub async fn deregister(&self, port: u16) {
        self.write(ops::delete(RowKey::Instance(Key::new(NODE, &port.to_string())).encode())).await;
    }

    /// Puts a route in force. Its name and service are `web` unless `fields` say otherwise.
    pub async fn route(&self, fields: Value) {
        let (status, answer) = self.try_route(fields).await;
        assert_eq!(status, StatusCode::OK, "{answer}");
        self.catch_up(answer["revision"].as_i64().unwrap()).await;
    }

    pub async fn try_route(&self, mut fields: Value) -> (StatusCode, Value) {
        let spec = fields.as_object_mut().unwrap();
        if !["split", "redirect", "root", "alias", "backends", "match"]
            .iter()
            .any(|field| spec.contains_key(*field))
        {
            spec.entry("service").or_insert("web".into());
        }
        let path = format!("{ROUTES_PATH}/{}", spec.get("name").and_then(Value::as_str).unwrap_or("web"));
        call(self.api(), Method::PUT, &path, &fields).await
    }

    /// Writes a file below the one directory that routes may use, and returns its path.
    pub fn file(&self, name: &str, content: &str) -> String {
        let path = self.www(name);
        std::fs::create_dir_all(std::path::Path::new(&path).parent().unwrap()).unwrap();
        std::fs::write(&path, content).unwrap();
        path
    }

    pub fn www(&self, name: &str) -> String {
        self.dir.path().join("www").join(name).to_str().unwrap().to_owned()
    }

    pub fn api(&self) -> Arc<service_kit::RouteTable> {
        self.cluster.table(Api::new(self.cluster.host.clone()).routes())
    }

    /// The sum of the samples whose line begins with `althing_gateway_` and `prefix`.
    pub fn metric(&self, prefix: &str) -> u64 {
        metric(&self.gateway, prefix)
    }

    /// Why requests have failed, as `doctor` says it.
    pub fn reasons(&self) -> String {
        let mut report = serving::health::Report::default();
        self.gateway.monitor().report_health(&mut report);
        Vec::from_iter(report.failures.keys().map(|(_, reason)| reason.error)).join("; ")
    }

    /// The failures that make `doctor` fail if they are common.
    pub fn alarming_failures(&self) -> u64 {
        let mut report = serving::health::Report::default();
        self.gateway.monitor().report_health(&mut report);
        report.failures.retain(|(_, reason), _| reason.usual_percent.is_none_or(|percent| percent <= 100));
        report.failures.values().map(|tally| tally.failed).sum()
    }

    pub async fn get(&self, path: &str) -> Response<String> {
        self.send("GET", path, &[], "").await
    }

    pub async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Response<String> {
        send(self.address, method, path, headers, body).await
    }

    /// Sends bytes as they are, and returns all that comes back until the gateway closes.
    pub async fn raw(&self, request: &str) -> String {
        let (mut stream, mut answer) = (TcpStream::connect(self.address).await.unwrap(), Vec::new());
        stream.write_all(request.as_bytes()).await.ok();
        // A refusal with unread input ends in a reset.
        stream.read_to_end(&mut answer).await.ok();
        String::from_utf8(answer).unwrap()
    }

    async fn put(&self, row: Row) {
        self.write(ops::put(row.key().encode(), row.encode())).await;
    }

    async fn write(&self, operation: etcd_machine::RequestOp) {
        self.catch_up(self.cluster.host.system().unwrap().write(vec![operation]).await.unwrap()).await;
    }

    async fn catch_up(&self, revision: i64) {
        until(|| self.metric("revision") >= revision.unsigned_abs()).await;
    }
}

pub fn start_gateway(
    cluster: &TestCluster,
    dir: &tempfile::TempDir,
    link: Link,
    adjust: impl FnOnce(&mut Config),
) -> (Gateway, SocketAddr) {
    let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap();
    let mut config = Config {
        listeners: vec![Listener { socket, is_secure: false, tls: None, tcp_route: None, name: None }],
        threads: NonZero::new(2).unwrap(),
        low_priority: false,
        zone: None,
        snapshot_file: gateway_proxy::SnapshotFile { path: dir.path().join("snapshot.json"), keys: None },
        outbound: cluster.host.outbound().clone(),
        backend_tls: tls::Options::default(),
        trusted_proxies: Default::default(),
        access_log: None,
        proxy_protocol: Default::default(),
        sites: Default::default(),
        web: gateway_proxy::WebOptions {
            allowed_paths: vec![dir.path().join("www")],
            buffer_dir: Some(dir.path().to_owned()),
            ..Default::default()
        },
    };
    adjust(&mut config);
    (Gateway::start(config, link).unwrap(), address)
}

pub fn metric(gateway: &Gateway, prefix: &str) -> u64 {
    let mut text = Text::default();
    gateway.monitor().write_metrics(&mut text);
    let (text, prefix) = (text.finish(), format!("althing_gateway_{prefix}"));
    let samples = text.lines().filter(|line| line.starts_with(&prefix));
    samples.map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap()).sum()
}

pub async fn until(mut holds: impl FnMut() -> bool) {
    until_async(async || holds()).await;
}

pub async fn until_async(mut holds: impl AsyncFnMut() -> bool) {
    let poll = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(WAIT_MAX, poll).await.expect("the condition comes to hold");
}

pub async fn send(
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Response<String> {
    send_for_bytes(address, method, path, headers, body)
        .await
        .map(|body| String::from_utf8(body.into()).unwrap())
}

pub async fn send_for_bytes(
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Response<Bytes> {
    let mut request = Request::builder().method(method).uri(path);
    let host = headers.iter().all(|(name, _)| *name != "host").then_some(&("host", "web.test"));
    for (name, value) in headers.iter().chain(host) {
        request = request.header(*name, *value);
    }
    let stream = TcpStream::connect(address).await.unwrap();
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let request = request.body(Full::new(Bytes::from(body.to_owned()))).unwrap();
    let (head, body) = sender.send_request(request).await.unwrap().into_parts();
    Response::from_parts(head, body.collect().await.unwrap().to_bytes())
}

pub fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).map_or("", |value| value.to_str().unwrap())
}

pub fn reply(status: u16, headers: &[(&str, &str)], body: &str) -> Response<Full<Bytes>> {
    let response = headers
        .iter()
        .fold(Response::builder().status(status), |response, (name, value)| response.header(*name, *value));
    response.body(Full::new(Bytes::from(body.to_owned()))).unwrap()
}

impl Backend {
    /// Answers every request with 200 and `name`.
    pub async fn named(name: &'static str) -> Backend {
        Backend::start(move |_| async move { reply(200, &[], name) }).await
    }

    /// Reads each request whole, and then lets `answer` see it.
    pub async fn start<F>(answer: impl Fn(&Request<Bytes>) -> F + Clone + Send + Sync + 'static) -> Backend
    where
        F: Future<Output = Response<Full<Bytes>>> + Send + 'static,
    {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let record = seen.clone();
        let handler = move |request: Request<Incoming>| {
            let (answer, record) = (answer.clone(), record.clone());
            async move {
                let (head, body) = request.into_parts();
                let request = Request::from_parts(
                    head,
                    body.collect().await.map(|body| body.to_bytes()).unwrap_or_default(),
                );
                let response = answer(&request);
                record.lock().unwrap().push(request);
                response.await
            }
        };
        Backend { port: listen(move |stream| serve_http(stream, handler.clone())).await, seen }
    }

    pub fn count(&self) -> usize {
        self.seen.lock().unwrap().len()
    }

    pub fn last(&self) -> Request<Bytes> {
        self.seen.lock().unwrap().last().unwrap().clone()
    }
}

/// Serves each connection of a new port with `serve`.
pub async fn listen<F: Future<Output = ()> + Send + 'static>(
    serve: impl Fn(TcpStream) -> F + Send + 'static,
) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream));
        }
    });
    port
}

/// A port that refuses connections for as long as the sockets live: a connection occupies it, and its listener is gone.
/// If the port were only bound, macOS would ignore a handshake instead of refusing it.
pub fn dead_port() -> ([std::net::TcpStream; 2], u16) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let client = std::net::TcpStream::connect(address).unwrap();
    ([client, listener.accept().unwrap().0], address.port())
}

pub async fn serve_http<F, B>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    handler: impl Fn(Request<Incoming>) -> F + Send + 'static,
) where
    F: Future<Output = Response<B>> + Send + 'static,
    B: hyper::body::Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static,
{
    let service = hyper::service::service_fn(move |request| {
        let response = handler(request);
        async move { Ok::<_, Infallible>(response.await) }
    });
    auto::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await.ok();
}

/// Reads up to the empty line.
pub async fn read_head(stream: &mut TcpStream) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let Ok(byte) = stream.read_u8().await else { break };
        head.push(byte);
    }
    String::from_utf8(head).unwrap()
}
