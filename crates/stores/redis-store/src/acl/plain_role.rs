//! Reads a role without ACL rules as the rules of a Redis user.
//!
//! Such a role has only ranges of keys and denials of commands. `althing role` makes it, and so did `ACL SETUSER` before rules were stored.

use std::collections::{BTreeMap, BTreeSet};

use etcd_machine::{COMMAND_CATEGORIES, COMMAND_PREFIX, Grant, PermissionKind, Scope};
use redis_machine::{Spec, flag, table};

use super::pattern::Pattern;

/// The keys, channels and commands that `grants` allow, as `ACL LIST` shows them. `None` if no rules say the same.
pub(super) fn rules_of(keyspace: &str, grants: &[Grant]) -> Option<Vec<String>> {
    let mut keys = BTreeMap::new();
    let mut allowed: BTreeSet<_> =
        commands().filter(|spec| !spec.has(flag::ADMIN)).map(|spec| spec.name).collect();
    for Grant { scope, permission } in grants {
        match scope {
            Scope::Keyspace(name) if name == keyspace => {
                keys.insert(Pattern::of_range(permission)?, permission.kind);
            }
            Scope::DeniedCommands(Some(name)) if name == keyspace => {
                let denial = str::from_utf8(&permission.key).ok()?;
                for spec in commands().filter(|spec| is_denied_by(spec, denial)) {
                    allowed.remove(spec.name);
                }
            }
            _ => return None,
        }
    }
    let mut rules = Vec::from_iter(keys.iter().map(|(pattern, kind)| match kind {
        PermissionKind::ReadWrite => format!("~{pattern}"),
        PermissionKind::Read => format!("%R~{pattern}"),
        PermissionKind::Write => format!("%W~{pattern}"),
    }));
    // A permission for keys also opens the channels of those names.
    if CHANNEL_COMMANDS.iter().any(|name| allowed.contains(name)) {
        rules.extend(keys.keys().map(|pattern| format!("&{pattern}")));
    }
    rules.extend(command_rules(&allowed));
    Some(rules)
}

const CHANNEL_COMMANDS: [&str; 5] = ["publish", "spublish", "subscribe", "psubscribe", "ssubscribe"];

fn is_denied_by(spec: &Spec, denial: &str) -> bool {
    match denial.strip_prefix(COMMAND_PREFIX) {
        Some(command) => spec.belongs_to(command),
        None => denial == "all" || spec.categories().any(|category| category == denial),
    }
}

/// The shorter of two lists: the commands that are added to none, or those that are taken from all.
fn command_rules(allowed: &BTreeSet<&str>) -> Vec<String> {
    let mut added = vec!["-@all".to_owned()];
    added.extend(allowed.iter().map(|name| format!("+{name}")));
    let mut subtracted = vec!["+@all".to_owned()];
    subtracted.extend(commands().filter(|spec| spec.has(flag::ADMIN)).map(|spec| format!("-{}", spec.name)));
    subtracted.extend(denial_rules(allowed));
    if added.len() < subtracted.len() { added } else { subtracted }
}

/// Whole categories where possible, then single commands. The administrative commands are left to the caller.
fn denial_rules(allowed: &BTreeSet<&str>) -> Vec<String> {
    let (allowed, mut denied): (Vec<&Spec>, Vec<&Spec>) =
        commands().partition(|spec| allowed.contains(spec.name));
    denied.retain(|spec| !spec.has(flag::ADMIN));
    let mut rules = Vec::new();
    let mut deny = |rule: String, matches: &dyn Fn(&Spec) -> bool| {
        if denied.iter().any(|spec| matches(spec)) && !allowed.iter().any(|spec| matches(spec)) {
            denied.retain(|spec| !matches(spec));
            rules.push(rule);
        }
    };
    for category in ["slow", "fast"].into_iter().chain(COMMAND_CATEGORIES) {
        deny(format!("-@{category}"), &|spec| spec.categories().any(|it| it == category));
    }
    for command in table().specs() {
        deny(format!("-{}", command.name), &|spec| spec.belongs_to(command.name));
    }
    rules
}

/// Without the names that only group subcommands.
fn commands() -> impl Iterator<Item = &'static Spec> {
    table().specs().iter().filter(|spec| !spec.is_container())
}
