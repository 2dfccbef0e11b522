//! What the simulator's checks have found in a run.

use super::run::Run;

pub fn of(run: &Run) -> String {
    let protocol = &run.protocol;
    let Some(event) = run.violation() else {
        return format!("Verdict on {protocol}: all checks passed. {}", checked(protocol));
    };
    let detail = event.body.field("detail").map(|detail| format!(": {detail}")).unwrap_or_default();
    format!("Verdict on {protocol}: it violates {}{detail}.", event.name)
}

/// The main invariants that the protocol's simulation checks.
fn checked(protocol: &str) -> &'static str {
    match protocol {
        "raft" | "multipaxos" | "zab" | "vsr" => "The nodes agree, and no acknowledged write was lost.",
        "pbft" => "The honest nodes agree, and no acknowledged write was lost.",
        "eventual" => "The copies converged. Reads are allowed to be stale.",
        "2pc" | "3pc" | "2pc-classic" | "3pc-classic" => "Every node reached the same outcome.",
        "saga" => "Each saga was either completed or wholly undone.",
        "locks" => "Only the lock's current holder changed the data.",
        "swim" => "The member lists converged.",
        "balancer" => "The ring moved no user without need.",
        "pow" => "The nodes converged on one valid chain. Finality is not promised.",
        _ => "",
    }
}
