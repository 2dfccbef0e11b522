//! Checks a command against the rules of an `ACL` user, as Redis 7.4 does.
//!
//! Only batches of a cluster with `Feature::AclUsers` carry such rules. They are checked again when a log is replayed, so the
//! categories of commands and the access that they need are stored data.

use bytes::Bytes;

use crate::args::{Keyword, is};
use crate::error::{self, Error};
use crate::glob::{Glob, matches_once};
use crate::rights::{Access, KeyRange, Rights, lowest_if_empty};
use crate::spec::{Keys, Spec, flag};

/// The rules of an `ACL` user, apart from the key patterns that are ranges of its [`Rights`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acl {
    /// One list for each role that has rules. Every list must allow a command, and in each the last rule that matches decides.
    commands: Vec<Vec<Bytes>>,
    readable: Vec<Bytes>,
    writable: Vec<Bytes>,
    channels: Vec<Bytes>,
}

types::wire_fields! {
    Acl { commands, readable, writable, channels }
}

/// The access that a command needs to one of its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Need {
    /// It reveals only whether the key exists, or its type or size.
    Either,
    Read,
    Write,
    /// One pattern must give both: a `%R` and a different `%W` do not add up.
    Both,
}

impl Acl {
    /// Adds a rule as `ACL LIST` shows it, such as `+@read`, `-keys`, `%R~*:public` or `&news`. A role's rules for commands must
    /// begin with `+@all` or `-@all`.
    pub fn add_rule(&mut self, rule: &Bytes) {
        match &rule[..] {
            b"+@all" | b"-@all" => self.commands.push(vec![rule.clone()]),
            [b'&', ..] => self.channels.push(rule.slice(1..)),
            [b'%', b'R', b'~', ..] => self.readable.push(rule.slice(3..)),
            [b'%', b'W', b'~', ..] => self.writable.push(rule.slice(3..)),
            [b'~', ..] => {
                self.readable.push(rule.slice(1..));
                self.writable.push(rule.slice(1..));
            }
            _ => self.commands.last_mut().into_iter().for_each(|list| list.push(rule.clone())),
        }
    }

    /// Checks a pattern of keys or channels.
    ///
    /// # Errors
    /// It is too long to be matched.
    pub fn check_pattern(pattern: &[u8]) -> error::Result {
        Glob::check(pattern)
    }

    /// Checks the command, then its keys, then its channels.
    pub(crate) fn authorise(&self, rights: &Rights, spec: &Spec, args: &[&[u8]]) -> error::Result {
        if !self.allows_command(rights, spec, args) {
            return Err(spec.denial());
        }
        let allows_key = |(position, key): (usize, &[u8])| {
            let has = |access| rights.allows(access, key);
            match key_need(spec, args, position) {
                Need::Either => has(Access::Read) || has(Access::Write),
                Need::Read => has(Access::Read),
                Need::Write => has(Access::Write),
                Need::Both => self.allows_both(rights, key),
            }
        };
        if !spec.keys_of(args).enumerate().all(allows_key) {
            return Err(Error::KEY_DENIED);
        }
        let allows_channels = match spec.name {
            "publish" | "spublish" => self.allows_channel(args[1]),
            "subscribe" | "ssubscribe" => args[1..].iter().all(|name| self.allows_channel(name)),
            "psubscribe" => args[1..].iter().all(|pattern| self.allows_channel_pattern(pattern)),
            _ => true,
        };
        if allows_channels { Ok(()) } else { Err(Error::CHANNEL_DENIED) }
    }

    fn allows_command(&self, rights: &Rights, spec: &Spec, args: &[&[u8]]) -> bool {
        let is_allowed_by = |list: &Vec<Bytes>| {
            let decisive =
                list.iter().rfind(|rule| rule.get(1..).is_some_and(|name| is_named(spec, args, name)));
            decisive.is_some_and(|rule| rule.starts_with(b"+"))
        };
        let mut denials = rights.commands.iter().flat_map(|commands| &commands.denied);
        // A connection can always log in again, or leave.
        matches!(spec.name, "auth" | "hello" | "quit" | "reset")
            || (!self.commands.is_empty()
                && self.commands.iter().all(is_allowed_by)
                && !denials.any(|rule| spec.is_denied_by(rule)))
    }

    pub(crate) fn allows_key(&self, access: Access, key: &[u8]) -> bool {
        self.key_patterns(access).iter().any(|pattern| matches_once(pattern, key))
    }

    fn allows_both(&self, rights: &Rights, key: &[u8]) -> bool {
        let is_writable = |range: &KeyRange| rights.ranges(Access::Write).contains(range);
        rights
            .ranges(Access::Read)
            .iter()
            .any(|range| range.contains(lowest_if_empty(key)) && is_writable(range))
            || self
                .readable
                .iter()
                .any(|pattern| matches_once(pattern, key) && self.writable.contains(pattern))
    }

    pub(crate) fn allows_channel(&self, name: &[u8]) -> bool {
        self.channels.iter().any(|pattern| match pattern.strip_suffix(b"*") {
            // Most patterns are prefixes, and need not be compiled.
            Some(prefix) if !prefix.iter().any(|byte| b"*?[\\".contains(byte)) => name.starts_with(prefix),
            _ => matches_once(pattern, name),
        })
    }

    /// A pattern must be one of the user's own, literally.
    pub(crate) fn allows_channel_pattern(&self, pattern: &[u8]) -> bool {
        self.channels.iter().any(|own| own == "*" || own == pattern)
    }

    fn key_patterns(&self, access: Access) -> &[Bytes] {
        match access {
            Access::Read => &self.readable,
            Access::Write => &self.writable,
        }
    }
}

impl Rights {
    /// Whether these rights are known to allow every subscription, blocked command, `MONITOR` and tracking that `earlier` did.
    pub fn keep_standing_requests_of(&self, earlier: &Rights) -> bool {
        let (Some(new), Some(old)) = (&self.acl, &earlier.acl) else { return self == earlier };
        let keeps_keys = |access| {
            earlier.ranges(access).iter().all(|range| self.ranges(access).contains(range))
                && old.key_patterns(access).iter().all(|pattern| new.key_patterns(access).contains(pattern))
        };
        let is_standing = |spec: &&Spec| {
            spec.has(flag::BLOCKING)
                || matches!(
                    spec.name,
                    "subscribe" | "psubscribe" | "ssubscribe" | "monitor" | "client|tracking"
                )
        };
        let keeps_command =
            |spec: &Spec| new.allows_command(self, spec, &[]) || !old.allows_command(earlier, spec, &[]);
        keeps_keys(Access::Read)
            && keeps_keys(Access::Write)
            && (self.may_ask_for_master() || !earlier.may_ask_for_master())
            && old.channels.iter().all(|pattern| new.allows_channel_pattern(pattern))
            && crate::table().specs().iter().filter(is_standing).all(keeps_command)
    }
}

impl Spec {
    /// Its categories in Redis 7.4, without the `@`. Those by which a role denies commands differ in a few cases.
    pub fn acl_categories(&self) -> impl Iterator<Item = &'static str> {
        let is_only_slow = self.is_container() || self.name == "pubsub|help";
        let is_scripting = self.group == "scripting";
        let applies = move |category: &&str| match *category {
            "slow" => true,
            "admin" | "dangerous" => !is_scripting && !is_only_slow,
            _ => !is_only_slow,
        };
        self.categories().filter(applies).chain(matches!(self.name, "wait" | "waitaof").then_some("blocking"))
    }
}

/// Whether a rule for commands, without its sign, is about this call.
fn is_named(spec: &Spec, args: &[&[u8]], name: &[u8]) -> bool {
    if let Some(category) = name.strip_prefix(b"@") {
        return category == b"all" || spec.acl_categories().any(|own| own.as_bytes() == category);
    }
    if let Some(database) = name.strip_prefix(b"select|") {
        return spec.name == "select" && args.get(1) == Some(&database);
    }
    matches!(spec.name.as_bytes().strip_prefix(name), Some([] | [b'|', ..]))
}

/// `position` counts the command's keys from 0.
fn key_need(spec: &Spec, args: &[&[u8]], position: usize) -> Need {
    let by_position = |first, others| if position == 0 { first } else { others };
    match spec.name {
        "exists" | "type" | "touch" | "watch" | "strlen" | "llen" | "hlen" | "hexists" | "hstrlen"
        | "scard" | "sismember" | "zcard" | "xlen" | "memory|usage" => Need::Either,
        _ if spec.belongs_to("object") => Need::Either,
        "xreadgroup" => Need::Read,
        "bitfield" if only_reads_fields(&args[2..]) => Need::Read,
        "set" if args[3..].iter().any(|option| is(option, "get")) => Need::Both,
        "eval" | "evalsha" | "fcall" => Need::Both,
        "zadd" | "pfadd" | "linsert" | "lrem" | "xack" | "xclaim" | "xautoclaim" => Need::Write,
        _ if spec.belongs_to("xgroup") => Need::Write,
        "rename" | "renamenx" | "smove" | "lmove" | "blmove" | "rpoplpush" | "brpoplpush" => {
            by_position(Need::Both, Need::Write)
        }
        "pfmerge" => by_position(Need::Both, Need::Read),
        "copy" => by_position(Need::Read, Need::Write),
        _ if matches!(spec.keys, Keys::OptionalDestination(_)) => by_position(Need::Read, Need::Write),
        _ if spec.has(flag::STORE) => by_position(Need::Write, Need::Read),
        _ if !spec.has(flag::WRITE) => Need::Read,
        _ if spec.has(flag::BLIND) => Need::Write,
        _ => Need::Both,
    }
}

/// Whether the operations of a `BITFIELD` are only `GET` and `OVERFLOW`.
fn only_reads_fields(mut operations: &[&[u8]]) -> bool {
    while let Some(operation) = operations.first() {
        let rest = match Keyword::new(operation).as_str() {
            "get" => operations.get(3..),
            "overflow" => operations.get(2..),
            _ => None,
        };
        let Some(rest) = rest else { return false };
        operations = rest;
    }
    true
}

#[cfg(test)]
mod tests {
    use types::Wire;

    use super::*;
    use crate::table;

    #[test]
    fn the_last_rule_that_names_a_command_decides() {
        for (rules, allowed, denied) in [
            ("-@all +@read -keys +client|list", "dbsize; client list; quit", "keys *; client id; ping"),
            ("+@all -@dangerous", "function load x; script flush", "config get x; flushall"),
            ("+@all -client +client|id", "client id; config set a b", "client info"),
            ("-@all +select|1 +get", "select 1", "select 0; getrange k 0 1"),
            ("+@all -ping -@all +ping +echo", "echo x", "ping; time"),
            ("", "auth x", "ping"),
        ] {
            assert_verdicts(rules, allowed, denied);
        }
    }

    #[test]
    fn each_key_needs_the_access_that_it_does_in_redis() {
        assert_verdicts(
            "+@all %R~r* %W~w* ~b?",
            "copy r w; zadd w 1 m; exists r w; rename b1 w; bitfield r get u8 0; set w v; eval_ro x 1 r; flushall",
            "copy w b1; zincrby w 1 m; exists b; rename r w; bitfield r set u8 0 1; set w v get; eval x 1 r",
        );
        assert_verdicts("+@all %R~a* %W~ab* %R~c %W~c", "get ab; set ab v; incr c", "incr ab");
    }

    #[test]
    fn channels_are_independent_of_keys() {
        assert_verdicts(
            "+@all ~key &news.* &a?c",
            "publish news.1 m; subscribe abc news.; psubscribe news.*; unsubscribe other",
            "publish key m; subscribe abc abcd; psubscribe news.1*; get news.1",
        );
    }

    #[test]
    fn standing_requests_outlast_changes_that_take_nothing_from_them() {
        let earlier = rights("+@all ~k? &news");
        for (rules, stay) in [
            ("+@all -keys ~k? ~more &news &sport", true),
            ("+@all ~k? &*", true),
            ("+@all ~k? &sport", false),
            ("+@all %R~k? &news", false),
            ("+@all -blpop ~k? &news", false),
        ] {
            assert_eq!(rights(rules).keep_standing_requests_of(&earlier), stay, "{rules}");
        }
    }

    fn rights(rules: &'static str) -> Rights {
        let (mut rights, mut acl) = (Rights::default(), Acl::default());
        rules.split_whitespace().for_each(|rule| acl.add_rule(&rule.into()));
        rights.acl = Some(acl);
        Rights::from_bytes(rights.to_bytes()).unwrap()
    }

    fn assert_verdicts(rules: &'static str, allowed: &str, denied: &str) {
        for (commands, expected) in [(allowed, true), (denied, false)] {
            for command in commands.split("; ") {
                let args: Vec<_> = command.split(' ').map(str::as_bytes).collect();
                let verdict = table().resolve(&args).unwrap().authorise(&rights(rules), &args);
                assert_eq!(verdict.is_ok(), expected, "{rules}: {command}");
            }
        }
    }
}
