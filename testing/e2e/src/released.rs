//! Stored data opens whole: data directories that a released build wrote, started with the build under test.
//!
//! Each archive in `testing/e2e/released/` holds the data directories of one cluster, and what the released build answered to
//! [`READS`] before it was stopped. Archives are never rewritten; a new release adds a folder of its own with `--write`.
//!
//! The services' data, backups and archives are in `testing/e2e/clients/released/`, with the databases' marker tables.

mod markers;
mod newer_system;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::tools::{self, Althing};
use consensus_dispatch::ProtocolName;
use rustix::process::Signal;
use serde_json::Value;

use self::newer_system::NewerBackups;

/// Peer URLs are stored in the data, so ports are fixed. They lie below the range of ephemeral ports.
const FIRST_PORT: u16 = 4610;

const EXPECTED: &str = "expected.json";

const ROOT: &str = "root:root-password";

/// The etcdctl commands whose answers are compared, and the user of each.
const READS: [(&str, &str); 9] = [
    (ROOT, "get / --from-key"),
    (ROOT, "get / --from-key --rev 50"),
    (ROOT, "get / --from-key --rev 100"),
    (ROOT, "lease list"),
    (ROOT, "user list"),
    (ROOT, "user get reader"),
    (ROOT, "role get readers"),
    (ROOT, "member list"),
    ("reader:reader-password", "get /key/1 --prefix"),
];

/// History before this revision is compacted.
const COMPACTED: u32 = 40;

/// Whether to check archives or to write them.
#[derive(clap::Args)]
pub struct ReleasedOptions {
    /// What to check
    #[arg(value_enum, default_values = ["etcd"], conflicts_with = "write")]
    parts: Vec<Part>,
    /// Write archives with the build that --althing names into this new folder, such as testing/e2e/released/COMMIT
    #[arg(long, value_name = "FOLDER")]
    write: Option<PathBuf>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Part {
    /// Keys, history, leases and users, under every protocol
    Etcd,
    /// Every service's data opens with one of three members dead, and its backup and archive restore
    Services,
    /// The marker tables in PostgreSQL and MariaDB
    Markers,
}

/// Checks every archive, or writes new ones.
///
/// # Errors
/// A cluster does not start, answers differently, or takes no write.
pub fn run(althing: &Althing, options: &ReleasedOptions) -> anyhow::Result<()> {
    if let Some(folder) = &options.write {
        fs::create_dir(folder).with_context(|| format!("cannot create {}", folder.display()))?;
        return shapes().try_for_each(|shape| write(&shape, althing, &shape.archive(folder)));
    }
    options.parts.iter().try_for_each(|part| match part {
        Part::Etcd => check_etcd(althing),
        Part::Services => check_services(althing),
        Part::Markers => tokio::runtime::Runtime::new()?.block_on(markers::run(althing)),
    })
}

fn check_services(althing: &Althing) -> anyhow::Result<()> {
    let script = tools::scripts_dir().join("clients/released/main.py");
    let status = Command::new("python3").arg("-B").arg(script).arg(&althing.binary).status()?;
    ensure!(status.success(), "`released services` ended with {status}");
    Ok(())
}

fn check_etcd(althing: &Althing) -> anyhow::Result<()> {
    let newer = NewerBackups::take(althing)?;
    let mut opened = 0;
    for release in fs::read_dir(tools::scripts_dir().join("released"))? {
        let folder = release?.path();
        for shape in shapes() {
            let archive = shape.archive(&folder);
            check(&shape, althing, &archive, &newer).with_context(|| archive.display().to_string())?;
            println!("ok: {} opens whole and takes a write", archive.display());
            opened += 1;
        }
    }
    ensure!(opened > 0, "there are no archives");
    Ok(())
}

/// A stored cluster: its protocol, and the signal that stopped it.
struct Shape {
    consensus: ProtocolName,
    stop: Signal,
}

fn shapes() -> impl Iterator<Item = Shape> {
    use ProtocolName::{MultiPaxos, Pbft, Raft, Vsr, Zab};
    let killed = [Raft, MultiPaxos, Vsr, Zab, Pbft].map(|consensus| Shape { consensus, stop: Signal::KILL });
    killed.into_iter().chain([Shape { consensus: Raft, stop: Signal::TERM }])
}

impl Shape {
    fn archive(&self, folder: &Path) -> PathBuf {
        let stop = if self.stop == Signal::KILL { "killed" } else { "clean" };
        folder.join(format!("{}-{stop}.tar.xz", self.consensus))
    }

    fn lay_out(&self, althing: &Althing) -> anyhow::Result<Cluster> {
        let althing = Althing { binary: althing.binary.clone(), consensus: self.consensus };
        let ports = (FIRST_PORT..).step_by(2).map(|port| (port, port + 1));
        let ports: Vec<(u16, u16)> = ports.take(althing.nodes()).collect();
        let flags = ["--snapshot-count=30", "--bcrypt-cost=4"].map(str::to_owned);
        Ok(Cluster::plan_at(&althing, &ports)?.with_flags(&flags))
    }
}

fn check(shape: &Shape, althing: &Althing, archive: &Path, newer: &NewerBackups) -> anyhow::Result<()> {
    let cluster = shape.lay_out(althing)?;
    tools::run(
        Command::new("tar").args(["--no-same-owner", "-xf"]).arg(archive).arg("-C").arg(cluster.dir()),
    )?;
    let expected: Vec<Value> = serde_json::from_slice(&fs::read(cluster.dir().join(EXPECTED))?)?;
    ensure!(expected.len() == READS.len(), "{EXPECTED} has {} answers", expected.len());
    let cluster = cluster.started()?;
    for node in &cluster.nodes {
        let endpoint = format!("127.0.0.1:{}", node.client_port);
        for ((found, expected), (_, read)) in answers(&endpoint)?.iter().zip(&expected).zip(READS) {
            ensure!(found == expected, "{} answers `{read}` with {found}, not {expected}", node.name);
        }
    }
    let endpoints = cluster.endpoints();
    check_rights(&endpoints)?;
    if shape.stop == Signal::TERM {
        newer.check_refused(&cluster)?;
        cluster::wait::eventually(|| cluster.admin().run(&format!("--user {ROOT} upgrade finalize")))?;
        check_rights(&endpoints)?;
        newer.check_restored(&cluster)?;
    }
    Ok(())
}

fn check_rights(endpoints: &str) -> anyhow::Result<()> {
    etcdctl(endpoints, "reader:reader-password", "get /key/ --prefix")?;
    for (user, line, reason) in [
        ("reader:reader-password", "get /leased".to_owned(), "permission denied"),
        ("", "get /key/1".to_owned(), "user name is empty"),
        (ROOT, format!("get / --rev {}", COMPACTED - 1), "has been compacted"),
        ("reader:reader-password", "put /key/1 changed".to_owned(), "permission denied"),
    ] {
        let refusal = etcdctl(endpoints, user, &line).err().map(|error| error.to_string());
        ensure!(refusal.as_ref().is_some_and(|text| text.contains(reason)), "`{line}` gives {refusal:?}");
    }
    etcdctl(endpoints, ROOT, "put /after upgrade").map(drop)
}

/// A clean restart halfway puts the first half into state tables; a kill at the end leaves the rest in the log alone.
fn write(shape: &Shape, althing: &Althing, archive: &Path) -> anyhow::Result<()> {
    let mut cluster = shape.lay_out(althing)?.started()?;
    let endpoints = cluster.endpoints();
    let send = |line: &str| etcdctl(&endpoints, "", line);
    let change_keys = |mut steps: std::ops::Range<usize>| {
        steps.try_for_each(|step| match step % 7 {
            6 => send(&format!("del /key/{}", (step - 3) % 40)).map(drop),
            _ => send(&format!("put /key/{} {}", step % 40, format!("{step}é").repeat(step))).map(drop),
        })
    };
    change_keys(1..80)?;
    // A hundred years.
    let lease: Value = serde_json::from_str(&send("lease grant 3153600000")?)?;
    send(&format!("put /leased held --lease {:x}", lease["ID"].as_i64().context("no lease id")?))?;
    send(&format!("put /large {}", "0123456789".repeat(10_000)))?;
    send(&format!("compact {COMPACTED}"))?;
    stop_all(&mut cluster, Signal::TERM)?;
    cluster = cluster.started()?;
    change_keys(80..120)?;
    for line in [
        "role add root",
        "user add root:root-password",
        "user grant-role root root",
        "role add readers",
        "role grant-permission readers read /key/ --prefix",
        "user add reader:reader-password",
        "user grant-role reader readers",
        "auth enable",
    ] {
        send(line)?;
    }
    fs::write(cluster.dir().join(EXPECTED), serde_json::to_vec(&answers(&endpoints)?)?)?;
    stop_all(&mut cluster, shape.stop)?;
    let mut tar = Command::new("tar");
    tar.args(["--exclude=./*.log", "--numeric-owner", "--sparse", "-cJf"]).arg(archive);
    tools::run(tar.arg("-C").arg(cluster.dir()).arg("."))?;
    println!("wrote {}", archive.display());
    Ok(())
}

fn stop_all(cluster: &mut Cluster, signal: Signal) -> anyhow::Result<()> {
    (0..cluster.nodes.len()).try_for_each(|node| cluster.stop(node, signal).map(drop))
}

/// The answers to [`READS`], without the fields that depend on who answers in which term.
fn answers(endpoints: &str) -> anyhow::Result<Vec<Value>> {
    let answer = |(user, line): (&str, &str)| {
        let mut answer: Value = serde_json::from_str(&etcdctl(endpoints, user, line)?)?;
        let header = if answer.get("header").is_some() { &mut answer["header"] } else { &mut answer };
        if let Some(fields) = header.as_object_mut() {
            fields.remove("member_id");
            fields.remove("raft_term");
        }
        Ok(answer)
    };
    READS.into_iter().map(answer).collect()
}

fn etcdctl(endpoints: &str, user: &str, line: &str) -> anyhow::Result<String> {
    let mut command = Command::new(tools::etcd()?.join("etcdctl"));
    command.args(["--endpoints", endpoints, "--user", user, "--write-out=json"]);
    tools::run(command.args(["--command-timeout=30s", "--dial-timeout=30s"]).args(line.split(' ')))
}
