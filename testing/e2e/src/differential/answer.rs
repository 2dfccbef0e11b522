//! What a server said, without what differs between any two clusters.

use std::fmt;

use serde_json::{Map, Value};

/// One answer.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Answer {
    /// gRPC's code, 0 if it was granted.
    pub code: i32,
    /// The text of a refusal.
    pub text: String,
    /// The messages, masked.
    pub messages: Vec<Value>,
    /// A token, which is no part of the comparison.
    token: Token,
}

/// Equal to every other.
#[derive(Clone, Debug, Default)]
struct Token(Option<String>);

impl PartialEq for Token {
    fn eq(&self, _other: &Token) -> bool {
        true
    }
}

/// What no two clusters have in common, or no two moments.
const MASKED: [&str; 12] = [
    "cluster_id",
    "member_id",
    "raft_term",
    "token",
    "leader",
    "version",
    "dbSize",
    "dbSizeInUse",
    "raftIndex",
    "raftTerm",
    "raftAppliedIndex",
    "consensus",
];

impl Answer {
    /// A granted request.
    pub fn granted(path: &str, mut messages: Vec<Value>) -> Answer {
        let token = messages.first().and_then(|message| message.get("token")?.as_str()).map(str::to_owned);
        messages.iter_mut().for_each(|message| mask(path, message));
        if path == "watch" {
            messages = vec![told(&messages)];
        }
        Answer { messages, token: Token(token), ..Answer::default() }
    }

    /// A refused one.
    pub fn refused(code: i32, text: &str) -> Answer {
        Answer { code, text: text.to_owned(), ..Answer::default() }
    }

    /// The token, of a login.
    pub fn token(&self) -> Option<String> {
        self.token.0.clone()
    }

    /// Whether the client must log in again. A watcher learns that from its cancellation.
    pub fn refuses_token(&self) -> bool {
        let cancel_reason = self.messages.first().and_then(|told| told["cancel_reason"].as_str());
        let refusal = cancel_reason.unwrap_or(&self.text);
        ["invalid auth token", "auth store is old"].iter().any(|void| refusal.contains(void))
    }

    /// Whether a range was granted, and nothing found.
    pub fn is_empty_range(&self) -> bool {
        self.text.is_empty() && self.messages.iter().all(|message| message.get("kvs").is_none())
    }

    /// The store's revision, as the header says.
    pub fn revision(&self) -> Option<i64> {
        self.messages.first()?.get("header")?.get("revision")?.as_str()?.parse().ok()
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.text {
            "" => write!(f, "{}", Value::Array(self.messages.clone())),
            text => write!(f, "{}: {text}", self.code),
        }
    }
}

/// `version` is a server's in one answer, and a key's in others.
fn mask(path: &str, value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| mask(path, item)),
        Value::Object(fields) => {
            fields.retain(|name, _| {
                !MASKED.contains(&name.as_str()) || (name == "version" && path != "maintenance/status")
            });
            if path.ends_with("timetolive") && fields.contains_key("grantedTTL") {
                fields.remove("TTL");
                // etcd lists them in no fixed order.
                if let Some(Value::Array(keys)) = fields.get_mut("keys") {
                    keys.sort_by_key(ToString::to_string);
                }
            }
            fields.values_mut().for_each(|field| mask(path, field));
        }
        _ => {}
    }
}

/// What a watcher learned, however it was cut into messages.
fn told(messages: &[Value]) -> Value {
    let mut all = Map::new();
    for (name, value) in messages.iter().filter_map(Value::as_object).flatten() {
        match (all.get_mut(name), value) {
            (Some(Value::Array(events)), Value::Array(more)) => events.extend(more.iter().cloned()),
            (_, value) if name != "header" => drop(all.insert(name.clone(), value.clone())),
            _ => {}
        }
    }
    Value::Object(all)
}
