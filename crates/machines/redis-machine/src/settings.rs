//! What `CONFIG SET` changes. Settings are replicated, so they hold for the whole keyspace and survive restarts.

use std::collections::BTreeMap;

use state_machine::{Feature, Version};
use types::{Reader, Wire, WireError};

use crate::limits::{OutputLimits, REQUEST_BYTES_MAX, STRING_BYTES_MAX};
use crate::number::parse_i64;

/// The classes of `notify-keyspace-events` that `A` stands for.
const ALL_CLASSES: &str = "g$lshzxetd";
const OTHER_CLASSES: &str = "nKEm";

const POLICIES: [&str; 8] = [
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "noeviction",
];

#[derive(Clone, Copy)]
enum Syntax {
    Integer(i64, i64),
    Memory,
    /// From 1 MiB, as in Redis, up to this.
    RequestBytes(usize),
    OutputLimits,
    OneOf(&'static [&'static str]),
    EventClasses,
    /// Describes how the server works, and accepts no other value.
    Fixed,
}

const COUNT: Syntax = Syntax::Integer(0, i64::MAX);
const YES_OR_NO: Syntax = Syntax::OneOf(&["yes", "no"]);

/// Name, default and syntax.
const EFFECTIVE: &[(&str, &str, Syntax)] = &[
    ("maxmemory", "0", Syntax::Memory),
    ("maxmemory-policy", "noeviction", Syntax::OneOf(&POLICIES)),
    ("maxmemory-samples", "5", Syntax::Integer(1, 64)),
    ("lfu-log-factor", "10", COUNT),
    ("lfu-decay-time", "1", COUNT),
    ("notify-keyspace-events", "", Syntax::EventClasses),
    ("slowlog-log-slower-than", "10000", Syntax::Integer(-1, i64::MAX)),
    ("slowlog-max-len", "128", Syntax::Integer(0, 100_000)),
    ("latency-monitor-threshold", "0", COUNT),
    ("busy-reply-threshold", "5000", COUNT),
    ("timeout", "0", Syntax::Integer(0, i32::MAX as i64)),
    ("maxclients", "10000", Syntax::Integer(1, i32::MAX as i64)),
    ("tracking-table-max-keys", "1000000", COUNT),
    ("stream-node-max-entries", "100", COUNT),
    ("hll-sparse-max-bytes", "3000", Syntax::Memory),
];

const STORED: &[(&str, &str, Syntax)] = &[
    // These only change what OBJECT ENCODING reports.
    ("hash-max-listpack-entries", "128", COUNT),
    ("hash-max-listpack-value", "64", Syntax::Memory),
    ("set-max-intset-entries", "512", COUNT),
    ("zset-max-listpack-entries", "128", COUNT),
    ("zset-max-listpack-value", "64", Syntax::Memory),
    ("list-max-listpack-size", "-2", Syntax::Integer(i32::MIN as i64, i32::MAX as i64)),
    // These tune Redis' internals. Tools set them, so they are stored, but they have no effect.
    ("list-compress-depth", "0", COUNT),
    ("stream-node-max-bytes", "4096", Syntax::Memory),
    ("lazyfree-lazy-eviction", "no", YES_OR_NO),
    ("lazyfree-lazy-expire", "no", YES_OR_NO),
    ("lazyfree-lazy-server-del", "no", YES_OR_NO),
    ("lazyfree-lazy-user-del", "no", YES_OR_NO),
    ("lazyfree-lazy-user-flush", "no", YES_OR_NO),
    ("activerehashing", "yes", YES_OR_NO),
    ("sanitize-dump-payload", "yes", Syntax::OneOf(&["yes", "no", "clients"])),
    ("appendonly", "yes", YES_OR_NO),
    ("aof-use-rdb-preamble", "yes", YES_OR_NO),
    ("databases", "16", Syntax::Fixed),
    ("save", "", Syntax::Fixed),
    ("min-replicas-to-write", "0", Syntax::Fixed),
];

/// What `Feature::LargeRedisRequests` adds.
const CLIENT_LIMITS: &[(&str, &str, Syntax)] = &[
    ("proto-max-bulk-len", "536870912", Syntax::RequestBytes(STRING_BYTES_MAX)),
    ("client-query-buffer-limit", "1073741824", Syntax::RequestBytes(REQUEST_BYTES_MAX)),
    (OUTPUT_LIMITS, "normal 0 0 0 slave 268435456 0 0 pubsub 33554432 0 0", Syntax::OutputLimits),
];

const OUTPUT_LIMITS: &str = "client-output-buffer-limit";

/// What takes their place without that feature.
const FIXED_BULK_LEN: (&str, &str, Syntax) = ("proto-max-bulk-len", "16777216", Syntax::Fixed);

/// What `Feature::Redis74Results` adds. They only change what OBJECT ENCODING reports.
const STORED_7_4: &[(&str, &str, Syntax)] =
    &[("set-max-listpack-entries", "128", COUNT), ("set-max-listpack-value", "64", COUNT)];

/// What `Feature::CheckedGrowth` adds. Redis has no such setting. With `Feature::GrowthAlwaysChecked` a stored `no` has no effect.
const CHECK_GROWTH: (&str, &str, Syntax) = ("althing-check-growth", "yes", YES_OR_NO);

/// Older names, and the current ones.
const ALIASES: [(&str, &str); 6] = [
    ("hash-max-ziplist-entries", "hash-max-listpack-entries"),
    ("hash-max-ziplist-value", "hash-max-listpack-value"),
    ("zset-max-ziplist-entries", "zset-max-listpack-entries"),
    ("zset-max-ziplist-value", "zset-max-listpack-value"),
    ("list-max-ziplist-size", "list-max-listpack-size"),
    ("lua-time-limit", "busy-reply-threshold"),
];

/// How keys are chosen for eviction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Policy {
    #[default]
    NoEviction,
    Lru,
    Lfu,
    Random,
    Ttl,
}

/// The settings of a keyspace.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    changed: BTreeMap<&'static str, String>,
    // What every command looks at, parsed.
    pub(crate) memory_max: u64,
    pub(crate) policy: Policy,
    pub(crate) evicts_only_volatile: bool,
    pub(crate) event_classes: String,
    output_limits: OutputLimits,
    /// `proto-max-bulk-len`, if it was set.
    pub(crate) string_bytes_max: Option<usize>,
}

impl Settings {
    /// A setting's value; empty if there is no such setting.
    pub fn text(&self, name: &str) -> &str {
        self.text_in(Version::SUPPORTED, name)
    }

    pub(crate) fn text_in(&self, version: Version, name: &str) -> &str {
        let Some((name, default, _)) = parameter(version, name) else { return "" };
        if name == CHECK_GROWTH.0 && version.has(Feature::GrowthAlwaysChecked) {
            return default;
        }
        self.changed.get(name).map_or(default, String::as_str)
    }

    /// The value of a numeric setting.
    pub fn number(&self, name: &str) -> i64 {
        self.text(name).parse().unwrap_or(0)
    }

    /// `client-output-buffer-limit`.
    #[inline]
    pub fn output_limits(&self) -> &OutputLimits {
        &self.output_limits
    }

    /// Whether a command is refused for what it would add, and not only for what the shard holds already.
    pub(crate) fn checks_growth(&self) -> bool {
        self.changed.get(CHECK_GROWTH.0).is_none_or(|value| value == "yes")
    }

    /// Why `CONFIG SET` refuses a value that [`set`](Settings::set) still takes, from checkpoints and backups.
    pub(crate) fn check_offered(version: Version, name: &str, value: &str) -> Result<(), String> {
        if version.has(Feature::GrowthAlwaysChecked)
            && name == CHECK_GROWTH.0
            && value.eq_ignore_ascii_case("no")
        {
            return Err("the check cannot be turned off; raise the keyspace's quota instead".to_owned());
        }
        Ok(())
    }

    /// Whether a setting of Redis changes what a keyspace does. The limits on clients are left out: Redis' defaults for them differ from ours.
    pub fn has_effect(name: &str) -> bool {
        parameter(Version::SUPPORTED, name)
            .is_some_and(|(name, ..)| EFFECTIVE.iter().any(|(known, ..)| *known == name))
    }

    /// The name of every setting, and its older names.
    pub fn all_names() -> impl Iterator<Item = &'static str> {
        Settings::names(Version::SUPPORTED)
    }

    pub(crate) fn names(version: Version) -> impl Iterator<Item = &'static str> {
        let added = if version.has(Feature::Redis74Results) { STORED_7_4 } else { &[] };
        EFFECTIVE
            .iter()
            .chain(STORED)
            .chain(added)
            .chain(client_limits(version))
            .chain(version.has(Feature::CheckedGrowth).then_some(&CHECK_GROWTH))
            .map(|(name, ..)| *name)
            .chain(ALIASES.map(|(alias, _)| alias))
    }

    /// The settings that have been set, with their values.
    pub fn changed(&self) -> impl Iterator<Item = (&str, &str)> {
        self.changed.iter().map(|(name, value)| (*name, value.as_str()))
    }

    /// Changes a setting, or says what is wrong with the value.
    ///
    /// # Errors
    /// There is no such setting, or it does not take the value.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        self.set_in(Version::SUPPORTED, name, value)
    }

    pub(crate) fn set_in(&mut self, version: Version, name: &str, value: &str) -> Result<(), String> {
        let (name, default, syntax) = parameter(version, name).ok_or("unknown option")?;
        let value = normalise(syntax, default, value, self.output_limits)?;
        if name == OUTPUT_LIMITS {
            self.output_limits = self.output_limits.with(&value)?;
        }
        if name == FIXED_BULK_LEN.0 {
            self.string_bytes_max = value.parse().ok();
        }
        self.changed.insert(name, value);
        self.memory_max = self.number("maxmemory").unsigned_abs();
        self.event_classes = self.text("notify-keyspace-events").replace('A', ALL_CLASSES);
        self.evicts_only_volatile = self.text("maxmemory-policy").starts_with("volatile");
        self.policy = match self.text("maxmemory-policy").split_once('-') {
            Some((_, "lru")) => Policy::Lru,
            Some((_, "lfu")) => Policy::Lfu,
            Some((_, "random")) => Policy::Random,
            Some(_) => Policy::Ttl,
            None => Policy::NoEviction,
        };
        Ok(())
    }
}

impl Wire for Settings {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.changed.len() as u32).encode(out);
        for (name, value) in self.changed() {
            name.to_owned().encode(out);
            value.to_owned().encode(out);
        }
    }

    fn decode(input: &mut Reader) -> Result<Settings, WireError> {
        let mut settings = Settings::default();
        for _ in 0..u32::decode(input)? {
            let (name, value) = (String::decode(input)?, String::decode(input)?);
            settings.set(&name, &value).map_err(|_| WireError::Range { what: "Redis setting" })?;
        }
        Ok(settings)
    }
}

fn client_limits(version: Version) -> &'static [(&'static str, &'static str, Syntax)] {
    if version.has(Feature::LargeRedisRequests) { CLIENT_LIMITS } else { &[FIXED_BULK_LEN] }
}

fn parameter(version: Version, name: &str) -> Option<(&'static str, &'static str, Syntax)> {
    let name = ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, current)| current);
    EFFECTIVE
        .iter()
        .chain(STORED)
        .chain(STORED_7_4)
        .chain(client_limits(version))
        .chain([&CHECK_GROWTH])
        .find(|(known, ..)| *known == name)
        .copied()
}

fn normalise(syntax: Syntax, default: &str, value: &str, limits: OutputLimits) -> Result<String, String> {
    match syntax {
        Syntax::Integer(min, max) => match parse_i64(value.as_bytes()) {
            Some(number) if (min..=max).contains(&number) => Ok(number.to_string()),
            Some(_) => Err(format!("argument must be between {min} and {max} inclusive")),
            None => Err("argument couldn't be parsed into an integer".into()),
        },
        Syntax::Memory => {
            parse_memory(value).map(|bytes| bytes.to_string()).ok_or("argument must be a memory value".into())
        }
        Syntax::RequestBytes(max) => match parse_memory(value) {
            Some(bytes) if (1 << 20..=max as i64).contains(&bytes) => Ok(bytes.to_string()),
            Some(_) => Err(format!("argument must be between {} and {max} inclusive", 1 << 20)),
            None => Err("argument must be a memory value".into()),
        },
        Syntax::OutputLimits => Ok(limits.with(value)?.to_string()),
        Syntax::OneOf(choices) => match choices.iter().find(|choice| choice.eq_ignore_ascii_case(value)) {
            Some(choice) => Ok((*choice).to_owned()),
            None => Err(format!("argument(s) must be one of the following: {}", choices.join(", "))),
        },
        Syntax::EventClasses => {
            normalise_classes(value).ok_or("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.".into())
        }
        Syntax::Fixed if value == default => Ok(default.to_owned()),
        Syntax::Fixed => Err("can't set immutable config".into()),
    }
}

pub(crate) fn parse_memory(text: &str) -> Option<i64> {
    let (digits, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let unit = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" => 1_000,
        "kb" => 1 << 10,
        "m" => 1_000_000,
        "mb" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" => 1 << 30,
        _ => return None,
    };
    digits.parse::<i64>().ok()?.checked_mul(unit)
}

fn normalise_classes(text: &str) -> Option<String> {
    let known = || ALL_CLASSES.chars().chain(OTHER_CLASSES.chars());
    let is_given =
        |class: &char| text.contains(*class) || (text.contains('A') && ALL_CLASSES.contains(*class));
    let is_valid = text.chars().all(|given| given == 'A' || known().any(|class| class == given));
    is_valid.then(|| known().filter(is_given).collect::<String>().replace(ALL_CLASSES, "A"))
}
