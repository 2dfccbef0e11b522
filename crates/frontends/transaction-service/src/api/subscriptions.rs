//! `/althing/v1/subscriptions`: who gets a topic's messages, and the messages that were set aside.

use std::ops::RangeInclusive;

use api_types::outbox::{
    Discarded, Retried, SetAsideMessage, SetAsideMessages, SubscriptionView, Subscriptions,
};
use etcd_machine::{Scope, Verb};
use percent_encoding::percent_decode_str;
use schemars::JsonSchema;
use secret::{HIDDEN, SecretUrl};
use serde::Deserialize;
use service_kit::outbox::Queued;
use service_kit::topics::{Accept, Subscriber, TIMEOUT_SECONDS_MAX, TOPIC_CHARS_MAX, TOPICS, Topic};
use service_kit::{ApiError, Identity};
use transaction_contract::xid::check_name;
use transaction_outbox::set_aside::{self, DeadLetter};
use transaction_outbox::subscriptions::{self, SubscriptionName};
use url::Url;

use super::message::{Call, Reply};
use super::outbox::{backlog_view, message_view};
use crate::term::Term;

const PARALLEL_DEFAULT: u32 = 16;
const PARALLEL_MAX: u32 = 128;
const RETRY_AFTER_SECONDS_MAX: u32 = 3600;

/// What is left out keeps its value, or gets its default in a new subscription.
#[derive(Deserialize, JsonSchema)]
#[schemars(rename = "SubscriptionSettings")]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct Settings {
    /// `http://`, `https://` or `service://`, with `USER:PASSWORD@` for a login. A new subscription needs it.
    #[schemars(with = "Option<String>")]
    url: Option<SecretUrl>,
    /// Which answers are a success: `2xx`, which is the default, or `dtm`.
    #[schemars(with = "Option<String>")]
    accept: Option<Accept>,
    /// How long an answer may take, from 1 to 600; by default, 3.
    timeout_seconds: Option<u32>,
    /// How many keys are delivered at a time, from 1 to 128; by default, 16. With 1, all messages keep their order.
    parallel: Option<u32>,
    /// Set a message aside after this many failed calls. The default, 0, retries it for ever.
    set_aside_after: Option<u32>,
    /// The longest pause that `Retry-After` can ask for, up to the default of 3600. With 0, the header is ignored.
    retry_after_max_seconds: Option<u32>,
}

/// Either `id` or `all`.
#[derive(Deserialize, JsonSchema)]
#[schemars(rename = "SetAsideSelection")]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct Selection {
    /// The message with this id.
    id: Option<String>,
    /// All messages that are set aside.
    all: Option<bool>,
}

/// `path` is what follows `subscriptions`.
pub async fn route(term: &Term, identity: &Identity, path: &[&str], call: &Call) -> Result<Reply, ApiError> {
    let [topic, name, rest @ ..] = path else { return list(term, identity, call).await };
    let topic =
        percent_decode_str(topic).decode_utf8().map_err(|_| ApiError::invalid("the topic is not UTF-8"))?;
    identity.require_in(&Scope::Sagas, Verb::Write, topic.as_bytes())?;
    check_name("a subscription's name", name).map_err(ApiError::invalid)?;
    let name = &SubscriptionName { topic: topic.into_owned(), name: (*name).to_owned() };
    let (reply, done) = match (call.head.method.as_str(), rest) {
        ("GET", []) => return Ok(Reply::ok(&view(term, name, find(term, name).await?.as_ref()))),
        ("GET", ["set-aside"]) => return list_set_aside(term, name).await,
        ("POST", []) => (add(term, name, call).await?, "added"),
        ("PATCH", []) => (update(term, name, call).await?, "changed"),
        ("DELETE", []) => (remove(term, name, call).await?, "removed"),
        ("POST", ["set-aside", "retry"]) => {
            // A retry that fails may have delivered earlier messages.
            (retry(term, name, call).await.unwrap_or_else(Reply::from), "asked to repeat messages of")
        }
        ("POST", ["set-aside", "discard"]) => (discard(term, name, call).await?, "discarded messages of"),
        _ => return Err(ApiError::not_found("there is no such path")),
    };
    tracing::info!(target: "audit", user = identity.name(), "{done} {name}");
    Ok(reply)
}

async fn list(term: &Term, identity: &Identity, call: &Call) -> Result<Reply, ApiError> {
    let only = call.parameter("topic");
    let (_, rows) = term.store.list(format!("{TOPICS}{}", only.as_deref().unwrap_or_default())).await?;
    let is_own = identity.filter_in(Scope::Sagas, Verb::Write)?;
    let mut removed = term.outbox.set_aside_counts();
    let mut subscriptions = Vec::new();
    for row in &rows {
        let topic = Topic::decode(row)?;
        for subscriber in &topic.subscribers {
            let name = SubscriptionName { topic: topic.name.clone(), name: subscriber.name() };
            removed.remove(&name);
            subscriptions.push(view(term, &name, Some(subscriber)));
        }
    }
    subscriptions.extend(removed.keys().map(|name| view(term, name, None)));
    subscriptions.retain(|it| is_own(&it.topic) && only.as_ref().is_none_or(|only| *only == it.topic));
    Ok(Reply::ok(&Subscriptions { subscriptions }))
}

async fn add(term: &Term, name: &SubscriptionName, call: &Call) -> Result<Reply, ApiError> {
    if !(1..=TOPIC_CHARS_MAX).contains(&name.topic.chars().count()) {
        return Err(ApiError::invalid(format_args!("a topic's name has 1 to {TOPIC_CHARS_MAX} characters")));
    }
    let settings = Settings::read(term, call).await?;
    let new = settings.applied_to(&Subscriber {
        url: settings.url.clone().ok_or_else(|| ApiError::invalid("a new subscription needs a url"))?,
        name: Some(name.name.clone()),
        id: Some(rand::random()),
        accept: Some(Accept::AnySuccess),
        parallel: Some(PARALLEL_DEFAULT),
        retry_after_max: Some(RETRY_AFTER_SECONDS_MAX),
        detects_text: true,
        ..Subscriber::default()
    });
    let change = |known: Option<&Subscriber>| match known {
        None => Ok(new.clone()),
        Some(known) if settings.applied_to(known) == *known => Ok(known.clone()),
        Some(_) => Err(ApiError::conflict(format_args!(
            "{name} already exists with other settings; `althing subscription update` changes them"
        ))),
    };
    Ok(Reply::ok(&view(term, name, Some(&subscriptions::put(&term.outbox, name, &change).await?))))
}

async fn update(term: &Term, name: &SubscriptionName, call: &Call) -> Result<Reply, ApiError> {
    let settings = Settings::read(term, call).await?;
    let change =
        |known: Option<&Subscriber>| known.map(|it| settings.applied_to(it)).ok_or_else(|| name.not_found());
    Ok(Reply::ok(&view(term, name, Some(&subscriptions::put(&term.outbox, name, &change).await?))))
}

async fn remove(term: &Term, name: &SubscriptionName, call: &Call) -> Result<Reply, ApiError> {
    let discarded = subscriptions::remove(&term.outbox, name, call.flag("discard")?).await?;
    Ok(Reply::ok(&Discarded { discarded }))
}

async fn list_set_aside(term: &Term, name: &SubscriptionName) -> Result<Reply, ApiError> {
    find(term, name).await?;
    let shown = |DeadLetter { queued: Queued { message, .. }, error, .. }| SetAsideMessage {
        message: message_view(&message),
        error,
    };
    let letters = set_aside::list(&term.outbox, name, None).await?;
    Ok(Reply::ok(&SetAsideMessages { messages: letters.into_iter().map(shown).collect() }))
}

async fn retry(term: &Term, name: &SubscriptionName, call: &Call) -> Result<Reply, ApiError> {
    let subscriber = find(term, name).await?.ok_or_else(|| name.not_found())?;
    let letters = select(term, name, call).await?;
    let delivered = set_aside::retry(&term.outbox, &subscriber, &letters).await?;
    Ok(Reply::ok(&Retried { delivered, remaining: letters.len() - delivered }))
}

async fn discard(term: &Term, name: &SubscriptionName, call: &Call) -> Result<Reply, ApiError> {
    find(term, name).await?;
    let letters = select(term, name, call).await?;
    set_aside::discard(&term.outbox, &letters).await;
    Ok(Reply::ok(&Discarded { discarded: letters.len() as u64 }))
}

async fn select(term: &Term, name: &SubscriptionName, call: &Call) -> Result<Vec<DeadLetter>, ApiError> {
    let Selection { id, all } = call.json().await?;
    if id.is_some() == all.unwrap_or(false) {
        return Err(ApiError::invalid("give either id or all"));
    }
    set_aside::list(&term.outbox, name, id.as_deref()).await
}

/// `None` if only messages that it has set aside are left of the subscription.
async fn find(term: &Term, name: &SubscriptionName) -> Result<Option<Subscriber>, ApiError> {
    match subscriptions::find(&term.outbox, name).await? {
        None if term.outbox.set_aside_count(name) == 0 => Err(name.not_found()),
        found => Ok(found),
    }
}

fn view(term: &Term, name: &SubscriptionName, subscriber: Option<&Subscriber>) -> SubscriptionView {
    let backlog =
        subscriber.map(|it| term.outbox.backlog_of(&name.destination(), &it.cursor())).unwrap_or_default();
    SubscriptionView {
        topic: name.topic.clone(),
        name: name.name.clone(),
        url: subscriber.map(|it| it.url.to_string()),
        accept: subscriber.map(|it| match it.accept.unwrap_or_default() {
            Accept::Dtm => "dtm".to_owned(),
            Accept::AnySuccess => "2xx".to_owned(),
        }),
        timeout_seconds: subscriber.map(|it| it.timeout().as_secs()),
        parallel: subscriber.map(Subscriber::parallel),
        set_aside_after: subscriber.map(|it| it.set_aside_after.unwrap_or(0)),
        retry_after_max_seconds: subscriber.map(|it| it.retry_after_max().as_secs()),
        backlog: backlog_view(&backlog),
        set_aside: term.outbox.set_aside_count(name),
    }
}

impl Settings {
    async fn read(term: &Term, call: &Call) -> Result<Settings, ApiError> {
        let settings: Settings = call.json().await?;
        check_range("timeout_seconds", settings.timeout_seconds, 1..=TIMEOUT_SECONDS_MAX)?;
        check_range("parallel", settings.parallel, 1..=PARALLEL_MAX)?;
        check_range(
            "retry_after_max_seconds",
            settings.retry_after_max_seconds,
            0..=RETRY_AFTER_SECONDS_MAX,
        )?;
        if let Some(url) = &settings.url {
            check_form(url)?;
            term.outbox.check_url(url).await?;
        }
        Ok(settings)
    }

    fn applied_to(&self, old: &Subscriber) -> Subscriber {
        let mut new = Subscriber {
            accept: self.accept.or(old.accept),
            timeout: self.timeout_seconds.or(old.timeout),
            parallel: self.parallel.or(old.parallel),
            set_aside_after: self.set_aside_after.or(old.set_aside_after).filter(|calls| *calls > 0),
            retry_after_max: self.retry_after_max_seconds.or(old.retry_after_max),
            ..old.clone()
        };
        if let Some(url) = &self.url {
            new.set_url(url.clone());
        }
        new
    }
}

fn check_range(field: &str, value: Option<u32>, range: RangeInclusive<u32>) -> Result<(), ApiError> {
    if value.is_some_and(|value| !range.contains(&value)) {
        return Err(ApiError::invalid(format_args!(
            "{field} must be from {} to {}",
            range.start(),
            range.end()
        )));
    }
    Ok(())
}

fn check_form(given: &SecretUrl) -> Result<(), ApiError> {
    let text = given.expose();
    match Url::parse(text).ok().filter(|url| url.has_host() && text.parse::<http::Uri>().is_ok()) {
        None => Err(ApiError::invalid(
            "the url must be like http://[USER:PASSWORD@]HOST/PATH, with special characters percent-encoded",
        )),
        Some(_) if given.has_placeholder() => Err(ApiError::invalid(format_args!(
            "{HIDDEN} only stands for a secret in listings; give the real one"
        ))),
        Some(_) => Ok(()),
    }
}
