//! Members that get no CPU, keep being paused, or lose packets. These look like many other faults, so they come first, and those become their effects.

use types::ColdSort;

use super::facts::{Facts, Finding, Origin};
use super::peer_tests;
use super::ports::PORTS_UNREACHED;
use super::problems::{CPU_SHORT, MEMBERS_DOWN, PACKETS_LOST, PROCESSES_PAUSED};

/// A member is starved if its threads wait this long for a CPU, and so many times as long as on most other members.
const CPU_WAIT_SECONDS: f64 = 0.03;
const OUTLIER_FACTOR: f64 = 4.0;

/// A healthy network stays far below this.
const RETRANSMITTED_SHARE: f64 = 0.05;

/// The topics and the conditions that each cause can explain.
const EXPLAINED_TOPICS: [&str; 3] = ["network", "progress", peer_tests::ABOUT];
const EXPLAINED_CONDITIONS: [&str; 3] = ["commits_slow", "replica_stalled", "replica_stuck"];

/// Puts the root causes before the other `findings`.
pub fn explain(facts: &Facts, mut findings: Vec<Finding>) -> Vec<Finding> {
    let causes: Vec<_> = cpu_waits(facts).into_iter().chain(packet_loss(facts)).collect();
    let is_found = |key: &&str| {
        causes.iter().chain(&findings).any(|it| matches!(&it.origin, Origin::Shared(own) if own == key))
    };
    if let Some(key) = [PACKETS_LOST, PROCESSES_PAUSED, CPU_SHORT].into_iter().find(is_found) {
        for finding in findings.iter_mut().filter(|finding| follows(facts, finding, key)) {
            finding.origin = Origin::EffectOf(key);
        }
    }
    [causes, findings].concat()
}

fn follows(facts: &Facts, finding: &Finding, cause: &str) -> bool {
    match &finding.origin {
        _ if EXPLAINED_TOPICS.contains(&finding.about) => true,
        // A member that another still hears is not down.
        Origin::Shared(key) if key == MEMBERS_DOWN => finding.subject.as_ref().is_some_and(|member| {
            facts.answering().any(|(_, state)| !state.told.silent_members.contains(&member.id))
        }),
        Origin::Shared(key) if key == PORTS_UNREACHED => cause == PACKETS_LOST,
        Origin::Shared(key) => EXPLAINED_CONDITIONS.iter().any(|name| key.starts_with(name)),
        _ => false,
    }
}

/// If all members wait alike, as on one busy machine, that is only a warning.
fn cpu_waits(facts: &Facts) -> Vec<Finding> {
    let waits: Vec<_> = facts
        .answering()
        .filter_map(|(member, state)| Some((member, state.told.cpu_wait_seconds?)))
        .collect();
    let mut findings = Vec::new();
    for (member, wait) in waits.iter().filter(|(_, wait)| *wait >= CPU_WAIT_SECONDS) {
        let what = format!(
            "{} is short of CPU: its threads wait {:.0} ms for their turn",
            member.name,
            wait * 1000.0
        );
        let next =
            "raise its CPU limit, or move other work off its machine; top shows the load and the stolen time";
        let quicker = waits.iter().filter(|(_, other)| other * OUTLIER_FACTOR <= *wait).count();
        let finding = match 2 * quicker >= waits.len() {
            true => Finding::wrong("cpu", what, next).merged_as(CPU_SHORT),
            false => Finding::risk("cpu", what, next).merged_as("all short of cpu"),
        };
        findings.push(finding.concerning_member(member));
    }
    findings
}

/// Both ends of a lossy link retransmit, so this is one finding, with the worst member first.
fn packet_loss(facts: &Facts) -> Option<Finding> {
    let mut shares: Vec<_> = facts
        .answering()
        .filter_map(|(member, state)| Some((member, state.told.retransmitted_share?)))
        .collect();
    shares.retain(|(_, share)| *share >= RETRANSMITTED_SHARE);
    shares.cold_sort_by(|(_, a), (_, b)| b.total_cmp(a));
    let (worst, _) = shares.first()?;
    let listed: Vec<_> =
        shares.iter().map(|(member, share)| format!("{:.0}% at {}", share * 100.0, member.name)).collect();
    let what = format!("packets are lost: TCP retransmits {}", listed.join(", "));
    let next = "ss -ti shows which connections retransmit, and ip -s link the errors of an interface";
    Some(Finding::wrong("network", what, next).merged_as(PACKETS_LOST).concerning_member(worst))
}

#[cfg(test)]
mod tests {
    use serving::health::Condition;

    use crate::doctor::facts::State;
    use crate::doctor::facts::testing::{change, healthy, silence, wrongs};
    use crate::doctor::{findings, problems};

    use super::*;

    #[test]
    fn a_starved_member_or_packet_loss_is_the_one_problem_behind_its_symptoms() {
        let starved = troubled(|state| state.told.cpu_wait_seconds = Some(0.07));
        assert_eq!(causes(&starved), ["n2 is short of CPU: its threads wait 70 ms for their turn"]);
        let mut lossy = troubled(|state| state.told.retransmitted_share = Some(0.25));
        silence(&mut lossy, 3, "timed out");
        assert_eq!(causes(&lossy), ["packets are lost: TCP retransmits 25% at n2"]);
        (1..=2)
            .for_each(|id| change(&mut lossy, id, |state| state.told.silent_members = vec!["3".to_owned()]));
        assert!(causes(&lossy).contains(&"n3 does not answer: timed out".to_owned()));
    }

    #[test]
    fn pauses_of_a_process_are_not_blamed_on_its_network_or_its_disk() {
        let paused = troubled(|state| {
            state.told.log_sync_p99_seconds = Some(4.0);
            state.told.conditions.push(Condition::warning("process_paused", "it was paused", "look"));
        });
        assert_eq!(causes(&paused), ["n2: it was paused"]);
    }

    #[test]
    fn members_that_share_a_busy_machine_get_only_a_warning() {
        let mut facts = healthy();
        (1..=3).for_each(|id| {
            change(&mut facts, id, |state| state.told.cpu_wait_seconds = Some(0.04 * id as f64))
        });
        assert_eq!((causes(&facts).len(), wrongs(&findings(&facts))), (1, String::new()));
    }

    #[test]
    fn a_lack_of_inodes_comes_before_the_replicas_that_it_stops() {
        let mut facts = healthy();
        change(&mut facts, 2, |state| {
            state.told.conditions = vec![
                Condition::critical("replica_failed", "the disk is full", "look"),
                Condition::critical("inodes_short", "no inodes", "delete"),
            ];
        });
        assert_eq!(causes(&facts), ["n2: no inodes"]);
    }

    fn troubled(cause: fn(&mut State)) -> Facts {
        let mut facts = healthy();
        (1..=3).for_each(|id| change(&mut facts, id, |state| state.told.cpu_wait_seconds = Some(0.001)));
        change(&mut facts, 2, |state| {
            state.leader = 0;
            state.told.round_trip_p99_seconds = Some(0.4);
            state.told.conditions = vec![
                Condition::warning("commits_slow", "it is slow", "look"),
                Condition::critical("requests_waiting", "requests wait", "look"),
            ];
            cause(state);
        });
        facts
    }

    fn causes(facts: &Facts) -> Vec<String> {
        problems(&findings(facts)).iter().map(|problem| problem.causes[0].what.clone()).collect()
    }
}
