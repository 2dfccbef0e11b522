//! Other spellings of commands and flags, so that every noun takes the same verbs, and etcdctl's words work.
//!
//! Commands keep the names that they were released with. Aliases are hidden from `--help`, and listed in the reference.

use clap::Command;

/// Verbs that mean the same.
const SYNONYMS: [&[&str]; 4] =
    [&["add", "create"], &["list", "ls"], &["show", "get"], &["remove", "delete", "del", "rm"]];

/// A command's path, and another name for it. A verb brings its synonyms along.
const COMMANDS: &[(&str, &str)] = &[
    ("alarm", "alarms"),
    ("anomaly", "anomalies"),
    ("completions", "completion"),
    ("del", "delete"),
    ("keyspace", "keyspaces"),
    ("lease", "leases"),
    ("lease grant", "add"),
    ("lease revoke", "remove"),
    ("lease show", "timetolive"),
    ("members", "member"),
    ("resource", "resources"),
    ("role", "roles"),
    ("route", "routes"),
    ("saga", "sagas"),
    ("service", "services"),
    ("service deregister", "remove"),
    ("service list", "show"),
    ("service register", "add"),
    ("snapshot", "snapshots"),
    ("snapshot save", "create"),
    ("snapshot status", "show"),
    ("subscription", "subscriptions"),
    ("token", "tokens"),
    ("token revoke", "remove"),
    ("trace", "traces"),
    ("user", "users"),
];

/// Our name of a flag, and etcdctl's.
const FLAGS: [(&str, &str); 2] = [("prev", "prev-kv"), ("sort", "sort-by")];

/// Adds the aliases to every command below `parent`, whose path is empty or ends with a space.
pub fn add(parent: Command, path: &str) -> Command {
    let names =
        parent.get_subcommands().flat_map(|command| command.get_all_aliases().chain([command.get_name()]));
    let mut taken: Vec<String> = names.map(str::to_owned).collect();
    // In `althing locks ls`, the word is a lock's name.
    let takes_verbs = !path.is_empty() && parent.get_positionals().next().is_none();
    parent.mut_subcommands(|command| {
        let path = format!("{path}{}", command.get_name());
        let listed = COMMANDS.iter().find(|(of, _)| *of == path).map(|(_, alias)| *alias);
        let is_meant = |verb: &&str| Some(*verb) == listed || (takes_verbs && *verb == command.get_name());
        let verbs = SYNONYMS.into_iter().filter(|verbs| verbs.iter().any(is_meant)).flatten().copied();
        let mut aliases = Vec::new();
        for alias in verbs.chain(listed) {
            if !taken.iter().any(|name| name == alias) {
                taken.push(alias.to_owned());
                aliases.push(alias);
            }
        }
        let command = command.aliases(aliases).mut_args(|flag| {
            match FLAGS.iter().find(|(ours, _)| flag.get_long() == Some(*ours)) {
                Some((_, etcdctls)) => flag.alias(*etcdctls),
                None => flag,
            }
        });
        add(command, &format!("{path} "))
    })
}
