//! What the rules of `ACL SETUSER` do to a user's keys, channels and commands, and how a role stores those.
//!
//! A key pattern that is a name or a prefix becomes an ordinary permission in the keyspace. Every other rule is stored as its text,
//! in [`Scope::Acl`].

use bytes::Bytes;
use etcd_machine::{COMMAND_PREFIX, Grant, Permission, PermissionKind, Scope};
use redis_machine::{Spec, table};
use service_kit::KeyspaceRights;

use super::pattern::Pattern;
use super::plain_role;
use super::rule::{AclError, AclRule};
use crate::rights::refusal_of;

/// The rules travel with each batch of the user's commands.
const RULES_BYTES_MAX: usize = 256 << 10;

/// A user's keys, channels and commands, in the order in which Redis lists them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclPermissions {
    keys: Vec<KeyPattern>,
    channels: Vec<String>,
    /// Whether `commands` follow `+@all`, or `-@all`.
    starts_with_all: bool,
    /// With their signs.
    commands: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct KeyPattern {
    glob: String,
    kind: PermissionKind,
}

impl AclPermissions {
    /// The permissions of a role with `grants`. `None` if no rules say the same.
    pub fn of_grants(keyspace: &str, grants: &[Grant]) -> Option<AclPermissions> {
        if !grants.iter().any(|grant| matches!(grant.scope, Scope::Acl(_))) {
            return AclPermissions::of_plain_role(keyspace, grants);
        }
        let (mut permissions, mut denials) = (AclPermissions::default(), Vec::new());
        for Grant { scope, permission } in grants {
            let text = || str::from_utf8(&permission.key).ok();
            match scope {
                _ if scope.keyspace() != Some(keyspace) => return None,
                Scope::Acl(_) => permissions.restore(text()?)?,
                Scope::DeniedCommands(_) => denials.push(text()?),
                _ => permissions.add_keys(permission.kind, &Pattern::of_range(permission)?.to_string()),
            }
        }
        denials.into_iter().for_each(|denial| permissions.add_denial(denial));
        Some(permissions)
    }

    /// The rules that come closest to a role without any, and open no further channel or flush.
    fn of_plain_role(keyspace: &str, grants: &[Grant]) -> Option<AclPermissions> {
        let mut permissions = AclPermissions::default();
        for rule in plain_role::rules_of(keyspace, grants)? {
            permissions.restore(&rule)?;
        }
        let keys = permissions.keys.clone();
        let is_open =
            |glob: &str| keys.iter().any(|it| it.glob == glob && it.kind == PermissionKind::ReadWrite);
        permissions.channels.retain(|glob| is_open(glob));
        for command in ["flushall", "flushdb", "swapdb"] {
            if !is_open("*")
                && (permissions.starts_with_all || permissions.commands.contains(&format!("+{command}")))
            {
                permissions.set_commands(false, command);
            }
        }
        // These are administrative, but a role that reads all keys may run them.
        let rights = plain_rights(grants);
        for command in [&["psync", "?", "-1"][..], &["sync"], &["replconf"]] {
            let args = Vec::from_iter(command.iter().map(|word| word.as_bytes()));
            if matches!(refusal_of(&rights, &args), Ok(None)) {
                permissions.set_commands(true, command[0]);
            }
        }
        Some(permissions)
    }

    /// Whether its rules for commands allow this one, with some arguments.
    pub fn allows(&self, spec: &Spec) -> bool {
        let names_it = |rule: &&String| match rule[1..].strip_prefix('@') {
            Some(category) => spec.acl_categories().any(|own| own == category),
            None => spec.belongs_to(&rule[1..]) || (spec.name == "select" && rule.starts_with("+select|")),
        };
        self.commands.iter().rfind(names_it).map_or(self.starts_with_all, |rule| rule.starts_with('+'))
    }

    /// The permissions after `rules`.
    ///
    /// # Errors
    /// They would be too large.
    pub fn after(mut self, rules: &[AclRule]) -> Result<AclPermissions, AclError> {
        for rule in rules {
            self.apply(rule);
            // After each rule, which bounds the work of the next.
            let patterns = self.keys.iter().map(|pattern| &pattern.glob).chain(&self.channels);
            if patterns.map(|glob| glob.len() + size_of::<Grant>()).sum::<usize>() > RULES_BYTES_MAX {
                return Err(AclError::TooLarge(RULES_BYTES_MAX));
            }
        }
        Ok(self)
    }

    /// Its keys, channels and commands, as `ACL LIST` shows them.
    pub fn rules(&self) -> Vec<String> {
        self.keys.iter().map(KeyPattern::rule).chain(self.channels_and_commands()).collect()
    }

    /// What its role needs.
    pub fn grants(&self, keyspace: &str) -> Vec<Grant> {
        let of_rule = |rule: String| Grant {
            scope: Scope::Acl(keyspace.to_owned()),
            permission: Permission {
                kind: PermissionKind::ReadWrite,
                key: rule.into(),
                range_end: Bytes::new(),
            },
        };
        let of_keys =
            |keys: &KeyPattern| match Pattern::parse(&keys.glob).filter(|it| it.to_string() == keys.glob) {
                Some(pattern) => {
                    let (key, range_end) = pattern.range();
                    let permission = Permission { kind: keys.kind, key, range_end };
                    Grant { scope: Scope::Keyspace(keyspace.to_owned()), permission }
                }
                None => of_rule(keys.rule()),
            };
        self.keys.iter().map(of_keys).chain(self.channels_and_commands().map(of_rule)).collect()
    }

    fn channels_and_commands(&self) -> impl Iterator<Item = String> {
        let start = if self.starts_with_all { "+@all" } else { "-@all" };
        let channels = self.channels.iter().map(|glob| format!("&{glob}"));
        channels.chain([start.to_owned()]).chain(self.commands.iter().cloned())
    }

    /// Applies a rule that was stored, and keeps every key pattern in its place.
    fn restore(&mut self, text: &str) -> Option<()> {
        match AclRule::parse(1, text).ok()? {
            AclRule::Keys(kind, glob) => self.add_keys(kind, &glob),
            rule => self.apply(&rule),
        }
        Some(())
    }

    fn apply(&mut self, rule: &AclRule) {
        let is_all_keys = |kind, glob: &str| kind == PermissionKind::ReadWrite && glob == "*";
        match rule {
            // Redis refuses a pattern after `*`, although the user has those keys or channels.
            AclRule::Keys(..) if self.keys.iter().any(|it| is_all_keys(it.kind, &it.glob)) => {}
            AclRule::Channels(glob) if self.channels.iter().any(|own| own == "*" || own == glob) => {}
            AclRule::Keys(kind, glob) => {
                if is_all_keys(*kind, glob) {
                    self.keys.clear();
                }
                self.add_keys(*kind, glob);
            }
            AclRule::Channels(glob) => {
                if glob == "*" {
                    self.channels.clear();
                }
                self.channels.push(glob.clone());
            }
            AclRule::Commands { allows, name } => self.set_commands(*allows, name),
            AclRule::ResetKeys => self.keys.clear(),
            AclRule::ResetChannels => self.channels.clear(),
            AclRule::Reset => *self = AclPermissions::default(),
            AclRule::Switch(_)
            | AclRule::AddPassword(_)
            | AclRule::RemovePassword(_)
            | AclRule::ResetPasswords
            | AclRule::NoPassword
            | AclRule::AlwaysHolds => {}
        }
    }

    fn add_keys(&mut self, kind: PermissionKind, glob: &str) {
        match self.keys.iter_mut().find(|pattern| pattern.glob == glob) {
            Some(pattern) if pattern.kind != kind => pattern.kind = PermissionKind::ReadWrite,
            Some(_) => {}
            None => self.keys.push(KeyPattern { glob: glob.to_owned(), kind }),
        }
    }

    /// Drops the earlier rules that this one overrides by their name.
    fn set_commands(&mut self, allows: bool, name: &str) {
        if name == "@all" {
            self.starts_with_all = allows;
            self.commands.clear();
            return;
        }
        self.commands.retain(|rule| {
            !rule[1..].strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
        });
        self.commands.push(format!("{}{name}", if allows { '+' } else { '-' }));
    }

    /// Turns a denial of `althing role deny-commands` into rules. Its categories have a few more commands than those of Redis.
    fn add_denial(&mut self, denial: &str) {
        if let Some(command) = denial.strip_prefix(COMMAND_PREFIX) {
            return self.set_commands(false, command);
        }
        self.set_commands(false, &format!("@{denial}"));
        for spec in table().specs().iter().filter(|spec| !spec.is_container()) {
            if spec.categories().any(|it| it == denial) && !spec.acl_categories().any(|it| it == denial) {
                self.set_commands(false, spec.name);
            }
        }
    }
}

impl KeyPattern {
    fn rule(&self) -> String {
        match self.kind {
            PermissionKind::ReadWrite => format!("~{}", self.glob),
            PermissionKind::Read => format!("%R~{}", self.glob),
            PermissionKind::Write => format!("%W~{}", self.glob),
        }
    }
}

/// `grants` are ranges and denials in one keyspace.
fn plain_rights(grants: &[Grant]) -> KeyspaceRights {
    let (denials, ranges): (Vec<&Grant>, Vec<&Grant>) =
        grants.iter().partition(|grant| matches!(grant.scope, Scope::DeniedCommands(_)));
    KeyspaceRights {
        permissions: ranges.iter().map(|grant| grant.permission.clone()).collect(),
        denied_commands: denials
            .iter()
            .map(|grant| String::from_utf8_lossy(&grant.permission.key).into_owned())
            .collect(),
        acl_rules: Vec::new(),
        monitors: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_listed_as_in_redis_and_are_read_back_from_the_role() {
        for (rules, listed) in [
            ("on", "-@all"),
            ("~app:* +@read +@write &news", "~app:* &news -@all +@read +@write"),
            ("%R~b ~*:x %W~a* %W~b ~a**", "~b ~*:x %W~a* ~a** -@all"),
            (
                "+@all -shutdown -@dangerous -client|kill +client -shutdown",
                "+@all -@dangerous +client -shutdown",
            ),
            ("~a allkeys ~b &a allchannels &b +get nocommands", "~* &* -@all"),
            ("~a %R~* %W~*", "~a ~* -@all"),
            ("~a &a +get reset +SET", "-@all +set"),
        ] {
            let permissions = after(AclPermissions::default(), rules);
            assert_eq!(permissions.rules().join(" "), listed);
            assert_eq!(AclPermissions::of_grants("k", &permissions.grants("k")).as_ref(), Some(&permissions));
            assert_eq!(after(permissions.clone(), rules), permissions, "{rules} twice");
            assert_eq!(AclPermissions::of_grants("other", &permissions.grants("k")), None);
        }
    }

    #[test]
    fn a_plain_role_keeps_its_denials_and_gains_no_flush_and_no_administration() {
        let denial = |rule| grant(Scope::DeniedCommands(Some("k".to_owned())), rule, "");
        let keys = grant(Scope::Keyspace("k".to_owned()), "app:", "app;");
        let grants = [keys, denial("hash"), denial("command:get")];
        let rules = AclPermissions::of_grants("k", &grants).unwrap().rules();
        for rule in
            ["~app:*", "&app:*", "+@all", "-@hash", "-get", "-flushall", "-function|load", "-acl|setuser"]
        {
            assert!(rules.iter().any(|own| own == rule), "{rule} is not among {rules:?}");
        }
        assert_eq!(AclPermissions::of_grants("other", &grants), None);
    }

    #[test]
    fn a_plain_role_may_replicate_after_a_new_password_only_if_it_could_before() {
        let keys = |start, end| grant(Scope::Keyspace("k".to_owned()), start, end);
        let denial = grant(Scope::DeniedCommands(Some("k".to_owned())), "dangerous", "");
        for (grants, expected) in [
            (vec![keys("\0", "\0")], true),
            (vec![keys("a", "b")], false),
            (vec![keys("\0", "\0"), denial], false),
        ] {
            let rotated = after(AclPermissions::of_grants("k", &grants).unwrap(), ">new");
            for command in ["psync", "sync", "replconf"] {
                assert_eq!(
                    rotated.allows(table().named(command.as_bytes()).unwrap()),
                    expected,
                    "{grants:?}"
                );
            }
        }
    }

    #[test]
    fn a_denial_that_was_added_to_the_role_stays() {
        let mut grants = after(AclPermissions::default(), "+@all").grants("k");
        let permission =
            Permission { kind: PermissionKind::ReadWrite, key: "admin".into(), range_end: Bytes::new() };
        grants.push(Grant { scope: Scope::DeniedCommands(Some("k".to_owned())), permission });
        let rules = AclPermissions::of_grants("k", &grants).unwrap().rules();
        assert_eq!(rules[..3], ["+@all", "-@admin", "-script|flush"]);
    }

    fn grant(scope: Scope, key: &'static str, range_end: &'static str) -> Grant {
        let kind = PermissionKind::ReadWrite;
        Grant { scope, permission: Permission { kind, key: key.into(), range_end: range_end.into() } }
    }

    fn after(permissions: AclPermissions, rules: &str) -> AclPermissions {
        permissions.after(&AclRule::parse_all(&Vec::from_iter(rules.split(' '))).unwrap()).unwrap()
    }
}
