//! Describes the undelivered messages as open work: a held topic as a whole, and otherwise each receiver's backlog and dead letters.

use std::time::Duration;

use etcd_machine::{Need, Scope, Verb};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;
use service_kit::outbox::Destination;
use service_kit::topics::Subscriber;
use service_kit::work::{Work, WorkAction, WorkCounts, WorkKind, WorkListing, WorkState, WorkVerb, fork_id};
use service_kit::{ApiError, Identity};

use crate::health::AGE_MAX;
use crate::held::{TOPIC, has_held_messages};
use crate::subscriptions::SubscriptionName;
use crate::{Backlog, Outbox, destination_name, entry, held};

const DISCARD_PATH: &str = "/althing/v1/outbox/discard";

/// A user sees the topics that it may subscribe to, and `root` every destination.
pub fn list(outbox: &Outbox, identity: &Identity) -> Result<WorkListing, ApiError> {
    let is_root = identity.allows(&[Need::Root])?;
    let is_own = identity.filter_in(Scope::Sagas, Verb::Write)?;
    let mut listing = WorkListing::default();
    let set_aside = outbox.set_aside_counts();
    let mut backlogs = outbox.backlogs();
    for (name, count) in set_aside.iter().filter(|(name, _)| is_own(&name.topic)) {
        backlogs.entry(name.destination()).or_default();
        listing.work.push(describe_set_aside(name, *count));
    }
    for (destination, backlog) in &backlogs {
        match destination {
            Destination::Topic(topic) if !is_own(topic) => {}
            Destination::Stream { .. } | Destination::List { .. } if !is_root => {}
            Destination::Topic(topic) if has_held_messages(outbox, destination)? => {
                let work = Work { name: format!("{TOPIC}{topic}"), ..outline(destination, None, backlog) };
                let mut work =
                    work.held_by_fork(&fork_id(&outbox.store)?, "undelivered messages", false, is_root);
                work.actions
                    .extend((backlog.messages > 0).then(|| discard_all(destination, None).for_root(is_root)));
                listing.work.push(work);
            }
            _ if backlog.messages == 0 => {}
            _ => listing.work.extend(
                receivers(backlog)
                    .into_iter()
                    .map(|(to, own)| describe(outbox, destination, to, own, is_root)),
            ),
        }
    }
    if is_root && outbox.unreadable.count() > 0 {
        listing.lacks("some destinations of the outbox".to_owned(), "their logs are damaged".to_owned());
    }
    Ok(listing)
}

/// Adds what [`list`] shows to `root`.
pub fn count(outbox: &Outbox, counts: &mut WorkCounts) {
    for (destination, backlog) in &outbox.backlogs() {
        // A destination that cannot be examined counts by its failures.
        if matches!(has_held_messages(outbox, destination), Ok(true)) {
            counts.add(WorkKind::Delivery, WorkState::InDoubt, backlog.age.unwrap_or_default());
            continue;
        }
        for (_, own) in receivers(backlog) {
            counts.add(WorkKind::Delivery, state(own), own.age.unwrap_or_default());
        }
    }
    for _ in outbox.set_aside_counts() {
        counts.add(WorkKind::Delivery, WorkState::Stuck, Duration::ZERO);
    }
}

/// A destination's subscribers, or else the destination itself.
pub(super) fn receivers(backlog: &Backlog) -> Vec<(Option<&Subscriber>, &Backlog)> {
    if backlog.subscribers.is_empty() {
        return vec![(None, backlog)];
    }
    backlog.subscribers.iter().map(|(subscriber, own)| (Some(&**subscriber), own)).collect()
}

fn state(backlog: &Backlog) -> WorkState {
    match backlog.failure {
        Some(_) => WorkState::Failing,
        None if backlog.age > Some(AGE_MAX) => WorkState::Stuck,
        None => WorkState::Active,
    }
}

fn outline(destination: &Destination, to: Option<&Subscriber>, backlog: &Backlog) -> Work {
    let id = if let Destination::Topic(topic) = destination {
        topic.clone()
    } else {
        destination_name(destination)
    };
    let (name, receiver) = match to {
        Some(subscriber) => (format!("subscription/{id}/{}", subscriber.name()), subscriber.url.to_string()),
        None => (format!("outbox/{}", destination_name(destination)), destination.to_string()),
    };
    let error = backlog.error().map(|error| format!(": {error}")).unwrap_or_default();
    Work {
        state: state(backlog),
        owner: to.map(Subscriber::name),
        age_ms: backlog.age_ms(),
        waiting: Some(backlog.messages),
        ..Work::new(WorkKind::Delivery, name, &id, &format!("{receiver}{error}"))
    }
}

fn describe(
    outbox: &Outbox,
    destination: &Destination,
    to: Option<&Subscriber>,
    backlog: &Backlog,
    is_root: bool,
) -> Work {
    let work = outline(destination, to, backlog);
    if work.state == WorkState::Active {
        return work;
    }
    if held::waits_for_operator(outbox, destination) == Ok(true) {
        return Work { waits_for: "a transaction that is in doubt".to_owned(), ..work };
    }
    let actions = skip_next(outbox, destination, to).into_iter().chain([discard_all(destination, to)]);
    Work { actions: actions.map(|action| action.for_root(is_root)).collect(), ..work }
}

/// It names the message, so that it drops no other if the receiver has recovered meanwhile. `None` if the message cannot be read.
fn skip_next(outbox: &Outbox, destination: &Destination, to: Option<&Subscriber>) -> Option<WorkAction> {
    let index = {
        let logs = outbox.logs();
        let log = &logs.get(destination)?.log;
        let reader = to.map(Subscriber::cursor).or_else(|| log.readers().next().map(str::to_owned))?;
        log.readable(&reader)?.next()?
    };
    let entries = entry::read(&outbox.store, destination, index..index + 1, 0).ok()?;
    let id = &entries.first()?.message().id;
    let body = json!({ "destination": destination_name(destination), "subscriber": to.map(Subscriber::name), "id": id });
    let effect = format!("This receiver never gets the message {id}. The later messages follow.");
    Some(WorkAction::post(WorkVerb::Skip, DISCARD_PATH, body, &effect))
}

fn discard_all(destination: &Destination, to: Option<&Subscriber>) -> WorkAction {
    let body =
        json!({ "destination": destination_name(destination), "subscriber": to.map(Subscriber::name) });
    let effect = "All messages that wait for it by then are deleted, and never delivered.";
    WorkAction::post(WorkVerb::Discard, DISCARD_PATH, body, effect)
}

fn describe_set_aside(SubscriptionName { topic, name }: &SubscriptionName, count: usize) -> Work {
    let action = |verb: WorkVerb, effect| {
        let topic = utf8_percent_encode(topic, NON_ALPHANUMERIC);
        let path = format!("/althing/v1/subscriptions/{topic}/{name}/set-aside/{}", verb.word());
        WorkAction::post(verb, &path, json!({ "all": true }), effect)
    };
    let waits_for = "an operator to retry or discard the messages that are set aside";
    Work {
        state: WorkState::Stuck,
        owner: Some(name.clone()),
        waiting: Some(count as u64),
        actions: vec![
            action(WorkVerb::Retry, "The messages are sent now, oldest first, until one fails again."),
            action(
                WorkVerb::Discard,
                "All messages that are set aside by then are deleted, and never delivered.",
            ),
        ],
        ..Work::new(WorkKind::Delivery, format!("set-aside/{topic}/{name}"), topic, waits_for)
    }
}
