//! Transactions over two keyspaces that the coordinator's member need not host.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::{Context, ensure};
use cluster::tools::Althing;
use cluster::wait::eventually;
use cluster::{Client, Cluster};

use super::{EVENTS, SECOND};

/// [`EVENTS`] is on three of the members, and [`SECOND`] on the fourth. So wherever the coordinator is, it lacks one of them.
const ZONES: [&str; 4] = ["a", "a", "b", "c"];

/// `althing tx run` exits with this if the transaction has certainly not committed.
const EXIT_ABORTED: i32 = 1;

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = super::start(althing, &ZONES, &[], None)?;
    let outcome = create(&cluster)
        .and_then(|()| isolation(&cluster))
        .and_then(|()| faults(&mut cluster))
        .and_then(|()| rights(&cluster));
    cluster.explain(outcome)
}

fn create(cluster: &Cluster) -> anyhow::Result<()> {
    let admin = cluster.althing(0);
    for (keyspace, options) in [("system", ""), (EVENTS, " --replicas 3"), (SECOND, " --replicas 1")] {
        eventually(|| {
            admin.output(&format!("keyspace create {keyspace}{options}"))?;
            admin.mentions(&format!("keyspace show {keyspace}"), "ready")
        })?;
    }
    let (outsider, hosts) = (cluster.outsider(EVENTS)?, cluster.voters(SECOND, 0)?.concat());
    ensure!(hosts == [outsider], "a member hosts both keyspaces");
    Ok(())
}

fn isolation(cluster: &Cluster) -> anyhow::Result<()> {
    let admin = cluster.althing(0);
    eventually(|| admin.run("tx run --in events --put k=first --in second --put k=first"))?;
    for (keyspace, other) in [(EVENTS, SECOND), (SECOND, EVENTS)] {
        admin.is_refused(&format!("tx run --in {other} --put no=1 --in {keyspace} --absent k"), "check")?;
        let id = admin.run("tx begin")?;
        admin.mentions(&format!("tx exec {id} --in {keyspace} --get k --in {other} --put no=1"), "first")?;
        cluster.etcdctl(keyspace, 0)?.run("put k changed")?;
        admin.is_refused(&format!("tx commit {id}"), "was changed after")?;
        ensure!(
            cluster.etcdctl(other, 0)?.run("get no")?.is_empty(),
            "an aborted transaction wrote to {other}"
        );
    }
    println!("placement: transactions read, validate and write keyspaces that the coordinator does not host");
    Ok(())
}

/// Transactions that each write a key of their own to both keyspaces.
#[derive(Default)]
struct Load {
    is_stopped: AtomicBool,
    started: AtomicUsize,
    /// The exit code of each, by its key.
    outcomes: Mutex<BTreeMap<String, Option<i32>>>,
}

impl Load {
    fn drive(&self, client: &Client) {
        while !self.is_stopped.load(Ordering::Relaxed) {
            let key = format!("t/{}", self.started.fetch_add(1, Ordering::Relaxed));
            let line = format!("tx run --in events --put {key}=1 --in second --put {key}=1");
            let code = client.command(&line).output().ok().and_then(|output| output.status.code());
            self.outcomes.lock().expect("no thread panics").insert(key, code);
        }
    }

    fn keys_with(&self, code: i32) -> BTreeSet<String> {
        let outcomes = self.outcomes.lock().expect("no thread panics");
        outcomes.iter().filter(|(_, found)| **found == Some(code)).map(|(key, _)| key.clone()).collect()
    }

    fn await_commits(&self) -> anyhow::Result<()> {
        let wanted = self.keys_with(0).len() + 10;
        eventually(|| (self.keys_with(0).len() >= wanted).then_some(()).context("transactions do not commit"))
    }
}

fn faults(cluster: &mut Cluster) -> anyhow::Result<()> {
    let (load, clients) = (&Load::default(), [cluster.althing(2), cluster.althing(3)]);
    std::thread::scope(|scope| {
        for client in &clients {
            scope.spawn(move || load.drive(client));
        }
        let outcome = kill_each_and_drain(cluster, load);
        load.is_stopped.store(true, Ordering::Relaxed);
        outcome
    })?;
    let keys_of = |keyspace| -> anyhow::Result<BTreeSet<String>> {
        let listed = cluster.etcdctl(keyspace, 0)?.run("get t/ --prefix --keys-only")?;
        Ok(listed.split_whitespace().map(str::to_owned).collect())
    };
    // A linearizable read waits for prepared branches, so it also shows that none is left.
    let (events, second) = eventually(|| Ok((keys_of(EVENTS)?, keys_of(SECOND)?)))?;
    ensure!(events == second, "only one keyspace has {:?}", events.symmetric_difference(&second));
    ensure!(load.keys_with(0).is_subset(&events), "a committed transaction is lost");
    ensure!(load.keys_with(EXIT_ABORTED).is_disjoint(&events), "an aborted transaction has written");
    println!(
        "placement: {} transactions are atomic while each member is killed and one is drained",
        events.len()
    );
    Ok(())
}

fn kill_each_and_drain(cluster: &mut Cluster, load: &Load) -> anyhow::Result<()> {
    for member in cluster.all() {
        load.await_commits()?;
        cluster.kill(&[member])?;
        cluster.restart(&[member])?;
    }
    load.await_commits()?;
    let only_host = eventually(|| cluster.voters(SECOND, 0)?.concat().pop().context("it has no voter"))?;
    eventually(|| {
        cluster.althing(0).mentions(&format!("members drain {}", cluster.name(only_host)), "drained")
    })?;
    load.await_commits()
}

fn rights(cluster: &Cluster) -> anyhow::Result<()> {
    let client = cluster.althing(0);
    for line in [
        "user add root:secret",
        "user grant-role root root",
        "user add ann:hers",
        "role add own",
        "user grant-role ann own",
        "auth enable",
    ] {
        cluster.etcdctl("default", 0)?.run(line)?;
    }
    for keyspace in [EVENTS, SECOND] {
        client.run(&format!(
            "--user root:secret --keyspace {keyspace} role grant-permission own readwrite ann/ --prefix"
        ))?;
    }
    client.run("--user ann:hers tx run --in events --put ann/k=1 --in second --put ann/k=1")?;
    for keyspace in [EVENTS, SECOND] {
        client.run(&format!("--user ann:hers tx run --in {keyspace} --check ann/k=1"))?;
        for operation in ["--get k", "--put k=hers"] {
            client.is_refused(
                &format!("--user ann:hers tx run --in {keyspace} {operation}"),
                "permission denied",
            )?;
        }
    }
    println!("placement: a transaction has its user's rights on every host");
    Ok(())
}
