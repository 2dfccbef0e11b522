//! Work that one version begins, and another has to finish.
//!
//! A workload's operations are over in milliseconds, so they seldom span a change of version. This work stays open until it is
//! told to finish. Every request can be repeated, since a member may just have restarted.

mod consul;
mod locks;
mod service;
mod transactions;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::wait::eventually;
use cluster::{Client, Cluster};
use serde_json::Value;
use workloads::net;

const RETRY_DELAY: Duration = Duration::from_millis(300);

/// Begins work under a name that nothing else has.
type Begin = fn(&Members, String) -> anyhow::Result<Finish>;
/// Checks that the work is as it was left, and brings it to its end.
type Finish = Box<dyn FnOnce(&Members) -> anyhow::Result<()>>;

/// Each kind, with the first cluster version at which it is tried.
const KINDS: [(&str, u64, Begin); 10] = [
    ("queue", 4, locks::holder_and_waiters),
    ("min-hold", 5, |members, name| locks::dead_holders(members, &name, "min_hold_seconds")),
    ("lock-delay", 4, |members, name| locks::dead_holders(members, &name, "lock_delay_seconds")),
    ("ids", 4, transactions::used_ids),
    ("decided", 4, transactions::decided),
    ("prepared", 4, transactions::prepared),
    ("steps", 4, transactions::step_by_step),
    ("messages", 4, transactions::refused_messages),
    ("saga", 4, transactions::saga),
    ("consul", 4, consul::held_key),
];

/// One piece of work of each kind. It needs the keyspaces `system` and `placed`.
pub struct OpenWork {
    name: &'static str,
    members: Members,
    pieces: Vec<(&'static str, Finish)>,
}

/// Sends each request to the next member, so that the steps of one piece of work meet both programs.
struct Members {
    addresses: Vec<SocketAddr>,
    turn: AtomicUsize,
    admin: Client,
}

impl OpenWork {
    pub fn begin(cluster: &Cluster, name: &'static str) -> anyhow::Result<OpenWork> {
        let status = eventually(|| cluster.admin().json("upgrade status --json"))?;
        let version = status["version"].as_u64().context("the status has no version")?;
        let members = Members {
            addresses: cluster.addresses("default"),
            turn: AtomicUsize::new(0),
            admin: cluster.admin(),
        };
        let mut pieces = Vec::new();
        for (kind, _, begin) in KINDS.into_iter().filter(|(_, since, _)| version >= *since) {
            let finish = begin(&members, format!("open-{name}-{kind}"));
            pieces.push((kind, finish.with_context(|| format!("cannot begin {kind} for {name}"))?));
        }
        Ok(OpenWork { name, members, pieces })
    }

    /// Gives every verdict, also after one has failed.
    pub fn finish(self) -> anyhow::Result<()> {
        let count = self.pieces.len();
        let mut failures = Vec::new();
        for (kind, finish) in self.pieces {
            failures.extend(finish(&self.members).err().map(|error| format!("{kind}: {error:#}")));
        }
        ensure!(failures.is_empty(), "open work ({}):\n{}", self.name, failures.join("\n"));
        println!("open work ({}): all {count} kinds have held, and have ended rightly", self.name);
        Ok(())
    }
}

impl Members {
    fn next(&self) -> SocketAddr {
        self.addresses[self.turn.fetch_add(1, Ordering::Relaxed) % self.addresses.len()]
    }

    /// Returns the status and the body of the first definite answer.
    fn ask(&self, target: &str, body: &Value) -> anyhow::Result<(u16, Value)> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = patiently(|| {
            let response = net::request(self.next(), target, &body)?;
            ensure!(response.status < 500, "{target}: {} {}", response.status, response.body);
            Ok(response)
        })?;
        Ok((response.status, serde_json::from_str(&response.body).unwrap_or(Value::String(response.body))))
    }

    fn expect(&self, expected: u16, target: &str, body: &Value) -> anyhow::Result<Value> {
        let (status, answer) = self.ask(target, body)?;
        ensure!(status == expected, "{target} {body} gets {status} instead of {expected}: {answer}");
        Ok(answer)
    }
}

/// As [`eventually`], with fewer attempts.
fn patiently<T>(mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    eventually(|| attempt().inspect_err(|_| std::thread::sleep(RETRY_DELAY)))
}
