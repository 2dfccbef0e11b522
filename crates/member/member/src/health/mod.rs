//! The member's health: whether its replicas keep up, whether its clock is right, and whether its services answer.
//!
//! ```text
//!   other members ──peers──┬─▶ clock ─────▶ the cluster's time
//!                          └─▶ replicas ──▶ nodes refuse clients; readiness
//!   requests' waits and errors ▶ symptoms, failures
//!   files and configuration ───▶ restart
//!                               all of them ──▶ conditions, beside those of models and services
//! ```
//!
//! Apart from the time, what is found here decides only who serves.

mod clock;
mod failures;
mod identity;
mod latency;
mod machine;
mod old_disk;
mod peers;
mod progress;
mod replicas;
mod restart;
mod rings;
mod symptoms;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Instant;

use api_types::health::Symptoms;
use serving::health::{Condition, Report, Requests, Wait};
use serving::prometheus::{Collector, Collectors, Text, quoted};
use serving::{TaskFailures, supervise};
use tokio::sync::watch;
use types::NodeId;
use types::sync::lock;

pub(crate) use self::clock::distrust_own as distrust_own_clock;
pub(crate) use self::latency::recent as recent_latencies;
pub(crate) use self::machine::is_out_of_inodes;
pub(crate) use self::peers::start as start_asking_peers;
pub use self::restart::Rehearsal;
pub(crate) use self::restart::check as check_restart;
use crate::{Context, Setup};

/// What the background work has found.
pub(crate) struct Health {
    /// Why the member is not ready; `None` while it is.
    pub unready: watch::Sender<Option<String>>,
    state: Mutex<State>,
    pub started: Instant,
    pub rehearsal: OnceLock<Rehearsal>,
    /// Identifies the data directory that was opened.
    data_inode: Option<u64>,
}

#[derive(Default)]
struct State {
    peers: peers::Peers,
    machine: machine::Machine,
    /// The keyspaces that `--listen` needs and that are being created, once for each port.
    awaited: Vec<&'static str>,
    /// The keyspaces that `--listen` needs and that have existed.
    needed: BTreeSet<String>,
    /// Why a `--listen` port cannot be served, by the name of its keyspace.
    unserved: BTreeMap<String, String>,
    /// Why this member does not serve an eventual keyspace, while another does.
    unserved_ring: Option<String>,
    of_replicas: Vec<Condition>,
    of_clock: Vec<Condition>,
    of_identity: Vec<Condition>,
    of_services: Vec<Condition>,
    of_restart: Option<Condition>,
    rare_failures: Vec<Condition>,
    /// What the writes of this member's replicas wait for.
    waits: Vec<Wait>,
    symptoms: Vec<Symptoms>,
    earlier_totals: latency::Totals,
    is_stopping: bool,
}

/// The member is not ready while this exists.
pub(crate) struct AwaitedKeyspace(Arc<Health>, &'static str);

/// Adds the member's own conditions to the report, and writes the whole report as series.
struct HealthMetrics(Arc<Health>, Collectors);

/// Starts the background work. Call it after the models and services have started.
pub(crate) fn start(context: &Context, setup: &mut Setup) {
    identity::start(context);
    machine::start(&context.health);
    rings::start(context);
    context.host.spawn(supervise("replica health", context.clone(), replicas::run));
    context.host.spawn(supervise("symptoms of services", context.clone(), symptoms::run));
    context.host.spawn(supervise("recent latencies", context.clone(), latency::run));
    context.host.spawn(supervise("obstacles to a restart", context.clone(), restart::run));
    setup.collectors.push(Arc::new(TaskFailures));
    setup.collectors.push(Arc::new(HealthMetrics(context.health.clone(), context.collectors.clone())));
}

impl Health {
    pub fn new(data_dir: &Path) -> Arc<Health> {
        let unready = watch::Sender::new(Some("the member is starting".to_owned()));
        Arc::new(Health {
            unready,
            started: Instant::now(),
            state: Mutex::default(),
            rehearsal: OnceLock::new(),
            data_inode: restart::inode_of(data_dir),
        })
    }

    pub fn await_keyspace(self: &Arc<Self>, name: &'static str) -> AwaitedKeyspace {
        self.state().awaited.push(name);
        AwaitedKeyspace(self.clone(), name)
    }

    /// Notes that a keyspace which `--listen` needs has been created, so that its deletion is reported.
    pub fn note_needed(&self, keyspace: &str) {
        self.state().needed.insert(keyspace.to_owned());
    }

    /// Notes why the ports of a keyspace cannot be served, or that they can. The member is not ready meanwhile.
    pub fn set_unserved(&self, keyspace: &str, cause: Option<String>) {
        match cause {
            Some(cause) => self.state().unserved.insert(keyspace.to_owned(), cause),
            None => self.state().unserved.remove(keyspace),
        };
    }

    /// The member is not ready from now on.
    pub fn set_stopping(&self) {
        self.state().is_stopping = true;
        self.set_unready(None);
    }

    fn set_unready(&self, cause: Option<String>) {
        let state = self.state();
        self.unready.send_replace(if state.is_stopping {
            Some("the member is stopping".to_owned())
        } else {
            cause
        });
    }

    /// The members that do not answer this one.
    pub fn silent_members(&self) -> Vec<NodeId> {
        self.state().peers.silent()
    }

    pub fn cpu_wait_seconds(&self) -> Option<f64> {
        self.state().machine.cpu_wait_seconds()
    }

    pub fn retransmitted_share(&self) -> Option<f64> {
        self.state().machine.retransmitted_share()
    }

    pub fn rare_failures(&self) -> Vec<Condition> {
        self.state().rare_failures.clone()
    }

    pub fn symptoms(&self) -> Vec<Symptoms> {
        self.state().symptoms.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl Drop for AwaitedKeyspace {
    fn drop(&mut self) {
        let awaited = &mut self.0.state().awaited;
        if let Some(position) = awaited.iter().position(|name| *name == self.1) {
            awaited.remove(position);
        }
    }
}

impl Collector for HealthMetrics {
    fn write_metrics(&self, text: &mut Text) {
        let Report { conditions, requests, .. } = self.1.health();
        text.family(
            "althing_condition",
            "gauge",
            "1 for each active health condition; althing doctor explains it.",
        );
        let labels = |Condition { name, severity, keyspace, .. }: &Condition| {
            let keyspace = quoted(keyspace.as_deref().unwrap_or_default());
            format!("name={},severity=\"{}\",keyspace={keyspace}", quoted(name), severity.word())
        };
        for labels in conditions.iter().map(labels).collect::<BTreeSet<_>>() {
            text.sample("althing_condition", &labels, 1);
        }
        let mut counter = |name, help, value: fn(&Requests) -> f64| {
            text.family(name, "counter", help);
            for service in &requests {
                text.sample(name, &format!("api={}", quoted(&service.service)), value(service));
            }
        };
        counter("althing_requests_total", "Requests that a service answered.", |it| it.count as f64);
        counter("althing_request_errors_total", "Requests that failed with a server error.", |it| {
            it.errors as f64
        });
        counter("althing_request_seconds_total", "Total time spent on requests.", |it| it.seconds);
    }

    fn report_health(&self, report: &mut Report) {
        serving::refusals::report(report);
        report.conditions.extend(machine::inode_shortage());
        report.conditions.extend(self.0.state().machine.repeated_freezes());
        let State { of_identity, of_replicas, of_clock, of_services, of_restart, unserved, waits, .. } =
            &*self.0.state();
        report.conditions.extend(of_restart.clone());
        report.waits.extend(waits.iter().cloned());
        for (keyspace, cause) in unserved {
            let advice = "remove the cause, or start the member without that --listen";
            report.add(Condition::critical("port_unserved", cause, advice).in_keyspace(keyspace));
        }
        report
            .conditions
            .extend([of_identity, of_replicas, of_clock, of_services].into_iter().flatten().cloned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopping_member_stays_unready() {
        let health = Health::new(Path::new(""));
        health.set_unready(None);
        assert_eq!(*health.unready.borrow(), None);

        health.set_stopping();
        health.set_unready(None);
        assert_eq!(health.unready.borrow().as_deref(), Some("the member is stopping"));
    }
}
