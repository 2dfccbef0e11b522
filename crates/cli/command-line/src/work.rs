//! `althing work`: lists the open work of all services, and acts on it.

use std::io::{self, IsTerminal};
use std::time::Duration;

use api_types::work::{PATH, UnreadWork, Work, WorkAction, WorkKind, WorkListing, WorkState, WorkVerb};
use clap::{Args, Subcommand};
use client::Client;
use client::api::ApiFailure;
use report::escape;
use serde_json::{Value, json};

use crate::client::show::confirm;
use crate::failure::{Failure, Outcome};
use crate::output;
use crate::table::{Cell, Table};

/// A listing waits some seconds for each service, and an action may call a subscriber.
const TIMEOUT: Duration = Duration::from_secs(30);

/// `althing work`.
#[derive(Debug, Subcommand)]
pub enum WorkCommand {
    /// List the open work, the most urgent first; exits with 1 if a part cannot be read
    List {
        /// Only this kind
        #[arg(long, value_parser = WorkKind::ALL.map(WorkKind::word))]
        kind: Option<String>,
        /// Only the locks, ids and topics that start with this
        #[arg(long, value_name = "TEXT")]
        prefix: Option<String>,
    },
    /// Take a lock from its holder
    Break(Chosen),
    /// Repeat failed calls now, or send the messages that are set aside
    Retry(Chosen),
    /// Give up the message that holds up a receiver
    Skip(Chosen),
    /// Delete messages without delivering them
    Discard(Chosen),
    /// Let work in doubt go on as it was decided
    Resume(Chosen),
    /// Decide that work in doubt goes forward
    Commit(Chosen),
    /// Undo work that is in doubt or undecided
    Rollback(Chosen),
    /// End a saga or a transaction without calling anybody
    Forget(Chosen),
}

/// The work to act on.
#[derive(Debug, Args)]
pub struct Chosen {
    /// The work, as `althing work list` names it
    name: String,
    /// Do not ask for confirmation in a terminal
    #[arg(long)]
    yes: bool,
}

/// Runs a subcommand.
///
/// # Errors
/// The cluster refuses or does not answer, or the action has not had its whole effect.
pub async fn run(client: &Client, command: &WorkCommand) -> Outcome {
    let (verb, chosen) = match command {
        WorkCommand::List { kind, prefix } => return list(client, kind.as_deref(), prefix.as_deref()).await,
        WorkCommand::Break(chosen) => (WorkVerb::Break, chosen),
        WorkCommand::Retry(chosen) => (WorkVerb::Retry, chosen),
        WorkCommand::Skip(chosen) => (WorkVerb::Skip, chosen),
        WorkCommand::Discard(chosen) => (WorkVerb::Discard, chosen),
        WorkCommand::Resume(chosen) => (WorkVerb::Resume, chosen),
        WorkCommand::Commit(chosen) => (WorkVerb::Commit, chosen),
        WorkCommand::Rollback(chosen) => (WorkVerb::Rollback, chosen),
        WorkCommand::Forget(chosen) => (WorkVerb::Forget, chosen),
    };
    act(client, verb, chosen).await
}

/// Reads the open work, in the client's keyspace if it has one.
///
/// # Errors
/// The cluster refuses or does not answer.
pub async fn read(client: &Client, filters: &[(&str, Option<&str>)]) -> Result<WorkListing, ApiFailure> {
    let mut pairs = vec![("keyspace", client.keyspace())];
    pairs.extend(filters);
    let given = pairs.into_iter().filter_map(|(name, value)| Some((name, value?)));
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(given).finish();
    client.with_timeout(TIMEOUT).api_get(&format!("{PATH}?{query}")).await
}

/// One row for each piece of work, with the actions that the caller may take.
pub fn table(all: &[Work]) -> Table {
    let mut table = Table::new(&["name", "state", "owner", "age", "waiting", "actions", "waits for"]);
    for work in all {
        let verbs = verbs(work.actions.iter().filter(|action| action.missing_right.is_none()));
        table.add_row([
            Cell::new(&work.name),
            Cell::verdict(work.state.word().replace('_', " "), work.state == WorkState::Active),
            Cell::new(work.owner.as_deref().unwrap_or("-")),
            Cell::new(age(work.age_ms)),
            Cell::new(work.waiting.map_or_else(|| "-".to_owned(), |count| count.to_string())),
            Cell::new(verbs.as_deref().unwrap_or("-")),
            Cell::new(&work.waits_for),
        ]);
    }
    table
}

/// In whole seconds, or a dash if it is unknown.
pub fn age(ms: Option<u64>) -> String {
    ms.map_or_else(
        || "-".to_owned(),
        |ms| humantime::format_duration(Duration::from_secs(ms / 1000)).to_string(),
    )
}

/// Says on standard error what a listing lacks.
pub fn warn_of_gaps(listing: &WorkListing) {
    for UnreadWork { source, error } in &listing.unread {
        output::warning(escape::controls(format_args!("cannot read {source}: {error}")));
    }
    if listing.more {
        output::warning("more work is open; `althing work list` takes --kind, --prefix and --keyspace");
    }
}

async fn list(client: &Client, kind: Option<&str>, prefix: Option<&str>) -> Outcome {
    let listing = read(client, &[("kind", kind), ("prefix", prefix)]).await?;
    if client.json {
        output::json(&json!(listing))?;
    } else if !listing.work.is_empty() {
        output::line(table(&listing.work))?;
    } else if listing.unread.is_empty() {
        let place = client.keyspace().map(|name| format!(" in keyspace {name}")).unwrap_or_default();
        output::line(format_args!("found no open work{place}"))?;
    }
    warn_of_gaps(&listing);
    match listing.unread.is_empty() {
        true => Ok(()),
        false => Err(Failure::new("the list is incomplete").next("althing doctor")),
    }
}

async fn act(client: &Client, verb: WorkVerb, Chosen { name, yes }: &Chosen) -> Outcome {
    let listing = read(client, &[("name", Some(name))]).await?;
    let Some(work) = listing.work.first() else {
        warn_of_gaps(&listing);
        return Err(
            Failure::new(format_args!("found no open work called {name:?}")).next("althing work list")
        );
    };
    let Some(action) = work.actions.iter().find(|action| action.verb == verb) else {
        let offered = verbs(work.actions.iter()).unwrap_or_else(|| "no action".to_owned());
        return Err(Failure::new(format_args!("cannot {} {name:?}: it now takes {offered}", verb.word())));
    };
    if let Some(right) = &action.missing_right {
        return Err(Failure::new(format_args!("permission denied: this needs {right}")));
    }
    if !yes && io::stdin().is_terminal() {
        ask(work, action)?;
    }
    let method = action.method.parse::<http::Method>().map_err(Failure::new)?;
    let answer: Value = client.with_timeout(TIMEOUT).api_send(method, &action.path, &action.body).await?;
    match shortfall(&answer) {
        Some(what) => Err(Failure::new(what).next("althing work list")),
        None => confirm(client, answer, format_args!("{name}: {}", result(verb))),
    }
}

fn ask(work: &Work, action: &WorkAction) -> Result<(), Failure> {
    eprint!("{}\n\n{} Go on? [y/N] ", table(std::slice::from_ref(work)), escape::controls(&action.effect));
    let mut typed = String::new();
    io::stdin().read_line(&mut typed).map_err(Failure::new)?;
    matches!(typed.trim(), "y" | "yes")
        .then_some(())
        .ok_or_else(|| Failure::new("not confirmed: nothing was changed"))
}

/// The routes that break, resume and retry answer 200 even if they have not done everything.
fn shortfall(answer: &Value) -> Option<String> {
    if answer["removed"] == json!([]) {
        return Some("that holder has left already".to_owned());
    }
    if let Some(count @ 1..) = answer["remaining"].as_u64() {
        return Some(format!("{count} more are still set aside; retry again"));
    }
    answer["failed"][0]["reason"].as_str().map(str::to_owned)
}

/// An order is durable when it is answered, but its calls may not have been made.
fn result(verb: WorkVerb) -> &'static str {
    match verb {
        WorkVerb::Break => "broken",
        WorkVerb::Retry => "retried",
        WorkVerb::Skip => "one message skipped",
        WorkVerb::Discard => "messages discarded",
        WorkVerb::Resume => "resumed",
        WorkVerb::Commit => "going forward",
        WorkVerb::Rollback => "rolling back",
        WorkVerb::Forget => "forgotten",
    }
}

fn verbs<'a>(actions: impl Iterator<Item = &'a WorkAction>) -> Option<String> {
    actions.map(|action| action.verb.word().to_owned()).reduce(|all, next| format!("{all}, {next}"))
}
