//! `CONFIG GET`, and the checks of `CONFIG SET`, with every name that Redis has.
//!
//! The shards store the [`Settings`] that have an effect. `described.txt` lists the other names: those only describe this keyspace and
//! member, and never reach a shard.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use redis_machine::{Error, Glob, Output, Result, Settings, Spec, excerpt, flag};
use serving::login::PortAuth;

use super::persistence::{Durability, NO_FILES};
use crate::session::Session;

/// What is left of a `CONFIG SET` that names no stored setting. It changes nothing, and gets its reply like any other.
const EMPTY_SET: [&[u8]; 4] = [b"config", b"set", b"databases", b"16"];

/// A setting that no shard stores.
#[derive(Clone, Copy)]
struct Described {
    /// Unless [`fact`] knows better.
    value: &'static str,
    /// Whether `CONFIG SET` takes other values, and ignores them.
    is_ignored: bool,
}

static DESCRIBED: LazyLock<BTreeMap<&str, Described>> = LazyLock::new(|| {
    let (mut settings, mut is_ignored) = (BTreeMap::new(), false);
    for line in
        include_str!("described.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        if line.starts_with('[') {
            is_ignored = line == "[ignored]";
        } else {
            let (name, value) = line.split_once(' ').unwrap_or((line, ""));
            settings.insert(name, Described { value, is_ignored });
        }
    }
    settings
});

static NAMES: LazyLock<BTreeSet<&str>> =
    LazyLock::new(|| Settings::all_names().chain(DESCRIBED.keys().copied()).collect());

/// `CONFIG GET`, with every change that was acknowledged before.
pub(super) async fn get(session: &Session, patterns: &[&[u8]], out: &mut Output) -> Result {
    let mut names = BTreeSet::new();
    for pattern in patterns {
        match known_name(pattern) {
            Some(name) => _ = names.insert(name),
            None => {
                let pattern = Glob::new(&pattern.to_ascii_lowercase())?;
                names.extend(NAMES.iter().copied().filter(|name| pattern.matches(name.as_bytes())));
            }
        }
    }
    let summary = session.shards.link(0).current_summary().await;
    let down = |error| Error::with_code("CLUSTERDOWN", format_args!("The cluster is down: {error}"));
    let settings = summary.map_err(down)?.settings;
    out.map(names.len());
    for name in names {
        out.field(name).text(&describe(session, name).unwrap_or_else(|| settings.text(name).into()));
    }
    Ok(())
}

/// Whether a shard gives the whole answer to this command. In a transaction it then runs in its place, and not last.
pub(crate) fn is_answered_by_shard(spec: &Spec, args: &[&[u8]]) -> bool {
    let is_stored = |name: &str| !DESCRIBED.contains_key(name) && name != "databases";
    spec.name == "config|get" && args[2..].iter().all(|name| known_name(name).is_some_and(is_stored))
}

/// Fails if a `CONFIG SET` asks of a described setting what the keyspace does not do. The shards check the other settings.
pub(crate) fn admit_set(session: &Session, args: &[&[u8]]) -> Result {
    let mut seen = BTreeSet::new();
    for [name, value] in args[2..].as_chunks().0 {
        let Some((name, setting)) = described(name) else { continue };
        let value = String::from_utf8_lossy(value).to_lowercase();
        let result = if seen.insert(name) {
            check(session, name, setting, &value)
        } else {
            Err("duplicate parameter")
        };
        result.map_err(|reason| {
            Error::new(format_args!("CONFIG SET failed (possibly related to argument '{name}') - {reason}"))
        })?;
    }
    Ok(())
}

/// An admitted command as the shards get it: a `CONFIG SET` loses its described settings.
#[inline]
pub(crate) fn for_shards<'s, 'a>(spec: &Spec, args: &'s [&'a [u8]]) -> Cow<'s, [&'a [u8]]> {
    if spec.has(flag::ADMIN) && spec.name == "config|set" {
        without_described(args).into()
    } else {
        args.into()
    }
}

#[cold]
fn without_described<'a>(args: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let is_stored = |pair: &&[&[u8]]| pair.len() < 2 || described(pair[0]).is_none();
    let mut kept = args[..2].to_vec();
    kept.extend(args[2..].chunks(2).filter(is_stored).flatten());
    match kept.len() {
        2 => EMPTY_SET.into(),
        // A name without a value is left, which the shard refuses either way.
        3 => [&EMPTY_SET[..], &kept[2..]].concat(),
        _ => kept,
    }
}

fn known_name(name: &[u8]) -> Option<&'static str> {
    NAMES.get(excerpt(name).to_ascii_lowercase().as_str()).copied()
}

fn described(name: &[u8]) -> Option<(&'static str, Described)> {
    DESCRIBED.get_key_value(known_name(name)?).map(|(name, setting)| (*name, *setting))
}

/// `None` for a setting whose value the shards have.
fn describe(session: &Session, name: &str) -> Option<Cow<'static, str>> {
    fact(session, name).or_else(|| DESCRIBED.get(name).map(|setting| setting.value.into()))
}

/// The values that depend on the keyspace, the member or the port.
fn fact(session: &Session, name: &str) -> Option<Cow<'static, str>> {
    let (hub, peer) = (&session.hub, session.login.peer());
    let flag = |is_on| if is_on { "yes" } else { "no" }.into();
    let port_if =
        |applies| hub.own_endpoint().filter(|_| applies).map_or(0, |own| own.port).to_string().into();
    Some(match name {
        "port" => port_if(!peer.is_secure),
        "tls-port" => port_if(peer.is_secure),
        "tls-cluster" | "tls-replication" => flag(peer.is_secure),
        "tls-auth-clients" => flag(peer.is_certified),
        "protected-mode" => flag(peer.policy.auth != PortAuth::None),
        "cluster-enabled" => flag(session.shards.is_cluster()),
        "databases" if session.shards.is_cluster() => "1".into(),
        "appendonly" => flag(Durability::of(hub) != Durability::None),
        "appendfsync" => if Durability::of(hub) == Durability::Disk { "always" } else { "no" }.into(),
        "io-threads" => tokio::runtime::Handle::current().metrics().num_workers().to_string().into(),
        _ => return None,
    })
}

/// A script may ask for less durability than the keyspace has, but not for more.
fn check(
    session: &Session,
    name: &str,
    setting: Described,
    value: &str,
) -> std::result::Result<(), &'static str> {
    const NO_SYNCS: &str = "this keyspace's durability is not disk; change it with `althing keyspace update`";
    let current = describe(session, name).unwrap_or_default();
    let durability = Durability::of(&session.hub);
    let is_number =
        |word: &str| word.trim_start_matches('-').starts_with(|first: char| first.is_ascii_digit());
    let words = || value.split_ascii_whitespace();
    match (name, value) {
        _ if current.eq_ignore_ascii_case(value) => Ok(()),
        ("maxmemory-clients", _) => Err(
            "the member's memory limit bounds all clients together; client-output-buffer-limit bounds each",
        ),
        ("requirepass", _) => Err("passwords belong to users: use ACL SETUSER, or `althing user`"),
        _ if !setting.is_ignored => Err("can't set immutable config"),
        ("save", _) if words().count() % 2 == 1 || !words().all(is_number) => Err("Invalid save parameters"),
        ("save", _) | ("appendonly", "yes") if durability == Durability::None => Err(NO_FILES),
        ("appendfsync", "always" | "everysec") if durability != Durability::Disk => Err(NO_SYNCS),
        ("appendfsync", "everysec" | "no") => Ok(()),
        ("appendfsync", _) => Err("argument(s) must be one of the following: everysec, always, no"),
        _ if matches!(&*current, "yes" | "no") && !matches!(value, "yes" | "no") => {
            Err("argument must be 'yes' or 'no'")
        }
        _ if is_number(&current) && !is_number(value) => Err("argument couldn't be parsed into an integer"),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_stored_settings_reach_the_shards() {
        for (sent, expected) in [
            ("config set HZ 5 maxmemory 1 save x", "config set maxmemory 1"),
            ("config set appendonly no", "config set databases 16"),
            ("config set hz 5 nonsense 1", "config set nonsense 1"),
            ("config set hz 5 hz", "config set databases 16 hz"),
            ("config get hz", "config get hz"),
        ] {
            let args = Vec::from_iter(sent.split(' ').map(str::as_bytes));
            let spec = redis_machine::table().resolve(&args).unwrap();
            assert_eq!(for_shards(spec, &args).join(&b' '), expected.as_bytes(), "{sent}");
        }
    }

    #[test]
    fn no_setting_with_an_effect_is_described() {
        assert_eq!(DESCRIBED.keys().find(|name| Settings::has_effect(name)), None);
    }
}
