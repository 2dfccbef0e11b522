//! The globs that are a range of keys.

use bytes::Bytes;
use etcd_machine::Permission;

/// A name, or a prefix and `*`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pattern {
    text: String,
    is_prefix: bool,
}

impl std::fmt::Display for Pattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{}", self.text, if self.is_prefix { "*" } else { "" })
    }
}

impl Pattern {
    /// The key and the end of the range in a permission.
    pub(super) fn range(&self) -> (Bytes, Bytes) {
        let (key, range_end) = match self.text.as_bytes() {
            [] => (vec![0], vec![0]),
            // UTF-8 has no byte 0xff.
            key @ [start @ .., last] if self.is_prefix => (key.to_vec(), [start, &[last + 1]].concat()),
            key => (key.to_vec(), Vec::new()),
        };
        (key.into(), range_end.into())
    }

    pub(super) fn of_range(Permission { key, range_end, .. }: &Permission) -> Option<Pattern> {
        let text = str::from_utf8(key).ok()?;
        let globs = [text.to_owned(), format!("{text}*"), "*".to_owned()];
        globs
            .iter()
            .filter_map(|glob| Pattern::parse(glob))
            .find(|pattern| pattern.range() == (key.clone(), range_end.clone()))
    }

    pub(super) fn parse(glob: &str) -> Option<Pattern> {
        let text = glob.trim_end_matches('*');
        let is_range = !glob.is_empty() && !text.contains(['*', '?', '[', '\\']);
        is_range.then(|| Pattern { text: text.to_owned(), is_prefix: text != glob })
    }
}
