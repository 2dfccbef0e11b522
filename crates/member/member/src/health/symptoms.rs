//! Judges each service by what its clients see: how long their requests wait, and for what, and which errors they get.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use api_types::health::Symptoms;
use serving::health::{Condition, ErrorKind, ErrorName, Report, Requests, Wait};

use super::failures;
use super::replicas::summarized;
use crate::Context;

const INTERVAL: Duration = Duration::from_secs(2);

/// The status covers so many intervals.
const HISTORY_INTERVALS: usize = 60;

/// A service fails if in each of so many intervals at least one request in [`ONE_IN`] does. An election is over sooner.
const FAILING_INTERVALS: usize = 3;
const ONE_IN: u64 = 4;

/// Clients that time out or back off do not fail in every interval. Their failures go on if there were some in [`FAILING_INTERVALS`] of
/// the last `SPARSE_INTERVALS`, and the latest is at most `QUIET_INTERVALS` old.
const SPARSE_INTERVALS: usize = 20;
const QUIET_INTERVALS: usize = 6;

/// A request that has waited for so many election timeouts, and seconds, is stalled.
const STALLED_TIMEOUTS: u32 = 5;

/// A service is slow if its mean time is above this fraction of a stall in so many intervals, with no quick one in between.
const SLOW_DIVISOR: u32 = 20;
const SLOW_INTERVALS: usize = 8;

pub async fn run(context: Context) {
    let stalled_after = STALLED_TIMEOUTS * context.config.election_timeout.max(Duration::from_secs(1));
    sim_hooks::planted!(WaitsAreNotReported => let stalled_after = Duration::MAX);
    let mut history = VecDeque::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        history.push_back(Report { conditions: Vec::new(), ..context.collectors.health() });
        history.drain(..history.len().saturating_sub(HISTORY_INTERVALS + 1));
        let history = &*history.make_contiguous();
        let (conditions, symptoms) = (conditions(history, stalled_after), symptoms(history));
        let failing = failures::judge(history);
        let mut state = context.health.state();
        state.of_services = [conditions, failing.conditions].concat();
        state.rare_failures = failing.rare;
        state.symptoms = symptoms;
    }
}

/// What is wrong now. `history` has the reports at the ends of consecutive intervals.
fn conditions(history: &[Report], stalled_after: Duration) -> Vec<Condition> {
    let Some(now) = history.last() else { return Vec::new() };
    let mut conditions =
        summarized(now.waits.iter().filter(|wait| wait.age >= stalled_after).map(stalled).collect());
    let recent = &history[history.len().saturating_sub(SPARSE_INTERVALS + 1)..];
    conditions.extend(now.requests.iter().filter_map(|requests| failing(&requests.service, recent)));
    conditions.extend(
        now.prompt_services.iter().filter_map(|service| slow(service, recent, stalled_after / SLOW_DIVISOR)),
    );
    let is_refused = |name: &&ErrorName| name.kind != ErrorKind::Server && goes_on(&increases(name, recent));
    let refusals: Vec<_> = now.errors.keys().filter(is_refused).collect();
    // A client that could not log in is denied, too.
    let repeats_login = |name: &ErrorName| {
        name.kind == ErrorKind::Permission
            && refusals
                .iter()
                .any(|other| other.kind == ErrorKind::Credentials && other.service == name.service)
    };
    conditions.extend(refusals.iter().filter(|name| !repeats_login(name)).map(|name| refused(name, recent)));
    conditions
}

/// Whether failures go on, given their number in each recent interval.
fn goes_on(counts: &[u64]) -> bool {
    counts.iter().filter(|count| **count > 0).count() >= FAILING_INTERVALS
        && counts.iter().rev().take(QUIET_INTERVALS).any(|count| *count > 0)
}

fn stalled(Wait { name, service, keyspace, age, cause, advice }: &Wait) -> Condition {
    let cause =
        format!("{service} requests in keyspace {keyspace} have waited {} s for {cause}", age.as_secs());
    Condition::critical(name, cause, advice).in_keyspace(keyspace)
}

/// Looks back to the last interval in which the service's requests mostly succeeded.
fn failing(service: &str, recent: &[Report]) -> Option<Condition> {
    let (mut all, mut failures) = (0, VecDeque::new());
    for ends in recent.windows(2).rev() {
        let totals = |end: usize| ends[end].requests.iter().find(|it: &&Requests| it.service == service);
        let increase = |total: fn(&Requests) -> u64| total(totals(1)?).checked_sub(total(totals(0)?));
        match (increase(|it| it.count), increase(|it| it.errors)) {
            (Some(count), Some(errors)) if errors * ONE_IN >= count => {
                all += count;
                failures.push_front(errors);
            }
            _ => break,
        }
    }
    let (failed, recent) = (failures.iter().sum::<u64>(), &recent[recent.len() - failures.len() - 1..]);
    let commonest = commonest_error(recent, |name| name.service == service && name.kind == ErrorKind::Server);
    let mostly = commonest.map(|(name, _)| format!(", mostly with {}", name.error)).unwrap_or_default();
    goes_on(failures.make_contiguous()).then(|| {
        Condition::critical(
            "requests_failing",
            format_args!("{failed} of the last {} {service} requests failed{mostly}", all.max(failed)),
            "the errors that clients get, the other findings and the member's log name the cause",
        )
        .about("protocol", service)
    })
}

/// Looks back to the last interval in which the service's requests were quick.
fn slow(service: &str, recent: &[Report], limit: Duration) -> Option<Condition> {
    let increase = |ends: &[Report]| {
        let [before, after] = [0, 1].map(|end| ends[end].requests.iter().find(|it| it.service == service));
        Some((after?.count.checked_sub(before?.count)?, after?.seconds - before?.seconds))
    };
    let steps = recent.windows(2).rev().map_while(increase);
    let steps: Vec<_> =
        steps.take_while(|(count, seconds)| *seconds >= *count as f64 * limit.as_secs_f64()).collect();
    let is_lasting = steps.iter().filter(|(count, _)| *count > 0).count() >= SLOW_INTERVALS;
    (is_lasting && steps.iter().take(FAILING_INTERVALS).any(|(count, _)| *count > 0)).then(|| {
        let count: u64 = steps.iter().map(|(count, _)| count).sum();
        let mean = steps.iter().map(|(_, seconds)| seconds).sum::<f64>() / count as f64;
        Condition::warning(
            "requests_slow",
            format_args!("the last {count} {service} requests took {mean:.2} s on average"),
            format_args!(
                "althing operations --protocol {service} names the slow operations, their clients and their traces"
            ),
        )
        .about("protocol", service)
    })
}

/// One application among many may be refused, so it is enough that the refusals go on.
fn refused(name: &ErrorName, recent: &[Report]) -> Condition {
    let (ErrorName { service, error, kind }, count) = (name, increase(name, recent));
    match kind {
        ErrorKind::Connection => Condition::warning(
            "connections_refused",
            format_args!("{service} keeps refusing connections because of {error}: {count} lately"),
            "the member's log names the clients and the cause",
        ),
        ErrorKind::Outbound => Condition::critical(
            "outbound_blocked",
            format_args!("--allow-outbound keeps blocking its health checks or calls: {count} lately"),
            "add the hosts of instances, backends and databases to --allow-outbound; each failed check or call names its host",
        ),
        ErrorKind::Permission => Condition::warning(
            "permission_denied",
            format_args!(
                "{service} clients keep being denied, for lack of a permission or a login: {count} recent requests"
            ),
            "the audit log names the users and their requests; look for a role that has changed",
        ),
        ErrorKind::Credentials | ErrorKind::Server => Condition::warning(
            "credentials_refused",
            format_args!(
                "{service} clients keep being refused for their credentials: {count} recent requests got {error}"
            ),
            "look for a client whose password has changed, or whose token has expired or was revoked",
        ),
    }
}

/// What each service's clients have met in all of `history`.
fn symptoms(history: &[Report]) -> Vec<Symptoms> {
    let mut by_service = BTreeMap::<&str, Symptoms>::new();
    for wait in history.iter().flat_map(|report| &report.waits) {
        let symptoms = by_service.entry(&wait.service).or_default();
        if wait.age.as_secs() >= symptoms.longest_wait_seconds {
            symptoms.longest_wait_seconds = wait.age.as_secs();
            symptoms.waited_for = Some(wait.cause.to_owned());
        }
    }
    for ErrorName { service, .. } in history.last().into_iter().flat_map(|report| report.errors.keys()) {
        if let Some((name, count)) = commonest_error(history, |name| name.service == *service) {
            let symptoms = by_service.entry(service).or_default();
            symptoms.commonest_error = Some(name.error.to_owned());
            symptoms.commonest_error_count = count;
        }
    }
    by_service.into_iter().map(|(service, it)| Symptoms { service: service.to_owned(), ..it }).collect()
}

fn commonest_error(history: &[Report], is_wanted: impl Fn(&ErrorName) -> bool) -> Option<(&ErrorName, u64)> {
    let names = history.last()?.errors.keys().filter(|name| is_wanted(name));
    names
        .map(|name| (name, increase(name, history)))
        .filter(|(_, count)| *count > 0)
        .max_by_key(|(_, count)| *count)
}

fn increase(name: &ErrorName, history: &[Report]) -> u64 {
    increases(name, history).iter().sum()
}

/// How often an error came in each interval. A counter that was reset counts for nothing in that interval.
fn increases(name: &ErrorName, history: &[Report]) -> Vec<u64> {
    let total = |report: &Report| report.errors.get(name).copied().unwrap_or(0);
    history.windows(2).map(|ends| total(&ends[1]).saturating_sub(total(&ends[0]))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const STALLED_AFTER: Duration = Duration::from_secs(5);

    fn causes(history: &[Report]) -> Vec<String> {
        conditions(history, STALLED_AFTER).into_iter().map(|condition| condition.cause).collect()
    }

    fn failures((count, errors): (u64, u64)) -> Report {
        let mut report = Report::default();
        report.count(Requests { service: "redis".to_owned(), count, errors, ..Requests::default() });
        report.count_error("redis", "BUSY", ErrorKind::Server, errors - errors / 5);
        report.count_error("redis", "OOM", ErrorKind::Server, errors / 5);
        report
    }

    #[test]
    fn only_lasting_and_frequent_errors_are_a_condition() {
        let causes = |totals: [(u64, u64); 4]| causes(&totals.map(failures));
        assert_eq!(
            causes([(0, 0), (10, 5), (20, 10), (30, 15)]),
            ["15 of the last 30 redis requests failed, mostly with BUSY"]
        );
        assert!(causes([(0, 0), (10, 10), (20, 20), (30, 20)]).is_empty(), "it is over");
        assert!(causes([(0, 0), (10, 1), (20, 2), (30, 3)]).is_empty(), "they are rare");
        assert!(causes([(9, 9); 4]).is_empty(), "it is idle");
        assert!(causes([(90, 90), (99, 99), (5, 5), (9, 9)]).is_empty(), "its counters were reset");
    }

    #[test]
    fn a_client_whose_every_request_times_out_is_a_condition_until_one_succeeds_or_it_gives_up() {
        let mut history = [0, 0, 0, 1, 1, 1, 2, 2, 2, 3].map(|count| failures((count, count))).to_vec();
        assert_eq!(causes(&history), ["3 of the last 3 redis requests failed, mostly with BUSY"]);
        assert!(causes(&[&history[..], &[failures((4, 3))]].concat()).is_empty());
        history.extend(vec![failures((3, 3)); QUIET_INTERVALS]);
        assert!(causes(&history).is_empty());
    }

    #[test]
    fn refused_connections_and_denials_are_named_and_a_wrong_password_only_once() {
        let causes = |kinds: &[ErrorKind]| {
            let report = |count| {
                let mut report = Report::default();
                kinds.iter().for_each(|kind| report.count_error("redis", "it", *kind, count));
                report
            };
            causes(&[0, 1, 1, 2, 2, 3, 3].map(report))
        };
        assert_eq!(
            causes(&[ErrorKind::Connection]),
            ["redis keeps refusing connections because of it: 3 lately"]
        );
        assert!(causes(&[ErrorKind::Permission])[0].contains("keep being denied"));
        assert_eq!(causes(&[ErrorKind::Permission, ErrorKind::Credentials]).len(), 1);
    }

    #[test]
    fn credentials_that_keep_being_refused_are_a_condition_and_one_typo_is_none() {
        let refusals = |count| {
            let mut report = Report::default();
            report.count_error("etcd", "Unauthenticated", ErrorKind::Credentials, count);
            report
        };
        assert!(causes(&[0, 1, 2, 3].map(refusals))[0].ends_with("3 recent requests got Unauthenticated"));
        assert!(causes(&[0, 0, 9, 9].map(refusals)).is_empty());
    }

    #[test]
    fn lasting_slowness_is_a_condition_unless_the_service_waits_on_purpose() {
        let history = |seconds: f64, prompt| {
            let report = |count: u32| Report {
                requests: vec![Requests {
                    service: "redis".to_owned(),
                    count: count.into(),
                    seconds: seconds * f64::from(count),
                    ..Requests::default()
                }],
                prompt_services: [prompt].into(),
                ..Report::default()
            };
            (0..=8).map(report).collect::<Vec<_>>()
        };
        assert_eq!(causes(&history(0.5, "redis")), ["the last 8 redis requests took 0.50 s on average"]);
        assert!(causes(&history(0.5, "redis")[1..]).is_empty(), "it is brief");
        assert!(causes(&history(0.1, "redis")).is_empty() && causes(&history(0.5, "etcd")).is_empty());
    }

    #[test]
    fn a_long_wait_is_a_condition_while_it_lasts_and_a_symptom_afterwards() {
        let waiting = |seconds| {
            let (service, keyspace, age) =
                ("redis".to_owned(), "shop".to_owned(), Duration::from_secs(seconds));
            let wait =
                Wait { name: "clients_paused", service, keyspace, age, cause: "a pause", advice: "end it" };
            Report { waits: vec![wait], ..Report::default() }
        };
        let history = [waiting(4), waiting(6), failures((10, 10))];
        assert!(causes(&history[..1]).is_empty() && causes(&history).is_empty());
        assert_eq!(causes(&history[..2]), ["redis requests in keyspace shop have waited 6 s for a pause"]);
        let expected = Symptoms {
            service: "redis".to_owned(),
            longest_wait_seconds: 6,
            waited_for: Some("a pause".to_owned()),
            commonest_error: Some("BUSY".to_owned()),
            commonest_error_count: 8,
        };
        assert_eq!(symptoms(&history), [expected]);
    }
}
