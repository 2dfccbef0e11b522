//! The command line: parses each command, calls the crate that does its work, and prints the result.
//!
//! Each command is a module of its own; this file is their table of contents. The crate is optimised for size, so it must not
//! instantiate anything on a server's request path.

mod agent;
mod anomaly;
mod assess;
mod automation;
mod bench;
mod cli;
mod client;
mod decision;
mod demo;
mod deploy;
mod dev;
mod doctor;
mod duration;
pub mod embedded;
mod eventual;
mod fallback;
mod fork;
#[cfg(development)]
pub mod fuzzing;
mod gateway;
mod hidden_arguments;
mod import;
mod key_file;
mod keyspace;
mod man;
mod mirror;
mod operations;
mod optional;
mod pages;
mod protocol;
mod proxy;
mod repair;
mod saga;
mod serve;
mod service;
mod trace;
mod tx;
mod upgrade;
mod version;
mod work;

use std::process::ExitCode;

use clap::{ArgMatches, FromArgMatches};
use cli::{Cli, Command};
use member_process::Host;
use process_kit::block_on;
use report::failure::{self, Outcome};
use report::{output, table};

pub use cli::command;
pub use cli::help::GROUPS;

/// Runs the command that the process was started with.
pub fn main() -> ExitCode {
    let words = hidden_arguments::conceal(std::env::args_os().collect());
    let matches = cli::hints::matches(cli::command(), serve::command_line(words));
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    process_kit::logging::finish(check_options(&matches).and_then(|()| run(cli)))
}

fn check_options(matches: &ArgMatches) -> Result<(), failure::Failure> {
    cli::refuse_ignored_limits(matches)?;
    cli::refuse_misplaced_options(matches)
}

fn run(cli: Cli) -> Outcome {
    let Cli { mut client, command } = cli;
    client.apply_write_out();
    if matches!(
        command,
        Command::Serve(_)
            | Command::Proxy(_)
            | Command::Gateway(_)
            | Command::Sim(_)
            | Command::Bench(_)
            | Command::Anomaly(_)
    ) {
        pages::stay_small();
    }
    if matches!(command, Command::Serve(_) | Command::Proxy(_) | Command::Gateway(_) | Command::Agent(_)) {
        process_kit::report_hung_files();
    }
    match command {
        Command::Init(args) => init::run(&args),
        Command::Deploy(args) => deploy::run(client.credentials, &args),
        Command::Serve(args) => serve::run(&args, Host::own_process(args.stop_with_stdin)),
        Command::Dev(args) => dev::run(args),
        Command::Proxy(args) => proxy::run(&client, &args),
        Command::Agent(args) => agent::run(&client, &args),
        Command::Gateway(args) => gateway::run(&client, &args),
        Command::Route(command) => block_on(Box::pin(gateway::run_route(&client.client()?, &command))),
        Command::Put(args) => block_on(Box::pin(client::put::run(&client.client()?, &args))),
        Command::Get(args) => block_on(Box::pin(client::get::run(&client.client()?, &args))),
        Command::Del(args) => block_on(Box::pin(client::del::run(&client.client()?, &args))),
        Command::Watch(args) => block_on(Box::pin(client::watch::run(&client.client()?, &args))),
        Command::Txn(args) => block_on(Box::pin(client::txn::run(&client.client()?, &args))),
        Command::Tx(command) => block_on(Box::pin(tx::run(&client.client()?, &command))),
        Command::Saga(command) => block_on(Box::pin(saga::run(&client.client()?, &command))),
        Command::Resource(command) => block_on(Box::pin(tx::resource::run(&client.client()?, &command))),
        Command::Subscription(command) => {
            block_on(Box::pin(tx::subscription::run(&client.client()?, &command)))
        }
        Command::Lease(args) => block_on(Box::pin(client::lease::run(&client.client()?, &args))),
        Command::Lock(args) => client::lock::run(&client, &args),
        Command::LockWatchdog => lock_job::run_watchdog(),
        Command::Locks(args) => block_on(Box::pin(client::lock::list::run(&client.client()?, &args))),
        Command::Elect(args) => block_on(Box::pin(client::elect::run(&client.client()?, &args))),
        Command::Status(args)
        | Command::Endpoint { args, command: client::status::EndpointCommand::Status } => {
            block_on(Box::pin(client::status::run(&client.client()?, &args)))
        }
        Command::Doctor(args) => block_on(Box::pin(doctor::run(&client.client()?.as_operator(), &args))),
        Command::Operations(args) => block_on(Box::pin(operations::run(&client.client()?, &args))),
        Command::Trace(args) => block_on(Box::pin(trace::run(&client.client()?, &args))),
        Command::Members(args) => block_on(Box::pin(client::members::run(&client.client()?, &args))),
        Command::Keyspace(command) => block_on(Box::pin(keyspace::run(&client.client()?, &command))),
        Command::Automation(args) => block_on(Box::pin(automation::run(&client.client()?, &args))),
        Command::Mirror(command) => block_on(Box::pin(mirror::run(&client.client()?, &command))),
        Command::Fork(command) => block_on(Box::pin(fork::run(&client.client()?, &command))),
        Command::Work(command) => block_on(Box::pin(work::run(&client.client()?, &command))),
        Command::Upgrade(command) => block_on(Box::pin(upgrade::run(&client.client()?, &command))),
        Command::Service(command) => block_on(Box::pin(service::run(&client.client()?, &command))),
        Command::MoveLeader(args) => block_on(Box::pin(client::move_leader::run(&client.client()?, &args))),
        Command::Token(command) => block_on(Box::pin(client::token::run(&client.client()?, command))),
        Command::User(command) => block_on(Box::pin(client::user::run(&client.client()?, &command))),
        Command::Role(command) => block_on(Box::pin(client::role::run(&client.client()?, &command))),
        Command::Auth(command) => block_on(Box::pin(client::auth::run(&client.client()?, &command))),
        Command::Compact(args) => block_on(Box::pin(client::maintenance::compact(&client.client()?, &args))),
        Command::Defrag(args) => block_on(Box::pin(client::maintenance::defrag(&client.client()?, &args))),
        Command::Alarm(command) => {
            block_on(Box::pin(client::maintenance::alarm(&client.client()?, &command)))
        }
        Command::Assess(args) => block_on(Box::pin(assess::run(&client.client()?, &args))),
        Command::Fallback(command) => block_on(Box::pin(fallback::run(&client.client()?, &command))),
        Command::Compare(args) => block_on(Box::pin(assess::compare(&client.client()?, &args))),
        Command::Import(args) => block_on(Box::pin(import::run(&client.client()?, &args))),
        Command::Snapshot(command @ import::SnapshotCommand::Restore(_)) => {
            let restore = async |client: &::client::Client| import::run_snapshot(client, &command).await;
            block_on(Box::pin(decision::restoring(&client.client()?, restore)))
        }
        Command::Snapshot(command) => block_on(Box::pin(import::run_snapshot(&client.client()?, &command))),
        Command::BeginAnew => block_on(Box::pin(decision::begin_anew(&client.client()?))),
        Command::RepairQuorum(args) => repair::run(&args),
        Command::Demo(args) => demo::run(&args),
        Command::Sim(args) => sim_cli::run(&args, client.json),
        Command::Lab(args) => lab::run(&args),
        Command::Bench(args) => bench::run(&client, &args),
        Command::Anomaly(command) => anomaly::run(&client, &command),
        Command::Completions { shell } => completions(shell),
        Command::Help { command } => cli::help::run(cli::command(), &command),
        Command::Man => man::run(),
        Command::Version => version::print(client.json),
    }
}

fn completions(shell: clap_complete::Shell) -> Outcome {
    clap_complete::generate(shell, &mut cli::command(), "althing", &mut std::io::stdout());
    Ok(())
}
