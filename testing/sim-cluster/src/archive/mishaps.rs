//! What happens to an archive besides the faults of its cluster. After each mishap, the cluster's next write must become restorable, and a
//! restore into the cluster must give its own data.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::tools::Althing;
use cluster::wait::eventually;
use cluster::{Cluster, items};
use event_schema::Kind;
use operator::Machines;
use rustix::process::Signal;
use sim_env::DiskFaults;
use sim_kernel::random::millis_between;

use super::{COPY, DIRECTORY, KEY, POLL_INTERVAL, with_key, write_and_restore};
use crate::scratch::copy_tree;
use crate::site::{Site, place};
use crate::{journal, processes};

type Mishap = fn(&mut Site) -> anyhow::Result<()>;

const MISHAPS: [(&str, Mishap); 5] = [
    ("the destination is unmounted", unmount),
    ("the index and the newest segment are lost", lose_files),
    ("all clocks are two hours ahead", step_clocks),
    ("a drill archives to the same destination", drill),
    ("all members start from old copies of their disks", old_disks),
];
/// In every run. It comes last, since it makes the destination a simulated disk for good.
const LAST: (&str, Mishap) = ("the destination is slow, fails or hangs", trouble_destination);
const STORE_IP: Ipv4Addr = Ipv4Addr::new(10, 0, 3, 1);
/// Those of `default`, as in the first cluster.
const DRILL_PORTS: (u16, u16) = (2379, 2380);

/// All workloads must have ended, and authentication must be off.
pub fn check(site: &mut Site) -> anyhow::Result<()> {
    for (what, mishap) in [MISHAPS[(site.setup.seed % MISHAPS.len() as u64) as usize], LAST] {
        journal::record(None, Kind::Net, what);
        mishap(site)
            .and_then(|()| write_and_restore(&site.admin()))
            .with_context(|| format!("after this: {what}"))?;
        journal::note(None, "checked", format!("archive: {what}"));
    }
    Ok(())
}

fn write_for_a_while(site: &mut Site) -> anyhow::Result<()> {
    for _ in 0..3 {
        eventually(|| site.admin().run(&format!("put {KEY} own-meanwhile")))?;
        sleep(millis_between(&mut site.rng, 500, 3000));
    }
    Ok(())
}

fn trouble_destination(site: &mut Site) -> anyhow::Result<()> {
    let store = processes::machine(STORE_IP);
    store.mount(&std::path::absolute(DIRECTORY)?);
    store.set_disk_faults(match site.rng.below(3) {
        0 => DiskFaults { slow: Duration::from_millis(700), ..DiskFaults::default() },
        1 => DiskFaults { write_fails: true, ..DiskFaults::default() },
        _ => DiskFaults { hangs: true, ..DiskFaults::default() },
    });
    let outcome = write_for_a_while(site);
    store.set_disk_faults(DiskFaults::default());
    outcome
}

fn unmount(site: &mut Site) -> anyhow::Result<()> {
    let aside = format!("{DIRECTORY}.aside");
    fs::rename(DIRECTORY, &aside)?;
    write_for_a_while(site)?;
    eventually(|| {
        sleep(POLL_INTERVAL);
        let said = site.admin().output("doctor --json")?;
        ensure!(said.contains("is not the destination that holds"), "doctor is silent: {said}");
        Ok(())
    })?;
    // An upload that was under way may have created its own directories.
    let timelines = if Path::new(DIRECTORY).exists() { files_in(Path::new(DIRECTORY))? } else { Vec::new() };
    for timeline in &timelines {
        let is_known = timeline.file_name().is_some_and(|name| Path::new(&aside).join(name).is_dir());
        ensure!(is_known, "{} was created on the mount point", timeline.display());
    }
    fs::remove_dir_all(DIRECTORY).ok(); // it is seldom there
    Ok(fs::rename(aside, DIRECTORY)?)
}

fn lose_files(site: &mut Site) -> anyhow::Result<()> {
    write_for_a_while(site)?;
    let list = site.admin().json(&format!("snapshot list {} --json", with_key()))?;
    let current = items(&list["timelines"]).last().and_then(|timeline| timeline["location"].as_str());
    let timeline = Path::new(current.context("there is no timeline")?);
    for kind in ["index", "log"] {
        let newest =
            files_in(&timeline.join(kind))?.pop().with_context(|| format!("there is no file in {kind}"))?;
        fs::remove_file(newest)?;
    }
    Ok(())
}

fn step_clocks(site: &mut Site) -> anyhow::Result<()> {
    const STEP_MS: i64 = 7_200_000;
    for step_ms in [STEP_MS, -STEP_MS] {
        site.cluster.all().into_iter().for_each(|node| site.shift_clock(node, step_ms));
        write_for_a_while(site)?;
    }
    Ok(())
}

/// The drill writes last. Its timeline stays in the destination.
fn drill(site: &mut Site) -> anyhow::Result<()> {
    let althing = Althing { binary: site.cluster.program().to_owned(), consensus: site.setup.protocol };
    let list = site.admin().json(&format!("snapshot list {} --json", with_key()))?;
    // A writer that could not record its timeline has left an empty one.
    let source = items(&list["timelines"])
        .filter(|it| it["from_ms"].is_u64())
        .last()
        .and_then(|it| it["location"].as_str())
        .context("there is no timeline")?;
    let mut flags = workloads::ladder::flags(DIRECTORY);
    let key_file = format!("--encryption-key-file={}", crate::setup::KEY_FILE);
    flags.push(key_file.clone());
    let mut drill = Cluster::plan_at(&althing, &[DRILL_PORTS])?.with_flags(&flags);
    place(&mut drill, 1)?;
    let mut drill = drill.begun_anew()?;
    eventually(|| {
        sleep(POLL_INTERVAL);
        drill.althing(0).run(&format!("put {KEY} drill"))
    })?;
    // Not `--restore-from`, which needs a Unix socket: those are not simulated.
    drill.althing(0).run(&format!("snapshot restore {source} {key_file} --keyspace default --as {COPY}"))?;
    sleep(Duration::from_secs(5));
    write_and_restore(&site.admin())?;
    drill.kill(&[0])
}

fn old_disks(site: &mut Site) -> anyhow::Result<()> {
    let members = site.cluster.running();
    let restart = |site: &mut Site, change: &dyn Fn(&Path, &Path) -> anyhow::Result<()>| {
        members.iter().try_for_each(|node| site.end(*node, Signal::KILL))?;
        for &node in &members {
            let data = site.cluster.nodes[node].data_dir.clone();
            change(&data, &data.with_extension("copy"))?;
            site.machine(node).sync_disk();
        }
        site.cluster.restart(&members)
    };
    restart(site, &|data, copy| copy_tree(data, copy))?;
    write_and_restore(&site.admin())?;
    restart(site, &|data, copy| {
        fs::remove_dir_all(data)?;
        Ok(fs::rename(copy, data)?)
    })
}

/// Ascending, without the files that are still being written.
fn files_in(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files =
        fs::read_dir(directory)?.map(|file| Ok(file?.path())).collect::<anyhow::Result<Vec<_>>>()?;
    files.retain(|file| !file.to_string_lossy().contains('#'));
    files.sort();
    Ok(files)
}
