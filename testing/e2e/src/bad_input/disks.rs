//! Data directories that belong to others or cannot be written, full disks, flipped bits.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use cluster::Cluster;
use cluster::tools::{self, Althing};
use cluster::wait::{until, until_ok};
use consensus_dispatch::ProtocolName;
use rustix::process::Signal;

use super::{claim, output_of};

/// Runs all cases.
///
/// # Errors
/// If an error is missing or unclear, or anything is lost.
pub fn run(althing: &Althing, etcdctl: &Path) -> anyhow::Result<()> {
    foreign_directories(althing)?;
    no_permission(althing)?;
    full_disk(althing, etcdctl)?;
    flipped_bits(althing, etcdctl)
}

fn foreign_directories(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = Cluster::plan(althing, althing.nodes())?.started()?;
    let running = cluster.flags(0);
    let (code, output) = output_of(&althing.binary, &as_arguments(&running))?;
    claim("a data directory in use is refused", code != 0 && output.contains("in use"), &output)?;

    cluster.stop(0, Signal::TERM)?;
    cluster.stop(1, Signal::TERM)?;
    let mut token = cluster.flags(0);
    token.extend(["--initial-cluster-token".to_owned(), "another".to_owned()]);
    let (code, output) = output_of(&althing.binary, &as_arguments(&token))?;
    claim(
        "a data directory of another cluster is refused",
        code != 0 && output.contains("belongs to cluster"),
        &output,
    )?;

    let mut member = cluster.flags(1);
    replace(&mut member, "--data-dir", &cluster.nodes[0].data_dir.display().to_string());
    let (code, output) = output_of(&althing.binary, &as_arguments(&member))?;
    claim(
        "a data directory of another member is refused",
        code != 0 && output.contains("belongs to member"),
        &output,
    )?;

    for other in ProtocolName::ALL.iter().filter(|other| **other != althing.consensus) {
        let mut protocol = cluster.flags(0);
        replace(&mut protocol, "--consensus", other.name());
        let (code, output) = output_of(&althing.binary, &as_arguments(&protocol))?;
        let told = output.contains(&format!("with --consensus {}", althing.consensus));
        claim(
            &format!("a data directory of another protocol than {other} is refused"),
            code != 0 && told,
            &output,
        )?;
    }

    cluster.spawn(0)?;
    cluster.spawn(1)?;
    cluster.wait_until_serving(0)?;
    cluster.wait_until_serving(1)?;
    claim("     … and its owner can still start", true, "")
}

fn no_permission(althing: &Althing) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755))?;
    let binary = dir.path().join("althing");
    fs::copy(&althing.binary, &binary)?;
    fs::create_dir(dir.path().join("data"))?;
    fs::set_permissions(dir.path().join("data"), fs::Permissions::from_mode(0o700))?;
    let data_dir = dir.path().join("data").display().to_string();
    let binary = binary.display().to_string();
    let arguments =
        ["--reuid=65534", "--regid=65534", "--clear-groups", &binary, "serve", "--data-dir", &data_dir];
    let (code, output) = output_of(Path::new("setpriv"), &arguments)?;
    let clear =
        code != 0 && output.contains(&data_dir) && output.to_lowercase().contains("permission denied");
    claim("a data directory without permission is named", clear, &output)
}

/// One node's directory is a small file system of its own, which first the cluster's data fills, and then another program.
fn full_disk(althing: &Althing, etcdctl: &Path) -> anyhow::Result<()> {
    let mount = SmallDisk::mount("48m")?;
    let mut cluster = Cluster::plan(althing, althing.nodes())?;
    cluster.nodes[0].data_dir = mount.dir.path().join("data");
    let mut cluster = cluster.started()?;
    let other = format!(
        "--endpoints=127.0.0.1:{},127.0.0.1:{}",
        cluster.nodes[1].client_port, cluster.nodes[2].client_port
    );
    let value_file = cluster.dir().join("value");
    fs::write(&value_file, "v".repeat(1 << 20))?;
    let put = |number: usize| {
        let script =
            format!("'{}' {other} put full/{number} < '{}'", etcdctl.display(), value_file.display());
        let (code, output) = output_of(Path::new("bash"), &["-c", &script])?;
        anyhow::ensure!(code == 0, "{output}");
        Ok(())
    };

    // Under BFT, members do not tell each other about their disks.
    if althing.consensus != ProtocolName::Pbft {
        let refusal =
            (0..56).find_map(|number| put(number).err()).map(|it| it.to_string()).unwrap_or_default();
        claim(
            "a nearly full disk stops growth, and its node stays up",
            refusal.contains("the disk of member n1 is nearly full") && cluster.exit_status(0)?.is_none(),
            &refusal,
        )?;
        let admin = cluster.althing(1);
        let deleted = admin.run("del full/ --prefix")?;
        let revision = deleted.split_whitespace().last().context("no revision was printed")?;
        admin.run(&format!("compact {revision}"))?;
        until("deleting frees the disk", || Ok(mount.free_bytes()? > 32 << 20))?;
    }

    let filler = mount.dir.path().join("filler");
    let mut filling = File::create(&filler)?;
    let (mut written, log) = (0, cluster.nodes[0].log.clone());
    let waits = || fs::read_to_string(&log).is_ok_and(|text| text.contains("the disk is full"));
    while written < 3 || !waits() && written < 12 {
        until_ok("the others go on without the full node", || {
            // Each time, since the node may have freed some space of its own.
            io::copy(&mut io::repeat(1), &mut filling).ok();
            put(written)
        })?;
        written += 1;
    }
    let stays_up = waits() && cluster.exit_status(0)?.is_none();
    claim("a node whose disk is full says so, and stays up", stays_up, &cluster.log_tail(0))?;

    drop(filling);
    fs::remove_file(filler)?;
    let this = format!("--endpoints=127.0.0.1:{}", cluster.nodes[0].client_port);
    until("it has every write", || {
        let (_, output) =
            output_of(etcdctl, &[&this, "get", "full/", "--prefix", "--count-only", "-w", "fields"])?;
        Ok(output.contains(&format!("\"Count\" : {written}\n")))
    })?;
    claim(&format!("     … and with space again it has all {written} acknowledged writes"), true, "")
}

fn flipped_bits(althing: &Althing, etcdctl: &Path) -> anyhow::Result<()> {
    let mut cluster = Cluster::plan(althing, althing.nodes())?.started()?;
    let all = format!("--endpoints={}", cluster.endpoints());
    for i in 0..50 {
        tools::run(Command::new(etcdctl).args([
            &all,
            "put",
            &format!("flip/{i:02}"),
            &format!("value-{i}"),
        ]))?;
    }
    cluster.stop(0, Signal::KILL)?;
    let segment = newest_segment(&cluster.nodes[0].data_dir)?;
    let at = flip_a_bit_in_use(&segment)?;
    // Only the log is left to tell: without its engine the node must replay, or fetch, everything.
    fs::remove_dir_all(cluster.nodes[0].data_dir.join("member").join("state"))?;
    cluster.spawn(0)?;
    cluster.wait_until_serving(0)?;
    let log = fs::read_to_string(&cluster.nodes[0].log)?;
    claim(
        &format!("a flipped bit at byte {at} of a log segment is reported at the start"),
        log.contains("damaged"),
        &cluster.log_tail(0),
    )?;
    let this = format!("--endpoints=127.0.0.1:{}", cluster.nodes[0].client_port);
    let (_, output) = output_of(etcdctl, &[&this, "get", "flip/", "--prefix", "--print-value-only"])?;
    let expected: String = (0..50).map(|i| format!("value-{i}\n")).collect();
    claim("     … and repaired from peers: the node has every value", output == expected, &output)
}

/// Flips one bit of a value: of the middle one, so that the log goes on behind it. (What describes a batch is there twice, and
/// would be repaired from itself.)
pub(crate) fn flip_a_bit_in_use(segment: &Path) -> anyhow::Result<u64> {
    let content = fs::read(segment)?;
    let starts = content.windows(6).enumerate().filter(|(_, bytes)| *bytes == b"value-");
    let values: Vec<usize> = starts.map(|(at, _)| at).collect();
    let at = *values.get(values.len() / 2).context("the log segment holds no value")?;
    let file = File::options().read(true).write(true).open(segment)?;
    file.write_all_at(&[content[at] ^ 0x10], at as u64)?;
    Ok(at as u64)
}

pub(crate) fn newest_segment(data_dir: &Path) -> anyhow::Result<PathBuf> {
    let log = data_dir.join("member").join("log");
    let mut segments: Vec<PathBuf> = fs::read_dir(&log)?
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("log-")))
        .collect();
    segments.sort();
    segments.pop().with_context(|| format!("no log segment in {}", log.display()))
}

fn as_arguments(flags: &[String]) -> Vec<&str> {
    flags.iter().map(String::as_str).collect()
}

fn replace(flags: &mut [String], flag: &str, value: &str) {
    if let Some(at) = flags.iter().position(|f| f == flag) {
        value.clone_into(&mut flags[at + 1]);
    }
}

/// A file system of its own that is soon full; needs root.
pub(crate) struct SmallDisk {
    pub(crate) dir: tempfile::TempDir,
}

impl SmallDisk {
    pub(crate) fn mount(size: &str) -> anyhow::Result<SmallDisk> {
        let dir = tempfile::tempdir()?;
        tools::run(
            Command::new("mount")
                .args(["-t", "tmpfs", "-o", &format!("size={size}"), "tmpfs"])
                .arg(dir.path()),
        )
        .context("a small file system can only be mounted by root")?;
        Ok(SmallDisk { dir })
    }

    fn free_bytes(&self) -> anyhow::Result<u64> {
        let file_system = rustix::fs::statvfs(self.dir.path())?;
        Ok(file_system.f_bavail * file_system.f_frsize)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily: the node may still be ending.
        drop(Command::new("umount").arg("-l").arg(self.dir.path()).output());
    }
}
