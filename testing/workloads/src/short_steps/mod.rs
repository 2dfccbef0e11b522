//! A member plans a step on its own state, which may be stale. Its answer must be right all the same, also if it is a refusal.
//!
//! Each script changes a fresh name through one member, and at once depends on that change through another. An outage abandons the
//! script, and a definite answer that is wrong fails the workload.

mod attempts;
mod locks;
mod registry;
mod transactions;

use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use types::sync::lock;

use crate::{Target, Violation, Workload};

const PAUSE: Duration = Duration::from_millis(1_500);

type Script = fn(&Turn<'_>) -> anyhow::Result<()>;

const SCRIPTS: [(&str, Script); 5] = [
    ("lock", locks::pass_back_and_forth),
    ("key", registry::follow_writes),
    ("race", registry::race),
    ("transaction", transactions::repeat_ids),
    ("tcc", transactions::abort_prepared),
];
const JOINING_SCRIPT: (&str, Script) = ("attempts", attempts::commit_once);

/// The workload. It needs the keyspace `system`.
pub struct ShortSteps {
    /// Whether services also join transactions, which needs cluster version 6.
    pub joins: bool,
}

/// How the scripts ended.
#[derive(Default)]
pub struct History {
    completed: usize,
    wrong: Vec<String>,
}

/// One run of a script.
struct Turn<'a> {
    name: String,
    /// The client's member.
    here: SocketAddr,
    /// Another member.
    there: SocketAddr,
    members: &'a [SocketAddr],
}

impl Workload for ShortSteps {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let history = Mutex::default();
        std::thread::scope(|scope| {
            for (name, script) in SCRIPTS.into_iter().chain(self.joins.then_some(JOINING_SCRIPT)) {
                let history = &history;
                scope.spawn(move || repeat(cluster, name, script, history));
            }
        });
        Ok(history.into_inner()?)
    }

    fn check(History { completed, wrong }: &History) -> anyhow::Result<String> {
        ensure!(wrong.is_empty(), "{}", wrong.join("; "));
        Ok(format!("{completed} scripts got no answer from a stale state"))
    }
}

fn repeat(cluster: &Target, name: &str, script: Script, history: &Mutex<History>) {
    let members = cluster.addresses("default");
    let mut count = 0;
    cluster.client("default", PAUSE, Ok, |&mut here| {
        count += 1;
        let other = cluster.index_of("default", here) + 1 + count % (members.len() - 1);
        let turn = Turn {
            name: format!("step-{name}-{count}"),
            here,
            there: members[other % members.len()],
            members,
        };
        match script(&turn) {
            Ok(()) => lock(history).completed += 1,
            Err(error) if error.is::<Violation>() => {
                lock(history).wrong.push(format!("{}: {}", turn.name, error.root_cause()));
            }
            Err(outage) => return Err(outage),
        }
        Ok(())
    });
}

/// Judges a definite answer.
fn require(holds: bool, otherwise: &str) -> anyhow::Result<()> {
    if holds { Ok(()) } else { Err(anyhow!("{otherwise}").context(Violation)) }
}
