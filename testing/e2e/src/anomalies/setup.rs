//! A cluster, steady clients, and the ways to ask it for its events.

use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::tools::{self, Althing};
use cluster::wait::{PATIENCE, within};
use cluster::{Cluster, http};
use serde_json::{Value, json};

/// An incident must be named within this time.
pub const NAMED_WITHIN: Duration = Duration::from_secs(30);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
/// The pause of a steady client between its requests.
const CLIENT_PAUSE: Duration = Duration::from_millis(200);

/// A cluster whose events are looked at.
pub struct Watched {
    pub cluster: Cluster,
    althing: Althing,
    has_users: bool,
}

/// Clients that repeat a request until this is dropped.
pub struct SteadyClients {
    _stops: Vec<Sender<()>>,
}

impl Watched {
    /// Lays the cluster out; [`start`](Watched::start) starts it.
    pub fn prepare(althing: &Althing) -> anyhow::Result<Watched> {
        let flags = ["--bcrypt-cost=4", "--election-timeout=3000"].map(str::to_owned);
        let cluster = Cluster::plan(althing, althing.nodes())?.with_flags(&flags);
        Ok(Watched { cluster, althing: althing.clone(), has_users: false })
    }

    pub fn start(self) -> anyhow::Result<Watched> {
        Ok(Watched { cluster: self.cluster.started()?, ..self })
    }

    /// Runs a client command against one member, as root once there are users.
    pub fn althing(&self, member: usize, line: &str) -> anyhow::Result<String> {
        let mut command = Command::new(&self.althing.binary);
        command.args(line.split(' ')).arg(format!("--endpoints=127.0.0.1:{}", self.port(member)));
        tools::run(command.args(self.has_users.then_some("--user=root:root")))
    }

    /// Turns authentication on, with root and with `users`, who may read and write below `app`. Passwords equal names.
    pub fn enable_authentication(&mut self, users: &[&str]) -> anyhow::Result<()> {
        self.althing(0, "role add app")?;
        self.althing(0, "role grant-permission app readwrite app --prefix")?;
        for (user, role) in users.iter().map(|user| (*user, "app")).chain([("root", "root")]) {
            self.althing(0, &format!("user add {user}:{user}"))?;
            self.althing(0, &format!("user grant-role {user} {role}"))?;
        }
        self.althing(0, "auth enable")?;
        self.has_users = true;
        Ok(())
    }

    pub fn port(&self, member: usize) -> u16 {
        self.cluster.nodes[member].client_port
    }

    pub fn name(&self, member: usize) -> String {
        self.cluster.nodes[member].name.clone()
    }

    /// The index of the member that leads.
    pub fn leader(&self) -> anyhow::Result<usize> {
        self.cluster.member_with("etcd_server_is_leader ")
    }

    /// The sum of the samples whose lines begin with `prefix`.
    pub fn metric(&self, member: usize, prefix: &str) -> anyhow::Result<u64> {
        let (_, page) = request(connect(self.port(member))?, "GET /metrics", None, "")?;
        let samples = page.lines().filter(|line| line.starts_with(prefix));
        Ok(samples.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum())
    }

    /// The events as `althing anomaly list` gets them from `member`, newest first.
    pub fn events(&self, member: usize) -> anyhow::Result<Vec<Value>> {
        // Logging in needs a leader, and there may be an election.
        let list = || self.althing(member, "anomaly list --json");
        let list = within(PATIENCE, "a list of events", || Ok(list().ok())).or_else(|_| list())?;
        let list: Value = serde_json::from_str(&list)?;
        list["events"].as_array().cloned().context("no list of events")
    }

    /// Waits until `member` lists an event with `cause` whose summary has `words`, and prints it.
    pub fn expect(&self, member: usize, limit: Duration, cause: &str, words: &str) -> anyhow::Result<Value> {
        let (started, mut seen) = (Instant::now(), Vec::new());
        let matches = |event: &&Value| event["cause"] == cause && summary(event).contains(words);
        let found = within(limit, &format!("an event {cause} with {words:?}"), || {
            seen = self.events(member)?;
            Ok(seen.iter().find(matches).cloned())
        });
        let event =
            found.with_context(|| format!("listed: {:?}", seen.iter().map(summary).collect::<Vec<_>>()))?;
        println!("{:>5.1} s  {cause}: {}", started.elapsed().as_secs_f64(), summary(&event));
        Ok(event)
    }

    /// Waits until no event of a fault goes on.
    pub fn wait_until_calm(&self, member: usize) -> anyhow::Result<()> {
        let is_over = |event: &Value| event["kind"] == "intrusion" || !event["ended_ms"].is_null();
        within(PATIENCE, "the end of all events", || {
            Ok(self.events(member)?.iter().all(is_over).then_some(()))
        })
    }

    /// Checks that an event has its audit line and its count at the member that reported it.
    pub fn check_recorded(&self, event: &Value) -> anyhow::Result<()> {
        let reporter = self.cluster.nodes.iter().position(|node| event["reported_by"] == node.name);
        let reporter = reporter.context("an unknown member reported it")?;
        let [id, kind, cause] =
            ["id", "kind", "cause"].map(|field| event[field].as_str().unwrap_or_default());
        let log = fs::read_to_string(&self.cluster.nodes[reporter].log)?;
        ensure!(
            log.lines().any(|line| line.contains(id) && line.contains("audit")),
            "{cause} has no audit line"
        );
        // It is counted under the cause that it had at first.
        let series = format!("althing_anomaly_events_total{{kind=\"{kind}\"");
        ensure!(self.metric(reporter, &series)? > 0, "{series} is 0");
        Ok(())
    }

    /// One client of each member writes and reads five times a second.
    pub fn steady_load(&self) -> SteadyClients {
        SteadyClients::start(self.cluster.nodes.iter().map(|node| node.client_port), |port| {
            let pair = json!({ "key": "YXBw", "value": "dg==" }).to_string();
            request(connect(port)?, "POST /v3/kv/put", None, &pair)?;
            request(connect(port)?, "POST /v3/kv/range", None, r#"{"key":"YXBw"}"#).map(drop)
        })
    }

    /// Tries wrong passwords for root, at one member after the other.
    pub fn guess_passwords(&self, members: &[usize]) -> anyhow::Result<()> {
        for (attempt, member) in members.iter().cycle().take(9).enumerate() {
            let refused = log_in(connect(self.port(*member))?, "root", &format!("guess{attempt}"));
            ensure!(refused.is_err(), "a wrong password was accepted");
        }
        Ok(())
    }
}

impl SteadyClients {
    pub fn start(ports: impl Iterator<Item = u16>, send: fn(u16) -> anyhow::Result<()>) -> SteadyClients {
        let start = |port| {
            let (stop, stopped) = mpsc::channel();
            std::thread::spawn(move || {
                while stopped.recv_timeout(CLIENT_PAUSE) == Err(RecvTimeoutError::Timeout) {
                    send(port).ok(); // members fail meanwhile
                }
            });
            stop
        };
        SteadyClients { _stops: ports.map(start).collect() }
    }
}

pub fn summary(event: &Value) -> &str {
    event["summary"].as_str().unwrap_or_default()
}

pub fn connect(port: u16) -> anyhow::Result<TcpStream> {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    Ok(stream)
}

/// Connects from `127.0.0.HOST`, so that the member sees another client.
pub fn connect_from(host: u8, port: u16) -> anyhow::Result<TcpStream> {
    let stream = tokio::runtime::Builder::new_current_thread().enable_io().build()?.block_on(async {
        let socket = tokio::net::TcpSocket::new_v4()?;
        socket.bind(([127, 0, 0, host], 0).into())?;
        socket.connect((Ipv4Addr::LOCALHOST, port).into()).await?.into_std()
    })?;
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    Ok(stream)
}

/// Sends one HTTP request, such as `GET /health`. Returns the status and the body.
pub fn request(
    stream: TcpStream,
    target: &str,
    token: Option<&str>,
    body: &str,
) -> anyhow::Result<(u16, String)> {
    let login = token.map(|token| format!("Authorization: {token}\r\n")).unwrap_or_default();
    http::request(stream, target, &login, body).map(|response| (response.status, response.body))
}

/// Returns a token.
pub fn log_in(stream: TcpStream, name: &str, password: &str) -> anyhow::Result<String> {
    let login = json!({ "name": name, "password": password }).to_string();
    let (_, body) = request(stream, "POST /v3/auth/authenticate", None, &login)?;
    let answer: Value = serde_json::from_str(&body)?;
    answer["token"].as_str().map(str::to_owned).with_context(|| format!("no token for {name}: {body}"))
}
