//! Headings in the long lists of flags.

use clap::Command;

/// A flag, and the heading of that flag and of those after it.
type Section = (&'static str, &'static str);

/// By the path of their command. `serve` has its headings in the table of its flags.
const SECTIONS: &[(&str, &[Section])] = &[
    (
        "route add",
        &[
            ("host", "Matching"),
            ("service", "Backends"),
            ("root", "Files"),
            ("rules", "Rewriting"),
            ("split", "Backends"),
            ("redirect", "Redirects and HTTPS"),
            ("rewrite", "Rewriting"),
            ("transparent", "Proxying"),
            ("real-ip-from", "Access control"),
            ("max-body", "Proxying"),
            ("basic-auth-file", "Access control"),
            ("proxy-protocol", "Backends"),
            ("affinity-cookie", "Balancing"),
            ("timeout", "Timeouts"),
            ("retries", "Retries and failures"),
            ("max-concurrent", "Limits"),
            ("primary-tag", "Balancing"),
            ("idempotency", "Idempotency and caching"),
        ],
    ),
    (
        "gateway",
        &[
            ("listen", "Listeners"),
            ("allow-outbound", "Routes"),
            ("replace", "Process"),
            ("buffer-dir", "Clients"),
            ("wildcard-fallback", "Routes"),
            ("data-dir", "Process"),
            ("zone", "Routes"),
            ("threads", "Process"),
            ("access-log", "Diagnostics"),
            ("trusted-proxies", "Clients"),
            ("cert-dir", "TLS"),
            ("drain-timeout", "Process"),
            ("trace-sample-ratio", "Diagnostics"),
        ],
    ),
    (
        "agent",
        &[
            ("join", "Node"),
            ("listen", "Network"),
            ("allow-outbound", "Health checks"),
            ("outbound-ca-file", "Health checks"),
            ("log-level", "Diagnostics"),
        ],
    ),
    ("keyspace create", &[("read-quorum", "Eventual keyspaces")]),
    (
        "sim",
        &[
            ("protocol", "Scenario"),
            ("attack", "Proof of work"),
            ("seeds", "Many seeds"),
            ("seed", "One seed"),
        ],
    ),
];

/// Adds the headings to every command below `parent`, whose path is empty or ends with a space.
pub fn add(parent: Command, path: &str) -> Command {
    parent.mut_subcommands(|mut command| {
        let path = format!("{path}{}", command.get_name());
        if let Some((_, sections)) = SECTIONS.iter().find(|(of, _)| *of == path) {
            let mut current = None;
            command = command.mut_args(|flag| {
                let begun = sections.iter().find(|(first, _)| flag.get_long() == Some(*first));
                current = begun.map(|(_, heading)| *heading).or(current);
                if flag.is_positional() || flag.get_help_heading().is_some() {
                    flag
                } else {
                    flag.help_heading(current)
                }
            });
        }
        add(command, &format!("{path} "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// About one screen.
    const FLAGS_UNDER_A_HEADING_MAX: usize = 24;

    #[test]
    fn every_section_begins_with_a_flag_of_its_command() {
        let root = crate::cli::command();
        for (path, sections) in SECTIONS {
            let command = path.split(' ').fold(&root, |parent, name| parent.find_subcommand(name).unwrap());
            for (first, heading) in *sections {
                let flag = command.get_arguments().find(|flag| flag.get_long() == Some(*first));
                assert_eq!(flag.and_then(|flag| flag.get_help_heading()), Some(*heading), "{path} --{first}");
            }
        }
    }

    #[test]
    fn no_list_of_flags_is_longer_than_a_screen() {
        let root = crate::cli::command();
        let mut commands = vec![&root];
        while let Some(command) = commands.pop() {
            let shown = || command.get_arguments().filter(|flag| !flag.is_hide_set());
            for heading in shown().map(|flag| flag.get_help_heading()) {
                let count = shown().filter(|flag| flag.get_help_heading() == heading).count();
                assert!(count <= FLAGS_UNDER_A_HEADING_MAX, "{command} has {count} flags under {heading:?}");
            }
            commands.extend(command.get_subcommands());
        }
    }
}
