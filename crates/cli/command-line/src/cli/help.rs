//! The overview of commands by group, and each command's examples.

use clap::Command;

use crate::failure::Outcome;

/// The headings of `althing --help`, with their commands. The stores and their operation come first.
pub const GROUPS: &[(&str, &[&str])] = &[
    ("Servers", &["dev", "init", "deploy", "serve"]),
    ("Keyspaces and keys", &["keyspace", "put", "get", "del", "watch", "txn", "lease"]),
    ("Monitoring", &["doctor", "status", "operations", "work", "trace", "anomaly", "alarm", "bench"]),
    ("Cluster", &["members", "automation", "mirror", "move-leader", "upgrade", "compact", "defrag"]),
    (
        "Backup and migration",
        &["snapshot", "assess", "import", "compare", "fallback", "begin-anew", "repair-quorum", "fork"],
    ),
    ("Access control", &["user", "role", "token", "auth"]),
    ("Locks and elections", &["lock", "locks", "elect"]),
    ("Distributed transactions", &["tx", "saga", "resource", "subscription"]),
    ("Services and routes", &["service", "route", "agent", "gateway"]),
    ("Learning and experiments", &["demo", "lab", "sim", "proxy"]),
    ("Other", &["help", "completions", "version"]),
];

/// One command line each. A command shows those that start with its name.
const EXAMPLES: &str = include_str!("examples.txt");

/// Heads `althing --help`. Where several commands can do a job, this names the one that the manual teaches.
const JOBS: &[(&str, &[&str])] = &[
    ("Start a local cluster", &["dev"]),
    ("Find out what is wrong", &["doctor"]),
    ("Find a slow command", &["operations"]),
    ("Mend stuck locks and work", &["work list"]),
    ("Check before a restart", &["members can-stop NAME --wait 10m"]),
    ("Change a setting", &["init --set KEY=VALUE", "deploy --restart"]),
    ("Replace a dead member", &["members replace NAME --peer-urls URL"]),
    ("Take a backup", &["snapshot save FILE"]),
    ("Point-in-time recovery", &["snapshot events SOURCE", "snapshot restore SOURCE --at TIME"]),
    ("Fail over to a mirror", &["mirror promote"]),
];

const MORE_HELP: &str =
    "`althing help COMMAND` shows a command's options, such as --endpoints, and examples.";

/// Replaces clap's flat list of commands with [`JOBS`] and [`GROUPS`].
pub fn group(root: Command) -> Command {
    let (header, literal) = (*root.get_styles().get_header(), *root.get_styles().get_literal());
    let mut lines = vec![format!("{header}Common jobs:{header:#}")];
    for (job, steps) in JOBS {
        let labels = std::iter::once(*job).chain(std::iter::repeat("  and then"));
        lines.extend(
            labels
                .zip(*steps)
                .map(|(label, step)| format!("  {label:<27}{literal}althing {step}{literal:#}")),
        );
    }
    lines.push(format!("\n{header}Commands:{header:#}"));
    for (heading, names) in GROUPS {
        // The separator has a space, because scripts read the list up to the first empty line.
        lines.push(format!(" \n {header}{heading}{header:#}"));
        lines.extend(names.iter().filter_map(|name| {
            Some(format!("  {literal}{name:<15}{literal:#}{}", root.find_subcommand(name)?.get_about()?))
        }));
    }
    let commands = lines.join("\n");
    root.after_help(MORE_HELP).help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{commands}\n\n{header}Options:{header:#}\n{{options}}{{after-help}}"
    ))
}

/// Appends examples to the help of every command below `parent`, which is called `path`.
pub fn add_examples(parent: Command, path: &str) -> Command {
    add_examples_from(parent, path, &Vec::from_iter(EXAMPLES.lines()))
}

/// Every start of the program runs this, so a subcommand searches only the `lines` of its parent.
fn add_examples_from(parent: Command, path: &str, lines: &[&str]) -> Command {
    parent.mut_subcommands(|command| {
        let path = format!("{path} {}", command.get_name());
        let is_own = |line: &&str| {
            line.strip_prefix(&path).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
        };
        let examples: Vec<&str> = lines.iter().copied().filter(is_own).collect();
        if examples.is_empty() {
            return command;
        }
        let notes = command.get_after_help().map(|notes| format!("{notes}\n\n")).unwrap_or_default();
        let help = format!("{notes}Examples:\n  {}", examples.join("\n  "));
        add_examples_from(command.after_help(help), &path, &examples)
    })
}

/// `althing help WORDS` is `althing WORDS --help`. Clap's own command would also reserve the word in `althing locks help`.
///
/// # Errors
/// None: clap prints the help, or its suggestions for an unknown command, and exits.
pub fn run(root: Command, words: &[String]) -> Outcome {
    super::hints::matches(
        root,
        ["althing"].into_iter().chain(words.iter().map(String::as_str)).chain(["--help"]),
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::*;
    use crate::cli::{Cli, command, refuse_ignored_limits};

    #[test]
    fn every_command_is_in_one_group_and_has_an_example() {
        let root = command();
        let mut names = Vec::new();
        for command in root.get_subcommands().filter(|command| !command.is_hide_set()) {
            names.push(command.get_name());
            for page in command.get_subcommands().chain([command]) {
                let has_example =
                    page.get_after_help().is_some_and(|help| help.to_string().contains("Examples:"));
                assert!(has_example, "examples.txt lacks {command} {page}");
            }
        }
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        names.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, names);
    }

    #[test]
    fn every_example_is_a_valid_command_line() {
        let mut root = command();
        let steps = JOBS.iter().flat_map(|(_, steps)| *steps);
        let values = [
            ("TIME", "2027-01-31T12:00:00Z"),
            ("URL", "http://n2:2380"),
            ("KEY=VALUE", "snapshot-count=5000"),
        ];
        let jobs = steps.map(|step| {
            values.iter().fold(format!("althing {step}"), |line, (name, value)| line.replace(name, value))
        });
        for line in EXAMPLES.lines().map(str::to_owned).chain(jobs) {
            let line = line.split(['<', '>']).next().unwrap().replace("\"$ID\"", "id");
            let parts = line.split('\'').zip([false, true].into_iter().cycle());
            let words =
                parts.flat_map(
                    |(part, is_quoted)| {
                        if is_quoted { vec![part] } else { part.split_whitespace().collect() }
                    },
                );
            let matches =
                root.try_get_matches_from_mut(words).unwrap_or_else(|error| panic!("{line}: {error}"));
            assert!(
                Cli::from_arg_matches(&matches).is_ok() && refuse_ignored_limits(&matches).is_ok(),
                "{line}"
            );
        }
    }
}
