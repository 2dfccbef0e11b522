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
//! once must not be written twice.

mod answer;
mod explained;
mod generate;
mod grpc;
mod json;

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use clap::Args;
use cluster::tools::{self, Althing};
use cluster::{Cluster, free_ports};
use indicatif::{ProgressBar, ProgressStyle};

use answer::Answer;
use generate::{Generator, Request};

/// What to send.
#[derive(Debug, Args)]
pub struct DifferentialOptions {
    /// Requests, each sent in both ways.
    #[arg(long, default_value_t = 2500)]
    requests: u64,
    /// Seed of the requests.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// Differences that are printed; more would not tell more.
const SHOWN_MAX: usize = 20;

/// Sends all requests, and prints and counts the differences.
///
/// # Errors
/// If there is one that is not explained, or something could not be run.
pub fn run(althing: &Althing, options: &DifferentialOptions) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let binaries = tools::etcd()?;
    let flags = ["--bcrypt-cost", "4"].map(str::to_owned);
    let mut servers = Vec::new();
    for way in [Way::Json, Way::Grpc] {
        for (name, cluster) in [
            ("etcd", Cluster::plan_etcd(&binaries, &free_ports(1)?)?),
            ("althing", Cluster::plan(althing, 1)?),
        ] {
            let cluster = cluster.with_flags(&flags).started().with_context(|| name.to_owned())?;
            let client = way.client(&runtime, cluster.nodes[0].client_port)?;
            servers.push(Server { _cluster: cluster, client, tokens: BTreeMap::new() });
        }
    }
    let style = ProgressStyle::with_template("{msg:>12} {bar:40} {pos}/{len}")?;
    let progress = ProgressBar::new(options.requests).with_style(style).with_message("differential");
    let mut generator = Generator::new(options.seed);
    let mut tally = Tally::default();
    for number in 0..options.requests {
        let request = generator.next();
        let answers: Vec<Answer> =
            servers.iter_mut().map(|server| server.ask(&request)).collect::<anyhow::Result<_>>()?;
        generator.learn(&answers[0]);
        for (way, pair) in [Way::Json, Way::Grpc].into_iter().zip(answers.chunks(2)) {
            tally.compare(number, way, &request, &pair[0], &pair[1]);
        }
        progress.inc(1);
    }
    progress.finish_and_clear();
    tally.report(options)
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
trait Client {
    /// Sends a request, and returns the whole answer.
    fn send(&mut self, request: &Request, token: Option<&str>) -> anyhow::Result<Answer>;
}

struct Server {
    _cluster: Cluster,
    client: Box<dyn Client>,
    /// By user.
    tokens: BTreeMap<String, String>,
}

impl Server {
    /// Asks as the user that the request names, who logs in first, and again if the token is void.
    fn ask(&mut self, request: &Request) -> anyhow::Result<Answer> {
        let Some(user) = &request.user else { return self.client.send(request, None) };
        let mut answer = Answer::default();
        for _ in 0..2 {
            if !self.tokens.contains_key(user) {
                let login = self.client.send(&Request::login(user), None)?;
                match login.token() {
                    Some(token) => drop(self.tokens.insert(user.clone(), token)),
                    None if login.text.contains("not enabled") => return self.client.send(request, None),
                    None => return Ok(login),
                }
            }
            answer = self.client.send(request, self.tokens.get(user).map(String::as_str))?;
            if !["invalid auth token", "auth store is old"].iter().any(|void| answer.text.contains(void)) {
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

    fn report(&self, options: &DifferentialOptions) -> anyhow::Result<()> {
        let explained: u64 = self.explained.values().sum();
        println!(
            "{} requests to {} paths, as JSON and as gRPC ({} refused by etcd): {} answers equal, {explained} explained in \
             docs/reference/etcd-compatibility.md {:?}, {} different",
            options.requests,
            self.shapes.len(),
            self.refused,
            self.equal,
            self.explained,
            self.unexplained,
        );
        ensure!(
            self.unexplained == 0,
            "{} answers differ from etcd's; cargo xtask e2e differential --seed {} repeats them",
            self.unexplained,
            options.seed
        );
        Ok(())
    }
}
