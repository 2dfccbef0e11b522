//! `althing doctor`: what is wrong with a machine or a cluster, or soon will be, and what to do about it.
//!
//! ```text
//!   this machine ──machine.rs──┐
//!                              ├──▶ Facts ──conditions.rs, cluster.rs──▶ findings ──problems.rs──▶ problems
//!   members ───────members.rs──┘
//! ```
//!
//! For the dashboard, a member gathers the facts instead (`routes.rs`).
//!
//! What is found follows from the facts alone, so that every finding can be tested without the misfortune.

mod backups;
mod can_stop;
mod cluster;
mod commit_tests;
mod conditions;
mod coverage;
mod endpoints;
mod eventual;
mod facts;
mod healing;
mod keyspaces;
mod machine;
mod members;
mod peer_tests;
mod ports;
mod problems;
mod replacing;
mod root_causes;
mod routes;
mod scope;
mod settings;
mod starts;
mod stopping;
mod upgrade;
mod zones;

use std::path::Path;
use std::time::Duration;

use api_types::member_status::MemberStatus;
use client::Client;
use futures_util::future::BoxFuture;
use report::failure::Failure;
use serde_json::json;
use serving::health::Severity;

pub use can_stop::Obstacle;
use facts::Facts;
pub use facts::{Finding, Verdict};
pub use problems::{Problem, problems};
pub use replacing::{running_members, shortfall_of_member};
pub use routes::DoctorRoutes;
pub use stopping::{StopScope, StopVerdict, judge_stop};

/// Assumed of etcd and of earlier releases, which do not tell their timing.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The timing that disks and the network are judged by, if not the members' own.
#[derive(Clone, Copy, Debug, Default)]
pub struct Timing {
    /// `--heartbeat-interval`.
    pub heartbeat_interval: Option<Duration>,
    /// `--election-timeout`.
    pub election_timeout: Option<Duration>,
}

impl Timing {
    /// Fills the gaps with the shortest values that members tell.
    fn or_told_by(self, members: &[facts::Member]) -> Timing {
        let shortest = |field: fn(&MemberStatus) -> Option<u64>| {
            members
                .iter()
                .filter_map(|member| field(&member.state.as_ref().ok()?.told))
                .min()
                .map(Duration::from_millis)
        };
        Timing {
            heartbeat_interval: self.heartbeat_interval.or(shortest(|told| told.heartbeat_interval_ms)),
            election_timeout: self.election_timeout.or(shortest(|told| told.election_timeout_ms)),
        }
    }
}

/// Examines this machine, the disk of `data_dir`, and the client's cluster. If it `tries_ports`, it connects to each advertised one.
///
/// # Errors
/// The data directory cannot be measured.
pub fn examine<'a>(
    client: &'a Client,
    data_dir: Option<&'a Path>,
    timing: Timing,
    tries_ports: bool,
) -> BoxFuture<'a, Result<Vec<Finding>, Failure>> {
    Box::pin(async move {
        let machine = machine::examine(data_dir)?;
        let (endpoints, mut members) = tokio::join!(endpoints::identify(client), members::examine(client));
        // Whichever endpoint has answered first, the findings are about the cluster that most of them belong to.
        let mut client = client.clone();
        if let [(_, most), _, ..] = &endpoints::clusters(&endpoints)[..] {
            client = client.with_endpoints(most);
            members = members::examine(&client).await;
        }
        let client = &client;
        if tries_ports && let Ok(members) = &mut members {
            ports::try_all(members).await;
        }
        let has_quorum = async { members.is_ok() && members::has_quorum(client).await };
        let (has_quorum, peer_tests) = tokio::join!(has_quorum, peer_tests::run(client, &members));
        let timing = timing.or_told_by(members.as_deref().unwrap_or_default());
        let seen = members.as_deref().unwrap_or_default();
        let mut unasked = Vec::new();
        let placement = members::placement(client, seen).await.unwrap_or_else(|failure| {
            unasked.push(Finding::unasked(
                "zones",
                "the placement of replicas",
                Failure::from(failure).what(),
            ));
            None
        });
        let upgrade = if has_quorum { members::upgrade(client, seen).await } else { Ok(None) };
        let upgrade = upgrade.unwrap_or_else(|failure| {
            unasked.push(Finding::unasked("upgrade", "the cluster version", Failure::from(failure).what()));
            None
        });
        let of_unreached = if has_quorum { members::ask_through_peers(client, seen).await } else { None };
        let facts = Facts {
            heartbeat_interval: timing.heartbeat_interval.unwrap_or(HEARTBEAT_INTERVAL),
            election_timeout: timing.election_timeout.unwrap_or(ELECTION_TIMEOUT),
            machine,
            has_quorum,
            unreached_are_up: of_unreached.is_some(),
            upgrade,
            placement,
            members,
            endpoints,
            peer_tests,
            own_certificate: client.certificate_expires_at().map(facts::seconds_until),
        };
        let mut findings = [of_unreached.unwrap_or_default(), findings(&facts), unasked].concat();
        findings.extend(coverage::summary(&findings));
        Ok(findings)
    })
}

/// Everything that there is to say, the cluster first.
fn findings(facts: &Facts) -> Vec<Finding> {
    let found = endpoints::findings(facts)
        .into_iter()
        .chain(cluster::findings(facts))
        .chain(members::unread_statuses(facts))
        .chain(keyspaces::findings(facts))
        .chain(eventual::findings(facts))
        .chain(zones::findings(facts))
        .chain(healing::findings(facts))
        .chain(facts.upgrade.as_ref().and_then(upgrade::reminder))
        .chain(ports::findings(facts))
        .chain(settings::findings(facts))
        .chain(coverage::findings(facts))
        .chain(conditions::findings(facts))
        .chain(peer_tests::findings(facts))
        .chain(starts::findings(facts))
        .chain(backups::finding(facts));
    let mut found = root_causes::explain(facts, found.collect());
    scope::assign(facts, &mut found);
    found
}

impl Finding {
    /// As `--json` and the route print it.
    pub fn to_json(&self) -> serde_json::Value {
        let Finding { about, verdict, what, remedy, severity, condition, .. } = self;
        let severity = severity.map(Severity::word);
        json!({
            "about": about, "verdict": verdict.word(), "finding": what, "remedy": remedy, "severity": severity,
            "condition": condition,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_that_could_not_be_read_is_reported_as_unknown() {
        let mut facts = facts::testing::healthy();
        facts::testing::change(&mut facts, 2, |state| {
            state.told = MemberStatus::default();
            state.status_failure = Some("no answer within 5 s".to_owned());
        });
        let found = findings(&facts).into_iter().find(|it| it.verdict == Verdict::Unknown).unwrap();
        assert_eq!(found.what, "cannot read the status of n2: no answer within 5 s");
    }

    #[test]
    fn only_the_named_topics_and_conditions_become_warnings() {
        let mut facts = facts::testing::healthy();
        facts::testing::change(&mut facts, 2, |state| {
            let condition = |name| serving::health::Condition::warning(name, name, "look");
            state.told.conditions = vec![condition("requests_rejected"), condition("disk_slow")];
            state.told.unclean_starts = vec![0.0; 3];
        });
        let mut found = findings(&facts);
        found.iter_mut().for_each(|it| it.warn_only(&["requests_rejected", "starts"].map(str::to_owned)));
        let wrong = found.iter().filter(|it| it.verdict == Verdict::Wrong);
        assert_eq!(Vec::from_iter(wrong.map(|it| it.what.as_str())), ["n2: disk_slow"]);
        assert_eq!(problems(&found).len(), 3, "all are still shown");
    }

    #[test]
    fn the_shortest_timing_of_the_members_applies_unless_one_is_given() {
        let members = [Some(5000), None, Some(3000)].map(|election_timeout_ms| {
            let told = MemberStatus { election_timeout_ms, ..MemberStatus::default() };
            let state = Ok(facts::State { told, ..facts::State::default() });
            facts::Member {
                id: 1,
                name: String::new(),
                is_learner: false,
                has_started: true,
                client_urls: Vec::new(),
                state,
            }
        });
        assert_eq!(Timing::default().or_told_by(&members).election_timeout, Some(Duration::from_secs(3)));
        let given = Timing { election_timeout: Some(Duration::from_secs(9)), heartbeat_interval: None };
        assert_eq!(given.or_told_by(&members).election_timeout, given.election_timeout);
    }
}
