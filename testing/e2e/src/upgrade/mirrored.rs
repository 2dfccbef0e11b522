//! A cluster with a continuous archive and a mirror is upgraded under load, by the steps of `docs/operating/upgrading.md`.
//!
//! After each step the mirror catches up, and the archive gets a moment that must be restorable at the end. Then the mirror takes
//! over, and the clients move to it. So the checkers look for every acknowledged write at the mirror.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail, ensure};
use cluster::Cluster;
use cluster::tools::Althing;
use cluster::wait::eventually;
use types::Rng;
use workloads::ladder::{self, Ladder};
use workloads::short_steps::ShortSteps;
use workloads::{Running, digests, pace};

use super::balancer::Balancer;
use super::loads::{self, Loads};
use super::open_work::OpenWork;
use super::programs::{self, Library, Programs};

const MEMBERS: usize = 3;
/// Without the last, a mirror that does not log in may not copy znodes.
const FLAGS: [&str; 3] =
    ["--election-timeout=2000", "--allow-outbound=127.0.0.1", "--allow-anonymous-backups"];
/// At the usual pace, six unoptimised members need more than two cores.
const PAUSE_FACTOR: u32 = 5;
const LADDER_PAUSE: Duration = Duration::from_millis(300);
/// Restored beside the moment of each step. They may fall into a restart.
const RANDOM_MOMENTS: usize = 3;
/// Each look at a cluster starts a process.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

struct Upgrade<'c> {
    loads: Loads,
    programs: Programs,
    source: &'c mut Cluster,
    mirror: &'c mut Cluster,
}

pub fn run(althing: &Althing, released: &Althing) -> anyhow::Result<()> {
    let libraries = programs::build(&released.binary)?;
    let scratch = tempfile::tempdir()?;
    let archive = scratch.path().join("archive").display().to_string();
    let start = |flags: &[String]| {
        let cluster = Cluster::plan(althing, MEMBERS)?.with_flags(&FLAGS).with_flags(flags);
        let mut cluster = cluster.with_ports(&loads::ports())?;
        cluster.set_binary(&released.binary);
        cluster.started()
    };
    let mut source = start(&ladder::flags(&archive))?;
    let mut mirror = start(&[])?;
    let balancer = Balancer::start(&source, &mirror)?;
    pace::set_factor(PAUSE_FACTOR);
    let outcome = Upgrade::set_up(&mut source, &mut mirror, archive, &libraries, &balancer)
        .and_then(|(mut upgrade, ladder)| upgrade.check(ladder, balancer, &althing.binary, &released.binary));
    pace::set_factor(1);
    let outcome = mirror.explain(outcome).context("the logs of the mirror");
    source.explain(outcome)
}

impl<'c> Upgrade<'c> {
    fn set_up(
        source: &'c mut Cluster,
        mirror: &'c mut Cluster,
        archive: String,
        libraries: &[Library],
        balancer: &Balancer,
    ) -> anyhow::Result<(Upgrade<'c>, Ladder)> {
        loads::create_keyspaces(source)?;
        let ladder = Ladder::start(source, &source.admin(), archive, LADDER_PAUSE)?;
        let start = format!("mirror start --from {}", source.endpoints());
        eventually(|| mirror.admin().run(&start))?;
        let programs = Programs::start(libraries, source, &balancer.endpoints)?;
        Ok((Upgrade { loads: Loads::start(source)?, programs, source, mirror }, ladder))
    }

    fn check(
        &mut self,
        mut ladder: Ladder,
        balancer: Balancer,
        new: &Path,
        released: &Path,
    ) -> anyhow::Result<()> {
        self.goes_on(&mut ladder, "all members are released")?;

        for member in leader_last(self.mirror)? {
            replace(self.mirror, member, new)?;
            await_caught_up(self.mirror)?;
        }
        self.goes_on(&mut ladder, "the mirror is upgraded")?;
        let switchover = OpenWork::begin(self.source, "switchover")?;
        // Its scripts are too long to be awaited at every member after every step.
        let short_steps = Running::start("short steps", ShortSteps { joins: false }, self.source);
        self.upgrade_source(&mut ladder, new, released)?;

        finalize(self.mirror)?;
        self.goes_on(&mut ladder, "the mirror is finalized")?;
        self.mirror.admin().is_refused("mirror promote", "finish the upgrade first")?;
        println!("a switchover is refused until the source is finalized too");
        let finalization = OpenWork::begin(self.source, "finalization")?;
        self.programs.with_open_orders(|| finalize(self.source))?;
        finalization.finish()?;
        self.goes_on(&mut ladder, "the source is finalized")?;

        println!("short steps: {}", short_steps.finish()?);
        self.loads.finish_bound()?;
        println!("archive: {}", ladder.check(&self.source.admin(), &mut Rng::new(1), RANDOM_MOMENTS)?);
        self.switch_over(balancer, switchover)
    }

    fn upgrade_source(&mut self, ladder: &mut Ladder, new: &Path, released: &Path) -> anyhow::Result<()> {
        let order = leader_last(self.source)?;
        for &member in &order {
            self.replace_in_source(member, new)?;
            self.goes_on(ladder, &format!("{} is upgraded", self.source.name(member)))?;
        }
        // As the leader, the released program has to continue the archive that the new one has written.
        let member = order[0];
        let name = self.source.name(member).to_owned();
        let roll_back = OpenWork::begin(self.source, "roll-back")?;
        self.replace_in_source(member, released)?;
        eventually(|| {
            self.source.admin().run(&format!("move-leader {name}"))?;
            ensure!(leader(self.source)? == member, "{name} does not lead");
            Ok(())
        })?;
        self.goes_on(ladder, &format!("{name} is rolled back, and was made the leader"))?;
        roll_back.finish()?;
        self.replace_in_source(member, new)?;
        self.goes_on(ladder, &format!("{name} is upgraded again"))
    }

    fn replace_in_source(&mut self, member: usize, binary: &Path) -> anyhow::Result<()> {
        self.programs.with_open_orders(|| replace(self.source, member, binary))
    }

    fn switch_over(&mut self, balancer: Balancer, open_work: OpenWork) -> anyhow::Result<()> {
        // A busy machine can make the clusters give up an attempt.
        let status = eventually(|| self.mirror.admin().json("mirror promote --json"))?;
        ensure!(status["role"] == "primary", "the mirror is not promoted: {status}");
        balancer.move_clients_to_mirror();
        self.loads.await_progress(&self.mirror.all()).context("after the switchover")?;
        self.programs.await_progress().context("after the switchover")?;
        println!("the mirror has taken over: every service works through each of its members");
        open_work.finish()?;
        self.programs.finish(&self.mirror.admin())?;
        self.loads.finish_movable()?;
        drop(balancer);
        digests::compare(self.mirror)?;
        await_caught_up(self.source)?;
        println!("the old source follows: {} shards are equal", compare(self.source)?);
        Ok(())
    }

    fn goes_on(&mut self, ladder: &mut Ladder, what: &str) -> anyhow::Result<()> {
        let mut check = || {
            self.loads.await_progress(&self.source.all())?;
            self.programs.await_progress()?;
            ladder.mark(&self.source.admin())?;
            await_caught_up(self.mirror)?;
            compare(self.mirror)
        };
        let shards = check().with_context(|| format!("after: {what}"))?;
        println!(
            "{what}: every service and library works, the archive goes on, and the mirror's {shards} shards are equal"
        );
        Ok(())
    }
}

fn leader(cluster: &Cluster) -> anyhow::Result<usize> {
    cluster.member_with("etcd_server_is_leader ")
}

fn leader_last(cluster: &Cluster) -> anyhow::Result<Vec<usize>> {
    let mut order = cluster.all();
    order.rotate_left(leader(cluster)? + 1);
    Ok(order)
}

/// Restarts a member with `binary`, once the cluster can do without it.
fn replace(cluster: &mut Cluster, member: usize, binary: &Path) -> anyhow::Result<()> {
    cluster.admin().run(&format!("members can-stop {} --wait 2m", cluster.name(member)))?;
    cluster.set_binary(binary);
    super::replace(cluster, member)
}

fn finalize(cluster: &Cluster) -> anyhow::Result<()> {
    let admin = cluster.admin();
    let before = eventually(|| admin.json("upgrade status --json"))?;
    ensure!(before["finalized"] == false, "there is nothing to finalize: {before}");
    eventually(|| admin.run("upgrade finalize"))?;
    let after = eventually(|| admin.json("upgrade status --json"))?;
    ensure!(after["finalized"] == true, "it is not finalized: {after}");
    Ok(())
}

/// Waits until a mirror has everything that its source has acknowledged so far.
fn await_caught_up(mirror: &Cluster) -> anyhow::Result<()> {
    let now_ms = u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?;
    eventually(|| {
        std::thread::sleep(POLL_INTERVAL);
        let status = mirror.admin().json("mirror status --json")?;
        let has_caught_up = status["role"] == "mirror" && status["complete_ms"].as_u64() >= Some(now_ms);
        ensure!(has_caught_up, "the mirror does not catch up: {status}");
        Ok(())
    })
}

/// Returns how many shards were compared with the source's. A difference is not tried again, because the mirror repairs it.
fn compare(mirror: &Cluster) -> anyhow::Result<u64> {
    let status = mirror.admin().json("mirror status --compare --json")?;
    match status["digests"]["equal"].as_u64() {
        Some(shards @ 1..) => Ok(shards),
        _ => bail!("no digests were compared: {status}"),
    }
}
