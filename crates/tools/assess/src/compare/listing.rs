//! Compares systems whose keys can be reduced to digests.

use std::collections::BTreeMap;

use super::{Item, ONLY_IN_ALTHING, ONLY_IN_SOURCE, Pass, Suspect, digest};

/// For each key, a digest of each of its `N` aspects, such as its value and its flags.
pub(crate) type Listing<const N: usize> = BTreeMap<Vec<u8>, [u64; N]>;

/// `aspects` say what it means that each digest differs.
pub(crate) fn differences<const N: usize>(
    source: &Listing<N>,
    ours: &Listing<N>,
    aspects: [&'static str; N],
) -> Pass {
    let mut pass = Pass::default();
    for name in source.keys().chain(ours.keys().filter(|name| !source.contains_key(*name))) {
        let pair = (source.get(name), ours.get(name));
        let what = match pair {
            (Some(theirs), Some(ours)) => (0..N).find(|at| theirs[*at] != ours[*at]).map(|at| aspects[at]),
            (Some(_), None) => Some(ONLY_IN_SOURCE),
            (None, _) => Some(ONLY_IN_ALTHING),
        };
        pass.equal.extend(what.is_none().then(|| Item::key(name)));
        pass.suspects
            .extend(what.map(|what| (Item::key(name), Suspect::Differs { what, state: digest(pair) })));
    }
    pass
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_names_its_side_or_its_first_aspect() {
        let listing = |keys: [(&str, [u64; 2]); 3]| keys.map(|(name, it)| (name.into(), it)).into();
        let source: Listing<2> = listing([("a", [1, 1]), ("b", [1, 1]), ("c", [1, 1])]);
        let ours: Listing<2> = listing([("b", [1, 1]), ("c", [1, 2]), ("d", [1, 1])]);
        let pass = differences(&source, &ours, ["value", "flags"]);
        let found = pass.suspects.values().map(|suspect| match suspect {
            Suspect::Differs { what, .. } => *what,
            Suspect::Unreadable(_) => "",
        });
        assert_eq!(
            (pass.equal.len(), Vec::from_iter(found)),
            (1, vec![ONLY_IN_SOURCE, "flags", ONLY_IN_ALTHING])
        );
    }
}
