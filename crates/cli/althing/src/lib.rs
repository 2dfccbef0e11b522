//! What the binary does: serve, dev, repair-quorum, sim, bench and the client commands. Each command is a module of its own; this
//! file is their table of contents.

mod agent;
mod anomaly;
mod assess;
mod automation;
mod bench;
mod cli;
mod client;
mod dev;
mod doctor;
mod duration;
pub mod embedded;
mod eventual;
#[cfg(development)]
pub mod fuzzing;
mod gateway;
mod import;
mod key_file;
mod keyspace;
mod logging;
mod man;
mod mirror;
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

use std::process::ExitCode;

use clap::{ArgMatches, FromArgMatches};
use cli::{Cli, Command};
use report::failure::{self, Outcome};
use report::{output, table};

pub use cli::command;
pub use cli::help::GROUPS;
pub use dev::built_in::BUILT_IN;

/// Runs the command that the process was started with.
pub fn main() -> ExitCode {
    let matches = cli::hints::matches(cli::command(), serve::command_line(std::env::args_os()));
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    check_options(&matches).and_then(|()| run(cli)).unwrap_or_else(|failure| failure.report())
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
    match command {
        Command::Init(args) => init::run(&args),
        Command::Serve(args) if args.only_checks => serve::check::run(&args),
        Command::Serve(args) => serve::run(&args),
        Command::Dev(args) => dev::run(&args),
        Command::Proxy(args) => proxy::run(&client, &args),
        Command::Agent(args) => agent::run(&client, &args),
        Command::Gateway(args) => gateway::run(&client, &args),
        Command::Route(command) => client.run(async |c| gateway::run_route(c, &command).await),
        Command::Put(args) => client.run(async |c| client::put::run(c, &args).await),
        Command::Get(args) => client.run(async |c| client::get::run(c, &args).await),
        Command::Del(args) => client.run(async |c| client::del::run(c, &args).await),
        Command::Watch(args) => client.run(async |c| client::watch::run(c, &args).await),
        Command::Txn(args) => client.run(async |c| client::txn::run(c, &args).await),
        Command::Tx(command) => client.run(async |c| tx::run(c, &command).await),
        Command::Saga(command) => client.run(async |c| saga::run(c, &command).await),
        Command::Resource(command) => client.run(async |c| tx::resource::run(c, &command).await),
        Command::Lease(args) => client.run(async |c| client::lease::run(c, &args).await),
        Command::Lock(args) => client::lock::run(&client, &args),
        Command::LockWatchdog => client::lock::watchdog::run(),
        Command::Locks(args) => client.run(async |c| client::lock::list::run(c, &args).await),
        Command::Elect(args) => client.run(async |c| client::elect::run(c, &args).await),
        Command::Status(args)
        | Command::Endpoint { args, command: client::status::EndpointCommand::Status } => {
            client.run(async |c| client::status::run(c, &args).await)
        }
        Command::Doctor(args) => client.run(async |c| doctor::run(c, &args).await),
        Command::Trace(args) => client.run(async |c| trace::run(c, &args).await),
        Command::Members(args) => client.run(async |c| client::members::run(c, &args).await),
        Command::Keyspace(command) => client.run(async |c| keyspace::run(c, &command).await),
        Command::Automation(args) => client.run(async |c| automation::run(c, &args).await),
        Command::Mirror(command) => client.run(async |c| mirror::run(c, &command).await),
        Command::Upgrade(command) => client.run(async |c| upgrade::run(c, &command).await),
        Command::Service(command) => client.run(async |c| service::run(c, &command).await),
        Command::MoveLeader(args) => client.run(async |c| client::move_leader::run(c, &args).await),
        Command::Token(command) => client.run(async |c| client::token::run(c, command).await),
        Command::User(command) => client.run(async |c| client::user::run(c, &command).await),
        Command::Role(command) => client.run(async |c| client::role::run(c, &command).await),
        Command::Auth(command) => client.run(async |c| client::auth::run(c, &command).await),
        Command::Compact(args) => client.run(async |c| client::maintenance::compact(c, &args).await),
        Command::Defrag(args) => client.run(async |c| client::maintenance::defrag(c, &args).await),
        Command::Alarm(command) => client.run(async |c| client::maintenance::alarm(c, &command).await),
        Command::Assess(args) => client.run(async |c| assess::run(c, &args).await),
        Command::Compare(args) => client.run(async |c| assess::compare(c, &args).await),
        Command::Import(args) => client.run(async |c| import::run(c, &args).await),
        Command::Snapshot(command) => client.run(async |c| import::run_snapshot(c, &command).await),
        Command::RepairQuorum(args) => repair::run(&args),
        Command::Sim(args) => sim_cli::run(&args, client.json),
        Command::Lab(args) => lab::run(&args),
        Command::Bench(args) => bench::run(&client, &args),
        Command::Anomaly(command) => anomaly::run(&client, &command),
        Command::Completions { shell } => completions(shell),
        Command::Help { command } => cli::help::run(cli::command(), &command),
        Command::Man => man::run(),
        Command::Version => version(client.json),
    }
}

fn completions(shell: clap_complete::Shell) -> Outcome {
    clap_complete::generate(shell, &mut cli::command(), "althing", &mut std::io::stdout());
    Ok(ExitCode::SUCCESS)
}

fn version(json: bool) -> Outcome {
    let version = env!("CARGO_PKG_VERSION");
    if json {
        output::json(&serde_json::json!({ "althing": version, "api": "etcd v3" }))
    } else {
        output::line(format_args!("althing {version} (speaks the etcd v3 API)"))
    }
}
