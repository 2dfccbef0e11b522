//! Settings by key prefix, such as `/a/=low,/a/b/=high`.

use bytes::Bytes;
use types::ColdSort;

/// Values for prefixes of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prefixes<T>(
    /// The longest prefix first.
    Vec<(Bytes, T)>,
);

/// Why a list of prefixes is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PrefixError {
    /// A part is not `PREFIX=VALUE`, or its value is invalid.
    #[error("{0:?} is not PREFIX=VALUE with a valid value")]
    Invalid(String),
    /// A prefix has two values.
    #[error("{0:?} repeats a prefix")]
    Duplicate(String),
}

impl<T> Default for Prefixes<T> {
    fn default() -> Prefixes<T> {
        Prefixes(Vec::new())
    }
}

impl<T> Prefixes<T> {
    /// Reads `PREFIX=VALUE,PREFIX=VALUE,…`; what follows the last `=` of a part is its value.
    ///
    /// # Errors
    /// [`PrefixError`] names the part.
    pub fn parse(text: &str, value: impl Fn(&str) -> Option<T>) -> Result<Prefixes<T>, PrefixError> {
        let mut prefixes: Vec<(Bytes, T)> = Vec::new();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let read = |part: &str| {
                let (prefix, text) = part.rsplit_once('=')?;
                Some((Bytes::copy_from_slice(prefix.as_bytes()), value(text)?))
            };
            let (prefix, value) = read(part).ok_or_else(|| PrefixError::Invalid(part.to_owned()))?;
            if prefixes.iter().any(|(known, _)| *known == prefix) {
                return Err(PrefixError::Duplicate(part.to_owned()));
            }
            prefixes.push((prefix, value));
        }
        prefixes.cold_sort_by_key(|(prefix, _)| std::cmp::Reverse(prefix.len()));
        Ok(Prefixes(prefixes))
    }

    /// The value of the longest prefix that a key begins with.
    pub fn of(&self, key: &[u8]) -> Option<&T> {
        self.iter().find(|(prefix, _)| key.starts_with(prefix)).map(|(_, value)| value)
    }

    /// All prefixes and their values, the longest first.
    pub fn iter(&self) -> impl Iterator<Item = (&Bytes, &T)> {
        self.0.iter().map(|(prefix, value)| (prefix, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Prefixes<u64>, PrefixError> {
        Prefixes::parse(text, |text| text.parse().ok())
    }

    #[test]
    fn the_longest_prefix_counts_and_an_empty_one_is_everybody_s() {
        let prefixes = parse("=1, /a/=2,/a/b=c/=3").unwrap();
        let of = |key: &str| prefixes.of(key.as_bytes()).copied();
        assert_eq!((of("/a/b=c/d"), of("/a/b"), of("/b"), of("")), (Some(3), Some(2), Some(1), Some(1)));
        assert_eq!(parse(" ").unwrap().of(b"/a"), None);
    }

    #[test]
    fn what_cannot_be_read_is_named() {
        assert_eq!(parse("/a/=1,/b/"), Err(PrefixError::Invalid("/b/".into())));
        assert_eq!(parse("/a/=much"), Err(PrefixError::Invalid("/a/=much".into())));
        assert_eq!(parse("/a/=1,/a/=2"), Err(PrefixError::Duplicate("/a/=2".into())));
    }
}
