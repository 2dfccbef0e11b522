//! Every flag of etcd 3.4 to 3.6, and what this server does with it.
//!
//! ```text
//!   Offered   works as in etcd
//!   Alias     another name of an offered flag
//!   Ignored   accepted with a warning: nothing is lost or exposed without it
//!   Refused   stops the start, with what to do instead
//! ```
//!
//! One table feeds the command line, the `ETCD_*` environment and the configuration file, so that none of them
//! can know a flag that the others do not.

mod offered;
mod unsupported;

pub use offered::SECTIONS;

/// One flag of `etcd`'s command line.
pub struct Flag {
    /// Its name without dashes, which is also its key in a configuration file.
    pub name: &'static str,
    /// Whether it stands alone: `--pre-vote` is `--pre-vote=true`.
    pub switch: bool,
    /// What we do with it.
    pub support: Support,
}

/// What this server does with a flag.
pub enum Support {
    /// It works: its default (may hold `${name}`) and its help text.
    Offered {
        /// The value without the flag.
        default: &'static str,
        /// Its line in `--help`.
        help: &'static str,
    },
    /// It sets the flag of this name.
    Alias(&'static str),
    /// It has no effect, for the reason `why`. The value `actual` is what happens anyway, and needs no warning.
    Ignored {
        /// The value that describes what happens anyway.
        actual: &'static str,
        /// The reason, for the operator.
        why: &'static str,
    },
    /// Any value but `actual` is refused; `instead` is the advice.
    Refused {
        /// The value that describes what happens anyway.
        actual: &'static str,
        /// The advice.
        instead: &'static str,
    },
}

/// The flag whose values are the protocols' names.
pub const CONSENSUS: &str = "consensus";

/// The flag that makes a new cluster start with authentication on.
pub const INITIAL_ROOT_HASH_FILE: &str = "initial-root-hash-file";

/// All flags, the offered ones first and in the order of `--help`.
pub fn all() -> impl Iterator<Item = &'static Flag> {
    SECTIONS.iter().flat_map(|(_, flags)| flags.iter()).chain(unsupported::FLAGS)
}

/// The flag called `name`.
pub fn find(name: &str) -> Option<&'static Flag> {
    all().find(|flag| flag.name == name)
}

/// The environment variable that stands for the flag: `--data-dir` is `ETCD_DATA_DIR`.
pub fn variable(name: &str) -> String {
    format!("ETCD_{}", name.to_uppercase().replace(['-', '.'], "_"))
}

/// The flag that `name` misspells: it differs in case, punctuation, an `ETCD_` prefix or one letter.
pub fn misspelled(name: &str) -> Option<&'static Flag> {
    let letters = |name: &str| name.to_lowercase().replace(|c: char| !c.is_alphanumeric(), "");
    let name = letters(name);
    let name = name.strip_prefix("etcd").unwrap_or(&name);
    let is_close = |flag: &&Flag| {
        let known = letters(flag.name);
        // In a short word, one other letter makes another word.
        let typos = usize::from(known.len() > 4);
        known.len().abs_diff(name.len()) <= typos && strsim::osa_distance(&known, name) <= typos
    };
    all().find(is_close)
}

impl Flag {
    const fn new(name: &'static str, support: Support) -> Flag {
        Flag { name, switch: false, support }
    }

    const fn switch(self) -> Flag {
        Flag { switch: true, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_flag_is_listed_twice() {
        let mut names: Vec<_> = all().map(|flag| flag.name).collect();
        names.sort_unstable();
        assert!(names.windows(2).all(|pair| pair[0] != pair[1]));
    }

    #[test]
    fn every_alias_names_an_offered_flag() {
        for flag in all() {
            if let Support::Alias(name) = flag.support {
                assert!(matches!(find(name).unwrap().support, Support::Offered { .. }), "{name}");
            }
        }
    }

    #[test]
    fn every_flag_of_etcd_is_known() {
        let list = include_str!("flags/etcd.txt").lines().filter(|line| !line.starts_with('#'));
        let names: Vec<_> = list.flat_map(str::split_whitespace).collect();
        assert_eq!(names.len(), 150);
        let unknown: Vec<_> = names.into_iter().filter(|name| find(name).is_none()).collect();
        assert_eq!(unknown, [""; 0]);
    }

    #[test]
    fn a_variable_is_named_as_etcd_names_it() {
        assert_eq!(variable("initial-cluster-state"), "ETCD_INITIAL_CLUSTER_STATE");
    }

    #[test]
    fn a_typing_error_is_told_from_another_word() {
        for name in ["data_dir", "dataDir", "ETCD_DATA_DIR", "--data-dir", "data-dri"] {
            assert_eq!(misspelled(name).map(|flag| flag.name), Some("data-dir"), "{name}");
        }
        for name in ["peer-ca-file", "ca-file", "game", ""] {
            assert!(misspelled(name).is_none(), "{name}");
        }
    }
}
