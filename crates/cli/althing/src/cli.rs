//! The command line: what can be said, in one screen.

use clap::{Parser, Subcommand};
use clap_complete::Shell;

use crate::{bench, client, dev, doctor, import, proxy, repair, serve};

/// A replicated store that speaks etcd's API, and the simulator that its protocol is tested in.
#[derive(Debug, Parser)]
#[command(name = "althing", version, arg_required_else_help = true, disable_help_subcommand = true)]
pub struct Cli {
    /// Where and how the client commands speak.
    #[command(flatten)]
    pub client: client::ClientArgs,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// What the binary can do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run one member of a cluster; takes etcd's flags and ETCD_* variables
    Serve(serve::ServeArgs),
    /// Run a whole cluster on this machine, to try things out
    Dev(dev::DevArgs),
    /// Stand between clients and a cluster whose members may lie; speaks etcd's API
    Proxy(proxy::ProxyArgs),
    /// Write a key
    Put(client::put::PutArgs),
    /// Read a key or a range of keys
    Get(client::get::GetArgs),
    /// Delete a key or a range of keys
    Del(client::del::DelArgs),
    /// Print changes as they happen
    Watch(client::watch::WatchArgs),
    /// Do several things at once, if conditions hold
    Txn(client::txn::TxnArgs),
    /// Grant, keep, show and revoke leases
    #[command(subcommand)]
    Lease(client::lease::LeaseCommand),
    /// Hold a lock, while a command runs
    Lock(client::lock::LockArgs),
    /// Campaign in an election, or watch who leads
    Elect(client::elect::ElectArgs),
    /// How each endpoint is doing
    Status,
    /// What is wrong with the cluster or this machine, and what to do about it
    Doctor(doctor::DoctorArgs),
    /// Who belongs to the cluster; add, remove, promote and move members
    Members(client::members::MembersArgs),
    /// Let another member lead
    MoveLeader(client::move_leader::MoveLeaderArgs),
    /// Add, change and list users
    #[command(subcommand)]
    User(client::user::UserCommand),
    /// Add, change and list roles and their permissions
    #[command(subcommand)]
    Role(client::role::RoleCommand),
    /// Turn authentication on or off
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
    /// Bring everything that an etcd cluster holds into an empty one
    Import(import::ImportArgs),
    /// Save everything that a cluster holds, look into such a file, restore it
    #[command(subcommand)]
    Snapshot(import::SnapshotCommand),
    /// After most members are lost for good: let one that survived go on alone
    RepairQuorum(repair::RepairArgs),
    /// Run a protocol through simulated disasters and check it
    Sim(sim_cli::SimArgs),
    /// Measure any etcd endpoint
    Bench(bench::BenchArgs),
    /// Print a completion script for a shell
    Completions {
        /// For which shell.
        shell: Shell,
    },
    /// Print the manual page, in roff
    #[command(hide = true)]
    Man,
    /// Print the version
    Version,
}
