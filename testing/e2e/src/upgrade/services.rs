//! Every service under checked load, from the released version to a finalized upgrade.
//!
//! After each step every client must get through every running member. One member forwards `placed` and `cache`, so forwarding
//! crosses versions in both directions.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::process::Process;
use cluster::tools::Althing;
use cluster::wait::{self, eventually};
use cluster::{Cluster, items};
use rustix::process::Signal;
use serde_json::Value;
use workloads::{Running, digests, services};

use super::open_work::OpenWork;
use super::replace;
use crate::encryption::search::Files;

const MEMBERS: usize = 4;

/// Frequent checkpoints, so that each version reads those of the other and is sent them.
const FLAGS: [&str; 4] = [
    "--snapshot-count=200",
    "--snapshot-catchup-entries=50",
    "--election-timeout=2000",
    "--allow-outbound=127.0.0.1",
];

struct Upgrade {
    loads: Vec<Running>,
    cluster: Cluster,
}

pub fn run(althing: &Althing, released: &Althing) -> anyhow::Result<()> {
    let mut cluster = Cluster::plan(althing, MEMBERS)?.with_flags(&FLAGS).with_ports(&services::ports())?;
    cluster.set_binary(&released.binary);
    let mut upgrade = Upgrade { loads: Vec::new(), cluster: cluster.started()? };
    let outcome = upgrade.check(&althing.binary, &released.binary);
    upgrade.cluster.explain(outcome)
}

impl Upgrade {
    fn check(&mut self, new: &Path, released: &Path) -> anyhow::Result<()> {
        services::create_keyspaces(&self.cluster)?;
        self.loads = services::start(&self.cluster)?;
        self.loads.push(services::start_etcd("etcd", "default", &self.cluster));
        self.loads.push(services::start_scripts(&self.cluster));
        self.goes_on("all members are released")?;
        // The forwarding member goes first, so it is new among released hosts, and then released among new ones.
        let mut order = self.cluster.all();
        order.rotate_left(self.cluster.outsider("placed")?);
        let throughout = OpenWork::begin(&self.cluster, "throughout")?;
        let into_mixed = OpenWork::begin(&self.cluster, "into-mixed")?;
        let (first_half, second_half) = order.split_at(MEMBERS / 2);
        self.roll(first_half, new, "upgraded")?;
        into_mixed.finish()?;
        self.roll(second_half, new, "upgraded")?;
        let downgrade = OpenWork::begin(&self.cluster, "downgrade")?;
        self.roll(&order, released, "downgraded")?;
        downgrade.finish()?;

        order.reverse();
        let (&last, others) = order.split_last().context("no members")?;
        self.roll(others, new, "upgraded again")?;
        self.finalize_is_refused(
            others[0],
            &format!("older version of althing runs on member {}", self.cluster.name(last)),
        )?;
        let asked_last = self.cluster.althing(last);
        asked_last.is_refused("upgrade finalize", "the cluster is not fully upgraded")?;
        // Only a member that is not bound can go back.
        self.roll(&others[..1], released, "downgraded after the refusal")?;
        self.roll(&[others[0], last], new, "upgraded again")?;
        self.cluster.kill(&[last])?;
        self.goes_on("a member is killed")?;
        self.finalize_is_refused(others[0], &format!("cannot reach member {}", self.cluster.name(last)))?;
        self.cluster.restart(&[last])?;
        self.goes_on("it is back")?;

        self.finalize_with_crashes()?;
        throughout.finish()?;
        self.released_program_is_refused(last, released, new)?;
        self.crash(&self.cluster.all(), "all members are killed and restarted")?;

        self.loads.iter().for_each(Running::stop);
        for load in self.loads.drain(..) {
            println!("{}: {}", load.name(), load.finish()?);
        }
        digests::compare(&self.cluster)
    }

    fn roll(&mut self, members: &[usize], binary: &Path, what: &str) -> anyhow::Result<()> {
        self.cluster.set_binary(binary);
        members.iter().try_for_each(|member| {
            replace(&mut self.cluster, *member)?;
            self.goes_on(&format!("{} is {what}", self.cluster.name(*member)))
        })
    }

    fn finalize_is_refused(&self, asked: usize, reason: &str) -> anyhow::Result<()> {
        let admin = self.cluster.althing(asked);
        admin.is_refused("upgrade finalize", reason)?;
        let status = eventually(|| admin.json("upgrade status --json"))?;
        ensure!(
            raised(&status) == (0, 0) && status["finalized"] == false,
            "the refusal changed a version: {status}"
        );
        println!("finalize is refused, and changes nothing: {reason}");
        Ok(())
    }

    /// Kills the member that runs `finalize` as soon as another is bound, and then all members as soon as a group is raised.
    fn finalize_with_crashes(&mut self) -> anyhow::Result<()> {
        let identity = self.cluster.nodes[1].data_dir.join("member/identity");
        let unbound = std::fs::read(&identity)?;
        let mut finalize = self.start_finalize(0)?;
        while std::fs::read(&identity)? == unbound {
            ensure!(
                !finalize.has_ended()? || std::fs::read(&identity)? != unbound,
                "finalize has bound no member"
            );
            std::thread::sleep(Duration::from_millis(1));
        }
        self.crash(&[0], "the member that ran finalize is killed and restarted")?;
        let status = self.status()?;
        ensure!(status["finalized"] == false, "the kill came too late to interrupt finalize: {status}");

        let mut finalize = self.start_finalize(1)?;
        let is_raising = || Ok(self.cluster.nodes[1].log_since_start().contains("a new version is active"));
        wait::until("finalize raises a group", is_raising)?;
        ensure!(!finalize.has_ended()?, "the kill comes too late to interrupt finalize");
        self.crash(&self.cluster.all(), "all members are killed during finalize, and restarted")?;
        self.status()?;

        eventually(|| self.cluster.althing(2).run("upgrade finalize"))?;
        self.cluster.althing(3).run("upgrade finalize").context("finalize cannot be repeated")?;
        let status = self.status()?;
        let everything = (MEMBERS, items(&status["groups"]).count());
        ensure!(
            status["finalized"] == true && raised(&status) == everything,
            "it is not finalized: {status}"
        );
        self.goes_on("the upgrade is finalized")
    }

    fn start_finalize(&self, asked: usize) -> anyhow::Result<Process> {
        Process::start(
            self.cluster
                .althing(asked)
                .command("upgrade finalize")
                .stdout(Stdio::null())
                .stderr(Stdio::null()),
        )
    }

    fn status(&self) -> anyhow::Result<Value> {
        let status = eventually(|| self.cluster.admin().json("upgrade status --json"))?;
        let ((members, groups), all_groups) = (raised(&status), items(&status["groups"]).count());
        println!("{members} of {MEMBERS} members are bound, and {groups} of {all_groups} groups are raised");
        Ok(status)
    }

    fn released_program_is_refused(
        &mut self,
        member: usize,
        released: &Path,
        new: &Path,
    ) -> anyhow::Result<()> {
        self.cluster.stop(member, Signal::TERM)?;
        let data_dir = self.cluster.nodes[member].data_dir.clone();
        let before = Files::read(&data_dir)?;
        self.cluster.set_binary(released);
        self.cluster.spawn(member)?;
        let (status, log) =
            (self.cluster.wait_until_ended(member)?, self.cluster.nodes[member].log_since_start());
        ensure!(
            !status.success() && log.contains("newer version of althing") && !log.contains("damage"),
            "the released program ended with {status}:\n{log}"
        );
        ensure!(Files::read(&data_dir)? == before, "the released program changed the data directory");
        self.cluster.set_binary(new);
        self.cluster.restart(&[member])?;
        self.goes_on("the released program refuses a finalized directory, and changes no file")
    }

    fn crash(&mut self, members: &[usize], what: &str) -> anyhow::Result<()> {
        self.cluster.kill(members)?;
        self.cluster.restart(members)?;
        self.goes_on(what)
    }

    fn goes_on(&mut self, what: &str) -> anyhow::Result<()> {
        services::await_progress(&mut self.loads, &self.cluster.running(), 2)
            .with_context(|| format!("after: {what}"))?;
        println!("{what}: every service works through every running member");
        Ok(())
    }
}

/// How many members are bound to the newest version, and how many groups have it.
fn raised(status: &Value) -> (usize, usize) {
    let count =
        |list: &str, field: &str| items(&status[list]).filter(|it| it[field] == status["supported"]).count();
    (count("members", "bound"), count("groups", "version"))
}
