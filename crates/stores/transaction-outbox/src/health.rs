//! The outbox's metrics and conditions. A queue's health is the age of its oldest message.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use service_kit::outbox::Destination;
use serving::health::{Condition, Report};
use serving::prometheus::{Text, quoted};
use sim_hooks::planted;
use types::ColdSort;

use crate::{Backlog, Outbox, held, work};

/// A delivery that has failed for this long needs an operator.
const FAILING_FOR_MAX: Duration = Duration::from_secs(15);
/// As in the alert on the oldest message.
pub(super) const AGE_MAX: Duration = Duration::from_secs(60);
/// The command that shows each receiver's backlog and error.
const LIST: &str = "althing work list --kind delivery";
/// A condition names so many receivers.
const NAMED_MAX: usize = 5;
/// So many subscriptions have series of their own.
const LABELLED_MAX: usize = 100;

/// A member without an outbox reports zeros.
pub fn write_metrics(outbox: Option<&Outbox>, text: &mut Text) {
    let backlogs = outbox.map(Outbox::backlogs).unwrap_or_default();
    text.gauge(
        "althing_outbox_pending_messages",
        "Messages of committed transactions that wait for delivery.",
        backlogs.values().map(|backlog| backlog.messages).sum::<u64>(),
    );
    text.gauge(
        "althing_outbox_oldest_message_seconds",
        "Age of the oldest message that waits for delivery; 0 if none waits.",
        backlogs.values().filter_map(|backlog| backlog.age).max().unwrap_or_default().as_secs_f64(),
    );
    text.gauge(
        "althing_outbox_set_aside_messages",
        "Messages that subscriptions have set aside for an operator.",
        outbox.map_or(0, |outbox| outbox.set_aside_counts().values().sum::<usize>()),
    );
    write_subscriptions(outbox, &backlogs, text);
}

/// The subscriptions that are furthest behind. One for which nothing waits has no series.
fn write_subscriptions(outbox: Option<&Outbox>, backlogs: &BTreeMap<Destination, Backlog>, text: &mut Text) {
    let labels = |topic: &str, name: &str| format!("topic={},subscription={}", quoted(topic), quoted(name));
    let mut behind = Vec::new();
    for (destination, backlog) in backlogs {
        if let Destination::Topic(topic) = destination {
            behind.extend(backlog.subscribers.iter().map(|(it, own)| (labels(topic, &it.name()), own)));
        }
    }
    behind.cold_sort_by_key(|(_, backlog)| Reverse(backlog.age));
    behind.truncate(LABELLED_MAX);
    let name = "althing_subscription_pending_messages";
    text.family(name, "gauge", "Messages that wait for a subscription.");
    for (labels, backlog) in &behind {
        text.sample(name, labels, backlog.messages);
    }
    let name = "althing_subscription_oldest_message_seconds";
    text.family(name, "gauge", "Age of the oldest message that waits for a subscription.");
    for (labels, backlog) in &behind {
        text.sample(name, labels, backlog.age.unwrap_or_default().as_secs_f64());
    }
    let name = "althing_subscription_set_aside_messages";
    text.family(name, "gauge", "Messages that a subscription has set aside.");
    for (subscription, count) in outbox.into_iter().flat_map(Outbox::set_aside_counts).take(LABELLED_MAX) {
        text.sample(name, &labels(&subscription.topic, &subscription.name), count);
    }
}

/// Adds what an operator has to act on.
pub fn report_health(outbox: &Outbox, report: &mut Report) {
    if let count @ 1.. = outbox.unreadable.count() {
        let cause =
            format!("destinations of the outbox whose log is unreadable, and that get no messages: {count}");
        let advice = "a refused publish names the destination; `althing tx outbox discard` drops its log";
        report.add(Condition::critical("outbox_unreadable", cause, advice).about("delivery", ""));
    }
    let mut warn = |name: &'static str, cause: String, advice: &str, receivers: BTreeSet<String>| {
        report.add(Condition::warning(name, cause, advice).about("delivery", "").naming(listed(&receivers)));
    };
    let mut backlogs = outbox.backlogs();
    backlogs.retain(|_, backlog| is_stalled(backlog) || backlog.age > Some(AGE_MAX));
    // The fork has a condition of its own. A destination that cannot be examined is reported here.
    backlogs.retain(|destination, _| held::waits_for_operator(outbox, destination) != Ok(true));
    let all = || backlogs.iter().flat_map(|(destination, backlog)| receivers(destination, backlog));

    let stalled: Vec<u64> = backlogs.values().filter(|it| is_stalled(it)).map(|it| it.messages).collect();
    if !stalled.is_empty() {
        let cause = format!(
            "destinations that do not take the outbox's messages: {}; messages that wait for them: {}",
            stalled.len(),
            stalled.iter().sum::<u64>()
        );
        let names = all().filter(|(_, it)| is_stalled(it)).map(|(name, _)| name).collect();
        let advice = format!(
            "`{LIST}` shows why; if a subscriber answers too late, raise its time-out with `althing subscription update --call-timeout`"
        );
        warn("outbox_stalled", cause, &advice, names);
    }
    let behind = || all().filter(|(_, it)| it.age > Some(AGE_MAX) && !is_stalled(it));
    let longest_wait = behind().filter_map(|(_, it)| it.age).max();
    planted!(OutboxHidesLag => let longest_wait = None);
    if let Some(age) = longest_wait {
        let cause = format!("the outbox is behind: a message has waited for {} s", age.as_secs());
        warn("outbox_behind", cause, LIST, behind().map(|(name, _)| name).collect());
    }
    let set_aside = outbox.set_aside_counts();
    if !set_aside.is_empty() {
        let cause = format!("messages that the outbox has set aside: {}", set_aside.values().sum::<usize>());
        let names = set_aside.keys().map(|it| format!("{} of {}", it.name, it.destination())).collect();
        warn("outbox_set_aside", cause, LIST, names);
    }
}

fn is_stalled(backlog: &Backlog) -> bool {
    backlog.failure.as_ref().is_some_and(|failure| failure.since.elapsed() > FAILING_FOR_MAX)
}

/// Each with its name, for people.
fn receivers<'b>(destination: &Destination, backlog: &'b Backlog) -> Vec<(String, &'b Backlog)> {
    let named = work::receivers(backlog).into_iter().map(|(subscriber, own)| match subscriber {
        Some(subscriber) => (format!("{} of {destination}", subscriber.name()), own),
        None => (destination.to_string(), own),
    });
    named.collect()
}

fn listed(names: &BTreeSet<String>) -> String {
    let first = Vec::from_iter(names.iter().take(NAMED_MAX).map(String::as_str)).join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
