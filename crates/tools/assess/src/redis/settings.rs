//! Judges `CONFIG GET` by the server's table of settings.

use std::collections::BTreeMap;

use redis_machine::Settings;
use report::failure::Failure;

use super::node::Node;
use crate::assessment::{Assessment, Finding, excerpt};
use crate::guard::is_loopback;

/// The size of the data is estimated from a sample, and a cache changes while it is copied.
const SIZE_MARGIN: f64 = 1.125;

/// Settings that a keyspace lacks and that clients can notice: the name, the value that does nothing, and what happens instead.
const LACKING: [(&str, &str, &str); 3] = [
    ("min-replicas-to-write", "0", "it cannot be set, since every write waits for a majority"),
    ("maxmemory-clients", "0", "it cannot be set; each connection has limits of its own"),
    ("cluster-databases", "1", "a keyspace with shards has only database 0"),
];

/// What a keyspace should take over.
#[derive(Default)]
pub(super) struct Taken {
    /// Those that differ from a keyspace's defaults.
    pub(super) changed: BTreeMap<String, String>,
    /// Of all primaries together.
    pub(super) maxmemory: u64,
    /// Whether a client without a password must be on the server's machine.
    pub(super) is_local: bool,
}

pub(super) async fn examine(
    node: &mut Node,
    primaries: u64,
    assessment: &mut Assessment,
) -> Result<Taken, Failure> {
    let reply = node.connection.call("CONFIG GET *").await?;
    let mut given: BTreeMap<_, _> =
        reply.items().as_chunks::<2>().0.iter().map(|pair| (pair[0].text(), pair[1].text())).collect();
    if let Some(why) = reply.refusal("CONFIG GET") {
        assessment.not_seen_for_plan(format_args!("settings, such as notify-keyspace-events: {why}"));
        for name in ["maxmemory", "maxmemory-policy"] {
            given
                .extend(node.field(&name.replace('-', "_")).map(|value| (name.to_owned(), value.to_owned())));
        }
    }
    Ok(check(given, primaries, assessment))
}

fn check(mut given: BTreeMap<String, String>, primaries: u64, assessment: &mut Assessment) -> Taken {
    // The limit of a keyspace covers all its shards.
    let maxmemory =
        given.get("maxmemory").and_then(|it| it.parse().ok()).unwrap_or(0_u64).saturating_mul(primaries);
    given.insert("maxmemory".to_owned(), maxmemory.to_string());
    let is_local = given.get("protected-mode").is_some_and(|mode| mode == "yes")
        || given.get("bind").is_some_and(|addresses| is_loopback(addresses));
    let (mut taken, defaults) = (Taken { maxmemory, is_local, ..Taken::default() }, Settings::default());
    // Only settings that have an effect get this far, and none of those is a secret.
    for (name, value) in given.iter().filter(|(name, _)| Settings::has_effect(name)) {
        let mut settings = Settings::default();
        match settings.set(name, value) {
            Err(why) => {
                assessment.block(Finding::new("setting", name, format_args!("{}: {why}", excerpt(value))))
            }
            Ok(()) if settings.text(name) == defaults.text(name) => {}
            Ok(()) => {
                taken.changed.extend(settings.changed().map(|(name, value)| (name.into(), value.into())))
            }
        }
    }
    for (name, neutral, detail) in LACKING {
        if given.get(name).is_some_and(|value| value != neutral) {
            assessment.warn(Finding::new("setting", name, detail));
        }
    }
    taken
}

impl Taken {
    /// Raises `maxmemory` so that the keyspace holds as many keys as the source can. The same data takes `source_bytes` of the source's
    /// limit, and `data_bytes` in a keyspace.
    pub(super) fn scale_maxmemory(&mut self, source_bytes: u64, data_bytes: u64) {
        if self.maxmemory == 0 || source_bytes == 0 {
            return;
        }
        // A source can be above its limit.
        let growth = (self.maxmemory as f64 / source_bytes as f64).max(1.0);
        let needed_bytes = (data_bytes as f64 * growth * SIZE_MARGIN) as i64;
        if needed_bytes.unsigned_abs() > self.maxmemory {
            self.maxmemory = needed_bytes.unsigned_abs().next_multiple_of(1 << 20);
            self.changed.insert("maxmemory".to_owned(), self.maxmemory.to_string());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_taken_over_refused_or_ignored() {
        let given = [
            ("maxmemory", "100"),
            ("maxmemory-policy", "allkeys-lrm"),
            ("notify-keyspace-events", "$E"),
            ("timeout", "0"),
            ("min-replicas-to-write", "1"),
            ("requirepass", "secret"),
        ];
        let mut assessment = Assessment::empty();
        let taken = check(given.map(|(name, value)| (name.into(), value.into())).into(), 3, &mut assessment);
        assert_eq!(assessment.names(), "maxmemory-policy; min-replicas-to-write");
        assert_eq!(
            serde_json::json!(taken.changed),
            serde_json::json!({ "maxmemory": "300", "notify-keyspace-events": "$E" })
        );
    }

    #[test]
    fn maxmemory_grows_with_what_the_keys_take_here_and_never_shrinks() {
        // In MiB: the source's limit and use, the data in a keyspace, and the planned limit.
        for (limit, used, data, expected) in
            [(30, 30, 40, 45), (30, 15, 20, 45), (30, 60, 80, 90), (30, 30, 10, 30), (0, 30, 40, 0)]
        {
            let mut taken = Taken { maxmemory: limit << 20, ..Taken::default() };
            taken.scale_maxmemory(used << 20, data << 20);
            assert_eq!(taken.maxmemory >> 20, expected);
        }
    }

    #[test]
    fn what_is_called_lacking_cannot_be_set() {
        assert!(LACKING.iter().all(|(name, ..)| Settings::default().set(name, "7").is_err()));
    }
}
