//! The probes and timers that a row calls for, and what each does.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use etcd_machine::Revision;
use registry_catalog::{Catalog, Check, CheckKind, Key, Schedule, Status, Stored};
use rustix::io::Errno;
use service_kit::ApiError;
use sim_hooks::reached;
use tokio::net::TcpSocket;
use tokio::time::{MissedTickBehavior, sleep};

use super::probe::{self, Outcome};
use super::script;
use crate::handle::{Registry, wait_for};
use crate::state::{Script, Session, State, Transaction, catalog, sessions};

const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// A new leader spreads its first probes over this time. The results that it inherits may be from before a long outage.
const TAKEOVER_SPREAD_MS: u64 = 2000;
/// Consul ends a session after twice its TTL, and its clients count on that margin.
const SESSION_TTL_FACTOR: u32 = 2;
/// How long a member may be out before its sessions end. It is longer than a restart of the process, and than a member that is cut off
/// needs to tell the holders of locks. It is shorter than a reboot, which ends the holders too.
const MEMBER_OUTAGE_MAX: Duration = Duration::from_secs(10);
const MEMBER_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A task of the monitor. It keeps running while its row calls for an equal job.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Job {
    Probe { key: Key, created: Revision, kind: Box<CheckKind>, script: Option<Script>, schedule: Schedule },
    ExpireTtl { key: Key, written: Revision, after: Duration },
    Deregister { key: Key, created: Revision, after: Duration },
    EndSession { id: String, written: Revision, after: Duration },
    EndSessionWithMember { id: String, member: u64 },
    EndLockDelay { key: String, written: Revision, after: Duration },
}

pub(super) fn of_check(check: &Stored<Check>, state: &State) -> Vec<Job> {
    let script = state.scripts.get(&check.id).filter(|_| check.kind == CheckKind::Manual);
    let (key, created) = (check.key(), check.create_revision);
    let is_critical = check.status == Status::Critical;
    let mut jobs = Vec::new();
    if let Some(after_ms) = check.deregister_after_ms.filter(|_| is_critical && !check.instance.is_empty()) {
        jobs.push(Job::Deregister { key: key.clone(), created, after: Duration::from_millis(after_ms) });
    }
    let schedule = match &check.kind {
        CheckKind::Http(http) => http.schedule,
        CheckKind::Tcp { schedule, .. } | CheckKind::Grpc { schedule, .. } => *schedule,
        CheckKind::Ttl { ttl_ms } if !is_critical => {
            let left = state.ttl_expiries.get(&check.id).map(|at| at.saturating_sub(os::since_boot()));
            jobs.push(Job::ExpireTtl {
                key,
                written: check.mod_revision,
                after: left.unwrap_or(Duration::from_millis(*ttl_ms)),
            });
            return jobs;
        }
        CheckKind::Ttl { .. } | CheckKind::Manual => match script {
            Some(script) => script.schedule,
            None => return jobs,
        },
    };
    jobs.push(Job::Probe {
        key,
        created,
        kind: Box::new(check.kind.clone()),
        script: script.cloned(),
        schedule,
    });
    jobs
}

pub(super) fn of_session(catalog: &Catalog, session: &Stored<Session>) -> Option<Job> {
    let id = session.id.clone();
    if !sessions::is_healthy(catalog, session) {
        return Some(Job::EndSession { id, written: Revision::MAX, after: Duration::ZERO });
    }
    if let Some(member) = session.member {
        return Some(Job::EndSessionWithMember { id, member });
    }
    let after = SESSION_TTL_FACTOR * Duration::from_millis(session.ttl_ms?);
    Some(Job::EndSession { id, written: session.mod_revision, after })
}

pub(super) fn of_lock_delay(key: &str, written: Revision, delay_ms: u64) -> Job {
    Job::EndLockDelay { key: key.to_owned(), written, after: Duration::from_millis(delay_ms) }
}

impl Job {
    /// `is_takeover`: the job starts together with all others, because the monitor does.
    pub(super) async fn run(self, registry: Arc<Registry>, is_takeover: bool) {
        match &self {
            Job::Probe { key, kind, script, schedule, .. } => {
                if is_takeover {
                    sleep(Duration::from_millis(rand::random_range(
                        0..=schedule.interval_ms.min(TAKEOVER_SPREAD_MS),
                    )))
                    .await;
                }
                return keep_probing(&registry, key, kind, script.as_ref(), schedule).await;
            }
            Job::EndSessionWithMember { id, member } => return end_with_member(&registry, id, *member).await,
            Job::ExpireTtl { after, .. }
            | Job::Deregister { after, .. }
            | Job::EndSession { after, .. }
            | Job::EndLockDelay { after, .. } => sleep(*after).await,
        }
        while let Err(error) = self.fire(&registry).await {
            tracing::debug!(job = ?self, %error, "cannot apply an expired timer yet");
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn fire(&self, registry: &Registry) -> Result<(), ApiError> {
        if let Job::EndSession { id, written, after } = self {
            return registry.expire_session(id, *written, *after).await;
        }
        registry
            .update_own(|txn| {
                self.plan_expiry(txn);
                Ok(())
            })
            .await
    }

    /// Does nothing if the row has changed in a way that cancels the timer.
    fn plan_expiry(&self, txn: &mut Transaction<'_>) {
        match self {
            Job::ExpireTtl { key, written, .. } => {
                if let Some(check) = txn.check(key).filter(|check| check.mod_revision == *written) {
                    catalog::set_status(txn, check, Status::Critical, "TTL expired");
                }
            }
            Job::Deregister { key, created, .. } => {
                let check = txn.check(key).filter(|check| check.create_revision == *created);
                if let Some(check) = check.filter(|check| check.status == Status::Critical) {
                    catalog::deregister_instance(txn, &Key::new(&check.node, &check.instance));
                }
            }
            Job::EndLockDelay { key, written, .. } => {
                if txn.lock_delay(key).is_some_and(|delay| delay.mod_revision == *written) {
                    txn.set_lock_delay(key, None);
                }
            }
            Job::Probe { .. } | Job::EndSession { .. } | Job::EndSessionWithMember { .. } => {}
        }
    }
}

/// Ends a session once its member has been out for long enough.
async fn end_with_member(registry: &Registry, id: &str, member: u64) {
    // Looks are counted, and not time, so that a pause of this process is not held against the other member.
    let mut outage = Duration::ZERO;
    loop {
        sleep(MEMBER_POLL_INTERVAL).await;
        outage = if registry.backend.is_out(member) { outage + MEMBER_POLL_INTERVAL } else { Duration::ZERO };
        if outage >= MEMBER_OUTAGE_MAX {
            reached!("a session without a TTL ends with its member");
            match registry.expire_session(id, Revision::MAX, Duration::ZERO).await {
                Ok(()) => return,
                Err(error) => {
                    tracing::debug!(session = id, %error, "cannot end the session of a lost member yet")
                }
            }
        }
    }
}

async fn keep_probing(
    registry: &Registry,
    key: &Key,
    kind: &CheckKind,
    script: Option<&Script>,
    schedule: &Schedule,
) {
    let mut ticks = tokio::time::interval(Duration::from_millis(schedule.interval_ms.max(1)));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut streak, mut is_first) = (Streak::default(), true);
    loop {
        ticks.tick().await;
        let timeout = Duration::from_millis(schedule.timeout_ms);
        let outcome = match script {
            Some(script) => script::run(script, timeout).await,
            None => probe::run(&registry.outbound, kind, timeout).await,
        };
        if outcome.status == Status::Critical
            && let Some(error) = descriptor_shortage()
        {
            tracing::warn!(check = key.id, %error, "cannot run a health check; its last result stands");
            continue;
        }
        registry.stats.probes.add(1);
        registry.stats.failed_probes.add(u64::from(outcome.status == Status::Critical));
        if streak.confirms(outcome.status, schedule) {
            match record(registry, key, kind, &outcome, is_first).await {
                Ok(()) => is_first = false,
                Err(error) => tracing::debug!(check = key.id, %error, "cannot record the result of a check"),
            }
        }
    }
}

/// Why this process cannot open a socket, if it is out of descriptors. A failed probe then says nothing about its target, and must not
/// end sessions or deregister instances.
fn descriptor_shortage() -> Option<io::Error> {
    let error = TcpSocket::new_v4().err()?;
    matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE)).then_some(error)
}

/// Writes a result if it changes the status. Outputs often vary, and would cost a write for each probe. The output of a job's first
/// result is written too, because the stored one may be of an earlier definition.
async fn record(
    registry: &Registry,
    key: &Key,
    kind: &CheckKind,
    outcome: &Outcome,
    is_first: bool,
) -> Result<(), ApiError> {
    let is_news = |check: &Check| {
        let is_outdated = check.output.is_empty() || (is_first && check.output != outcome.output);
        check.kind == *kind && (check.status != outcome.status || is_outdated)
    };
    if !wait_for(registry.own_states(), |_| true).await.catalog.check(key).is_some_and(|check| is_news(check))
    {
        return Ok(());
    }
    registry
        .update_own(|txn| {
            if let Some(check) = txn.check(key).filter(|check| is_news(check)) {
                catalog::set_status(txn, check, outcome.status, &outcome.output);
            }
            Ok(())
        })
        .await
}

/// Counts successes or failures in a row. A warning counts as a success.
#[derive(Default)]
struct Streak {
    is_failing: bool,
    length: u32,
}

impl Streak {
    /// Counts a result, and returns whether there are now enough like it to set the status.
    fn confirms(&mut self, status: Status, schedule: &Schedule) -> bool {
        let is_failing = status == Status::Critical;
        let length = if is_failing == self.is_failing { self.length.saturating_add(1) } else { 1 };
        *self = Streak { is_failing, length };
        length
            >= if is_failing { schedule.failures_before_critical } else { schedule.successes_before_passing }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_changes_only_after_enough_results_in_a_row() {
        let schedule = Schedule {
            interval_ms: 1,
            timeout_ms: 1,
            successes_before_passing: 2,
            failures_before_critical: 3,
        };
        let (up, down) = (Status::Passing, Status::Critical);
        let mut streak = Streak::default();
        let confirmed =
            [up, up, down, down, up, down, down, down].map(|status| streak.confirms(status, &schedule));
        assert_eq!(confirmed, [false, true, false, false, false, false, false, true]);
    }
}
