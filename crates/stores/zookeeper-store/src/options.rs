//! The options of a ZooKeeper keyspace, as the catalog has them.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

use keyspaces::{Setting, Values};
use zookeeper_machine::{SaslDigest, Settings};

/// ZooKeeper's `minSessionTimeout`.
pub const MIN_SESSION_TIMEOUT: &str = "min-session-timeout-ms";
/// ZooKeeper's `maxSessionTimeout`.
pub const MAX_SESSION_TIMEOUT: &str = "max-session-timeout-ms";
/// ZooKeeper's `jute.maxbuffer`.
pub const MAX_PACKET_BYTES: &str = "max-packet-bytes";
/// ZooKeeper's `maxClientCnxns`.
pub const MAX_CLIENT_CONNECTIONS: &str = "max-client-connections";
/// ZooKeeper's `DigestAuthenticationProvider.superDigest`.
pub const SUPER_DIGEST: &str = "super-digest";
/// The users of a JAAS file: `NAME:HEX,…`, with each one's [`SaslDigest`].
pub const SASL_DIGESTS: &str = "sasl-digests";
/// ZooKeeper's `superUser`.
pub const SASL_SUPER_USERS: &str = "sasl-super-users";
/// ZooKeeper's `sessionRequireClientSASLAuth`.
pub const REQUIRE_SASL: &str = "require-sasl";
/// ZooKeeper's `enforceQuota`.
pub const ENFORCE_QUOTA: &str = "enforce-quota";
/// ZooKeeper's `znode.container.maxNeverUsedIntervalMs`.
pub const UNUSED_CONTAINER: &str = "unused-container-ms";

/// A write must fit into one message between members.
pub const PACKET_BYTES_LIMIT: usize = 32 << 20;

const SWITCH: Values = Values::OneOf(&["false", "true"]);

/// All options of the model.
pub const SETTINGS: &[Setting] = &[
    Setting::QUOTA,
    Setting { name: MIN_SESSION_TIMEOUT, values: Values::Number("milliseconds") },
    Setting { name: MAX_SESSION_TIMEOUT, values: Values::Number("milliseconds") },
    Setting { name: MAX_PACKET_BYTES, values: Values::Number("bytes") },
    Setting { name: MAX_CLIENT_CONNECTIONS, values: Values::Text("a number, or 0 for no limit") },
    Setting { name: SUPER_DIGEST, values: Values::Text("NAME:HASH") },
    Setting { name: SASL_DIGESTS, values: Values::Text("NAME:HASH,…") },
    Setting { name: SASL_SUPER_USERS, values: Values::Text("NAME,…") },
    Setting { name: REQUIRE_SASL, values: SWITCH },
    Setting { name: ENFORCE_QUOTA, values: SWITCH },
    Setting { name: UNUSED_CONTAINER, values: Values::Text("milliseconds, or 0 for never") },
];

/// Reads all options of a keyspace.
///
/// # Errors
/// A value is invalid, or two contradict each other. The message repeats no secret.
pub fn parse(options: &BTreeMap<String, String>) -> Result<Settings, String> {
    let mut settings = Settings::default();
    let mut own = options.iter().filter(|(name, _)| !keyspaces::ports::is_port_option(name));
    own.try_for_each(|(name, value)| set(&mut settings, name, value))?;
    let (min, max) = (settings.timeout_ms_min, settings.timeout_ms_max);
    if min > max {
        return Err(format!("{MIN_SESSION_TIMEOUT} ({min}) is above {MAX_SESSION_TIMEOUT} ({max})"));
    }
    if settings.requires_sasl && settings.sasl_users.is_empty() {
        return Err(format!("{REQUIRE_SASL} needs SASL users: add ZooKeeper's JAAS file with --from-config"));
    }
    Ok(settings)
}

/// Reads one option. Those that are not part of [`Settings`] are skipped.
///
/// # Errors
/// The value is invalid.
pub fn set(settings: &mut Settings, name: &str, value: &str) -> Result<(), String> {
    let items = value.split(',').map(str::trim).filter(|item| !item.is_empty());
    match name {
        MIN_SESSION_TIMEOUT => settings.timeout_ms_min = number(name, value, 1..=i32::MAX)?,
        MAX_SESSION_TIMEOUT => settings.timeout_ms_max = number(name, value, 1..=i32::MAX)?,
        MAX_PACKET_BYTES => settings.packet_bytes_max = number(name, value, 1024..=PACKET_BYTES_LIMIT)?,
        MAX_CLIENT_CONNECTIONS => {
            settings.address_connections_max = number(name, value, 0..=i32::MAX as usize)?
        }
        SUPER_DIGEST if is_digest_identity(value) => settings.super_digest = Some(value.to_owned()),
        SUPER_DIGEST => {
            return Err(format!("{name} must be NAME:HASH, with the Base64 SHA-1 of NAME:PASSWORD"));
        }
        SASL_DIGESTS => {
            let invalid =
                || format!("{name} must be NAME:HASH,…: read a JAAS file with --from-config to set it");
            settings.sasl_users = items.map(sasl_user).collect::<Option<_>>().ok_or_else(invalid)?;
        }
        SASL_SUPER_USERS => settings.sasl_super_users = items.map(str::to_owned).collect(),
        REQUIRE_SASL => settings.requires_sasl = value == "true",
        ENFORCE_QUOTA => settings.enforces_quotas = value == "true",
        UNUSED_CONTAINER => settings.unused_container_ms = number(name, value, 0..=i64::MAX)?,
        _ => {}
    }
    Ok(())
}

fn number<T: FromStr + PartialOrd + Display>(
    name: &str,
    value: &str,
    range: RangeInclusive<T>,
) -> Result<T, String> {
    let invalid =
        || format!("{name} must be a number from {} to {}, not {value:?}", range.start(), range.end());
    value.parse().ok().filter(|number| range.contains(number)).ok_or_else(invalid)
}

fn is_digest_identity(text: &str) -> bool {
    const SHA1_BASE64_LEN: usize = 28;
    text.split_once(':').is_some_and(|(_, hash)| hash.len() == SHA1_BASE64_LEN && hash.ends_with('='))
}

fn sasl_user(text: &str) -> Option<(String, SaslDigest)> {
    let (name, hex) = text.rsplit_once(':').filter(|(name, hex)| !name.is_empty() && hex.len() == 32)?;
    Some((name.to_owned(), SaslDigest(u128::from_str_radix(hex, 16).ok()?)))
}
