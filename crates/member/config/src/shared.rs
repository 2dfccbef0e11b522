//! The settings that should be the same on all members, in a form in which they can be compared.

use std::collections::BTreeSet;

use crate::settings::Settings;
use crate::values;

/// One such setting. Every user may read it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedSetting {
    /// The flag.
    pub name: &'static str,
    /// The same for all spellings of a value.
    pub value: String,
    /// Whether a difference makes the answer to a request depend on the member that gets it, or on the one that leads.
    pub must_agree: bool,
}

#[derive(Clone, Copy)]
enum Form {
    Text,
    Switch,
    Size,
    Millis,
    Seconds,
    Duration,
    /// What precedes the first comma. The rest names files.
    Kind,
    /// Only whether it is set.
    Presence,
    /// A list of hosts or keys, of which only a digest is shown.
    PrivateList,
}

const MUST_AGREE: [(&str, Form); 8] = [
    ("allow-outbound", Form::PrivateList),
    ("auth-token", Form::Kind),
    ("datacenter", Form::Text),
    ("dns-domain", Form::Text),
    ("max-request-bytes", Form::Size),
    ("max-txn-ops", Form::Size),
    ("prefix-priorities", Form::PrivateList),
    ("prefix-quotas", Form::PrivateList),
];

const SHOULD_AGREE: [(&str, Form); 22] = [
    ("agent-deregister-after", Form::Duration),
    ("archive-retention", Form::Duration),
    ("auth-token-ttl", Form::Seconds),
    ("auto-compaction-mode", Form::Text),
    ("auto-compaction-retention", Form::Text),
    ("backup-continuous", Form::Switch),
    ("backup-interval", Form::Duration),
    ("backup-keep", Form::Size),
    ("backup-to", Form::Presence),
    ("client-cert-allowed-cn", Form::PrivateList),
    ("client-cert-auth", Form::Switch),
    ("cors", Form::PrivateList),
    ("election-timeout", Form::Millis),
    ("enable-grpc-gateway", Form::Switch),
    ("encryption-key-file", Form::Presence),
    ("heartbeat-interval", Form::Millis),
    ("id-retention", Form::Seconds),
    ("quota-backend-bytes", Form::Size),
    ("replace-dead-after", Form::Duration),
    ("saga-calls-per-destination", Form::Size),
    ("saga-retention", Form::Seconds),
    ("transaction-retention", Form::Seconds),
];

pub(crate) fn of(settings: &Settings) -> Vec<SharedSetting> {
    let read =
        |(name, form), must_agree| SharedSetting { name, value: value(settings, name, form), must_agree };
    MUST_AGREE
        .map(|flag| read(flag, true))
        .into_iter()
        .chain(SHOULD_AGREE.map(|flag| read(flag, false)))
        .collect()
}

fn value(settings: &Settings, name: &'static str, form: Form) -> String {
    let text = settings.text(name).trim();
    let read = match form {
        // Earlier releases report their default, and a rolling upgrade must not look like a difference.
        _ if text.is_empty() && name == "cors" => Ok(format!("a list with the digest {:08x}", digest("*"))),
        _ if text.is_empty() => Ok("unset".to_owned()),
        Form::Text => Ok(text.trim_matches('.').to_ascii_lowercase()),
        Form::Switch => settings.is_on(name).map(|is_on| is_on.to_string()),
        Form::Size => settings.size(name, i64::MIN, i64::MAX).map(|size| size.to_string()),
        Form::Millis => settings.millis(name, 0, u64::MAX).map(|millis| format!("{millis}ms")),
        Form::Seconds => settings.seconds(name, 0, u64::MAX).map(|seconds| format!("{seconds}s")),
        Form::Duration => settings.duration(name).map(|duration| format!("{duration:?}")),
        Form::Kind => Ok(values::list(text).take(1).collect()),
        Form::Presence => Ok("set".to_owned()),
        Form::PrivateList => Ok(format!("a list with the digest {:08x}", digest(text))),
    };
    // The code that uses a setting refuses a bad value.
    read.unwrap_or_else(|_| text.to_owned())
}

/// FNV-1a of the sorted elements. Members of different releases compare it, so it must not change.
fn digest(list: &str) -> u32 {
    let elements: BTreeSet<_> = values::list(list).collect();
    let bytes = elements.iter().flat_map(|element| element.bytes().chain([0]));
    bytes.fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_meaning_of_a_value_counts_and_no_host_is_shown() {
        let with = |name, value| of(&Settings::of(&[(name, value)], &[], "").unwrap());
        for (name, value, same, other) in [
            ("allow-outbound", "secret,b", "b, secret", "b"),
            ("election-timeout", "", "1s", "2s"),
            ("max-request-bytes", "1MiB", "1048576", "1MB"),
            ("backup-to", "/secret", "/b", ""),
        ] {
            assert_eq!(with(name, value), with(name, same));
            assert_ne!(with(name, value), with(name, other));
            assert!(!format!("{:?}", with(name, value)).contains("secret"));
        }
        assert!(with("name", "").iter().all(|setting| crate::flags::find(setting.name).is_some()));
    }
}
