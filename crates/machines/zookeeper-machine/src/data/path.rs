//! Paths, and the keys by which the tree sorts them.
//!
//! A key is a path with its last slash replaced by a zero byte, which no valid path contains. So a node's children are adjacent and
//! sorted by name, and every node comes after its parent. The root's key is empty.

pub(crate) const ROOT: &str = "/";
pub(crate) const SYSTEM: &str = "/zookeeper";
pub(crate) const CONFIG: &str = "/zookeeper/config";
pub(crate) const QUOTA: &str = "/zookeeper/quota";

/// The nodes that always exist, parents first.
pub(crate) const BUILT_IN: [&str; 4] = [ROOT, SYSTEM, CONFIG, QUOTA];

const SEPARATOR: u8 = 0;

/// Whether a node may have this path.
pub fn is_valid_path(path: &str) -> bool {
    let is_name = |name: &str| !matches!(name, "" | "." | "..") && !name.chars().any(is_forbidden);
    path == ROOT || path.strip_prefix('/').is_some_and(|names| names.split('/').all(is_name))
}

/// Control characters, private use, and whatever Java would store as a surrogate pair.
fn is_forbidden(character: char) -> bool {
    matches!(character, '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..)
}

/// What stands before the last slash; `None` if there is no slash, or there is a zero byte.
pub(crate) fn parent(path: &str) -> Option<&str> {
    let (parent, _) = path.rsplit_once('/').filter(|_| !path.contains('\0'))?;
    Some(if parent.is_empty() { ROOT } else { parent })
}

/// The parent of a valid path, its parent, and so on up to the root.
pub(crate) fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    let ends = path.rmatch_indices('/').filter(move |_| path != ROOT);
    ends.map(move |(end, _)| &path[..end.max(1)])
}

/// `None` if the path cannot name a node. As in ZooKeeper, the empty path is the root.
pub(crate) fn key(path: &str) -> Option<Vec<u8>> {
    if path.is_empty() || path == ROOT {
        return Some(Vec::new());
    }
    let mut key = path.as_bytes().to_vec();
    key[path.rfind('/')?] = SEPARATOR;
    Some(key)
}

pub(crate) fn path_of(key: &[u8]) -> String {
    if key.is_empty() {
        return ROOT.to_owned();
    }
    String::from_utf8_lossy(key).replace(char::from(SEPARATOR), "/")
}

/// The last part of a key's path.
pub(crate) fn name_of(key: &[u8]) -> &[u8] {
    key.rsplit(|byte| *byte == SEPARATOR).next().unwrap_or_default()
}

/// What the keys of a node's children start with.
pub(crate) fn children_prefix(key: &[u8]) -> Vec<u8> {
    prefix(key, SEPARATOR)
}

/// What the keys of its grandchildren, and of all below those, start with.
pub(crate) fn deeper_prefix(key: &[u8]) -> Vec<u8> {
    prefix(key, b'/')
}

fn prefix(key: &[u8], end: u8) -> Vec<u8> {
    key.iter().map(|byte| if *byte == SEPARATOR { b'/' } else { *byte }).chain([end]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_checked_as_in_zookeeper() {
        for valid in ["/", "/a", "/a/b", "/.a/..b/...", "/ü/\u{f900}", "/a b"] {
            assert!(is_valid_path(valid), "{valid:?}");
        }
        for invalid in ["", "a", "/a/", "//a", "/a/.", "/../a", "/a\0", "/\u{85}", "/\u{fffd}", "/\u{1f600}"]
        {
            assert!(!is_valid_path(invalid), "{invalid:?}");
        }
    }

    #[test]
    fn siblings_are_adjacent_and_follow_their_parent() {
        let sorted = ["/", "/a", "/a-b", "/b", "/a/x", "/a/y", "/a-b/x", "/a/x/1"];
        assert!(sorted.is_sorted_by_key(|path| key(path)));
        assert_eq!(sorted.map(|path| path_of(&key(path).unwrap())), sorted);
        assert_eq!(ancestors("/a/x/1").collect::<Vec<_>>(), ["/a/x", "/a", "/"]);
        assert_eq!(ancestors("/").count(), 0);
    }
}
