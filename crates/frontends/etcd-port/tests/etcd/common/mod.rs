//! One real node in memory, its client port, and clients of it.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use etcd_port::{Api, ServerConfig};
use etcd_proto::etcdserverpb::AuthClient;
use etcd_proto::etcdserverpb::ClusterClient;
use etcd_proto::etcdserverpb::KvClient;
use etcd_proto::etcdserverpb::{
    AuthenticateRequest, MemberAddRequest, PutRequest, RangeRequest, RangeResponse, ResponseHeader,
};
use etcd_store::{Cluster, Config, Handle, Node, Storage};
use service_kit::RouteTable;
use serving::client_port::{ClientPort, ListenerKind, PortSettings};
use serving::{Listener, Tasks};
use tls::Tls;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tonic::transport::Channel;
use tonic::{Code, Status};

/// Every wait for something that must come ends here.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// A connection that may send a token with every call.
pub type As = etcd_proto::Channel;

/// Serves etcd's API on one socket, without routes, until the returned tasks stop or are dropped.
pub fn serve(
    handle: Handle,
    listener: Listener,
    kind: ListenerKind,
    port: PortSettings,
    config: ServerConfig,
) -> Tasks {
    let mut tasks = Tasks::default();
    let api = Api::start(handle, config, &mut tasks);
    ClientPort::new(port, RouteTable::default(), Arc::new(api)).listen(listener, kind, &mut tasks);
    tasks
}

/// A running server and a connection to it.
pub struct TestServer {
    pub node: Node,
    pub server: Option<Tasks>,
    pub address: SocketAddr,
    pub channel: Channel,
    pub kv: KvClient,
}

impl TestServer {
    pub async fn start() -> TestServer {
        TestServer::with(ServerConfig::default()).await
    }

    pub async fn with(config: ServerConfig) -> TestServer {
        TestServer::of(alone(), config, true).await
    }

    pub async fn with_port(port: PortSettings) -> TestServer {
        let listen = |socket| (Listener::from(socket), ListenerKind::Everything);
        TestServer::of_listener(alone(), port, ServerConfig::default(), true, listen).await
    }

    /// A server that has served, and then lost the only other member and with it the leader.
    pub async fn leaderless(config: ServerConfig) -> TestServer {
        let [first, second] = pair();
        let other = Node::start(&second).expect("the node starts");
        let server = TestServer::of(first, config, true).await;
        drop(other);
        within(async {
            while server.node.handle().leader().is_some() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        })
        .await;
        server
    }

    /// A cluster with one member at each peer URL, and their data in the subdirectories `0`, `1`, …
    pub async fn on_disk(directory: &Path, urls: &[String], config: ServerConfig) -> Vec<TestServer> {
        let members: Vec<_> = urls.iter().enumerate().map(|(name, url)| format!("{name}={url}")).collect();
        let mut servers = Vec::new();
        for name in (0..urls.len()).map(|name| name.to_string()) {
            let cluster = Cluster::parse(&members.join(","), "test").expect("a cluster");
            let node_config = Config::new(&name, cluster, Storage::Directory(directory.join(&name)));
            servers.push(TestServer::of(node_config, config.clone(), false).await);
        }
        for server in &servers {
            assert!(within(server.node.handle().wait_ready()).await, "the node serves");
        }
        servers
    }

    /// Through which a member would tell the server about itself.
    pub fn lifecycle(&self) -> serving::Lifecycle {
        self.server.as_ref().expect("the server runs").lifecycle()
    }

    /// Stops the server and its node, so that their data can be opened again.
    pub async fn stop(self) {
        drop((self.kv, self.channel));
        if let Some(server) = self.server {
            server.stop(PATIENCE).await;
        }
        self.node.stop().await;
    }

    /// Two servers, of which the second has been added to the first as a learner.
    pub async fn with_learner() -> (TestServer, TestServer) {
        TestServer::with_learner_and(ServerConfig::default()).await
    }

    /// The same, with settings for the first.
    pub async fn with_learner_and(config: ServerConfig) -> (TestServer, TestServer) {
        let [founder, learner] = [free_url(), free_url()];
        let cluster = |members: &str| Cluster::parse(members, "test").expect("a cluster");
        let alone = cluster(&format!("alone={founder}"));
        let alone = Config::new("alone", alone, Storage::Ephemeral);
        let first = TestServer::of(alone, config, true).await;
        let add = MemberAddRequest { peer_urls: vec![learner.clone()], is_learner: true };
        ClusterClient::new(first.channel.clone()).member_add(add).await.expect("it is added");
        let both = cluster(&format!("alone={founder},learner={learner}"));
        let mut joiner = Config::new("learner", both, Storage::Ephemeral);
        joiner.joins = true;
        let second = TestServer::of(joiner, ServerConfig::default(), true).await;
        (first, second)
    }

    /// A server whose client port shows certificates. Its own `channel` and `kv` cannot be used.
    pub async fn encrypted(options: tls::Options) -> TestServer {
        TestServer::encrypted_with(options, ListenerKind::Everything).await
    }

    /// The same, of which only the pages for operators are served.
    pub async fn encrypted_for_metrics(options: tls::Options) -> TestServer {
        TestServer::encrypted_with(options, ListenerKind::Metrics).await
    }

    async fn encrypted_with(options: tls::Options, kind: ListenerKind) -> TestServer {
        let protocols = vec!["h2".to_owned(), "http/1.1".to_owned()];
        let tls = Arc::new(Tls::accepting(tls::Options { protocols, ..options }).expect("certificates"));
        let listen = |socket| (Listener::encrypted(socket, tls), kind);
        let port = PortSettings { certificates_name_users: true, ..PortSettings::default() };
        TestServer::of_listener(alone(), port, ServerConfig::default(), true, listen).await
    }

    /// A server of this node; `ready`: returns once it serves.
    pub async fn of(node_config: Config, config: ServerConfig, ready: bool) -> TestServer {
        let listen = |socket| (Listener::from(socket), ListenerKind::Everything);
        TestServer::of_listener(node_config, PortSettings::default(), config, ready, listen).await
    }

    async fn of_listener(
        mut node_config: Config,
        port: PortSettings,
        config: ServerConfig,
        ready: bool,
        listen: impl FnOnce(TcpListener) -> (Listener, ListenerKind),
    ) -> TestServer {
        node_config.client_urls = vec!["http://127.0.0.1:2379".to_owned()];
        node_config.heartbeat_interval = Duration::from_millis(20);
        node_config.election_timeout = Duration::from_millis(100);
        let node = Node::start(&node_config).expect("the node starts");
        if ready {
            assert!(within(node.handle().wait_ready()).await, "the node serves");
        }
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("its address");
        let (listener, kind) = listen(listener);
        let server = serve(node.handle(), listener, kind, port, config);
        let channel = Channel::from_shared(format!("http://{address}")).expect("an address").connect_lazy();
        let kv = KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
        TestServer { node, server: Some(server), address, channel, kv }
    }

    /// Puts a key and returns the store's revision.
    pub async fn put(&mut self, key: &str, value: &str) -> i64 {
        let put = self.kv.put(put(key, value)).await.expect("put");
        put.into_inner().header.expect("a header").revision
    }

    /// A token for whoever knows the password.
    pub async fn token(&self, name: &str, password: &str) -> Result<String, Status> {
        let request = AuthenticateRequest { name: name.into(), password: password.into() };
        let answer = AuthClient::new(self.channel.clone()).authenticate(request).await?;
        Ok(answer.into_inner().token)
    }

    /// A connection of a user whose password is `NAME's`.
    pub async fn by(&self, name: &str) -> As {
        let token = self.token(name, &format!("{name}'s")).await.expect("it is their password");
        self.showing(Some(&token))
    }

    /// A connection of somebody who shows this.
    pub fn showing(&self, token: Option<&str>) -> As {
        let channel = As::from(self.channel.clone());
        let Some(token) = token else { return channel };
        channel.with_header("token", token.parse().expect("a token is text"))
    }

    /// The value of a metric without labels.
    pub async fn metric(&self, name: &str) -> i64 {
        let page = http_get(self.address, "/metrics").await;
        let line = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.unwrap_or_else(|| panic!("{name} is missing")).parse().expect("a whole number")
    }

    pub async fn get(&mut self, key: &str) -> RangeResponse {
        self.range(RangeRequest { key: key.to_owned().into(), ..Default::default() }).await.expect("range")
    }

    pub async fn range(&mut self, request: RangeRequest) -> Result<RangeResponse, Status> {
        self.kv.range(request).await.map(tonic::Response::into_inner)
    }
}

/// The only member of a cluster, in memory.
fn alone() -> Config {
    let cluster = Cluster::parse("alone=http://127.0.0.1:1", "test").expect("a cluster");
    let mut config = Config::new("alone", cluster, Storage::Ephemeral);
    config.listen_peers = vec!["http://127.0.0.1:0".to_owned()];
    config
}

/// The two members of a cluster, in memory.
pub fn pair() -> [Config; 2] {
    let cluster = Cluster::parse(&format!("a={},b={}", free_url(), free_url()), "test").expect("a cluster");
    ["a", "b"].map(|name| {
        let mut config = Config::new(name, cluster.clone(), Storage::Ephemeral);
        config.heartbeat_interval = Duration::from_millis(20);
        config.election_timeout = Duration::from_millis(100);
        config
    })
}

pub fn free_url() -> String {
    format!("http://{}", sim_test::free_address())
}

/// Sends bytes and returns everything that comes until the server closes the connection.
pub async fn exchange(address: SocketAddr, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.expect("the server listens");
    stream.write_all(bytes).await.expect("the server reads");
    let mut answer = Vec::new();
    // A reset counts as closed.
    within(stream.read_to_end(&mut answer)).await.ok();
    String::from_utf8_lossy(&answer).into_owned()
}

pub async fn http_get(address: SocketAddr, path: &str) -> String {
    exchange(address, format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").as_bytes()).await
}

pub fn put(key: &str, value: &str) -> PutRequest {
    PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..Default::default() }
}

/// Everything, as `\0` to `\0` asks for.
pub fn everything() -> RangeRequest {
    RangeRequest { key: b"\0".as_slice().into(), range_end: b"\0".as_slice().into(), ..Default::default() }
}

pub async fn within<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(PATIENCE, future).await.expect("it comes in time")
}

/// A refusal's code and text.
#[track_caller]
pub fn refusal<T: std::fmt::Debug>(result: Result<T, Status>) -> (Code, String) {
    let status = result.expect_err("a refusal");
    (status.code(), status.message().to_owned())
}

#[track_caller]
pub fn revision(header: &Option<ResponseHeader>) -> i64 {
    header.as_ref().expect("a header").revision
}
