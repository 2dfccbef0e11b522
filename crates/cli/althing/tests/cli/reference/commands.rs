//! `commands.md`, an index of the commands, from the parser.

use clap::Command;

use super::{Page, anchored, prose, table};

#[test]
fn the_page_is_current() {
    let root = command_line::command();
    let mut blocks = Vec::new();
    for (heading, names) in command_line::GROUPS {
        let rows = names.iter().map(|name| {
            let command = root.find_subcommand(name).unwrap();
            let verbs = subcommands(command)
                .into_iter()
                .map(|verb| anchored(&format!("althing {name} {verb}"), &verb));
            [
                anchored(&format!("althing {name}"), name),
                prose(command.get_about().unwrap()),
                Vec::from_iter(verbs).join(", "),
            ]
        });
        blocks.extend([format!("## {heading}"), table(["command", "purpose", "subcommands"], rows)]);
    }
    Page::read("commands.md").check_or_update(&blocks);
}

/// The words that can follow `command`, such as `outbox` and `outbox list`.
fn subcommands(command: &Command) -> Vec<String> {
    let mut paths = Vec::new();
    for inner in command.get_subcommands().filter(|inner| !inner.is_hide_set()) {
        paths.push(inner.get_name().to_owned());
        paths.extend(subcommands(inner).iter().map(|path| format!("{} {path}", inner.get_name())));
    }
    paths
}
