//! Scripted clients for the parts of each API that the workloads do not use. The scripts are in `dialogues/`.
//!
//! Blank lines divide a script into independent sections. During the faults a client runs one after another: an error abandons a
//! section, and a success with the wrong content fails the seed. After the faults, every section must pass.
//!
//! | Line | Meaning |
//! |---|---|
//! | `CHANNEL REQUEST => PATTERN` | The answer must match. See [`session`] for channels and [`pattern`] for patterns |
//! | `CHANNEL REQUEST ~> PATTERN` | The request is repeated until it does |
//! | `CHANNEL REQUEST` | Only sends |
//! | `unstable` | A fault may change the answers below, as when a lease expires. They count only after the faults |
//! | `healthy` | The lines below run only after the faults |

pub mod backend;
mod pattern;
mod session;
mod wire;

use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use cluster::Cluster;
use workloads::{Running, Target, Workload};

use crate::journal;
use crate::mix::Feature;
use crate::services::Service;
use backend::Backend;
use session::Session;

const PAUSE: Duration = Duration::from_millis(700);
const REPEAT_FOR: Duration = Duration::from_secs(8);
/// Leaders and replicas may still move just after the faults.
const FINAL_ATTEMPTS: usize = 3;
const SHOWN_CHARS: usize = 400;

macro_rules! dialogue {
    ($name:literal, $port:literal, $create:expr) => {
        Service::new(concat!($name, "-api"), 5, |name, cluster| {
            start(name, $port, include_str!(concat!("../../dialogues/", $name, ".txt")), cluster)
        })
        .on($port, $create)
        .in_system()
        .excluding(&[Feature::Authentication])
    };
}

pub const DIALOGUES: &[Service] = &[
    dialogue!("admin", "redis", None),
    dialogue!("agent", "gossip", None),
    dialogue!("consul", "dns", None),
    dialogue!("coordinator", "ledger", Some("--replicas 3")),
    dialogue!("etcd", "config", Some("--replicas 3")),
    dialogue!("eventual", "likes", Some("--model eventual --quorum strict")),
    dialogue!("gateway", "gateway", None),
    dialogue!("memcached", "memcached", None),
    dialogue!("redis", "queues", Some("--model redis --replicas 3")),
    dialogue!("shards", "slots", Some("--model redis --shards 2 --replicas 3")),
    dialogue!("zookeeper", "zookeeper", None),
];

struct Dialogue {
    name: &'static str,
    port: &'static str,
    script: &'static str,
    backend: Arc<Backend>,
}

/// An answer that does not match.
struct Mismatch {
    description: String,
    /// No fault explains it.
    is_wrong: bool,
}

fn start(
    name: &'static str,
    port: &'static str,
    script: &'static str,
    cluster: &Cluster,
) -> anyhow::Result<Running> {
    Ok(Running::start(name, Dialogue { name, port, script, backend: Backend::start()? }, cluster))
}

impl Workload for Dialogue {
    type History = Vec<String>;

    fn run(&self, cluster: &Target) -> anyhow::Result<Vec<String>> {
        let (members, sections) = (cluster.addresses("default"), Vec::from_iter(self.script.split("\n\n")));
        let (mut failures, mut round) = (Vec::new(), 1000);
        let mut session = |member| {
            round += 1;
            Session::new(cluster, self.port, &self.backend, member, format!("{}{round}", &self.name[..3]))
        };
        let early = sections.iter().filter_map(|section| section.split("\nhealthy\n").next());
        let early = Vec::from_iter(early.filter(|section| section.contains("> ")));
        cluster.client("default", PAUSE, Ok, |address| {
            let member = members.iter().position(|member| member == address).unwrap_or_default();
            let section = early[rand::random_range(..early.len())];
            let Some(mismatch) = mismatches(section, session(member)).next() else { return Ok(()) };
            failures.extend(mismatch.is_wrong.then(|| mismatch.description.clone()));
            anyhow::bail!(mismatch.description)
        });
        for section in sections {
            let member = rand::random_range(..members.len());
            for attempt in 1..=FINAL_ATTEMPTS {
                let found = Vec::from_iter(mismatches(section, session(member)));
                if attempt == FINAL_ATTEMPTS || found.first().is_none_or(|first| first.is_wrong) {
                    failures.extend(found.into_iter().map(|mismatch| mismatch.description));
                    break;
                }
                sleep(REPEAT_FOR);
            }
        }
        Ok(failures)
    }

    fn check(failures: &Vec<String>) -> anyhow::Result<String> {
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        Ok("every section passed".to_owned())
    }
}

/// Runs a section as far as the iterator is read.
fn mismatches(section: &str, mut session: Session<'_>) -> impl Iterator<Item = Mismatch> {
    let mut is_stable = true;
    section.lines().filter(|line| !line.starts_with('#')).filter_map(move |line| {
        if matches!(line, "unstable" | "healthy") {
            is_stable = false;
            return None;
        }
        step(line, &mut session)
            .map(|mismatch| Mismatch { is_wrong: mismatch.is_wrong && is_stable, ..mismatch })
    })
}

fn step(line: &str, session: &mut Session<'_>) -> Option<Mismatch> {
    let (line, started) = (session.variables.expand(line), sim_env::now());
    let repeated = line.split_once(" ~> ");
    let (request, expected) =
        repeated.or(line.split_once(" => ")).map_or((&*line, None), |(request, it)| (request, Some(it)));
    loop {
        let answer = session
            .ask(request, expected)
            .unwrap_or_else(|error| wire::Answer::new(false, &format!("failed: {error:#}")));
        let description = format!("`{line}` got `{:.SHOWN_CHARS$}`", answer.text);
        if session.variables.matches(expected.unwrap_or_default(), &answer.text) {
            journal::note(None, "answer", description);
            return None;
        }
        if repeated.is_none() || sim_env::now() > started + REPEAT_FOR {
            journal::note(None, "mismatch", &description);
            return Some(Mismatch { description, is_wrong: answer.is_success && repeated.is_none() });
        }
        sleep(PAUSE);
    }
}
