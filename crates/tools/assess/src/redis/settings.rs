//! Judges `CONFIG GET` by the server's table of settings.

use std::collections::BTreeMap;

use redis_machine::Settings;
use report::escape::shell_word;
use report::failure::Failure;

use super::node::Node;
use crate::assessment::{Assessment, Finding, excerpt};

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
    changed: BTreeMap<String, String>,
    /// Of all primaries together.
    pub(super) maxmemory: u64,
}

pub(super) async fn examine(
    node: &mut Node,
    primaries: u64,
    assessment: &mut Assessment,
) -> Result<Taken, Failure> {
    let reply = node.connection.call("CONFIG GET *").await?;
    let mut given: BTreeMap<_, _> =
        reply.items().chunks_exact(2).map(|pair| (pair[0].text(), pair[1].text())).collect();
    if let Some(why) = reply.refusal("CONFIG GET") {
        assessment.not_seen(format_args!("settings, such as notify-keyspace-events: {why}"));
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
    let (mut taken, defaults) = (Taken { maxmemory, ..Taken::default() }, Settings::default());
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
    pub(super) fn command(&self) -> Option<String> {
        let pairs: String =
            self.changed.iter().map(|(name, value)| format!(" {name} {}", shell_word(value))).collect();
        (!pairs.is_empty()).then(|| format!("redis-cli -h MEMBER config set{pairs}"))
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
            taken.command().unwrap(),
            "redis-cli -h MEMBER config set maxmemory 300 notify-keyspace-events '$E'"
        );
    }

    #[test]
    fn what_is_called_lacking_cannot_be_set() {
        assert!(LACKING.iter().all(|(name, ..)| Settings::default().set(name, "7").is_err()));
    }
}
