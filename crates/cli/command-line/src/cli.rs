//! The command line: the commands, and which of them list the client options in their help.

mod aliases;
mod headings;
pub mod help;
pub mod hints;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, CommandFactory, Parser, Subcommand};
use clap_complete::Shell;

use crate::failure::Failure;
use crate::{anomaly, bench, client, dev, doctor, import, keyspace, proxy, repair, serve, service, tx};

/// A replicated store that speaks the protocols of etcd, Redis, memcached, ZooKeeper, Consul and dtm, with a deterministic
/// simulator for its algorithms.
#[derive(Debug, Parser)]
#[command(name = "althing", version, arg_required_else_help = true, disable_help_subcommand = true)]
pub struct Cli {
    /// Options of the client commands.
    #[command(flatten)]
    pub client: client::ClientArgs,
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

/// The commands of the binary.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run one cluster member; accepts etcd's flags and variables
    Serve(serve::ServeArgs),
    /// Write the configuration, certificates and keys of a secured cluster
    Init(init::InitArgs),
    /// Compare, check and install the members' files over ssh
    Deploy(crate::deploy::DeployArgs),
    /// Run a local cluster for development and testing
    Dev(dev::DevArgs),
    /// Run a proxy that verifies a PBFT cluster's responses
    Proxy(proxy::ProxyArgs),
    /// Run a registry agent: gossip, health checks, HTTP API and DNS
    Agent(crate::agent::AgentArgs),
    /// Run a load balancer in front of registered services
    Gateway(Box<crate::gateway::GatewayArgs>),
    /// Add, list and remove the gateway's routes
    #[command(subcommand)]
    Route(crate::gateway::RouteCommand),
    /// Write a key
    Put(client::put::PutArgs),
    /// Read a key or a range of keys
    Get(client::get::GetArgs),
    /// Delete a key or a range of keys
    Del(client::del::DelArgs),
    /// Watch a key or a range of keys for changes
    Watch(client::watch::WatchArgs),
    /// Compare and change keys of one keyspace atomically
    Txn(client::txn::TxnArgs),
    /// Run one transaction across databases, keyspaces and services
    #[command(subcommand)]
    Tx(tx::TxCommand),
    /// List, show, retry and stop sagas
    #[command(subcommand)]
    Saga(crate::saga::SagaCommand),
    /// Register the databases and services that transactions use
    #[command(subcommand)]
    Resource(tx::resource::ResourceCommand),
    /// Choose who gets the messages that transactions publish
    #[command(subcommand)]
    Subscription(tx::subscription::SubscriptionCommand),
    /// Grant, renew, show and revoke leases
    #[command(subcommand)]
    Lease(client::lease::LeaseCommand),
    /// Acquire a lock, optionally while a command runs
    Lock(client::lock::LockArgs),
    /// List the holders and queues of locks, or break a lock
    Locks(client::lock::list::LocksArgs),
    /// Campaign in a leader election, or observe it
    Elect(client::elect::ElectArgs),
    /// Register, deregister and list the instances of services
    #[command(subcommand)]
    Service(service::ServiceCommand),
    /// Show each endpoint's version, leader and size
    Status(client::status::StatusArgs),
    /// etcdctl's spelling of `althing status`
    #[command(hide = true)]
    Endpoint {
        #[command(flatten)]
        args: client::status::StatusArgs,
        #[command(subcommand)]
        command: client::status::EndpointCommand,
    },
    /// Diagnose the cluster and this machine, and suggest fixes
    Doctor(doctor::DoctorArgs),
    /// List and mend open locks, transactions, sagas and deliveries
    #[command(subcommand)]
    Work(crate::work::WorkCommand),
    /// List recent requests by total time, with errors and percentiles
    Operations(crate::operations::OperationsArgs),
    /// List traces, or show one with its critical path
    Trace(crate::trace::TraceArgs),
    /// List, add, remove, promote, update and drain cluster members
    Members(client::members::MembersArgs),
    /// Create, list, change, reshard and delete keyspaces
    #[command(subcommand)]
    Keyspace(keyspace::KeyspaceCommand),
    /// Show, pause or turn on automatic repair and balancing
    Automation(crate::automation::AutomationArgs),
    /// Follow another cluster, and take its place
    #[command(subcommand)]
    Mirror(crate::mirror::MirrorCommand),
    /// List and resume the work in doubt after a restore, promotion or repair
    #[command(subcommand)]
    Fork(crate::fork::ForkCommand),
    /// Show the versions in use, and finalize an upgrade
    #[command(subcommand)]
    Upgrade(crate::upgrade::UpgradeCommand),
    /// Transfer leadership to another member
    MoveLeader(client::move_leader::MoveLeaderArgs),
    /// Add, change and list users
    #[command(subcommand)]
    User(client::user::UserCommand),
    /// Create, list and revoke API tokens for all protocols
    #[command(subcommand)]
    Token(client::token::TokenCommand),
    /// Add, change and list roles and their permissions
    #[command(subcommand)]
    Role(client::role::RoleCommand),
    /// Turn authentication on or off, and check permissions
    #[command(subcommand)]
    Auth(client::auth::AuthCommand),
    /// Discard the history before a revision
    #[command(alias = "compaction")]
    Compact(client::maintenance::CompactArgs),
    /// Release the disk space that compaction freed
    Defrag(client::maintenance::DefragArgs),
    /// List or clear alarms, such as NOSPACE
    #[command(subcommand)]
    Alarm(client::maintenance::AlarmCommand),
    /// Check a running Redis, etcd, ZooKeeper, Consul or memcached
    Assess(crate::assess::AssessArgs),
    /// Compare a keyspace with the system that it was copied from
    Compare(crate::assess::CompareArgs),
    /// Import from etcd, Redis, ZooKeeper, Consul or a backup
    Import(import::ImportArgs),
    /// Keep the old Redis current, and go back to it
    #[command(subcommand)]
    Fallback(crate::fallback::FallbackCommand),
    /// Save, inspect and restore snapshots
    #[command(subcommand)]
    Snapshot(import::SnapshotCommand),
    /// Let an empty cluster serve without restoring its backups
    BeginAnew,
    /// Rebuild a cluster from one survivor after losing quorum
    RepairQuorum(repair::RepairArgs),
    /// Show an idea such as Paxos or a failover in the terminal
    Demo(crate::demo::DemoArgs),
    /// Test a protocol in the deterministic fault simulator
    Sim(sim_cli::SimArgs),
    /// Watch and break the simulator's protocols in a browser
    Lab(lab::LabArgs),
    /// Benchmark an Althing or etcd cluster
    Bench(bench::BenchArgs),
    /// List the cluster's anomalies, or find those in a file
    #[command(subcommand)]
    Anomaly(anomaly::AnomalyCommand),
    /// Show a command's options and examples
    Help {
        /// The command, such as `keyspace create`
        command: Vec<String>,
    },
    /// Print a shell completion script
    Completions {
        /// The shell
        shell: Shell,
    },
    /// Print the manual page, in roff
    #[command(hide = true)]
    Man,
    /// End the job of an `althing lock` that was killed
    #[command(hide = true)]
    LockWatchdog,
    /// Print the version
    Version,
}

/// Returns the parser of the command line.
///
/// The client options are global, so they parse before and after any command. They are hidden at the top level, and
/// each command that uses one gets a visible copy, which takes the place of the inherited one.
pub fn command() -> clap::Command {
    let options = client::ClientArgs::options();
    help::group(help::add_examples(headings::add(aliases::add(Cli::command(), ""), ""), "althing"))
        .version(crate::version::FLAG_TEXT.as_str())
        .mut_args(|option| option.hide(true))
        .mut_subcommands(|command| {
            let used: Vec<Arg> =
                options.iter().filter(|option| uses(command.get_name(), option)).cloned().collect();
            match command.get_name() {
                // `anomaly detect` reads a file.
                "anomaly" => {
                    let json = used.iter().filter(|option| option.get_id() == "json");
                    command.mut_subcommands(|it| {
                        if it.get_name() == "detect" { it.args(json.clone()) } else { it.args(&used) }
                    })
                }
                // `-w` is a valid key or value.
                "put" => command.args(used.into_iter().map(|option| option.short(None))),
                _ => command.args(used),
            }
        })
}

/// Refuses `--keyspace` on a command that would reach beyond that keyspace. `ALTHING_KEYSPACE` is only a default, and is never refused.
///
/// # Errors
/// The command changes something that belongs to the whole cluster, or the name is empty where that would widen a grant.
pub fn refuse_ignored_limits(matches: &ArgMatches) -> Result<(), Failure> {
    let Some((command, inner)) = matches.subcommand() else { return Ok(()) };
    if matches.value_source("keyspace") != Some(ValueSource::CommandLine) {
        return Ok(());
    }
    let action = inner.subcommand_name().unwrap_or_default();
    let is_empty = matches.get_one::<String>("keyspace").is_some_and(String::is_empty);
    match (command, action) {
        ("role", "grant-permission") if is_empty => Err(Failure::new("--keyspace is empty")
            .next("name a keyspace, or leave the option out to grant the permission everywhere")),
        ("user", "delete" | "passwd" | "grant-role" | "revoke-role")
        | ("role", "delete")
        | ("token", "create" | "revoke")
        | ("auth", "enable" | "disable")
        | ("resource", "grant" | "revoke")
        | (
            "members",
            "add" | "replace" | "remove" | "promote" | "update" | "drain" | "undrain" | "maintenance",
        )
        | ("fork", "resume" | "promote")
        | ("upgrade", "finalize")
        | ("mirror", "start" | "promote" | "forget")
        | ("repair-quorum" | "begin-anew", _)
            if !is_empty =>
        {
            let name = format!("althing {command} {action}");
            Err(Failure::new(format_args!(
                "{} applies to every keyspace, and --keyspace cannot limit it",
                name.trim_end()
            ))
            .next("leave out --keyspace"))
        }
        _ => Ok(()),
    }
}

/// Refuses an option before a subcommand that would not see it, as in `althing trace --limit 5 list`.
///
/// # Errors
/// There is one.
pub fn refuse_misplaced_options(matches: &ArgMatches) -> Result<(), Failure> {
    let Some(("trace", trace)) = matches.subcommand() else { return Ok(()) };
    match trace.subcommand_name() {
        Some(action) if trace.value_source("Filter") == Some(ValueSource::CommandLine) => {
            Err(Failure::new(format_args!("a filter before `{action}` has no effect"))
                .next("althing trace list OPTIONS"))
        }
        _ => Ok(()),
    }
}

/// Whether a client option has an effect on a command.
fn uses(command: &str, option: &Arg) -> bool {
    let option = option.get_id().as_str();
    match command {
        "serve" | "init" | "dev" | "repair-quorum" | "demo" | "lab" | "help" | "completions" | "man"
        | "lock-watchdog" => false,
        "deploy" => matches!(option, "user" | "password" | "cert" | "client-key"),
        "sim" | "version" => option == "json",
        "agent" => !matches!(option, "endpoints" | "json" | "keyspace"),
        "gateway" => !matches!(option, "json" | "keyspace"),
        "route" | "saga" | "trace" | "anomaly" => option != "keyspace",
        "assess" => matches!(option, "json" | "keyspace"),
        "proxy" => option == "endpoints",
        "bench" => matches!(option, "endpoints" | "json"),
        "keyspace" | "automation" | "mirror" | "fork" | "upgrade" | "resource" | "user" | "token"
        | "service" | "begin-anew" => option != "keyspace",
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;
    use clap::error::ErrorKind;

    use super::*;

    #[test]
    fn help_lists_only_the_client_options_that_a_command_uses() {
        let all = ["--endpoints <", "--json", "--user <", "--cacert <"];
        for (name, expected) in [
            ("", &[][..]),
            ("serve", &[]),
            ("dev", &[]),
            ("repair-quorum", &[]),
            ("sim sweep", &all[1..2]),
            ("proxy", &all[..1]),
            ("bench", &all[..2]),
            ("get", &all),
            ("lease grant", &all),
            ("anomaly list", &all),
            ("anomaly detect", &all[1..2]),
        ] {
            let help = help(name);
            let listed: Vec<_> = all.into_iter().filter(|option| help.contains(option)).collect();
            assert_eq!(listed, expected, "{help}");
        }
    }

    #[test]
    fn client_options_parse_before_and_after_every_command() {
        let options = "--endpoints a:1,b:2 --json --user u:p --key k.pem";
        let commands =
            ["get k", "lease grant 5", "members", "serve", "dev", "sim", "sim sweep", "bench put", "version"];
        for name in commands {
            for line in [format!("{options} {name}"), format!("{name} {options}")] {
                let Cli { client, .. } = parse(&line);
                assert_eq!(client.endpoints, ["a:1", "b:2"], "{line}");
                assert_eq!(client.credentials.user.as_deref(), Some("u:p"), "{line}");
                assert_eq!(client.credentials.key, Some("k.pem".into()), "{line}");
                assert!(client.json, "{line}");
            }
        }
    }

    #[test]
    fn a_keyspace_that_would_not_limit_a_command_is_refused() {
        let is_refused =
            |line: String| refuse_ignored_limits(&command().get_matches_from(line.split(' '))).is_err();
        let wide = [
            "user grant-role u r",
            "user delete u",
            "users rm u",
            "role delete r",
            "auth disable",
            "members remove 1",
            "upgrade finalize",
        ];
        for name in wide.into_iter().chain([
            "get k",
            "role grant-permission r read k",
            "auth check u read k",
            "members",
        ]) {
            assert_eq!(is_refused(format!("althing --keyspace a {name}")), wide.contains(&name), "{name}");
            assert_eq!(is_refused(format!("althing {name} --keyspace a")), wide.contains(&name), "{name}");
            assert!(!is_refused(format!("althing {name}")), "{name}");
        }
        assert!(is_refused("althing --keyspace= role grant-permission r read k".to_owned()));
    }

    #[test]
    fn durations_are_read_with_and_without_a_unit() {
        for option in [
            "lease grant",
            "lock a --ttl",
            "lock a --lock-delay",
            "lock a --timeout",
            "elect a --ttl",
            "bench put --duration",
            "service register a --ttl",
            "tx begin --timeout",
            "members can-stop --wait",
            "gateway --drain-timeout",
            "trace --min-duration",
            "resource add a b --max-age",
            "route add a --timeout",
            "sim show f --until",
        ] {
            let parsed = |value| format!("{:?}", parse(&format!("{option} {value}")).command);
            assert_eq!(parsed("90"), parsed("90s"), "{option}");
            assert_ne!(parsed("90"), parsed("90m"), "{option}");
        }
        assert!(format!("{:?}", parse("lock a --ttl 1m30s --lock-delay 0").command).contains("ttl: 90"));
        let error = |line: &str| command().try_get_matches_from(line.split(' ')).unwrap_err().to_string();
        assert!(error("althing lease grant 0").contains("must be at least 1s"));
        assert!(error("althing lease grant 1500ms").contains("whole number of seconds"));
        assert!(error("althing bench put --duration 99999999").contains("must be at most"));
    }

    #[test]
    fn other_verbs_and_etcdctls_spellings_mean_the_same() {
        command().debug_assert();
        for (alias, original) in [
            ("member list", "members list"),
            ("member delete a", "members remove a"),
            ("user show a", "user get a"),
            ("users ls", "user list"),
            ("role create a", "role add a"),
            ("keyspace remove a", "keyspace delete a"),
            ("keyspace add a", "keyspace create a"),
            ("service add a", "service register a"),
            ("service rm a", "service deregister a"),
            ("token delete a b", "token revoke a b"),
            ("resource delete a", "resource remove a"),
            ("lease timetolive 1f", "lease show 1f"),
            ("put a --ignore-value --command-timeout=3s --dial-timeout 1s", "put --ignore-value a"),
            ("put a b --prev-kv", "put a b --prev"),
            ("get a --sort-by=MODIFY", "get a --sort modify"),
            ("endpoint --cluster health", "endpoint status --cluster -w table"),
        ] {
            assert_eq!(format!("{:?}", parse(alias).command), format!("{:?}", parse(original).command));
        }
    }

    #[test]
    fn aliases_do_not_take_the_place_of_arguments() {
        for (command, word) in [("put k", "-w"), ("locks", "ls"), ("locks", "help"), ("locks", "show")] {
            let parsed = format!("{:?}", parse(&format!("{command} {word}")).command);
            assert!(parsed.contains(&format!("{word:?}")), "{parsed}");
        }
    }

    fn parse(line: &str) -> Cli {
        let matches = command().try_get_matches_from(format!("althing {line}").split_whitespace());
        Cli::from_arg_matches(&matches.unwrap()).unwrap()
    }

    fn help(name: &str) -> String {
        let help =
            command().try_get_matches_from(format!("althing {name} --help").split_whitespace()).unwrap_err();
        assert_eq!(help.kind(), ErrorKind::DisplayHelp);
        help.to_string()
    }
}
