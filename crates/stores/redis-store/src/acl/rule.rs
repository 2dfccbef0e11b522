//! The grammar of `ACL SETUSER`.

use etcd_machine::{AclAccount, COMMAND_CATEGORIES, PermissionKind};
use redis_machine::{Acl, table};
use sha2::{Digest, Sha256};

/// Each is compared with the stored hashes, at the cost of bcrypt.
const PASSWORD_RULES_MAX: usize = 16;

/// The commands of Redis 7.4 that do not exist here. Nobody can run them, so a rule may name them.
const ABSENT_COMMANDS: &str = "cluster|addslots cluster|addslotsrange cluster|bumpepoch cluster|count-failure-reports \
    cluster|countkeysinslot cluster|delslots cluster|delslotsrange cluster|failover cluster|flushslots cluster|forget \
    cluster|getkeysinslot cluster|links cluster|meet cluster|myshardid cluster|replicas cluster|replicate cluster|reset \
    cluster|saveconfig cluster|set-config-epoch cluster|setslot cluster|slaves command|docs command|getkeysandflags debug failover \
    latency|graph lolwut memory|doctor memory|malloc-stats memory|purge memory|stats migrate \
    module|load module|loadex module|unload pfdebug pfselftest replicaof restore-asking script|debug shutdown slaveof";

/// One argument of `ACL SETUSER`.
#[derive(Clone, PartialEq, Eq)]
pub enum AclRule {
    /// `on` or `off`.
    Switch(bool),
    /// `>password` or `#digest`.
    AddPassword(NamedPassword),
    /// `<password` or `!digest`.
    RemovePassword(NamedPassword),
    /// `resetpass`.
    ResetPasswords,
    /// `nopass`.
    NoPassword,
    /// `~pattern`, `%R~pattern` or `%W~pattern`.
    Keys(PermissionKind, String),
    /// `resetkeys`.
    ResetKeys,
    /// `&pattern`.
    Channels(String),
    /// `resetchannels`.
    ResetChannels,
    /// `+name` or `-name`.
    Commands {
        /// Whether the sign is `+`.
        allows: bool,
        /// A command, a subcommand or an `@category`, in lower case.
        name: String,
    },
    /// `reset`.
    Reset,
    /// It asks for what always holds here: there are no selectors, all databases are open, and every payload is checked.
    AlwaysHolds,
}

/// A password in a rule.
#[derive(Clone, PartialEq, Eq)]
pub struct NamedPassword {
    /// Its SHA-256 in hex.
    pub digest: String,
    /// `None` if the rule has only the digest.
    pub text: Option<String>,
}

/// Why `ACL SETUSER` is refused. A rule is named by its position from 1, since a mistyped one may be a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AclError {
    /// Redis has no such rule.
    #[error("rule {0} is not a valid ACL rule")]
    Syntax(usize),
    /// Redis has no such name.
    #[error("rule {0} names an unknown command or category")]
    UnknownCommand(usize),
    /// Such as `+get|key`.
    #[error("rule {0} names a command's first argument, which is supported only as +select|DB")]
    FirstArgument(usize),
    /// Rules in parentheses.
    #[error("rule {0} is a selector, and selectors are not supported")]
    Selector(usize),
    /// It could not be matched.
    #[error("the pattern of rule {0} is too long")]
    LongPattern(usize),
    /// The user does not have the password.
    #[error("rule {0} removes a password that the user does not have")]
    UnknownPassword(usize),
    /// The limit of one command is exceeded.
    #[error("at most {PASSWORD_RULES_MAX} rules can name a password")]
    PasswordRules,
    /// The user would have too many.
    #[error(
        "a user can have at most {} passwords; remove one with <password, or all with resetpass",
        AclAccount::PASSWORDS_MAX
    )]
    Passwords,
    /// The user would be `nopass`.
    #[error(
        "a user cannot be nopass; the role althing:anonymous has the rights of clients without a password"
    )]
    NoPassword,
    /// The user's rules would be too large.
    #[error("the user's rules would exceed {0} bytes")]
    TooLarge(usize),
}

impl AclRule {
    /// Parses the rules of one command.
    ///
    /// # Errors
    /// One is invalid or not supported.
    pub fn parse_all(texts: &[&str]) -> Result<Vec<AclRule>, AclError> {
        let rules = (1..).zip(texts).map(|(number, text)| AclRule::parse(number, text));
        let rules = rules.collect::<Result<Vec<_>, _>>()?;
        if rules.iter().filter_map(AclRule::password).count() > PASSWORD_RULES_MAX {
            return Err(AclError::PasswordRules);
        }
        Ok(rules)
    }

    /// The password that it adds or removes.
    pub fn password(&self) -> Option<&NamedPassword> {
        match self {
            AclRule::AddPassword(password) | AclRule::RemovePassword(password) => Some(password),
            _ => None,
        }
    }

    /// Parses one rule. `number` is its position, for errors.
    ///
    /// # Errors
    /// It is invalid or not supported.
    pub fn parse(number: usize, text: &str) -> Result<AclRule, AclError> {
        let (sign, rest) = text.split_at_checked(1).unwrap_or_default();
        Ok(match (sign, text.to_ascii_lowercase().as_str()) {
            (_, "on") => AclRule::Switch(true),
            (_, "off") => AclRule::Switch(false),
            (_, "nopass") => AclRule::NoPassword,
            (_, "resetpass") => AclRule::ResetPasswords,
            (_, "allkeys") => AclRule::parse(number, "~*")?,
            (_, "resetkeys") => AclRule::ResetKeys,
            (_, "allchannels") => AclRule::parse(number, "&*")?,
            (_, "resetchannels") => AclRule::ResetChannels,
            (_, "allcommands") => AclRule::parse(number, "+@all")?,
            (_, "nocommands") => AclRule::parse(number, "-@all")?,
            (_, "reset") => AclRule::Reset,
            (_, "" | "clearselectors" | "alldbs" | "sanitize-payload" | "skip-sanitize-payload") => {
                AclRule::AlwaysHolds
            }
            (">", _) => AclRule::AddPassword(NamedPassword::of_text(rest)),
            ("<", _) => AclRule::RemovePassword(NamedPassword::of_text(rest)),
            ("#", _) => AclRule::AddPassword(NamedPassword::of_digest(number, rest)?),
            ("!", _) => AclRule::RemovePassword(NamedPassword::of_digest(number, rest)?),
            ("~", _) => AclRule::Keys(PermissionKind::ReadWrite, pattern(number, rest)?),
            ("%", _) => {
                let (letters, glob) = rest.split_once('~').ok_or(AclError::Syntax(number))?;
                AclRule::Keys(access(letters).ok_or(AclError::Syntax(number))?, pattern(number, glob)?)
            }
            ("&", _) => AclRule::Channels(pattern(number, rest)?),
            ("+" | "-", lower) => commands(number, sign == "+", &lower[1..])?,
            ("(", _) => return Err(AclError::Selector(number)),
            _ => return Err(AclError::Syntax(number)),
        })
    }
}

impl NamedPassword {
    pub(super) fn of_text(text: &str) -> NamedPassword {
        let digest = Sha256::digest(text).iter().map(|byte| format!("{byte:02x}")).collect();
        NamedPassword { digest, text: Some(text.to_owned()) }
    }

    fn of_digest(number: usize, digest: &str) -> Result<NamedPassword, AclError> {
        if digest.len() != 64 || !digest.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(AclError::Syntax(number));
        }
        Ok(NamedPassword { digest: digest.to_ascii_lowercase(), text: None })
    }
}

fn access(letters: &str) -> Option<PermissionKind> {
    match letters.to_ascii_lowercase().as_str() {
        "r" => Some(PermissionKind::Read),
        "w" => Some(PermissionKind::Write),
        "rw" | "wr" => Some(PermissionKind::ReadWrite),
        _ => None,
    }
}

fn pattern(number: usize, glob: &str) -> Result<String, AclError> {
    if glob.contains(|letter: char| letter.is_ascii_whitespace() || matches!(letter, '\0' | '\x0b')) {
        return Err(AclError::Syntax(number));
    }
    Acl::check_pattern(glob.as_bytes()).map_err(|_| AclError::LongPattern(number))?;
    Ok(glob.to_owned())
}

fn commands(number: usize, allows: bool, name: &str) -> Result<AclRule, AclError> {
    let is_known = match (name.strip_prefix('@'), name.split_once('|')) {
        (Some(category), _) => category == "all" || COMMAND_CATEGORIES.contains(&category),
        (None, Some(("select", database))) if allows => database.parse::<u8>().is_ok(),
        (None, Some((command, _))) if allows && is_command(command) && !has_subcommands(command) => {
            return Err(AclError::FirstArgument(number));
        }
        (None, _) => is_command(name),
    };
    if is_known {
        Ok(AclRule::Commands { allows, name: name.to_owned() })
    } else {
        Err(AclError::UnknownCommand(number))
    }
}

fn is_command(name: &str) -> bool {
    table().named(name.as_bytes()).is_some() || is_absent_command(name)
}

fn has_subcommands(command: &str) -> bool {
    let mut names = table().specs().iter().map(|spec| spec.name).chain(ABSENT_COMMANDS.split(' '));
    names.any(|name| name.split_once('|').is_some_and(|(parent, _)| parent == command))
}

/// Whether Redis 7.4 has this command, and Althing does not.
fn is_absent_command(name: &str) -> bool {
    ABSENT_COMMANDS.split(' ').any(|absent| absent == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_rule_by_its_position() {
        let long = format!("&{}", "x".repeat(2000));
        for (rule, error) in [
            ("secret", AclError::Syntax(2)),
            ("ü", AclError::Syntax(2)),
            ("#abc", AclError::Syntax(2)),
            ("%X~a", AclError::Syntax(2)),
            ("~a b", AclError::Syntax(2)),
            ("-flushal", AclError::UnknownCommand(2)),
            ("+@reads", AclError::UnknownCommand(2)),
            ("+client|lst", AclError::UnknownCommand(2)),
            ("-select|1", AclError::UnknownCommand(2)),
            ("+get|key", AclError::FirstArgument(2)),
            ("(+get ~a)", AclError::Selector(2)),
            (&long, AclError::LongPattern(2)),
        ] {
            assert_eq!(AclRule::parse_all(&["on", rule]).err(), Some(error), "{rule}");
        }
        assert_eq!(AclRule::parse_all(&[">a"; 17]).err(), Some(AclError::PasswordRules));
    }

    #[test]
    fn a_rule_may_name_a_command_that_only_redis_has() {
        assert!(
            AclRule::parse_all(&["-shutdown", "-DEBUG", "-migrate", "+module|list", "+select|1"]).is_ok()
        );
    }
}
