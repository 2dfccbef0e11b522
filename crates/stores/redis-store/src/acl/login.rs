//! What the rules of `ACL SETUSER` do to a user's flag and passwords.

use etcd_machine::{AclAccount, Secret};

use super::rule::{AclError, AclRule};

/// Whether a user can log in, and with what.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct AclLogin {
    /// `on` or `off`.
    pub is_on: bool,
    /// Oldest first.
    pub passwords: Vec<AclPassword>,
}

/// One of a user's passwords.
#[derive(Clone, PartialEq, Eq)]
pub enum AclPassword {
    /// The user has it already.
    Stored {
        /// Its salted hash.
        hash: Secret,
        /// Its SHA-256 in hex, if one of the rules names this password.
        digest: Option<String>,
    },
    /// A rule adds the password with this SHA-256.
    New(String),
}

impl AclLogin {
    /// The login after `rules`. A stored password that is removed and added again keeps its hash, so that its logins stay valid.
    ///
    /// # Errors
    /// A rule removes an unknown password, or the result cannot be stored.
    pub fn after(&self, rules: &[AclRule]) -> Result<AclLogin, AclError> {
        let (mut login, mut needs_no_password) = (self.clone(), false);
        for (number, rule) in (1..).zip(rules) {
            match rule {
                AclRule::Switch(is_on) => login.is_on = *is_on,
                AclRule::AddPassword(named) if login.find(&named.digest).is_some() => {}
                AclRule::AddPassword(named) => {
                    let stored = self.find(&named.digest).cloned();
                    login.passwords.push(stored.unwrap_or_else(|| AclPassword::New(named.digest.clone())));
                    needs_no_password = false;
                }
                AclRule::RemovePassword(named) => {
                    login.find(&named.digest).ok_or(AclError::UnknownPassword(number))?;
                    login.passwords.retain(|password| !password.has_digest(&named.digest));
                }
                AclRule::ResetPasswords | AclRule::NoPassword | AclRule::Reset => {
                    login.passwords.clear();
                    login.is_on &= *rule != AclRule::Reset;
                    needs_no_password = *rule == AclRule::NoPassword;
                }
                _ => {}
            }
        }
        match login.passwords.len() {
            _ if needs_no_password => Err(AclError::NoPassword),
            0..=AclAccount::PASSWORDS_MAX => Ok(login),
            _ => Err(AclError::Passwords),
        }
    }

    fn find(&self, digest: &str) -> Option<&AclPassword> {
        self.passwords.iter().find(|password| password.has_digest(digest))
    }
}

impl AclPassword {
    /// Marks a stored hash of a password's SHA-256, which is all that `#digest` tells.
    pub const SHA256_PREFIX: &[u8] = b"sha256:";

    fn has_digest(&self, wanted: &str) -> bool {
        match self {
            AclPassword::Stored { digest, .. } => digest.as_deref() == Some(wanted),
            AclPassword::New(digest) => digest == wanted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::rule::NamedPassword;

    #[test]
    fn a_user_goes_through_its_life_cycle() {
        let digest = |text| NamedPassword::of_text(text).digest;
        let stored = AclPassword::Stored { hash: Secret("salted".into()), digest: Some(digest("a")) };
        let before = AclLogin { is_on: true, passwords: vec![stored.clone()] };
        let new = AclPassword::New(digest("b"));
        for (rules, expected) in [
            ("on >a", Ok((true, vec![&stored]))),
            ("reset on >a", Ok((true, vec![&stored]))),
            ("off", Ok((false, vec![&stored]))),
            (">b", Ok((true, vec![&stored, &new]))),
            (">b >c <a <c", Ok((true, vec![&new]))),
            ("nopass >b", Ok((true, vec![&new]))),
            ("reset", Ok((false, vec![]))),
            (">b >c", Err(AclError::Passwords)),
            ("on <b", Err(AclError::UnknownPassword(2))),
            ("nopass", Err(AclError::NoPassword)),
        ] {
            let after = before.after(&AclRule::parse_all(&Vec::from_iter(rules.split(' '))).unwrap());
            let expected = expected.map(|(is_on, passwords)| AclLogin {
                is_on,
                passwords: passwords.into_iter().cloned().collect(),
            });
            assert!(after == expected, "{rules}");
        }
    }
}
