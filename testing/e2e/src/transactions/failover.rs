//! The short suite: a transaction is caught between its phases while one member, then all, are killed.

use std::process::Stdio;

use anyhow::ensure;
use cluster::process::Process;
use cluster::wait::until_ok_async;

use super::relay::Fault;
use super::rig::{Rig, marking};

pub async fn run(rig: &mut Rig) -> anyhow::Result<()> {
    rig.members.succeed(&marking("first", &["--put", "first=1"]))?;
    rig.ends("first", "committed").await?;
    println!("committed in PostgreSQL, MariaDB and a keyspace");
    undecided_aborts_when_the_leader_dies(rig).await?;
    println!("leader killed before the decision: rolled back everywhere");
    decided_commits_when_all_members_die(rig).await?;
    println!("all members killed after the decision: committed everywhere, and retries get the same answers");
    Ok(())
}

async fn undecided_aborts_when_the_leader_dies(rig: &mut Rig) -> anyhow::Result<()> {
    rig.to_mariadb.arm("XA PREPARE", Fault::Stall);
    let client = start_client(rig, "undecided")?;
    until_ok_async("PostgreSQL has prepared", async || rig.postgres.has_prepared(1).await).await?;
    rig.members.kill_leader().await?;
    drop(client);
    rig.ends("undecided", "aborted").await?;
    rig.to_mariadb.disarm();
    rig.members.restart()
}

async fn decided_commits_when_all_members_die(rig: &mut Rig) -> anyhow::Result<()> {
    rig.to_postgres.arm("COMMIT PREPARED", Fault::Cut);
    let client = start_client(rig, "decided")?;
    rig.shown_when("decided", "it is decided", |shown| shown["state"] == "committed").await?;
    drop(client);
    rig.members.kill_all()?;
    rig.postgres.has_prepared(1).await?;
    rig.to_postgres.disarm();
    rig.members.restart()?;

    // Run again, each of these would fail on a duplicate key or commit what was reported as aborted.
    rig.members.succeed(&marking("first", &["--put", "first=1"]))?;
    rig.members.succeed(&marking("decided", &["--put", "decided=1"]))?;
    rig.members
        .fail(&marking("undecided", &["--put", "undecided=1"]), "the leader changed before the decision")?;
    rig.ends("decided", "committed").await?;
    rig.has_marks("undecided", [false; 2]).await?;
    let keys =
        rig.members.succeed(&["tx", "run", "--get", "first", "--get", "decided", "--get", "undecided"])?;
    ensure!(keys.starts_with("first=1\ndecided=1\nundecided does not exist\n"), "{keys}");
    Ok(())
}

fn start_client(rig: &Rig, id: &str) -> anyhow::Result<Process> {
    let mut command = rig.members.command(&marking(id, &["--put", &format!("{id}=1"), "--timeout", "2m"]));
    Process::start(command.stdout(Stdio::null()).stderr(Stdio::null()))
}
