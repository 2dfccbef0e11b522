//! `commands.md`, from the parser.

use clap::{Arg, Command};

use super::{Page, code, prose, table};

#[test]
fn the_page_is_current() {
    let mut root = command_line::command();
    root.build();
    let overview = command_line::GROUPS.iter().map(|(heading, names)| {
        let links: Vec<String> = names.iter().map(|name| format!("[`{name}`](#althing-{name})")).collect();
        [(*heading).to_owned(), links.join(", ")]
    });
    let shared = arguments(root.find_subcommand("get").unwrap()).filter(|it| is_client_option(it));
    let mut blocks = vec![
        table(["group", "commands"], overview),
        "## Client options".to_owned(),
        table(["option", "meaning"], shared.map(row)),
    ];
    for (heading, names) in command_line::GROUPS {
        blocks.push(format!("## {heading}"));
        names.iter().for_each(|name| describe(root.find_subcommand(name).unwrap(), "althing", &mut blocks));
    }
    Page::read("commands.md").check_or_update(&blocks);
}

fn describe(command: &Command, parent: &str, blocks: &mut Vec<String>) {
    let path = format!("{parent} {}", command.get_name());
    blocks.push(format!("##{} {path}", "#".repeat(parent.split(' ').count())));
    let aliases = remark("Aliases", code(command.get_all_aliases()));
    blocks.push(format!("{}{aliases}.", prose(command.get_about().unwrap())));
    let after = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let (notes, examples) = after.split_once("Examples:\n").unwrap_or((&after, ""));
    let is_own =
        |line: &&str| command.get_subcommands().all(|inner| !line.starts_with(&format!("{path} {inner}")));
    let examples: Vec<&str> = examples.lines().map(str::trim).filter(is_own).collect();
    for (language, text) in [("sh", examples.join("\n").as_str()), ("text", notes.trim())] {
        if !text.is_empty() {
            blocks.push(format!("```{language}\n{text}\n```"));
        }
    }
    let is_in_flags = |argument: &Arg| path == "althing serve" && argument.get_help_heading().is_some();
    let rows: Vec<_> =
        arguments(command).filter(|it| !is_client_option(it) && !is_in_flags(it)).map(row).collect();
    if !rows.is_empty() {
        blocks.push(table(["argument", "meaning"], rows));
    }
    if arguments(command).any(is_in_flags) {
        blocks.push("[Server flags](flags.md) lists the rest.".to_owned());
    }
    command
        .get_subcommands()
        .filter(|inner| !inner.is_hide_set())
        .for_each(|inner| describe(inner, &path, blocks));
}

fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|argument| !argument.is_hide_set() && argument.get_id() != "help")
}

fn is_client_option(argument: &Arg) -> bool {
    argument.get_help_heading() == Some("Client options")
}

fn row(argument: &Arg) -> [String; 2] {
    let mut meaning = argument.get_help().map(prose).unwrap_or_default();
    if argument.is_required_set() && !argument.is_positional() {
        meaning += ". Required";
    }
    if argument.get_action().takes_values() {
        meaning +=
            &remark("Values", code(argument.get_possible_values().iter().map(|value| value.get_name())));
        if !argument.is_hide_default_value_set() {
            meaning +=
                &remark("Default", code(argument.get_default_values().iter().map(|value| value.display())));
        }
    }
    meaning += &remark("Variable", code(argument.get_env().map(|name| name.display())));
    meaning += &remark(
        "Alias",
        code(argument.get_all_aliases().into_iter().flatten().map(|alias| format!("--{alias}"))),
    );
    [code([argument]), meaning]
}

fn remark(label: &str, text: String) -> String {
    if text.is_empty() { text } else { format!(". {label}: {text}") }
}
