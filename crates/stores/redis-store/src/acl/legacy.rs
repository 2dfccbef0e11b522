//! Translates the rules of a Redis ACL user into ranges of keys and denials of commands, which every cluster version can store. What
//! these cannot express is left out or refused, so the user never gains a key or a command.
//!
//! `ACL SETUSER` uses it without `Feature::AclUsers`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use etcd_machine::{COMMAND_CATEGORIES, COMMAND_PREFIX, Grant, Permission, PermissionKind, Scope};
use redis_machine::{Spec, flag, table};

use super::pattern::Pattern;
use super::rule::{NamedPassword, is_absent_command};

/// Stands for a password that is stored already, whose digest is unknown.
const STORED_PASSWORD: &str = "stored";

const FUNCTIONS: &str = "SCRIPT FLUSH and changes of functions";

/// A user after some rules.
#[derive(Debug, Default)]
pub struct AclUser {
    is_on: bool,
    needs_no_password: bool,
    /// Their SHA-256 in hex, oldest first.
    passwords: Vec<String>,
    keys: BTreeMap<Pattern, KeyAccess>,
    channels: Vec<Pattern>,
    commands: BTreeSet<&'static str>,
    unsupported: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, Default)]
struct KeyAccess {
    reads: bool,
    writes: bool,
}

impl AclUser {
    /// The user whose role has `grants`. `None` if no rules say the same.
    pub fn of_grants(keyspace: &str, grants: &[Grant], has_password: bool) -> Option<AclUser> {
        let mut user = AclUser {
            is_on: has_password,
            commands: commands().filter(|spec| !spec.has(flag::ADMIN)).map(|spec| spec.name).collect(),
            ..AclUser::default()
        };
        user.passwords.extend(has_password.then(|| STORED_PASSWORD.to_owned()));
        for Grant { scope, permission } in grants {
            match scope {
                Scope::Keyspace(name) if name == keyspace => {
                    let access = KeyAccess {
                        reads: permission.kind != PermissionKind::Write,
                        writes: permission.kind != PermissionKind::Read,
                    };
                    user.keys.insert(Pattern::of_range(permission)?, access);
                }
                Scope::DeniedCommands(Some(name)) if name == keyspace => {
                    let rule = str::from_utf8(&permission.key).ok()?;
                    user.set_commands(
                        &rule.strip_prefix(COMMAND_PREFIX).map_or_else(|| format!("@{rule}"), str::to_owned),
                        false,
                    );
                }
                _ => return None,
            }
        }
        if commands().any(|spec| uses_channels(spec) && user.commands.contains(spec.name)) {
            user.channels.extend(user.keys.keys().cloned());
        }
        Some(user)
    }

    /// Applies `rules`, as `ACL SETUSER` does.
    ///
    /// # Errors
    /// A rule is invalid, or a role cannot express the result.
    pub fn change_exactly(&mut self, rules: &[&str]) -> Result<(), String> {
        let has_pub_sub =
            |user: &AclUser| commands().any(|spec| uses_channels(spec) && user.commands.contains(spec.name));
        let lacked_pub_sub = !self.keys.is_empty() && !has_pub_sub(self);
        self.change(rules.iter().copied())?;
        // A role does not say whether pub/sub was denied by a rule, or for lack of channels.
        let sets_commands =
            rules.iter().any(|rule| rule.starts_with(['+', '-']) || rule.eq_ignore_ascii_case("reset"));
        if lacked_pub_sub && !sets_commands && !self.channels.is_empty() && !has_pub_sub(self) {
            return Err(
                "the user's role denies pub/sub, so channels alone change nothing; add +@pubsub".to_owned()
            );
        }
        // The stored password is salted, so such a rule would leave it valid.
        if self.passwords.iter().any(|digest| digest == STORED_PASSWORD)
            && rules.iter().any(|rule| rule.starts_with(['<', '!']))
        {
            return Err("a stored password cannot be removed by its value; use resetpass".to_owned());
        }
        if self.needs_no_password {
            return Err("a user cannot be nopass; the role althing:anonymous has the rights of clients without a password".to_owned());
        }
        if !self.is_on && !self.passwords.is_empty() {
            return Err("a user that is off cannot keep a password; add on, or resetpass".to_owned());
        }
        match self.losses().join("; ") {
            losses if losses.is_empty() => Ok(()),
            losses => Err(format!(
                "a role cannot hold {losses}. A user has one password (resetpass), names or prefixes of keys, the same channels or none, and no \
                 administrative commands (-@admin)"
            )),
        }
    }

    fn change<'a>(&mut self, rules: impl IntoIterator<Item = &'a str>) -> Result<(), String> {
        let mut is_in_selector = false;
        for (number, rule) in (1..).zip(rules) {
            if is_in_selector || rule.starts_with('(') {
                is_in_selector = !rule.ends_with(')');
                self.unsupported.insert("selectors".to_owned());
            } else {
                self.apply(rule).ok_or_else(|| format!("rule {number} is not a valid ACL rule"))?;
            }
        }
        if is_in_selector { Err("a selector lacks its closing parenthesis".to_owned()) } else { Ok(()) }
    }

    /// Its keys, channels and commands, as `ACL LIST` shows them.
    pub fn rules(&self) -> Vec<String> {
        let keys = self.keys.iter().map(|(pattern, access)| match (access.reads, access.writes) {
            (true, true) => format!("~{pattern}"),
            (reads, _) => format!("%{}~{pattern}", if reads { 'R' } else { 'W' }),
        });
        let denied = self.denied_commands().into_iter().map(|rule| {
            rule.strip_prefix(COMMAND_PREFIX).map_or_else(|| format!("-@{rule}"), |name| format!("-{name}"))
        });
        let administrative = ["+@all".to_owned()]
            .into_iter()
            .chain(commands().filter(|spec| spec.has(flag::ADMIN)).map(|spec| format!("-{}", spec.name)));
        let subtracted: Vec<_> = administrative.chain(denied).collect();
        let added: Vec<_> = ["-@all".to_owned()]
            .into_iter()
            .chain(self.commands.iter().map(|name| format!("+{name}")))
            .collect();
        let commands = if added.len() < subtracted.len() { added } else { subtracted };
        keys.chain(self.channels.iter().map(|pattern| format!("&{pattern}"))).chain(commands).collect()
    }

    /// What its role needs.
    pub fn grants(&self, keyspace: &str) -> Vec<Grant> {
        let keys = self.keys.iter().map(|(pattern, access)| {
            let kind = match (access.reads, access.writes) {
                (true, true) => PermissionKind::ReadWrite,
                (true, false) => PermissionKind::Read,
                (false, _) => PermissionKind::Write,
            };
            let (key, range_end) = pattern.range();
            Grant {
                scope: Scope::Keyspace(keyspace.to_owned()),
                permission: Permission { kind, key, range_end },
            }
        });
        let denials = self.denied_commands().into_iter().map(|rule| Grant {
            scope: Scope::DeniedCommands(Some(keyspace.to_owned())),
            permission: Permission {
                kind: PermissionKind::ReadWrite,
                key: rule.into(),
                range_end: Bytes::new(),
            },
        });
        keys.chain(denials).collect()
    }

    /// As [`password`](AclUser::password), unless that one is stored already.
    pub fn new_password(&self) -> Option<&str> {
        self.password().filter(|digest| *digest != STORED_PASSWORD)
    }

    /// The SHA-256 of the newest password, if the user logs in with one.
    pub fn password(&self) -> Option<&str> {
        self.passwords.last().filter(|_| self.is_on).map(String::as_str)
    }

    /// Whole categories where possible, then single commands.
    fn denied_commands(&self) -> Vec<String> {
        let (mut denied, allowed): (Vec<&Spec>, Vec<&Spec>) =
            commands().partition(|spec| !self.may_run(spec));
        // No role but `root` has these anyway.
        denied.retain(|spec| !spec.has(flag::ADMIN));
        let mut rules = Vec::new();
        let mut deny = |rule: String, matches: &dyn Fn(&Spec) -> bool| {
            if denied.iter().any(|spec| matches(spec)) && !allowed.iter().any(|spec| matches(spec)) {
                denied.retain(|spec| !matches(spec));
                rules.push(rule);
            }
        };
        for category in ["slow", "fast"].into_iter().chain(COMMAND_CATEGORIES) {
            deny(category.to_owned(), &|spec| spec.categories().any(|it| it == category));
        }
        for command in table().specs() {
            deny(format!("{COMMAND_PREFIX}{}", command.name), &|spec| spec.belongs_to(command.name));
        }
        rules
    }

    fn losses(&self) -> Vec<&str> {
        let has = |is_kind: fn(&Spec) -> bool| {
            commands().any(|spec| is_kind(spec) && self.commands.contains(spec.name))
        };
        let is_among_keys = |channel| {
            self.keys.iter().any(|(keys, access)| keys.covers(channel) && access.reads && access.writes)
        };
        let channels = match self.has_channels_of_its_keys() {
            true => (!self.channels.iter().all(is_among_keys), "channels beyond its rights to keys"),
            false => (!self.channels.is_empty(), "pub/sub, since its channels are fewer than its keys"),
        };
        let losses = [
            (self.passwords.len() > 1, "all passwords but the last"),
            (
                has(|spec| spec.has(flag::ADMIN) && spec.group != "scripting"),
                "administrative commands, such as CONFIG SET and CLIENT LIST",
            ),
            (has(|spec| spec.has(flag::ADMIN) && spec.group == "scripting"), FUNCTIONS),
            (channels.0 && has(uses_channels), channels.1),
        ];
        let losses = losses.into_iter().filter_map(|(is_lost, what)| is_lost.then_some(what));
        self.unsupported.iter().map(String::as_str).chain(losses).collect()
    }

    fn may_run(&self, spec: &Spec) -> bool {
        self.commands.contains(spec.name) && (!uses_channels(spec) || self.has_channels_of_its_keys())
    }

    /// A permission for keys also opens the channels of those names.
    fn has_channels_of_its_keys(&self) -> bool {
        self.keys.keys().all(|keys| self.channels.iter().any(|channels| channels.covers(keys)))
    }

    fn apply(&mut self, rule: &str) -> Option<()> {
        let (sign, rest) = rule.split_at_checked(1)?;
        let lower = rule.to_ascii_lowercase();
        match (sign, lower.as_str()) {
            (_, "on" | "off") => self.is_on = lower == "on",
            (_, "nopass" | "resetpass") => {
                (self.passwords, self.needs_no_password) = (Vec::new(), lower == "nopass")
            }
            (_, "reset") => *self = AclUser::default(),
            (_, "allkeys") => self.apply("~*")?,
            (_, "allchannels") => self.apply("&*")?,
            (_, "allcommands") => self.apply("+@all")?,
            (_, "nocommands") => self.apply("-@all")?,
            (_, "resetkeys") => self.keys.clear(),
            (_, "resetchannels") => self.channels.clear(),
            (_, "sanitize-payload" | "skip-sanitize-payload" | "clearselectors" | "alldbs") => {}
            (">" | "<", _) => self.set_password(NamedPassword::of_text(rest).digest, sign == ">"),
            ("#" | "!", _) if rest.len() == 64 && rest.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
                self.set_password(lower[1..].to_owned(), sign == "#")
            }
            ("+" | "-", _) => self.set_commands(&lower[1..], sign == "+"),
            ("~", _) => self.add_keys("rw", rest)?,
            ("%", _) => rest
                .split_once('~')
                .and_then(|(access, glob)| self.add_keys(&access.to_ascii_lowercase(), glob))?,
            ("&", _) => match Pattern::parse(rest) {
                Some(pattern) => self.channels.push(pattern),
                None => self.leave_out(rule),
            },
            _ => return None,
        }
        Some(())
    }

    fn set_password(&mut self, digest: String, is_valid: bool) {
        self.passwords.retain(|other| *other != digest);
        self.passwords.extend(is_valid.then_some(digest));
    }

    fn add_keys(&mut self, letters: &str, glob: &str) -> Option<()> {
        if let Some(pattern) = Pattern::parse(glob) {
            let access = self.keys.entry(pattern).or_default();
            access.reads |= letters.contains('r');
            access.writes |= letters.contains('w');
        } else {
            self.leave_out(&format!("~{glob}"));
        }
        matches!(letters, "r" | "w" | "rw" | "wr").then_some(())
    }

    fn set_commands(&mut self, name: &str, is_allowed: bool) {
        let is_named = |spec: &&Spec| match name.strip_prefix('@') {
            Some(category) => category == "all" || spec.categories().any(|it| it == category),
            None => spec.belongs_to(name),
        };
        let named: BTreeSet<_> = commands().filter(is_named).map(|spec| spec.name).collect();
        if named.is_empty() && (is_allowed || !is_absent_command(name)) {
            self.leave_out(&format!("the rule for {name}, which does not exist here"));
        }
        self.commands = if is_allowed { &self.commands | &named } else { &self.commands - &named };
    }

    fn leave_out(&mut self, what: &str) {
        self.unsupported.insert(what.escape_debug().to_string());
    }
}

/// Without the names that only group subcommands.
fn commands() -> impl Iterator<Item = &'static Spec> {
    table().specs().iter().filter(|spec| !spec.is_container())
}

fn uses_channels(spec: &Spec) -> bool {
    matches!(spec.name, "publish" | "spublish" | "subscribe" | "psubscribe" | "ssubscribe")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_apply_in_order_and_what_cannot_be_held_is_named() {
        let mut user = AclUser::default();
        let rules =
            "on >a >b <b ~old resetkeys ~app:* ~*:x &app:* +@all -@admin -@hash -get -set +set (+get ~y)";
        user.change(rules.split(' ')).unwrap();
        assert!(user.password().unwrap().starts_with("ca978112"));
        assert_eq!(user.denied_commands(), ["hash", "admin", "command:get"]);
        assert_eq!(Vec::from_iter(user.keys.keys().map(Pattern::to_string)), ["app:*"]);
        assert_eq!(user.losses(), ["selectors", "~*:x"]);
        assert_eq!(user.change(["on", "secret"]).unwrap_err(), "rule 2 is not a valid ACL rule");
    }

    #[test]
    fn removing_a_stored_password_by_its_value_is_refused() {
        let stored = || AclUser::of_grants("k", &AclUser::default().grants("k"), true).unwrap();
        assert!(stored().change_exactly(&["<secret"]).unwrap_err().contains("use resetpass"));
        assert_eq!(stored().change_exactly(&["resetpass", ">old", ">new", "<old"]), Ok(()));
    }

    #[test]
    fn a_user_that_is_read_back_from_its_role_has_the_same_rights() {
        for rules in [
            "on >secret ~app:* %R~config +@read +set -keys",
            "on >secret ~* &* +@all -@admin",
            "on >secret ~a +@all -@admin",
            "off",
        ] {
            let mut user = AclUser::default();
            user.change_exactly(&Vec::from_iter(rules.split(' '))).unwrap();
            let stored = AclUser::of_grants("k", &user.grants("k"), user.password().is_some()).unwrap();
            let mut listed = AclUser::default();
            listed.change(stored.rules().iter().map(String::as_str)).unwrap();
            assert_eq!(
                [stored.grants("k"), listed.grants("k")],
                [user.grants("k"), user.grants("k")],
                "{rules}"
            );
        }
        for rules in [
            "on nopass",
            "on >a >b",
            "off >a",
            "on >a ~a*b",
            "on >a +@all",
            "on >a (~b +get)",
            "on >a ~a &b +publish",
        ] {
            assert!(AclUser::default().change_exactly(&Vec::from_iter(rules.split(' '))).is_err(), "{rules}");
        }
    }
}
