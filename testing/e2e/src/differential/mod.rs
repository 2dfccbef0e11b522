//! Thousands of generated requests, each sent to real etcd and to Althing, as JSON and as gRPC: bodies, codes and texts must
//! be equal once ids are masked, or the difference is explained in `docs/reference/etcd-compatibility.md`.
//!
//! ```text
//!   seed ──▶ request ─┬─ JSON ──▶ etcd ──▶ answer ─┐
//!                     ├─ gRPC ──▶ etcd ──▶ answer ─┤
//!                     ├─ JSON ──▶ ours ──▶ answer ─┼──▶ masked, compared
//!                     └─ gRPC ──▶ ours ──▶ answer ─┘
//! ```
//!
//! Requests are made of few keys and small numbers, so that they meet. Each way has a cluster of its own: what is written
//! once must not be written twice. Althing's clusters have three members.
//!
//! `etcd_waits.py` then compares the calls that stay open.

mod answer;
mod explained;
mod generate;
mod grpc;
mod json;

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use cluster::tools::{self, Althing};
use cluster::{Cluster, free_ports};
use indicatif::{ProgressBar, ProgressStyle};

use answer::Answer;
use generate::{Generator, Request};

/// What a generated comparison sends.
#[derive(Debug, Args)]
pub struct DifferentialOptions {
    /// The number of generated requests
    #[arg(long, default_value_t = 2500)]
    pub(crate) requests: u64,
    /// The seed of the generated requests [default: a random one]
    #[arg(long)]
    seed: Option<u64>,
}

impl DifferentialOptions {
    /// Also prints how to repeat the run.
    pub(crate) fn draw_seed(&self) -> u64 {
        let seed = self.seed.unwrap_or_else(|| rand::random::<u32>().into());
        println!("generating with --seed {seed} --requests {}", self.requests);
        seed
    }
}

/// Differences that are printed; more would not tell more.
const SHOWN_MAX: usize = 20;
const MEMBERS: usize = 3;
const WAYS: [Way; 2] = [Way::Json, Way::Grpc];
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// A watcher has told its history once it is silent for so long. If the answers differ, the next time is tried.
const SILENCES: [Duration; 2] = [Duration::from_millis(150), Duration::from_secs(2)];

/// Sends all requests, and prints and counts the differences.
///
/// # Errors
/// If there is one that is not explained, or something could not be run.
pub fn run(althing: &Althing, options: &DifferentialOptions) -> anyhow::Result<()> {
    let seed = options.draw_seed();
    compare_requests(althing, seed, options.requests)?;
    // Each step makes several requests.
    compare_waits(althing, seed, options.requests / 5)
}

/// etcd, and Althing.
fn start_pair(althing: &Althing) -> anyhow::Result<[Cluster; 2]> {
    let start = |cluster: Cluster| cluster.with_flags(&["--bcrypt-cost", "4"]).started();
    let etcd = start(Cluster::plan_etcd(&tools::etcd()?, &free_ports(1)?)?).context("etcd")?;
    Ok([etcd, start(Cluster::plan(althing, MEMBERS)?).context("althing")?])
}

fn compare_requests(althing: &Althing, seed: u64, count: u64) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let mut servers = Vec::new();
    for way in WAYS {
        for cluster in start_pair(althing)? {
            let clients = cluster.nodes.iter().map(|node| way.client(&runtime, node.client_port));
            let clients = clients.collect::<anyhow::Result<_>>()?;
            servers.push(Server { _cluster: cluster, clients, up_to_date: 0, tokens: BTreeMap::new() });
        }
    }
    let style = ProgressStyle::with_template("{msg:>12} {bar:40} {pos}/{len}")?;
    let progress = ProgressBar::new(count).with_style(style).with_message("differential");
    let mut generator = Generator::new(seed);
    let mut tally = Tally::default();
    for number in 0..count {
        let request = generator.next();
        let differs =
            |pair: &[Answer]| pair[0] != pair[1] && explained::row(&request, &pair[0], &pair[1]).is_none();
        let mut answers = Vec::new();
        for silence in SILENCES {
            answers = ask_all(&mut servers, number as usize, &request, silence)?;
            if request.path != "watch" || !answers.chunks(2).any(differs) {
                break;
            }
        }
        generator.learn(&answers[0]);
        for (way, pair) in WAYS.into_iter().zip(answers.chunks(2)) {
            tally.compare(number, way, &request, &pair[0], &pair[1]);
        }
        progress.inc(1);
    }
    progress.finish_and_clear();
    tally.report(count)
}

fn ask_all(
    servers: &mut [Server],
    turn: usize,
    request: &Request,
    silence: Duration,
) -> anyhow::Result<Vec<Answer>> {
    std::thread::scope(|scope| {
        let asked = Vec::from_iter(
            servers.iter_mut().map(|server| scope.spawn(move || server.ask(turn, request, silence))),
        );
        asked.into_iter().map(|thread| thread.join().ok().context("a client panicked")?).collect()
    })
}

fn compare_waits(althing: &Althing, seed: u64, steps: u64) -> anyhow::Result<()> {
    let mut python =
        Command::new(tools::python_with("python-grpc", &["grpcio==1.86.1", "protobuf==6.33.0"])?);
    let clusters = start_pair(althing)?;
    let api = clusters[0].dir().join("api.bin");
    std::fs::write(&api, etcd_proto::API_DESCRIPTION)?;
    python.arg(tools::scripts_dir().join("clients/etcd_waits.py")).arg(api);
    python.args([seed.to_string(), steps.to_string()]);
    python.args(clusters.iter().flat_map(|cluster| &cluster.nodes).map(|node| node.client_port.to_string()));
    ensure!(python.status()?.success(), "locks, elections or watchers differ from etcd's");
    Ok(())
}

/// How requests are sent.
#[derive(Clone, Copy, Debug)]
enum Way {
    Json,
    Grpc,
}

impl Way {
    fn client(self, runtime: &tokio::runtime::Runtime, port: u16) -> anyhow::Result<Box<dyn Client>> {
        Ok(match self {
            Way::Json => Box::new(json::Gateway::new(port)),
            Way::Grpc => Box::new(grpc::Channel::new(runtime.handle().clone(), port)?),
        })
    }
}

/// One way to one server.
trait Client: Send {
    /// Sends a request, and returns the whole answer. A watch is cut off after this `silence`.
    fn send(&mut self, request: &Request, token: Option<&str>, silence: Duration) -> anyhow::Result<Answer>;
}

struct Server {
    _cluster: Cluster,
    /// One for each member.
    clients: Vec<Box<dyn Client>>,
    /// A member that has applied every write so far.
    up_to_date: usize,
    /// By user.
    tokens: BTreeMap<String, String>,
}

impl Server {
    /// The members take turns, except for requests that may get a stale answer.
    fn ask(&mut self, turn: usize, request: &Request, silence: Duration) -> anyhow::Result<Answer> {
        let member = if request.is_linearizable() { turn % self.clients.len() } else { self.up_to_date };
        let answer = self.ask_member(member, request, silence)?;
        if answer.code == 0 {
            self.up_to_date = member;
        }
        Ok(answer)
    }

    /// Asks as the user that the request names, who logs in first, and again if the token is void.
    fn ask_member(&mut self, member: usize, request: &Request, silence: Duration) -> anyhow::Result<Answer> {
        let client = &mut self.clients[member];
        let mut send = |request: &Request, token: Option<&str>| client.send(request, token, silence);
        let Some(user) = &request.user else { return send(request, None) };
        let mut answer = Answer::default();
        for _ in 0..2 {
            if !self.tokens.contains_key(user) {
                let login = send(&Request::login(user), None)?;
                match login.token() {
                    Some(token) => drop(self.tokens.insert(user.clone(), token)),
                    None if login.text.contains("not enabled") => return send(request, None),
                    None => return Ok(login),
                }
            }
            answer = send(request, self.tokens.get(user).map(String::as_str))?;
            if !answer.refuses_token() {
                break;
            }
            self.tokens.remove(user);
        }
        Ok(answer)
    }
}

#[derive(Default)]
struct Tally {
    equal: u64,
    refused: u64,
    /// By row of `docs/reference/etcd-compatibility.md`.
    explained: BTreeMap<&'static str, u64>,
    unexplained: usize,
    shapes: BTreeMap<&'static str, u64>,
}

impl Tally {
    fn compare(&mut self, number: u64, way: Way, request: &Request, theirs: &Answer, ours: &Answer) {
        *self.shapes.entry(request.path).or_default() += 1;
        self.refused += u64::from(!theirs.text.is_empty());
        if theirs == ours {
            self.equal += 1;
            return;
        }
        if let Some(row) = explained::row(request, theirs, ours) {
            *self.explained.entry(row).or_default() += 1;
            return;
        }
        self.unexplained += 1;
        if self.unexplained <= SHOWN_MAX {
            println!("✗ request {number} as {way:?}: {request}\n--- etcd\n{theirs}\n+++ althing\n{ours}\n");
        }
    }

    fn report(&self, count: u64) -> anyhow::Result<()> {
        let explained: u64 = self.explained.values().sum();
        println!(
            "{count} requests to {} paths, as JSON and as gRPC ({} refused by etcd): {} answers equal, {explained} explained in \
             docs/reference/etcd-compatibility.md {:?}, {} different",
            self.shapes.len(),
            self.refused,
            self.equal,
            self.explained,
            self.unexplained,
        );
        ensure!(self.unexplained == 0, "{} answers differ from etcd's", self.unexplained);
        Ok(())
    }
}
