//! Locks through the `althing` binary: paused holders, the order of tickets, etcdctl's lock, and killed members.

mod counter;
mod holder;

use std::process::Command;

use anyhow::{Context, ensure};
use cluster::process::Process;
use cluster::tools::{self, Althing};
use cluster::{Cluster, wait};
use rustix::process::Signal;
use serde_json::Value;

use self::holder::{Cli, Holder};

const TICKETS: usize = 5;

/// Runs the suite.
///
/// # Errors
/// If a lock does not keep its promise.
pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = Cluster::plan(althing, althing.nodes())?.started()?;
    let cli = Cli { binary: althing.binary.clone(), endpoints: cluster.endpoints() };
    counter::run(&cli)?;
    etcdctl_holds_the_same_lock(&cli)?;
    tickets_keep_their_order(&cli, &mut cluster)
}

/// Runs the longest queues. The script starts a member of its own.
///
/// # Errors
/// A waiter does not get the lock in its turn.
pub fn long_queues(althing: &Althing) -> anyhow::Result<()> {
    let script = tools::scripts_dir().join("clients/lock_queues.py");
    println!(
        "{}",
        tools::run(Command::new("python3").arg("-B").arg(script).arg(&althing.binary))?.trim_end()
    );
    Ok(())
}

fn etcdctl_holds_the_same_lock(cli: &Cli) -> anyhow::Result<()> {
    let mut etcdctl = Command::new(tools::etcd()?.join("etcdctl"));
    etcdctl.args(["--endpoints", &cli.endpoints, "lock", "shared"]).stdout(std::process::Stdio::null());
    let _etcdctl = Process::start(&mut etcdctl)?;
    wait::until("etcdctl holds its lock", || Ok(fences(cli, "shared")?.len() == 1))?;
    let refusal =
        cli.run(&["lock", "shared", "--timeout", "0s", "--", "true"]).err().context("two holders")?;
    ensure!(refusal.to_string().contains("is held"), "{refusal}");
    cli.run(&["locks", "break", "shared"])?;
    cli.run(&["lock", "shared", "--timeout", "0s", "--", "true"])?;
    println!("etcdctl's lock is listed, excludes ours, and can be broken");
    Ok(())
}

/// The queue is there right after every member was killed, and moves on in order with one member down.
fn tickets_keep_their_order(cli: &Cli, cluster: &mut Cluster) -> anyhow::Result<()> {
    let mut holders = Vec::new();
    for count in 1..=TICKETS {
        let script = "echo $ALTHING_LOCK_REVISION; read _";
        holders.push(Holder::start(cli, &["tickets", "--kind", "ticket", "--ttl", "120"], script)?);
        wait::until("the ticket is in the queue", || Ok(fences(cli, "tickets")?.len() == count))?;
    }
    let tickets = fences(cli, "tickets")?;
    ensure!(tickets.is_sorted(), "{tickets:?}");

    let all = 0..cluster.nodes.len();
    all.clone().try_for_each(|index| cluster.stop(index, Signal::KILL).map(drop))?;
    all.clone().skip(1).try_for_each(|index| cluster.spawn(index))?;
    all.skip(1).try_for_each(|index| cluster.wait_until_serving(index))?;
    ensure!(fences(cli, "tickets")? == tickets, "the queue changed in the restart");

    for (index, ticket) in tickets.iter().enumerate() {
        let (holder, later) = holders[index..].split_first_mut().context("one holder for each ticket")?;
        ensure!(holder.line()? == ticket.to_string(), "ticket {ticket} got another fence");
        ensure!(later.iter().all(Holder::is_silent), "a later ticket was granted together with {ticket}");
        holder.proceed()?;
        ensure!(holder.wait()?.success(), "ticket {ticket} failed");
    }
    println!(
        "tickets {tickets:?} were granted in order, after all members were killed and all but one restarted"
    );
    Ok(())
}

/// Of the holders of a lock, then of its waiters.
fn fences(cli: &Cli, name: &str) -> anyhow::Result<Vec<i64>> {
    let listing: Value = serde_json::from_str(&cli.run(&["locks", name, "--json"])?)?;
    let lock = &listing["locks"][0];
    let members = ["holders", "waiters"].into_iter().filter_map(|list| lock[list].as_array()).flatten();
    Ok(members.filter_map(|member| member["fence"].as_i64()).collect())
}
