//! A refusal needs a cause. While the harness watches, each error that any workload's client gets must follow a fault.

use std::io::{self, ErrorKind};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::ensure;
use types::sync::lock;

use crate::applications::incidents::{self, Incidents};
use crate::excuses;

/// How long a fault still explains an error: a member that was down has to start and catch up.
const AFTERMATH: Duration = Duration::from_secs(10);
const SHOWN_MAX: usize = 5;

/// `None` while nobody watches.
static WATCHED: Mutex<Option<Vec<Refusal>>> = Mutex::new(None);

/// The server has ended a wait at the limit that the client itself had set.
#[derive(Debug, thiserror::Error)]
#[error("the client's own time limit has passed")]
pub(crate) struct OwnTimeout;

/// An error, or the loss of a connection.
struct Refusal {
    at: Instant,
    workload: &'static str,
    member: usize,
    error: String,
}

impl Refusal {
    /// A mild trouble can move the leader of `system`. A transaction without a decision cannot outlive its coordinator, since the next one
    /// presumes that it was aborted. Its client must be told so: an unknown outcome is not excused.
    fn is_of_old_coordinator(&self) -> bool {
        let aborts = ["the leader changed before the", "was rolled back when the leader changed"];
        ["transactions", "outbox", "sql"].contains(&self.workload)
            && aborts.iter().any(|abort| self.error.contains(abort))
    }
}

/// Collects refusals from now on.
pub fn watch() {
    *lock(&WATCHED) = Some(Vec::new());
}

/// Ends the watch.
///
/// # Errors
/// No fault explains one of the refusals.
pub fn check() -> anyhow::Result<()> {
    let refusals = lock(&WATCHED).take().unwrap_or_default();
    judge(&refusals, &incidents::all())
}

pub(crate) fn note(workload: &'static str, member: usize, error: &anyhow::Error) {
    // A client that has given up was not refused. `WaitingClients` judges how long a wait may be.
    if !has_given_up(error) {
        let refusal = Refusal { at: Instant::now(), workload, member, error: format!("{error:#}") };
        if let Some(refusals) = lock(&WATCHED).as_mut() {
            refusals.push(refusal);
        }
    }
}

fn has_given_up(error: &anyhow::Error) -> bool {
    let is_timeout = |error: &io::Error| matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut);
    error.chain().any(|cause| cause.is::<OwnTimeout>() || cause.downcast_ref().is_some_and(is_timeout))
}

fn judge(refusals: &[Refusal], incidents: &Incidents) -> anyhow::Result<()> {
    let mut unexplained = Vec::new();
    for refusal in refusals {
        let fault = incidents::fault_during(incidents, &(refusal.at..refusal.at), AFTERMATH);
        match fault.or(refusal.is_of_old_coordinator().then_some("an abort by a new transaction coordinator"))
        {
            Some(fault) => excuses::grant("a client was refused", fault),
            None => unexplained.push(refusal),
        }
    }
    let describe = |Refusal { at, workload, member, error }: &Refusal| {
        format!("\n{:.1?} ago, for {workload} at n{}: {error}", at.elapsed(), member + 1)
    };
    let first: String = unexplained.iter().copied().take(SHOWN_MAX).map(describe).collect();
    ensure!(unexplained.is_empty(), "no fault explains {} errors:{first}", unexplained.len());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::applications::incidents::Incident;

    #[test]
    fn only_a_recent_fault_explains_a_refusal() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let holds = |refused, incident| {
            let refusal = Refusal { at: at(refused), workload: "jobs", member: 0, error: String::new() };
            judge(&[refusal], &vec![(incident, at(10)..at(20))]).is_ok()
        };
        let kill = Incident::Disturbance("kill");
        assert!(holds(10, kill) && holds(25, kill));
        assert!(!holds(9, kill) && !holds(31, kill) && !holds(15, Incident::PlannedStop));
    }

    #[test]
    fn a_client_that_gives_up_is_not_refused_but_one_that_is_disconnected_is() {
        let failed = |kind: ErrorKind| anyhow::Error::from(io::Error::from(kind)).context("`set a 1`");
        assert!(has_given_up(&failed(ErrorKind::WouldBlock)) && has_given_up(&OwnTimeout.into()));
        assert!(!has_given_up(&failed(ErrorKind::ConnectionReset)));
    }
}
