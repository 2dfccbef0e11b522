//! A keyspace's options in the catalog.

use std::collections::BTreeMap;

use anti_entropy::{Quorums, REPLICAS_MAX};
use keyspaces::{QUOTA_OPTION, Setting, Spec, Values};

/// How an eventual keyspace replicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// N, R and W.
    pub quorums: Quorums,
    /// Whether other members stand in for replicas that are down.
    pub is_sloppy: bool,
    /// Whether a replica is sent the writes that it missed as soon as it is back.
    pub has_hints: bool,
    /// Whether reads update outdated replicas.
    pub has_read_repair: bool,
    /// The most bytes on one member, if the keyspace has a quota of its own.
    pub quota_bytes: Option<u64>,
}

impl Options {
    /// R; by default a majority of N.
    pub const READ_QUORUM: &str = "read-quorum";
    /// W; by default a majority of N.
    pub const WRITE_QUORUM: &str = "write-quorum";
    /// `sloppy`, the default, or `strict`.
    pub const QUORUM: &str = "quorum";
    /// `on`, the default, or `off`.
    pub const HINTS: &str = "hints";
    /// `on`, the default, or `off`.
    pub const READ_REPAIR: &str = "read-repair";

    /// All options.
    pub const SETTINGS: &[Setting] = &[
        Setting { name: Options::READ_QUORUM, values: Values::Number("replicas") },
        Setting { name: Options::WRITE_QUORUM, values: Values::Number("replicas") },
        Setting { name: Options::QUORUM, values: Values::OneOf(&["sloppy", "strict"]) },
        Setting { name: Options::HINTS, values: Values::OneOf(&["on", "off"]) },
        Setting { name: Options::READ_REPAIR, values: Values::OneOf(&["on", "off"]) },
        Setting::QUOTA,
    ];

    /// The length of the random secret that a new keyspace must be given.
    pub(crate) const SECRET_BYTES: usize = 32;

    /// Checks a new keyspace, whose number of replicas has been filled in.
    ///
    /// # Errors
    /// What is wrong, for the operator.
    pub fn check(spec: &Spec) -> Result<(), String> {
        if spec.secret.len() != Options::SECRET_BYTES {
            return Err("an eventual keyspace needs a secret".to_owned());
        }
        Options::parse(spec.replicas, &spec.options).map(drop)
    }

    pub(crate) fn parse(
        replicas: Option<u32>,
        options: &BTreeMap<String, String>,
    ) -> Result<Options, String> {
        let replicas = replicas.unwrap_or_default();
        let n = u8::try_from(replicas)
            .map_err(|_| format!("N is {replicas}; it must be from 1 to {REPLICAS_MAX}"))?;
        let (mut r, mut w) = (n / 2 + 1, n / 2 + 1);
        let (mut is_sloppy, mut has_hints, mut has_read_repair, mut quota_bytes) = (true, true, true, None);
        for (name, value) in options {
            let refusal = |expected: &str| format!("{name} must be {expected}, not {value:?}");
            let quorum =
                || value.parse().map_err(|_| refusal(&format!("a number from 1 to N, which is {n}")));
            let either = |yes: &str, no: &str| match value.as_str() {
                word if word == yes || word == no => Ok(word == yes),
                _ => Err(refusal(&format!("{yes} or {no}"))),
            };
            match name.as_str() {
                Options::READ_QUORUM => r = quorum()?,
                Options::WRITE_QUORUM => w = quorum()?,
                Options::QUORUM => is_sloppy = either("sloppy", "strict")?,
                Options::HINTS => has_hints = either("on", "off")?,
                Options::READ_REPAIR => has_read_repair = either("on", "off")?,
                QUOTA_OPTION => {
                    let bytes = value.parse().ok().filter(|bytes| *bytes > 0);
                    quota_bytes = Some(bytes.ok_or_else(|| refusal("a positive number of bytes"))?);
                }
                _ if keyspaces::ports::is_port_option(name) => {}
                _ => return Err(format!("the model eventual has no option {name:?}")),
            }
        }
        let quorums = Quorums::new(n, r, w).map_err(|error| error.to_string())?;
        Ok(Options { quorums, is_sloppy, has_hints, has_read_repair, quota_bytes })
    }

    /// The options that a keyspace has, with the defaults filled in.
    pub fn describe(&self) -> BTreeMap<String, String> {
        let switch = |is_on| if is_on { "on" } else { "off" }.to_owned();
        let always = [
            (Options::READ_QUORUM, self.quorums.r().to_string()),
            (Options::WRITE_QUORUM, self.quorums.w().to_string()),
            (Options::QUORUM, if self.is_sloppy { "sloppy" } else { "strict" }.to_owned()),
            (Options::HINTS, switch(self.has_hints)),
            (Options::READ_REPAIR, switch(self.has_read_repair)),
        ];
        let quota = self.quota_bytes.map(|bytes| (QUOTA_OPTION, bytes.to_string()));
        always.into_iter().chain(quota).map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// The options of a keyspace in the catalog.
    ///
    /// # Errors
    /// It is no eventual keyspace.
    pub fn of(keyspace: &keyspaces::Keyspace) -> Result<Options, String> {
        Options::parse(keyspace.replicas, &keyspace.options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(n: u32, options: &[(&str, &str)]) -> Result<Options, String> {
        let owned = options.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        Options::parse(Some(n), &owned.collect())
    }

    #[test]
    fn quorums_are_majorities_unless_they_are_given() {
        assert_eq!(parse(5, &[]).unwrap().quorums, Quorums::new(5, 3, 3).unwrap());
        let options = parse(3, &[("write-quorum", "1"), ("quorum", "strict"), ("hints", "off")]).unwrap();
        assert_eq!(options.quorums, Quorums::new(3, 2, 1).unwrap());
        assert!(!options.is_sloppy && !options.has_hints && options.has_read_repair);
        assert_eq!(Options::parse(Some(3), &options.describe()), Ok(options));
    }

    #[test]
    fn bad_options_are_refused_with_the_reason() {
        for (option, reason) in [
            (("read-quorum", "4"), "R is 4; it must be from 1 to N, which is 3"),
            (("write-quorum", "0"), "W is 0"),
            (("write-quorum", "300"), "from 1 to N, which is 3"),
            (("hints", "no"), "on or off"),
            (("durability", "memory"), "no option"),
        ] {
            assert!(parse(3, &[option]).unwrap_err().contains(reason), "{option:?}");
        }
    }
}
