//! The command line of `serve`, made from the table of flags and read as Go reads it: `-name` is `--name`, and the
//! last of a repeated flag counts.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::Path;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

use crate::client::{ClientArgs, CredentialArgs};
use crate::failure::Failure;
use crate::protocol;
use config::flags::{self, Flag, Support};
use config::ports;
use config::settings::Settings;

/// What clap exits with for a command line that it cannot read.
const EXIT_USAGE: u8 = 2;

/// The client commands' TLS flags, and the server's flags that they are mistaken for.
const CLIENT_TLS_FLAGS: [(&str, &str); 3] =
    [("cert", "cert-file"), ("key", "key-file"), ("cacert", "trusted-ca-file")];

/// The flags of [`CredentialArgs`].
const LOGIN_FLAGS: [&str; 6] = ["user", "password", "cacert", "cert", "key", "insecure-skip-tls-verify"];

/// What was given on the command line.
#[derive(Clone, Debug)]
pub struct ServeArgs {
    /// Flag name to value.
    pub given: BTreeMap<&'static str, String>,
    /// `--config-file`.
    pub config_file: Option<String>,
    /// `--check`. It is not in the table of flags, so that no file or variable can make a member exit instead of serving.
    pub only_checks: bool,
    /// Whether the server stops when its standard input ends: how `dev` makes sure that none outlives it.
    pub stop_with_stdin: bool,
    /// `--version`.
    pub version: bool,
    /// The login and the certificates for a client URL in `--join`.
    pub join_login: CredentialArgs,
    /// Flags of the client commands, which every subcommand accepts.
    client_flags: Vec<String>,
    /// The first word that is neither a flag nor a flag's value.
    stray: Option<String>,
}

impl ServeArgs {
    /// Refuses what the parser lets through in order to give better advice than it could.
    ///
    /// # Errors
    /// An argument that is neither a flag nor a flag's value.
    pub fn check(&self) -> Result<(), Failure> {
        if let Some(word) = &self.stray {
            let advice = match word.as_str() {
                "gateway" | "grpc-proxy" => "keep etcd's own binary for this command; it works with Althing",
                "true" | "false" => "a switch takes its value after `=`, as in --client-cert-auth=true",
                _ => "althing serve --help",
            };
            return Err(Failure::new(format_args!("unexpected argument {word:?}"))
                .next(advice)
                .exit_code(EXIT_USAGE));
        }
        Ok(())
    }

    /// Looks at the client flags, which `serve` accepts because they are global. Only `--join` uses the credentials.
    ///
    /// # Errors
    /// A client's TLS flag was taken for the server's, which would leave the server in plain text.
    pub fn check_client_flags(&self, settings: &Settings) -> Result<(), Failure> {
        let joins = !settings.text("join").is_empty();
        for name in self.client_flags.iter().filter(|name| !joins || !LOGIN_FLAGS.contains(&name.as_str())) {
            if let Some((_, instead)) = CLIENT_TLS_FLAGS.iter().find(|(flag, _)| flag == name) {
                return Err(Failure::new(format_args!(
                    "--{name} is for client commands and does not secure a server"
                ))
                .next(format_args!("remove it, or use --{instead} with https:// in --listen-client-urls"))
                .exit_code(EXIT_USAGE));
            }
            settings.warn(format!("--{name} has no effect: it is for client commands"));
        }
        Ok(())
    }
}

impl Args for ServeArgs {
    fn augment_args(command: Command) -> Command {
        let switch = |name| Arg::new(name).long(name).action(ArgAction::SetTrue);
        command
            .args_override_self(true)
            .arg(Arg::new("config-file").long("config-file").value_name("FILE").help(
                "YAML or JSON file with flag names as keys; overrides variables [env: ETCD_CONFIG_FILE]",
            ))
            .arg(
                switch("check")
                    .help("Check the configuration and the files that it names, and exit; starts nothing"),
            )
            .arg(
                switch("stop-with-stdin")
                    .help("Stop when standard input ends, as when the parent process dies"),
            )
            .arg(switch("version").help("Print the version of etcd's API and of Althing"))
            .args(flags::all().map(argument))
            .arg(Arg::new("stray").num_args(1..).hide(true))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ServeArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<ServeArgs, clap::Error> {
        let value = |name: &str| matches.get_one::<String>(name).cloned();
        // Only a repeatable flag has more than one.
        let values =
            |name: &str| Some(matches.get_many::<String>(name)?.cloned().collect::<Vec<_>>().join(","));
        let is_given =
            |flag: &Arg| matches.value_source(flag.get_id().as_str()) == Some(ValueSource::CommandLine);
        let client_flags = ClientArgs::options().into_iter().filter(is_given);
        Ok(ServeArgs {
            given: flags::all().filter_map(|flag| Some((flag.name, values(flag.name)?))).collect(),
            config_file: value("config-file"),
            only_checks: matches.get_flag("check"),
            stop_with_stdin: matches.get_flag("stop-with-stdin"),
            version: matches.get_flag("version"),
            join_login: CredentialArgs::from_arg_matches(matches)?,
            client_flags: client_flags.filter_map(|flag| flag.get_long().map(str::to_owned)).collect(),
            stray: value("stray"),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = ServeArgs::from_arg_matches(matches)?;
        Ok(())
    }
}

fn argument(flag: &'static Flag) -> Arg {
    let section = flags::SECTIONS.iter().find(|(_, flags)| flags.iter().any(|it| it.name == flag.name));
    let argument = Arg::new(flag.name).long(flag.name).help_heading(section.map(|(heading, _)| *heading));
    let argument = match flag.switch {
        true => {
            argument.num_args(0..=1).require_equals(true).default_missing_value("true").value_name("BOOL")
        }
        false => argument.allow_hyphen_values(true).value_name("VALUE"),
    };
    let argument = match flag.name {
        flags::CONSENSUS => argument.value_name("PROTOCOL").value_parser(protocol::names()),
        ports::LISTEN | ports::ADVERTISE => argument.value_name("NAME=ADDRESS").action(ArgAction::Append),
        _ => argument,
    };
    match flag.support {
        Support::Offered { default: "", help } => {
            argument.help(format!("{help} [env: {}]", flags::variable(flag.name)))
        }
        Support::Offered { default, help } => {
            argument.help(format!("{help} [default: {default}] [env: {}]", flags::variable(flag.name)))
        }
        Support::Alias(_) | Support::Ignored { .. } | Support::Refused { .. } => argument.hide(true),
    }
}

/// Prepares the process's arguments for clap. A program called `etcd` is `althing serve`, so that a symbolic link can
/// replace etcd in a unit file, and there `-name` becomes `--name`. Other commands keep their one-letter flags.
pub fn command_line(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = arguments.into_iter().collect();
    if arguments.first().is_some_and(|program| Path::new(program).file_name() == Some(OsStr::new("etcd"))) {
        arguments.splice(..1, ["althing".into(), "serve".into()]);
    }
    if arguments.get(1).is_none_or(|command| command != "serve") {
        return arguments;
    }
    let mut rest = arguments[2..].iter_mut();
    while let Some(argument) = rest.next() {
        let Some(text) = argument.to_str().and_then(|text| text.strip_prefix('-')) else { continue };
        let text = text.strip_prefix('-').unwrap_or(text);
        let name = text.split('=').next().unwrap_or_default();
        let takes_value = name == "config-file" || flags::find(name).is_some_and(|flag| !flag.switch);
        if takes_value && !text.contains('=') {
            rest.next();
        }
        if name.len() > 1 || flags::find(name).is_some() {
            *argument = format!("--{text}").into();
        }
    }
    arguments
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::{self, Cli};

    fn parse(line: &str) -> ServeArgs {
        match Cli::try_parse_from(command_line(line.split(' ').map(OsString::from))).unwrap().command {
            cli::Command::Serve(args) => args,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn flags_are_read_in_every_spelling_that_go_reads() {
        let args =
            parse("althing serve -name -debug -data-dir=/d -pre-vote --auto-tls=F --cors a --cors=b -v");
        let expected = [
            ("auto-tls", "F"),
            ("cors", "b"),
            ("data-dir", "/d"),
            ("name", "-debug"),
            ("pre-vote", "true"),
            ("v", "true"),
        ];
        assert_eq!(args.given, expected.map(|(name, value)| (name, value.to_owned())).into());
    }

    #[test]
    fn a_negative_number_is_a_value() {
        assert_eq!(parse("althing serve --quota-backend-bytes -1").given["quota-backend-bytes"], "-1");
    }

    #[test]
    fn a_program_called_etcd_serves() {
        assert_eq!(parse("/usr/bin/etcd -name a").given["name"], "a");
        assert!(parse("etcd").given.is_empty());
        assert!(parse("etcd --version").version && parse("etcd -version").version);
        assert!(
            parse("etcd grpc-proxy start").check().unwrap_err().to_string().contains("etcd's own binary")
        );
        assert!(parse("etcd --auto-tls false").check().unwrap_err().to_string().contains("after `=`"));
    }

    #[test]
    fn client_flags_are_not_dropped_in_silence() {
        for line in ["althing serve --cert c", "althing --cert c serve"] {
            let (args, settings) = (parse(line), Settings::default());
            let refusal = args.check_client_flags(&settings).unwrap_err().to_string();
            assert!(refusal.contains("--cert is for client commands"), "{refusal}");
        }
        let (args, settings) = (parse("althing serve --user a:b"), Settings::default());
        args.check_client_flags(&settings).unwrap();
        assert_eq!(settings.warnings(), ["--user has no effect: it is for client commands"]);
    }

    #[test]
    fn help_lists_the_protocols_and_no_client_flag() {
        let mut command = cli::command();
        command.build();
        let help = command.find_subcommand_mut("serve").unwrap().render_long_help().to_string();
        let (_, consensus) = help.split_once("--consensus <PROTOCOL>").unwrap();
        assert!(consensus.contains("[possible values: raft"), "{consensus}");
        assert!(!help.contains("--cacert") && !help.contains("--endpoints"), "{help}");
    }

    #[test]
    fn every_flag_is_read_beside_the_clients_own() {
        let flags: Vec<_> = flags::all().map(|flag| format!("--{}=raft", flag.name)).collect();
        assert_eq!(parse(&format!("althing serve {}", flags.join(" "))).given.len(), flags.len());
    }

    #[test]
    fn other_commands_keep_their_short_flags() {
        let get = ["althing", "get", "-name"].map(OsString::from);
        assert_eq!(command_line(get.clone()), get);
    }
}
