//! Keeps tables, functions and coroutines from becoming table keys.
//!
//! Lua hashes them by address. One such key changes where the other keys of its table go and when the table is resized, also after it is
//! removed. That would show in the order of `next`, in `#` and in the memory used, and differ between replicas.
//!
//! Lua has no hook for assignments, so the source is rewritten: `t[k] = v` becomes `t[("").checked_key(k)] = v`. The guard is reached
//! through a string, because a script can shadow any name but cannot change the methods of strings. It is defined in `sandbox.lua`.

/// Followed by the key's expression and a closing parenthesis. It adds no line, so line numbers stay.
const GUARD: &[u8] = b"(\"\").checked_key(";

/// Guards every `[key]` that may be assigned to, in source that compiles. Returns `None` if there is none.
pub(super) fn guard_assignments(source: &[u8]) -> Option<Vec<u8>> {
    let mut insertions: Vec<(usize, &[u8])> = Vec::new();
    for (start, end) in assigned_keys(source) {
        insertions.extend([(start, GUARD), (end, b")")]);
    }
    if insertions.is_empty() {
        return None;
    }
    insertions.sort_unstable_by_key(|(at, _)| *at);
    let (mut guarded, mut copied) = (Vec::new(), 0);
    for (at, text) in insertions {
        guarded.extend_from_slice(&source[copied..at]);
        guarded.extend_from_slice(text);
        copied = at;
    }
    guarded.extend_from_slice(&source[copied..]);
    Some(guarded)
}

/// Where the text between brackets starts and ends, for those that are followed by `=` or a comma. That covers every target of an assignment
/// and every key in a table constructor, and some keys that are only read.
fn assigned_keys(source: &[u8]) -> Vec<(usize, usize)> {
    let (mut keys, mut open, mut just_closed) = (Vec::new(), Vec::new(), None);
    let mut at = 0;
    while at < source.len() {
        if let Some(len) = blank_len(&source[at..]) {
            at += len;
            continue;
        }
        let token = &source[at..][..token_len(&source[at..])];
        let key = just_closed.take().filter(|_| matches!(token, b"=" | b","));
        keys.extend(
            key.filter(|(start, end): &(usize, usize)| !source[*start..*end].iter().all(u8::is_ascii_digit)),
        );
        match token {
            b"[" => open.push(at + 1),
            b"]" => just_closed = open.pop().map(|start| (start, at)),
            _ => {}
        }
        at += token.len();
    }
    keys
}

/// The length of the white space or comment that `rest` starts with.
fn blank_len(rest: &[u8]) -> Option<usize> {
    match rest {
        [b'-', b'-', comment @ ..] => {
            let line_len = || comment.iter().take_while(|byte| !matches!(byte, b'\n' | b'\r')).count();
            Some(2 + long_bracket_len(comment).unwrap_or_else(line_len))
        }
        [b' ' | b'\t'..=b'\r', ..] => Some(1),
        _ => None,
    }
}

/// The length of the string or `==` that `rest` starts with, and otherwise 1: no other token can hide a bracket or look like `=`.
fn token_len(rest: &[u8]) -> usize {
    match rest {
        [quote @ (b'"' | b'\''), ..] => {
            let mut at = 1;
            while let Some(byte) = rest.get(at).filter(|byte| *byte != quote) {
                at += if *byte == b'\\' { 2 } else { 1 };
            }
            rest.len().min(at + 1)
        }
        [b'=', b'=', ..] => 2,
        _ => long_bracket_len(rest).unwrap_or(1),
    }
}

/// The length of the `[==[ … ]==]` that `rest` starts with.
fn long_bracket_len(rest: &[u8]) -> Option<usize> {
    let level = bracket_level(rest, b'[')?;
    let end = (level + 2..rest.len()).find(|at| bracket_level(&rest[*at..], b']') == Some(level));
    Some(end.map_or(rest.len(), |end| end + level + 2))
}

/// The number of `=` between two of `bracket`, if `rest` starts so.
fn bracket_level(rest: &[u8], bracket: u8) -> Option<usize> {
    let rest = rest.strip_prefix(&[bracket])?;
    let level = rest.iter().take_while(|byte| **byte == b'=').count();
    (rest.get(level) == Some(&bracket)).then_some(level)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_may_be_assigned_are_guarded_and_strings_and_comments_are_not() {
        for (source, expected) in [
            ("t[k] = v", "t[G(k)] = v"),
            ("t[a[i]], t[1], u[j]=1", "t[G(a[i])], t[1], u[G(j)]=1"),
            ("t = {[k]=1, [ [[]]]=2}", "t = {[G(k)]=1, [G( [[]])]=2}"),
            ("t[k] --[==[ ]] ]==] \x0b -- ]\r = v", "t[G(k)] --[==[ ]] ]==] \x0b -- ]\r = v"),
            ("t[k --[ ]\n] = '\\\\' t[j]=1", "t[G(k --[ ]\n)] = '\\\\' t[G(j)]=1"),
            (
                "return t[k] == v, t[k].x, '\\'[k]=', [=[t[k]=]]=]",
                "return t[k] == v, t[k].x, '\\'[k]=', [=[t[k]=]]=]",
            ),
        ] {
            let guarded = guard_assignments(source.as_bytes()).unwrap_or(source.into());
            assert_eq!(String::from_utf8(guarded).unwrap().replace("(\"\").checked_key", "G"), expected);
        }
    }
}
