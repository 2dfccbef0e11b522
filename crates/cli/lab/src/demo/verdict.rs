//! What the simulator's checks have found in a run.

use event_schema::{Event, Kind};

use super::run::{Run, field};

pub fn of(run: &Run) -> String {
    let protocol = &run.protocol;
    let Some(event) = run.violation() else {
        return format!("Verdict on {protocol}: all checks passed. {}{}", checked(protocol), price(run));
    };
    let detail = event.body.field("detail").map(|detail| format!(": {detail}")).unwrap_or_default();
    format!("Verdict on {protocol}: it violates {}{detail}.", event.name)
}

/// What the guide's clients have suffered, although the protocol allows it.
fn price(run: &Run) -> String {
    let scheduled = run
        .events
        .iter()
        .filter(|event| event.kind == Kind::Invoke && event.body.field("scheduled").is_some());
    let answer =
        |invoke: &Event| run.events.iter().find(|event| event.kind == Kind::Return && event.op == invoke.op);
    let requests: Vec<Request<'_>> =
        scheduled.filter_map(|invoke| Some(Request { invoke, answer: answer(invoke)? })).collect();
    let unanswered = requests.iter().filter(|request| request.answer.name == "unknown").count();
    let stale = requests.iter().filter(|request| request.is_stale(&requests)).count();
    let counts =
        [("availability", unanswered, "got no answer"), ("consistency", stale, "read a stale value")];
    let sentences = counts.into_iter().filter(|(_, count, _)| *count > 0).map(|(lost, count, what)| {
        format!(" It gave up {lost}: {count} of {} requests {what}.", requests.len())
    });
    sentences.collect()
}

struct Request<'a> {
    invoke: &'a Event,
    answer: &'a Event,
}

impl Request<'_> {
    /// Whether it read a value that had been overwritten before it began.
    fn is_stale(&self, all: &[Request<'_>]) -> bool {
        let is_write = |other: &&Request<'_>| {
            other.invoke.name == "put"
                && other.answer.name == "ok"
                && field(other.invoke, "key") == field(self.invoke, "key")
        };
        let mut writes = all.iter().filter(is_write);
        let seen = writes.find(|write| field(write.invoke, "value") == field(self.answer, "values"));
        seen.is_some_and(|seen| writes.any(|later| seen.precedes(later) && later.precedes(self)))
    }

    fn precedes(&self, other: &Request<'_>) -> bool {
        self.answer.id < other.invoke.id
    }
}

/// The main invariants that the protocol's simulation checks.
fn checked(protocol: &str) -> &'static str {
    match protocol {
        "raft" | "multipaxos" | "zab" | "vsr" => "The nodes agree, and no acknowledged write was lost.",
        "pbft" => "The honest nodes agree, and no acknowledged write was lost.",
        "eventual" => "The copies converged.",
        "2pc" | "3pc" | "2pc-classic" | "3pc-classic" => "After recovery, every node had the same outcome.",
        "saga" => "Each saga was either completed or wholly undone.",
        "locks" => "Only the lock's current holder changed the data.",
        "swim" => "The member lists converged.",
        "balancer" => "The ring moved no user without need.",
        "pow" => "The nodes converged on one valid chain. Finality is not promised.",
        _ => "",
    }
}
