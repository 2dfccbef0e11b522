//! Transaction ids, and the names under which branches are prepared.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use service_kit::fork::HistoryId;
use sha2::{Digest, Sha256};

/// The longest transaction id, which is XA's limit for a global transaction id.
pub const ID_LEN_MAX: usize = 64;

/// The rule of [`check_name`].
pub const NAME_PATTERN: &str = "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$";

/// Starts the ids that the coordinator assigns.
const ASSIGNED_PREFIX: &str = "tx.";

/// Starts a stem: what the ids of all attempts have in common that a client has begun under one id of its own.
const STEM_PREFIX: &str = "tx.o";
const STEM_DIGITS: usize = 24;

/// Follows a stem in the name of one of its keys.
const KEY_INFIX: &str = ".k";
const KEY_DIGITS: usize = 16;

/// Starts the id that stands for a client's own, if that is no plain name.
const HASHED_PREFIX: &str = "id.";
/// The longest id that a client may choose.
pub const CHOSEN_BYTES_MAX: usize = 1024;

/// Starts the ids under which orphaned branches are reported.
const ORPHAN_PREFIX: &str = "orphan.";

/// Starts every branch qualifier.
pub const QUALIFIER_PREFIX: &str = "althing-";

/// Names a transaction. It has only letters, digits and `._-`, so it is safe in a URL path and in an SQL literal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
#[schemars(inline, description = "", extend("pattern" = NAME_PATTERN))]
pub struct TransactionId(String);

impl TransactionId {
    /// The id of a transaction whose client chose none.
    pub fn assigned(attempt: Attempt) -> TransactionId {
        TransactionId(format!("{ASSIGNED_PREFIX}{}.{:x}", attempt.epoch, attempt.sequence))
    }

    /// The id for any text that a client has chosen. A plain name stands for itself.
    pub fn chosen(text: &str) -> Result<TransactionId, String> {
        if text.is_empty() || text.len() > CHOSEN_BYTES_MAX {
            return Err(format!("a transaction id has 1 to {CHOSEN_BYTES_MAX} bytes"));
        }
        Ok(match TransactionId::try_from(text.to_owned()) {
            Ok(id) if !id.is_reserved() => id,
            _ => TransactionId(format!("{HASHED_PREFIX}{}", digest(text))),
        })
    }

    /// The id by which a request refers to a transaction: one that the coordinator has assigned, or else a chosen one.
    pub fn named(text: &str) -> Result<TransactionId, String> {
        TransactionId::try_from(text.to_owned()).or_else(|_| TransactionId::chosen(text))
    }

    /// The sequence number of the attempt that an assigned id is named after.
    pub fn sequence(&self) -> Option<u64> {
        u64::from_str_radix(self.0.strip_prefix(ASSIGNED_PREFIX)?.split('.').nth(1)?, 16).ok()
    }

    /// Completes an assigned id. That of a cluster's first history stays as it is.
    pub fn in_history(self, history: HistoryId) -> TransactionId {
        if history == HistoryId::default() { self } else { TransactionId(format!("{self}.{history}")) }
    }

    /// The history that has assigned the id.
    pub fn history(&self) -> Option<HistoryId> {
        self.sequence()?;
        self.0.split('.').nth(3).map_or(Some(HistoryId::default()), |history| history.parse().ok())
    }

    /// The stem for an id that `user` has chosen.
    pub fn stem_for(&self, user: Option<&str>) -> TransactionId {
        let digits = digest(&format!("{self}/{}", user.unwrap_or_default()));
        TransactionId(format!("{STEM_PREFIX}{}", &digits[..STEM_DIGITS]))
    }

    /// The id of an attempt with this stem.
    pub fn for_attempt(&self, attempt: Attempt) -> TransactionId {
        TransactionId(format!("{self}.{:x}", attempt.sequence))
    }

    /// The name of this stem's key in `place`.
    pub fn key_in(&self, place: &str) -> TransactionId {
        TransactionId(format!("{self}{KEY_INFIX}{}", &digest(place)[..KEY_DIGITS]))
    }

    /// Whether [`key_in`](Self::key_in) has made it.
    pub fn is_key(&self) -> bool {
        self.stem().is_some_and(|stem| self.0[stem.0.len()..].starts_with(KEY_INFIX))
    }

    /// The stem that the id starts with.
    pub fn stem(&self) -> Option<TransactionId> {
        let stem = self.0.get(..STEM_PREFIX.len() + STEM_DIGITS).filter(|it| it.starts_with(STEM_PREFIX))?;
        Some(TransactionId(stem.to_owned()))
    }

    /// Whether it is a stem, and nothing more.
    pub fn is_stem(&self) -> bool {
        self.0.len() == STEM_PREFIX.len() + STEM_DIGITS && self.0.starts_with(STEM_PREFIX)
    }

    /// Whether this is `other`, or its stem.
    pub fn covers(&self, other: &TransactionId) -> bool {
        self == other || (self.is_stem() && other.0.starts_with(&self.0))
    }

    /// The id under which an orphaned branch is finished and reported.
    pub fn of_orphan(xid: &Xid) -> TransactionId {
        let Attempt { epoch, sequence, .. } = xid.attempt;
        TransactionId(format!("{ORPHAN_PREFIX}{epoch}.{sequence:x}.{}", xid.branch))
    }

    /// The id under which `owner`'s transaction runs while another user's transaction has this one.
    pub fn of_owner(&self, owner: &str) -> TransactionId {
        TransactionId(format!("{ASSIGNED_PREFIX}u{}", digest(&format!("{self}/{owner}"))))
    }

    /// Whether only the coordinator may create a transaction with this id.
    pub fn is_reserved(&self) -> bool {
        self.0.starts_with(ASSIGNED_PREFIX) || self.0.starts_with(ORPHAN_PREFIX)
    }
}

impl TryFrom<String> for TransactionId {
    type Error = String;

    fn try_from(id: String) -> Result<TransactionId, String> {
        check_name("a transaction id", &id).map(|()| TransactionId(id))
    }
}

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// 32 hexadecimal digits that stand for a name in an id or a key.
pub fn digest(name: &str) -> String {
    hex(&Sha256::digest(name)[..16])
}

/// Two lower-case digits for each byte.
pub fn hex(bytes: &[u8]) -> String {
    let digit = |nibble: u8| char::from(b"0123456789abcdef"[usize::from(nibble)]);
    let mut text = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        text.push(digit(byte >> 4));
        text.push(digit(byte & 15));
    }
    text
}

/// Checks a transaction id or a resource name.
///
/// # Errors
/// The rule for `what`, if `name` breaks it.
pub fn check_name(what: &str, name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let starts_well = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    if starts_well && name.len() <= ID_LEN_MAX && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(format!(
        "{what} has 1 to {ID_LEN_MAX} letters, digits, '.', '_' or '-', and starts with a letter or digit"
    ))
}

/// One execution of a transaction. A retry after a failover may reuse the id, but never the attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Attempt {
    /// Tells this history's branches from those of other clusters and forks in the same database.
    pub origin: u64,
    /// The epoch of the leader that started it.
    pub epoch: u64,
    /// Grows with each attempt of an epoch; about the microseconds since 1970.
    pub sequence: u64,
}

/// Names one branch, in every participant and for all time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Xid {
    /// Where recovery looks for the decision.
    pub transaction: TransactionId,
    /// The execution that the branch belongs to.
    pub attempt: Attempt,
    /// The branch's number within the attempt, from 0.
    pub branch: u8,
}

impl Xid {
    /// The part that is unique by itself: XA's branch qualifier, of at most 64 bytes.
    pub fn qualifier(&self) -> String {
        let Attempt { origin, epoch, sequence } = self.attempt;
        format!("{QUALIFIER_PREFIX}{origin:016x}-{epoch:x}-{sequence:x}-{:x}", self.branch)
    }

    /// Reads what `Display` wrote. Anything else is the name of somebody else's branch.
    pub fn parse(text: &str) -> Option<Xid> {
        let (qualifier, transaction) = text.split_once(':')?;
        Some(Xid { transaction: transaction.to_owned().try_into().ok()?, ..Xid::of_enlisted(qualifier)? })
    }

    /// The enlisted branch with this qualifier. That does not tell the whole id of its transaction, so compare attempts.
    pub fn of_enlisted(qualifier: &str) -> Option<Xid> {
        let mut numbers = qualifier.strip_prefix(QUALIFIER_PREFIX)?.split('-');
        let mut next = || u64::from_str_radix(numbers.next()?, 16).ok();
        let attempt = Attempt { origin: next()?, epoch: next()?, sequence: next()? };
        let xid =
            Xid { transaction: TransactionId::assigned(attempt), attempt, branch: next()?.try_into().ok()? };
        (xid.qualifier() == qualifier).then_some(xid)
    }
}

impl fmt::Display for Xid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.qualifier(), self.transaction)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_xid_fits_both_databases_and_parses_back() {
        let xid = Xid {
            transaction: "x".repeat(ID_LEN_MAX).try_into().unwrap(),
            attempt: Attempt { origin: u64::MAX, epoch: u64::MAX, sequence: u64::MAX },
            branch: u8::MAX,
        };
        assert!(xid.qualifier().len() <= 64);
        assert!(xid.to_string().len() < 200);
        assert_eq!(Xid::parse(&xid.to_string()), Some(xid.clone()));
        let (stem, history) = (xid.transaction.stem_for(None), HistoryId(u64::MAX));
        let id = stem.for_attempt(xid.attempt).in_history(history);
        assert!(check_name("", &id.0).is_ok() && stem.covers(&id));
        assert_eq!((id.sequence(), id.history(), id.stem()), (Some(u64::MAX), Some(history), Some(stem)));
        assert!(check_name("", &TransactionId::of_orphan(&xid).0).is_ok());
    }

    #[test]
    fn any_text_is_an_id_and_never_a_reserved_one() {
        let chosen = |text| TransactionId::chosen(text).unwrap();
        assert_eq!(chosen("order-17").0, "order-17");
        for text in ["ann@example.org/17", "'; DROP TABLE t", "tx.1.1", "orphan.1.1.0", &"é".repeat(512)] {
            let id = chosen(text);
            assert!(check_name("", &id.0).is_ok() && !id.is_reserved(), "{id}");
            assert_eq!(TransactionId::chosen(&id.0), Ok(id));
        }
        assert!(TransactionId::chosen("").is_err() && TransactionId::chosen(&"x".repeat(1025)).is_err());
    }

    #[test]
    fn names_that_we_would_not_write_are_foreign() {
        assert!(Xid::parse("althing-0000000000000001-2-3-0:a").is_some());
        for name in [
            "payroll-17",
            "althing-1-2-3-0:a",
            "althing-0000000000000001-2-3-0-9:a",
            "althing-0000000000000001-2-3-0:a'; DROP TABLE t",
            "althing-0000000000000001-2-3-0:",
        ] {
            assert_eq!(Xid::parse(name), None, "{name}");
        }
    }
}
