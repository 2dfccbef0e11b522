//! Topics and their subscribers, which dtm's messages and the outbox share. Each topic is the row `dtm/topics/NAME` of `system`.

use std::time::Duration;

use etcd_machine::{Compare, KeyValue, Revision, TxnRequest};
use futures_util::future::BoxFuture;
use secret::{HIDDEN, SecretUrl};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use url::Url;

use crate::error::ApiError;
use crate::ops;
use crate::store::Store;

/// The prefix of the topics' rows.
pub const TOPICS: &str = "dtm/topics/";
/// The longest name of a topic that the outbox publishes to. It leaves room in a gid for the rest of a message's id.
pub const TOPIC_CHARS_MAX: usize = 64;
/// The longest time-out of a subscriber.
pub const TIMEOUT_SECONDS_MAX: u32 = 600;
/// A subscriber's time-out, unless it has its own. A webhook often does its work before it answers, and a call that times out is repeated.
pub const TIMEOUT_SECONDS_DEFAULT: u32 = 30;

const VERSION: u32 = 1;
/// A message of dtm's API has a branch for each subscriber, and at most this many branches.
const SUBSCRIBERS_MAX: usize = 256;
const SUBSCRIBER_BYTES_MAX: usize = 2048;
/// The leader merges an inherited cursor within a second, so only the latest few matter.
const INHERITED_MAX: usize = 16;

/// A topic as it was read. One that does not exist has no subscribers.
#[derive(Clone, Default)]
pub struct Topic {
    /// Its name.
    pub name: String,
    /// In the order in which they subscribed.
    pub subscribers: Vec<Subscriber>,
    /// Those that have left with a backlog, which the outbox sets aside. They get no calls. Needs `Feature::DepartedSubscribers`.
    pub departed: Vec<Subscriber>,
    revision: Revision,
}

#[derive(Serialize, Deserialize)]
struct Row {
    version: u32,
    subscribers: Vec<Subscriber>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    departed: Vec<Subscriber>,
}

/// One subscription, as it is stored. Its options apply to the outbox's messages; those of dtm's own API keep dtm's rules.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscriber {
    /// What is called.
    #[serde(serialize_with = "secret::exposed")]
    pub url: SecretUrl,
    /// A note for people.
    pub remark: String,
    /// Which answers mean that it has taken a message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accept: Option<Accept>,
    /// In seconds. See [`Subscriber::timeout()`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u32>,
    /// Tells it from an earlier subscription of the same URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// See [`Subscriber::name()`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// See [`Subscriber::cursor()`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// The cursors of the removed subscriptions whose backlog it takes over.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inherits: Vec<String>,
    /// See [`Subscriber::parallel()`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parallel: Option<u32>,
    /// A message is set aside after this many failed calls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub set_aside_after: Option<u32>,
    /// In seconds. See [`Subscriber::retry_after_max()`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after_max: Option<u32>,
    /// Whether a message that is not JSON is sent as `text/plain`. dtm labels everything as JSON.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub detects_text: bool,
    /// Whether it is one of [`Topic::departed`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_departed: bool,
}

/// Which answers of a subscriber are a success.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Accept {
    /// Status 200, unless the body has the word `FAILURE` or `ONGOING`.
    #[default]
    #[serde(rename = "dtm")]
    Dtm,
    /// Any status from 200 to 299, whatever the body says.
    #[serde(rename = "2xx")]
    AnySuccess,
}

impl Topic {
    /// A linearizable read.
    pub fn read<'a>(system: &'a Store, name: &'a str) -> BoxFuture<'a, Result<Topic, ApiError>> {
        Box::pin(async move {
            system.barrier().await?;
            Topic::read_local(system, name)
        })
    }

    /// The topic as this member has applied it.
    pub fn read_local(system: &Store, name: &str) -> Result<Topic, ApiError> {
        match system.get_local(Topic::key(name))? {
            Some(row) => Topic::decode(&row),
            None => Ok(Topic { name: name.to_owned(), ..Topic::default() }),
        }
    }

    /// Decodes a row below [`TOPICS`].
    pub fn decode(row: &KeyValue) -> Result<Topic, ApiError> {
        let stored = serde_json::from_slice::<Row>(&row.value).ok().filter(|it| it.version == VERSION);
        let Row { subscribers, departed, .. } = stored
            .ok_or_else(|| ApiError::internal("the topic's record is damaged, or of a newer version"))?;
        let name = String::from_utf8_lossy(&row.key[TOPICS.len()..]).into_owned();
        Ok(Topic { name, subscribers, departed, revision: row.mod_revision })
    }

    /// The key of a topic's row.
    pub fn key(name: &str) -> String {
        format!("{TOPICS}{name}")
    }

    /// Holds unless the topic has changed since it was read.
    pub fn unchanged(&self) -> Compare {
        ops::unchanged(Topic::key(&self.name), self.revision)
    }

    /// The write that stores the subscribers, unless the topic has changed since it was read.
    pub fn to_write(&self) -> Result<TxnRequest, ApiError> {
        self.check_limits()?;
        let row =
            Row { version: VERSION, subscribers: self.subscribers.clone(), departed: self.departed.clone() };
        let value = serde_json::to_vec(&row).expect("a topic has only text keys");
        let success = vec![ops::put(Topic::key(&self.name), value)];
        Ok(TxnRequest { compare: vec![self.unchanged()], success, failure: Vec::new() })
    }

    /// The write that deletes the topic, unless it has changed since it was read.
    pub fn to_delete(&self) -> TxnRequest {
        let success = vec![ops::delete(Topic::key(&self.name))];
        TxnRequest { compare: vec![self.unchanged()], success, failure: Vec::new() }
    }

    /// Gives a removed subscription's backlog to the latest subscriber whose URL differs only in its login. Returns whether there is one.
    pub fn hand_over(&mut self, removed: &Subscriber) -> bool {
        let Some(address) = without_login(&removed.url) else { return false };
        let heir = self.subscribers.iter_mut().rfind(|it| without_login(&it.url).as_ref() == Some(&address));
        let Some(Subscriber { inherits, .. }) = heir else { return false };
        inherits.extend(removed.inherits.iter().cloned().chain([removed.cursor()]));
        inherits.drain(..inherits.len().saturating_sub(INHERITED_MAX));
        true
    }

    /// Has the outbox set a removed subscription's backlog aside, under its name. The row forgets the secrets of its URL.
    pub fn set_backlog_aside(&mut self, mut removed: Subscriber) {
        removed.set_url(removed.url.to_string().into());
        self.departed.push(Subscriber { has_departed: true, ..removed });
    }

    fn check_limits(&self) -> Result<(), ApiError> {
        if self.subscribers.len() > SUBSCRIBERS_MAX {
            return Err(ApiError::invalid(format_args!("a topic has at most {SUBSCRIBERS_MAX} subscribers")));
        }
        if self
            .subscribers
            .iter()
            .any(|it| it.url.is_empty() || it.url.expose().len() + it.remark.len() > SUBSCRIBER_BYTES_MAX)
        {
            return Err(ApiError::invalid(format_args!(
                "a subscriber needs a url, which with its remark has at most {SUBSCRIBER_BYTES_MAX} bytes"
            )));
        }
        Ok(())
    }
}

impl Subscriber {
    /// The longest pause that its `Retry-After` can ask for. A subscription made with dtm's API ignores the header until this is set.
    pub fn retry_after_max(&self) -> Duration {
        Duration::from_secs(self.retry_after_max.unwrap_or(0).into())
    }

    /// Its name within the topic. A subscription of dtm's API gets a derived name, which does not depend on its password.
    pub fn name(&self) -> String {
        self.name
            .clone()
            .unwrap_or_else(|| format!("dtm-{}", &self.digest(&source_of_name(self.url.expose()))[..8]))
    }

    /// The key of its cursor in the topic's log.
    pub fn cursor(&self) -> String {
        self.cursor.clone().unwrap_or_else(|| self.digest(self.url.expose()))
    }

    /// Changes the URL, and keeps the name and the cursor.
    pub fn set_url(&mut self, url: SecretUrl) {
        self.name = Some(self.name());
        self.cursor = Some(self.cursor());
        self.url = url;
    }

    /// How long an answer may take.
    pub fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout.unwrap_or(TIMEOUT_SECONDS_DEFAULT).into())
    }

    /// The most calls at a time. With 1, all messages keep their order, whatever their keys.
    pub fn parallel(&self) -> u32 {
        self.parallel.unwrap_or(1)
    }

    fn digest(&self, url: &str) -> String {
        let text = self.id.map_or_else(|| url.to_owned(), |id| format!("{id} {url}"));
        let head = Sha256::digest(text)[..16].try_into().expect("the slice has 16 bytes");
        format!("{:032x}", u128::from_be_bytes(head))
    }
}

/// The URL without its password or token. Dead letters are stored under a derived name, so this cannot follow how URLs are shown.
fn source_of_name(text: &str) -> String {
    let hide = |mut url: Url| {
        match url.password() {
            Some(_) => url.set_password(Some(HIDDEN)).ok()?,
            None if url.username().is_empty() => return None,
            None => url.set_username(HIDDEN).ok()?,
        }
        Some(url.into())
    };
    Url::parse(text).ok().and_then(hide).unwrap_or_else(|| text.to_owned())
}

fn without_login(url: &SecretUrl) -> Option<Url> {
    let mut url = Url::parse(url.expose()).ok()?;
    url.set_password(None).and(url.set_username("")).ok()?;
    Some(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscription_of_cluster_version_4_keeps_its_row_and_its_cursor() {
        let stored = r#"{"url":"http://a:b@c/","remark":"","id":7}"#;
        let mut subscriber: Subscriber = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&subscriber).unwrap(), stored);
        let name = subscriber.name();
        subscriber.set_url("http://elsewhere/".into());
        assert_eq!(subscriber.cursor(), "16b7060d37eaf42dac2b84ccfc78cdfe");
        assert_eq!(subscriber.name(), name);
    }

    #[test]
    fn a_derived_name_is_that_of_earlier_releases_and_outlasts_the_subscription() {
        let stored = r#"{"url":"http://a:swordfish@c/?code=swordfish","remark":"","id":7}"#;
        let subscriber: Subscriber = serde_json::from_str(stored).unwrap();
        let mut topic = Topic::default();
        topic.set_backlog_aside(subscriber.clone());
        let departed = &topic.departed[0];
        assert_eq!([subscriber.name(), departed.name()], ["dtm-1307dbc2"; 2]);
        assert_eq!(departed.cursor(), subscriber.cursor());
        assert!(!departed.url.expose().contains("swordfish"));
    }

    #[test]
    fn only_a_url_that_differs_in_nothing_but_its_login_inherits_a_backlog() {
        let at = |url: &str| Subscriber { url: url.into(), ..Subscriber::default() };
        for (url, inherits) in [
            ("http://shop:new@mailer/a", true),
            ("http://token@mailer/a", true),
            ("http://mailer/a", true),
            ("http://shop:old@mailer/b", false),
            ("http://shop:old@mailer:81/a", false),
        ] {
            let mut topic = Topic { subscribers: vec![at(url)], ..Topic::default() };
            assert_eq!(topic.hand_over(&at("http://shop:old@mailer/a")), inherits, "{url}");
        }
    }
}
