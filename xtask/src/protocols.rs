//! What each protocol offers, and the claims that it is tested with: computed for `docs/internals/protocols/README.md`.
//!
//! It is a test, so that `cargo xtask` need not compile the protocols.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{bail, ensure};
use consensus::Capabilities;
use consensus::conformance::{CLAIMS, Claim, Topic};
use consensus_dispatch::ProtocolName;

use crate::command::root;
use crate::{docs, parts};

const FILE: &str = "docs/internals/protocols/README.md";

fn filled_in(text: &str) -> anyhow::Result<String> {
    ProtocolName::ALL.iter().try_for_each(|protocol| has_suite(protocol.name()))?;
    let columns: Vec<_> = ProtocolName::ALL.iter().map(|it| (it.name(), it.capabilities())).collect();
    parts::fill_in(text, "conformance", |name| match name {
        "table" => Ok(table(&columns)),
        _ => bail!("there is no part called {name}; there is only: table"),
    })
}

/// The crate of a protocol makes tests of all claims.
fn has_suite(name: &str) -> anyhow::Result<()> {
    let sources = docs::files(&root().join("crates/consensus").join(name), "rs")?;
    let has_line = |path| fs::read_to_string(path).is_ok_and(|text| text.contains("conformance_suite!("));
    ensure!(sources.iter().any(has_line), "{name} has no line with consensus::conformance_suite!");
    Ok(())
}

/// A row for each topic, a column for each protocol.
fn table(protocols: &[(&str, Capabilities)]) -> String {
    let names: String = protocols.iter().map(|(name, _)| format!(" {name} |")).collect();
    let mut table = format!("| |{names}\n|---|{}\n", "---|".repeat(protocols.len()));
    for (topic, claims) in topics() {
        let cell = |(_, capabilities): &(&str, Capabilities)| match topic.is_offered(capabilities) {
            true if claims.len() == 1 => " 1 test |".to_owned(),
            true => format!(" {} tests |", claims.len()),
            false => " not offered |".to_owned(),
        };
        table += &format!("| {} |{}\n", title(topic), protocols.iter().map(cell).collect::<String>());
    }
    table
}

fn topics() -> BTreeMap<Topic, Vec<&'static Claim>> {
    let mut topics: BTreeMap<Topic, Vec<&Claim>> = BTreeMap::new();
    CLAIMS.iter().for_each(|claim| topics.entry(claim.topic).or_default().push(claim));
    topics
}

/// `FreshReads` as "Fresh reads".
fn title(topic: Topic) -> String {
    let mut title = String::new();
    for letter in format!("{topic:?}").chars() {
        if letter.is_uppercase() && !title.is_empty() {
            title.push(' ');
            title.extend(letter.to_lowercase());
        } else {
            title.push(letter);
        }
    }
    title
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_says_what_the_code_says() {
        let text = fs::read_to_string(root().join(FILE)).unwrap();
        let current = filled_in(&text).unwrap();
        if std::env::var_os("UPDATE_DOCS").is_some() {
            fs::write(root().join(FILE), current).unwrap();
        } else {
            assert!(current == text, "{FILE} is outdated: run `UPDATE_DOCS=1 cargo test -p xtask protocols`");
        }
    }

    #[test]
    fn what_is_not_declared_is_not_offered() {
        let raft = ProtocolName::Raft.capabilities();
        let table = table(&[("raft", raft), ("bare", Capabilities { reads: &[], ..raft })]);
        assert!(table.starts_with("| | raft | bare |\n|---|---|---|\n"), "{table}");
        assert!(table.contains("| Local reads | 1 test | not offered |"), "{table}");
    }

    #[test]
    fn a_protocol_without_the_suite_is_not_let_through() {
        assert!(has_suite("raft").is_ok());
        assert!(has_suite("kv").is_err());
    }
}
