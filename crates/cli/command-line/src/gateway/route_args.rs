//! The command line of `althing route`. The flags of `add` are generated from the gateway's table of fields.

use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, Subcommand};
use gateway_proxy::route::{FIELDS, Field, FieldKind, Spec};
use serde_json::Value;

use super::route_import::ImportArgs;

/// `althing route`.
#[derive(Debug, Subcommand)]
pub enum RouteCommand {
    /// Add a route, or replace the one of that name
    Add {
        /// The route's name
        name: String,
        /// Its settings.
        #[command(flatten)]
        fields: FieldArgs,
    },
    /// Add or replace the routes of a YAML or JSON file, all or none
    Apply {
        /// The file, or - for standard input
        file: PathBuf,
        /// Also remove the routes that an earlier import of the same nginx configuration has left
        #[arg(long)]
        prune: bool,
    },
    /// Print the routes for an nginx configuration, and name each directive that they cannot honour
    Import(ImportArgs),
    /// List the routes
    List,
    /// Print a route in the form that `apply` reads
    Show {
        /// The route's name
        name: String,
    },
    /// Remove a route; its requests in flight finish
    #[command(alias = "delete")]
    Remove {
        /// The route's name
        name: String,
    },
}

/// The fields that were given as flags.
#[derive(Debug)]
pub struct FieldArgs(pub(super) Spec);

impl Args for FieldArgs {
    fn augment_args(command: Command) -> Command {
        command.args(FIELDS.iter().map(flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        FieldArgs::augment_args(command)
    }
}

impl FromArgMatches for FieldArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<FieldArgs, clap::Error> {
        let given = FIELDS.iter().filter_map(|field| Some((field.name.to_owned(), value(field, matches)?)));
        Ok(FieldArgs(given.collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(FieldArgs::from_arg_matches(matches)?.0);
        Ok(())
    }
}

fn flag(field: &Field) -> Arg {
    // clap wants names that live as long as the process.
    let long: &'static str = field.name.replace('_', "-").leak();
    let help =
        field.default.map_or(field.help.to_owned(), |default| format!("{} [default: {default}]", field.help));
    let flag = Arg::new(field.name).long(long).help(help);
    match field.kind {
        FieldKind::Switch => flag.action(ArgAction::SetTrue),
        FieldKind::Number => flag.value_name("N").allow_negative_numbers(true),
        FieldKind::Text(placeholder) => flag.value_name(placeholder),
        FieldKind::Lines(placeholder) => flag.value_name(placeholder).action(ArgAction::Append),
        FieldKind::List(placeholder) => {
            flag.value_name(placeholder).action(ArgAction::Append).value_delimiter(',')
        }
    }
}

fn value(field: &Field, matches: &ArgMatches) -> Option<Value> {
    if field.kind == FieldKind::Switch {
        return matches.get_flag(field.name).then_some(Value::Bool(true));
    }
    let values = matches.get_many::<String>(field.name)?.map(|text| match field.kind {
        FieldKind::Text("DURATION") => field.value(&crate::duration::with_unit(text)),
        _ => field.value(text),
    });
    Some(match <[Value; 1]>::try_from(values.collect::<Vec<_>>()) {
        Ok([only]) => only,
        Err(several) => Value::Array(several),
    })
}
