//! `flags.md`, from the table of `serve`'s flags.

use config::flags::{self, Flag, Support};

use super::{Page, code, prose, table};

/// How the help of a flag that etcd lacks begins. The page marks such a flag with a dagger instead.
const OWN: &str = "Althing only: ";

#[test]
fn the_page_is_current() {
    let mut blocks = Vec::new();
    for (heading, section) in flags::SECTIONS {
        blocks.extend([
            format!("## {heading}"),
            table(["flag and default", "meaning"], section.iter().filter_map(offered)),
        ]);
    }
    let ignored = flags::all().filter_map(|flag| match flag.support {
        Support::Ignored { actual, why } => Some((with_value(flag, actual), why)),
        _ => None,
    });
    let refused = flags::all().filter_map(|flag| match flag.support {
        Support::Refused { actual, instead } => Some((with_value(flag, actual), instead)),
        _ => None,
    });
    blocks.extend([
        "## etcd flags that are ignored".to_owned(),
        "Each causes a warning, unless it has the value that is shown.".to_owned(),
        table(["flags", "reason"], by_reason(ignored)),
        "## etcd flags that are refused".to_owned(),
        "Each stops the start, unless it has the value that is shown.".to_owned(),
        table(["flags", "advice"], by_reason(refused)),
    ]);
    Page::read("flags.md").check_or_update(&blocks);
}

/// A flag's row, which also names its aliases.
fn offered(flag: &Flag) -> Option<[String; 2]> {
    let Support::Offered { default, help } = flag.support else { return None };
    let name = code([with_value(flag, default)]);
    let (name, mut meaning) = match help.strip_prefix(OWN) {
        Some(help) => (name + "†", prose(help[..1].to_uppercase() + &help[1..])),
        None => (name, prose(help)),
    };
    let aliases = flags::all().filter(|other| matches!(other.support, Support::Alias(of) if of == flag.name));
    let aliases = code(aliases.map(|alias| format!("--{}", alias.name)));
    if !aliases.is_empty() {
        meaning += &format!(". Also {aliases}");
    }
    Some([name, meaning])
}

fn with_value(flag: &Flag, value: &str) -> String {
    if value.is_empty() { format!("--{}", flag.name) } else { format!("--{}={value}", flag.name) }
}

/// One row for all flags that share a reason.
fn by_reason(flags: impl Iterator<Item = (String, &'static str)>) -> Vec<[String; 2]> {
    let mut groups: Vec<(Vec<String>, &str)> = Vec::new();
    for (flag, reason) in flags {
        match groups.iter_mut().find(|(_, other)| *other == reason) {
            Some((names, _)) => names.push(flag),
            None => groups.push((vec![flag], reason)),
        }
    }
    groups.into_iter().map(|(names, reason)| [code(names), prose(reason)]).collect()
}
