//! A Redis server's user, as far as a keyspace can hold it. Leaving a rule out never gives the user a right.

use etcd_machine::AclAccount;
use redis_machine::Spec;
use redis_store::{AclError, AclPermissions, AclRule};

/// A user after the rules of a `redis.conf` or of `ACL LIST`.
#[derive(Clone, Default)]
pub struct RedisUser {
    is_on: bool,
    needs_no_password: bool,
    /// The SHA-256 of each password, oldest first.
    digests: Vec<String>,
    permissions: AclPermissions,
    /// The rules that a keyspace refuses: a name that holds no password, and the reason.
    pub left_out: Vec<(String, AclError)>,
}

impl RedisUser {
    /// The user that `AUTH PASSWORD` means, and that a client is before it logs in.
    pub const DEFAULT: &str = "default";

    /// Applies `rules` to a new user. `has_all_channels` is `acl-pubsub-default allchannels`.
    ///
    /// # Errors
    /// A rule is not understood, so that it might restrict the user, or the rules are too large.
    pub fn parse(rules: &[&str], has_all_channels: bool) -> Result<RedisUser, AclError> {
        let channels = has_all_channels.then(|| AclRule::Channels("*".to_owned()));
        let (mut user, mut parsed) = (RedisUser::default(), Vec::from_iter(channels.clone()));
        let mut rules = (1..).zip(rules.iter().copied());
        while let Some((number, text)) = rules.next() {
            match AclRule::parse(number, text) {
                Ok(AclRule::Reset) => {
                    (user, parsed) = (RedisUser::default(), Vec::from_iter(channels.clone()))
                }
                Ok(rule) => {
                    user.change_login(&rule);
                    parsed.push(rule);
                }
                Err(error @ AclError::Selector(_)) => {
                    if !text.ends_with(')') && !rules.any(|(_, text)| text.ends_with(')')) {
                        return Err(AclError::Syntax(number));
                    }
                    user.left_out.push(("selector".to_owned(), error));
                }
                Err(error @ AclError::Syntax(_)) => return Err(error),
                Err(error) => user.left_out.push((text.to_owned(), error)),
            }
        }
        if let excess @ 1.. = user.digests.len().saturating_sub(AclAccount::PASSWORDS_MAX) {
            user.digests.drain(..excess);
            user.left_out.push(("passwords".to_owned(), AclError::Passwords));
        }
        if user.is_anonymous() {
            user.left_out.push(("nopass".to_owned(), AclError::NoPassword));
        }
        Ok(RedisUser { permissions: AclPermissions::default().after(&parsed)?, ..user })
    }

    /// The user `default` of a server that has only `requirepass`.
    ///
    /// # Errors
    /// As for [`parse`](RedisUser::parse).
    pub fn with_all_rights(password: &str) -> Result<RedisUser, AclError> {
        RedisUser::parse(&["on", &format!(">{password}"), "~*", "+@all"], true)
    }

    /// Whether a client of the source can be this user, and do anything.
    pub fn is_usable(&self) -> bool {
        self.is_on
            && !(self.needs_no_password
                && self.permissions.rules().last().is_some_and(|rule| rule == "-@all"))
    }

    /// Whether it has every key and command without a password.
    pub fn is_open(&self) -> bool {
        let rules = self.permissions.rules();
        self.is_anonymous()
            && ["~*", "+@all"].iter().all(|wanted| rules.iter().any(|rule| rule == wanted))
            && !rules.iter().any(|rule| rule.starts_with('-'))
    }

    /// Whether it can log in to the keyspace.
    pub fn can_log_in(&self) -> bool {
        self.is_on && !self.digests.is_empty()
    }

    /// Whether it can run this command in the keyspace, on some keys.
    pub fn can_run(&self, spec: &Spec) -> bool {
        self.can_log_in() && self.permissions.allows(spec)
    }

    /// A keyspace has no user that logs in without a password.
    pub(super) fn is_anonymous(&self) -> bool {
        self.is_on && self.needs_no_password
    }

    /// Its rules without the passwords.
    pub(super) fn public_rules(&self) -> Vec<String> {
        [if self.is_on { "on" } else { "off" }.to_owned()]
            .into_iter()
            .chain(self.permissions.rules())
            .collect()
    }

    /// For `ACL SETUSER`.
    pub(super) fn rules(&self) -> Vec<String> {
        self.digests.iter().map(|digest| format!("#{digest}")).chain(self.public_rules()).collect()
    }

    fn change_login(&mut self, rule: &AclRule) {
        match rule {
            AclRule::Switch(is_on) => self.is_on = *is_on,
            AclRule::AddPassword(password) if !self.digests.contains(&password.digest) => {
                self.digests.push(password.digest.clone());
                self.needs_no_password = false;
            }
            AclRule::RemovePassword(password) => self.digests.retain(|digest| *digest != password.digest),
            AclRule::ResetPasswords | AclRule::NoPassword => {
                self.digests.clear();
                self.needs_no_password = *rule == AclRule::NoPassword;
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_kept_as_they_are_or_named() {
        for (rules, kept, passwords, left_out) in [
            ("on >a ~*:x &news.* +@all -@dangerous", "on ~*:x &news.* +@all -@dangerous", 1, ""),
            ("off >a >b <a +get", "off -@all +get", 1, ""),
            ("on >a (~* +@all) +get|key +set", "on -@all +set", 1, "selector +get|key"),
            ("on >a >b >c", "on -@all", 2, "passwords"),
            ("on >a nopass +get", "on -@all +get", 0, "nopass"),
            ("on >a ~* (+get) reset +set", "off -@all +set", 0, ""),
        ] {
            let user = parse(rules).unwrap();
            let names = Vec::from_iter(user.left_out.iter().map(|(name, _)| name.as_str())).join(" ");
            assert_eq!(
                (&*user.public_rules().join(" "), user.digests.len(), &*names),
                (kept, passwords, left_out)
            );
        }
    }

    #[test]
    fn a_rule_that_might_restrict_the_user_is_not_dropped() {
        for rules in ["on db=1", "on (+get -set"] {
            assert_eq!(parse(rules).err(), Some(AclError::Syntax(2)));
        }
    }

    fn parse(rules: &str) -> Result<RedisUser, AclError> {
        RedisUser::parse(&Vec::from_iter(rules.split(' ')), false)
    }
}
