//! Processes on copies of production's disks, which run beside it.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::wait::{eventually, eventually_within};
use operator::Machines;
use rustix::process::Signal;
use sim_env::Process;
use types::Rng;
use workloads::forks::address;

use super::clients::{Clients, now_ms, put};
use super::sites::{self, Sites};
use crate::scratch::copy_tree;
use crate::site::Site;
use crate::{archive, journal, processes};

/// The last byte of the address at which a member's copy starts.
const COPY_HOST: u8 = 15;
const WRITES: usize = 10;
/// An election would take longer.
const WRITE_LIMIT: Duration = Duration::from_millis(400);
const DETECTION_LIMIT: Duration = Duration::from_secs(30);
/// Several scans of the databases.
const SCAN_TIME: Duration = Duration::from_secs(7);

/// A copy of one member's disk, on another machine. An operator wrongly confirms it as a move, or it would not even start.
pub struct MemberCopy {
    ip: Ipv4Addr,
    flags: Vec<String>,
}

impl MemberCopy {
    /// The member must be down or frozen.
    pub fn of(site: &Site, node: usize, directory: &Path) -> anyhow::Result<MemberCopy> {
        let original = &site.cluster.nodes[node];
        let ip = Ipv4Addr::new(10, 0, site.subnet(), COPY_HOST);
        copy_tree(&original.data_dir, directory)?;
        let replacements = [
            (original.data_dir.display().to_string(), directory.display().to_string()),
            (format!("{}:", original.ip), format!("{ip}:")),
            (sim_env::host_name(original.ip), sim_env::host_name(ip)),
        ];
        let moved = |flag: String| replacements.iter().fold(flag, |flag, (old, new)| flag.replace(old, new));
        let mut flags = Vec::from_iter(site.cluster.flags(node).into_iter().map(moved));
        flags.push(moved(format!("--moved-to={}", site.cluster.peer_url(node))));
        Ok(MemberCopy { ip, flags })
    }

    /// Like a cloned machine whose configuration nobody has edited, the copy advertises the original's addresses.
    pub fn advertise_original(&mut self, site: &Site, node: usize) {
        for (at, pair) in site.cluster.flags(node).windows(2).enumerate() {
            if ["--advertise-client-urls", "--initial-advertise-peer-urls", "--initial-cluster"]
                .contains(&&*pair[0])
            {
                self.flags[at + 1].clone_from(&pair[1]);
            }
        }
    }

    pub fn start(self) -> Process {
        processes::spawn(processes::machine(self.ip), self.flags, Arc::default())
    }
}

/// The live member goes on serving, and `doctor` names both addresses.
pub fn run_member(site: &Site, rng: &mut Rng) -> anyhow::Result<()> {
    let node = rng.below(site.setup.members as u64) as usize;
    let member = site.cluster.addresses("default")[node];
    let directory = site.cluster.dir().join(format!("clone-{}", now_ms()));
    let copy = while_frozen(site, || MemberCopy::of(site, node, &directory))?;
    let addresses = [copy.ip, site.cluster.nodes[node].ip].map(|ip| ip.to_string());
    eventually(|| put(member, "default", "beside-twin"))?;
    let twin = copy.start();
    for _ in 0..WRITES {
        let write = std::thread::spawn(move || put(member, "default", "beside-twin"));
        sleep(WRITE_LIMIT);
        ensure!(write.is_finished(), "a member holds a write up beside its second process");
        write
            .join()
            .ok()
            .context("the client panicked")?
            .context("a member fails beside its second process")?;
    }
    eventually(|| {
        sleep(archive::POLL_INTERVAL);
        let said = site.admin().output("doctor --json")?;
        let names = |line: &str, ip: &str| {
            line.split(|it: char| !it.is_ascii_digit() && it != '.').any(|word| word.trim_matches('.') == ip)
        };
        ensure!(
            said.lines().any(|line| addresses.iter().all(|ip| names(line, ip))),
            "doctor does not name {addresses:?}: {said}"
        );
        Ok(())
    })?;
    twin.kill();
    journal::note(None, "checked", format!("{member} served beside its second process"));
    Ok(())
}

/// A cluster on copied disks reaches production's databases, and its destination if it has one.
pub fn run_cluster(production: &mut Site, clients: &Clients, sites: &mut Sites) -> anyhow::Result<()> {
    let application = &clients.application;
    let twin = clients.during(production, |production| {
        // What the copy has as undecided is then half committed.
        application.hold_commits(true);
        start_cluster(production, sites)
    })?;
    work_beside(production, &twin, clients)?;
    let summary = application.resume_and_check(address(&production.cluster)).context("beside a twin")?;
    journal::note(None, "checked", format!("beside a twin, {summary}"));
    await_fork(twin)
}

/// The copy lacks none of production's writes, so production must answer its claim, and must not give way.
pub fn run_beside_idle(production: &Site, sites: &mut Sites) -> anyhow::Result<()> {
    let last_fork =
        || eventually(|| Ok(production.admin().json("fork list --json")?["fork"]["cause"].take()));
    sleep(SCAN_TIME);
    let before = last_fork()?;
    await_fork(start_cluster(production, sites)?)?;
    ensure!(last_fork()? == before, "an idle cluster gives way to its copy");
    Ok(())
}

/// A copy runs before the clients have registered their databases, so that the archive must show the twin.
pub fn run_at_archive(production: &Site, sites: &mut Sites) -> anyhow::Result<()> {
    let admin = production.admin();
    admin.insist("keyspace create system", "already exists")?;
    let twin = start_cluster(production, sites)?;
    eventually(|| twin.admin().run(&format!("put {} foreign", archive::KEY)))?;
    archive::write_and_restore(&admin)?;
    await_fork(twin)
}

/// The copy's members find each other under production's names, and cannot reach its members.
fn start_cluster(production: &Site, sites: &mut Sites) -> anyhow::Result<Site> {
    let mut twin = sites.lay_out(production.setup.clone())?;
    sites.set_isolated(&twin, true);
    sites::redirect(&twin, production, &twin);
    let members = production.cluster.running();
    while_frozen(production, || {
        members.iter().try_for_each(|&node| {
            let (original, copy) = (&production.cluster.nodes[node], &mut twin.cluster.nodes[node]);
            copy.peer_host.clone_from(&original.peer_host);
            copy_tree(&original.data_dir, &copy.data_dir)
        })
    })?;
    twin.cluster.restart(&members)?;
    Ok(twin)
}

fn await_fork(mut twin: Site) -> anyhow::Result<()> {
    eventually_within(DETECTION_LIMIT, || {
        sleep(archive::POLL_INTERVAL);
        let status = twin.admin().json("fork list --json")?;
        ensure!(
            status["fork"]["cause"] == "copy",
            "a cluster on copied disks does not notice its twin: {status}"
        );
        Ok(())
    })?;
    twin.check_exits()
}

/// Production keeps branches prepared for so long that `other` finds them. `other` writes a value that production must never restore.
pub fn work_beside(production: &mut Site, other: &Site, clients: &Clients) -> anyhow::Result<()> {
    clients.during(production, |_| {
        clients.application.hold_commits(true);
        eventually(|| other.admin().run(&format!("put {} foreign", archive::KEY)))?;
        sleep(SCAN_TIME);
        clients.application.hold_commits(false);
        Ok(())
    })
}

/// As for a snapshot of all volumes at one moment.
fn while_frozen<T>(site: &Site, copy: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let signal = |signal| site.cluster.running().into_iter().try_for_each(|node| site.signal(node, signal));
    signal(Signal::STOP)?;
    let copied = copy()?;
    signal(Signal::CONT)?;
    Ok(copied)
}
