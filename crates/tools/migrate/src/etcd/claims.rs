//! The keys by which a client holds a lock, a place in an election or a registration.
//!
//! A client that has given one up will never give it up again. So a restore over a keyspace in use leaves the present claims alone, and
//! brings back none.
//!
//! etcd's locks and elections, and Althing's, are keys with a lease. Consul's are rows of `system` that name a session.

use std::collections::HashSet;

use bytes::Bytes;
use etcd_proto::mvccpb::KeyValue;
use serde_json::Value;

const CONSUL_ENTRIES: &[u8] = b"registry/kv/v1/entry/";
const CONSUL_SESSIONS: &[u8] = b"registry/kv/v1/session/";
const CONSUL_LOCK_DELAYS: &[u8] = b"registry/kv/v1/delay/";

/// What becomes of the claims of one snapshot.
pub(super) struct Claims {
    /// Whether Consul's rows count: the keyspace is `system`, and no claim is recreated.
    has_consul: bool,
    /// The leases whose keys are recreated.
    recreated: HashSet<i64>,
    /// The snapshot's Consul sessions whose locked keys are deleted when they end.
    deleting_sessions: HashSet<Bytes>,
}

impl Claims {
    /// Brings back no claim.
    pub(super) fn dropped(is_system: bool) -> Claims {
        Claims { has_consul: is_system, recreated: HashSet::new(), deleting_sessions: HashSet::new() }
    }

    /// Brings back Consul's sessions, and the keys of the leases that are `alive`.
    pub(super) fn recreated(alive: HashSet<i64>) -> Claims {
        Claims { recreated: alive, ..Claims::dropped(false) }
    }

    /// Takes each put of the snapshot, before the first call of [`restored`](Claims::restored).
    pub(super) fn note(&mut self, put: &KeyValue) {
        if self.has_consul
            && let Some(id) = put.key.strip_prefix(CONSUL_SESSIONS)
            && row(put)["behavior"] == "delete"
        {
            self.deleting_sessions.insert(Bytes::copy_from_slice(id));
        }
    }

    /// Whether a key belongs to a client that is alive.
    pub(super) fn is_claim(&self, kv: &KeyValue) -> bool {
        kv.lease != 0 || self.is_session_row(kv) || self.consul_holder(kv).is_some()
    }

    /// What a key of the snapshot is once its claim has ended.
    pub(super) fn restored(&self, kv: KeyValue) -> Option<KeyValue> {
        if kv.lease != 0 {
            return self.recreated.contains(&kv.lease).then_some(kv);
        }
        if self.is_session_row(&kv) {
            return None;
        }
        let Some(session) = self.consul_holder(&kv) else { return Some(kv) };
        let mut entry = row(&kv);
        entry["session"] = Value::Null;
        let released = KeyValue { value: entry.to_string().into(), ..kv };
        (!self.deleting_sessions.contains(session.as_bytes())).then_some(released)
    }

    fn is_session_row(&self, kv: &KeyValue) -> bool {
        self.has_consul && (kv.key.starts_with(CONSUL_SESSIONS) || kv.key.starts_with(CONSUL_LOCK_DELAYS))
    }

    fn consul_holder(&self, kv: &KeyValue) -> Option<String> {
        let entry = (self.has_consul && kv.key.starts_with(CONSUL_ENTRIES)).then(|| row(kv))?;
        entry["session"].as_str().map(str::to_owned)
    }
}

fn row(kv: &KeyValue) -> Value {
    serde_json::from_slice(&kv.value).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELD: &str = r#"{"session":"s1","value":"eA=="}"#;
    const FREE: &str = r#"{"session":null,"value":"eA=="}"#;

    fn put(key: &'static str, value: &'static str, lease: i64) -> KeyValue {
        KeyValue { key: key.into(), value: value.into(), lease, ..KeyValue::default() }
    }

    #[test]
    fn no_claim_comes_back_and_a_consul_key_is_left_as_the_end_of_its_session_leaves_it() {
        let mut claims = Claims::dropped(true);
        claims.note(&put("registry/kv/v1/session/s1", r#"{"behavior":"release"}"#, 0));
        claims.note(&put("registry/kv/v1/session/s2", r#"{"behavior":"delete"}"#, 0));
        for (kv, is_claim, restored) in [
            (put("setting", "good", 0), false, Some("good")),
            (put("jobs/694d", "", 7), true, None),
            (put("registry/kv/v1/session/s1", "{}", 0), true, None),
            (put("registry/kv/v1/delay/leader", "{}", 0), true, None),
            (put("registry/kv/v1/entry/leader", HELD, 0), true, Some(FREE)),
            (put("registry/kv/v1/entry/worker", r#"{"session":"s2"}"#, 0), true, None),
            (put("registry/kv/v1/entry/plain", FREE, 0), false, Some(FREE)),
            (put("registry/kv/v1/entry/damaged", "[", 0), false, Some("[")),
        ] {
            assert_eq!(claims.is_claim(&kv), is_claim, "{kv:?}");
            assert_eq!(claims.restored(kv.clone()).map(|kv| kv.value), restored.map(Bytes::from), "{kv:?}");
        }
    }

    #[test]
    fn on_request_the_keys_of_living_leases_come_back_and_other_keyspaces_have_no_consul_rows() {
        let recreated = Claims::recreated([7].into());
        assert_eq!([7, 8].map(|lease| recreated.restored(put("jobs/1", "", lease)).is_some()), [true, false]);
        for claims in [recreated, Claims::dropped(false)] {
            let entry = put("registry/kv/v1/entry/leader", HELD, 0);
            assert_eq!(claims.restored(entry.clone()), Some(entry));
        }
    }
}
