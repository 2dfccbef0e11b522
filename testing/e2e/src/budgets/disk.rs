//! Disks that fill up.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use anyhow::ensure;
use cluster::Cluster;
use cluster::tools::Althing;
use cluster::wait::eventually;

use super::{answers, doctor_says, doctor_says_now};
use crate::bad_input::disks::SmallDisk;

const FULL: &str = "disk is nearly full";

pub(super) fn nearly_full(althing: &Althing) -> anyhow::Result<()> {
    let disk = SmallDisk::mount("100m")?;
    let mut cluster = Cluster::plan(althing, 1)?.with_ports(&["redis", "memcached"])?;
    cluster.nodes[0].data_dir = disk.dir.path().join("data");
    let cluster = cluster.started()?;
    let admin = cluster.admin();
    answers(&cluster, 0, "set a 1", "OK")?;
    eventually(|| memcached_answers(&cluster, "set n 0 0 1\r\n1\r\n", "STORED\r\n"))?;

    fill(&disk, 14 << 20)?;
    answers(&cluster, 0, "set b 1", FULL)?;
    // The increment must not run without the append, of whose refusal its client would not hear.
    let pipeline = "append n 0 0 1 noreply\r\n0\r\nincr n 1\r\n";
    memcached_answers(&cluster, pipeline, "SERVER_ERROR out of memory storing object\r\n")?;
    admin.is_refused("keyspace create late", FULL)?;
    eventually(|| admin.run("put a 1"))?;
    let filler = fill(&disk, 4 << 20)?;
    eventually(|| admin.is_refused("put b 1", FULL))?;
    doctor_says(&cluster, FULL)?;
    admin.run("del a")?;
    cluster.redis("redis", 0)?.expect("del a", "1")?;

    fs::remove_file(filler)?;
    answers(&cluster, 0, "set b 2", "OK")?;
    admin.run("put b 2")?;
    println!("a nearly full disk refuses writes, those to default last, and takes deletes");
    Ok(())
}

pub(super) fn one_nearly_full(althing: &Althing) -> anyhow::Result<()> {
    let disk = SmallDisk::mount("100m")?;
    let mut cluster = Cluster::plan(althing, 3)?.with_ports(&["redis"])?;
    cluster.nodes[0].data_dir = disk.dir.path().join("data");
    let cluster = cluster.started()?;
    answers(&cluster, 0, "set a 1", "OK")?;

    fill(&disk, 6 << 20)?;
    answers(&cluster, 1, "set b 1", "the disk of member n1 is nearly full")?;
    answers(&cluster, 1, "set b 2", "OK")?;
    cluster.redis("redis", 0)?.expect("set b 3", "OK")?;
    cluster.althing(0).run("put b 3")?;
    println!("once the others go on, a member whose disk is nearly full accepts its clients' writes too");
    Ok(())
}

/// Checks all that memcached's port answers to `requests` on one connection.
fn memcached_answers(cluster: &Cluster, requests: &str, expected: &str) -> anyhow::Result<()> {
    let (mut stream, mut answer) =
        (TcpStream::connect(cluster.nodes[0].address("memcached"))?, String::new());
    stream.write_all(format!("{requests}quit\r\n").as_bytes())?;
    stream.read_to_string(&mut answer)?;
    ensure!(answer == expected, "memcached answers {requests:?} with {answer:?}");
    Ok(())
}

/// The other keyspaces are on a disk that the budget does not measure, so their writes fail.
pub(super) fn failed_replicas(althing: &Althing) -> anyhow::Result<()> {
    let disk = SmallDisk::mount("32m")?;
    let cluster = Cluster::plan(althing, 1)?.with_ports(&["cache", "carts"])?.started()?;
    for name in ["groups", "eventual"] {
        fs::create_dir(disk.dir.path().join(name))?;
        symlink(disk.dir.path().join(name), cluster.nodes[0].data_dir.join(name))?;
    }
    let admin = cluster.admin();
    let put = |keyspace: &str, key: &str, value: &str| match keyspace {
        "jobs" => admin.run(&format!("--keyspace jobs put {key} {value}")).map(drop),
        _ => cluster.redis(keyspace, 0)?.expect(&format!("set {key} {value}"), "OK"),
    };
    let keyspaces = [("jobs", "etcd"), ("cache", "redis"), ("carts", "eventual")];
    for (keyspace, model) in keyspaces {
        admin.run(&format!("keyspace create {keyspace} --model {model}"))?;
        eventually(|| put(keyspace, "kept", "yes"))?;
    }

    let (filler, value) = (fill(&disk, 0)?, "x".repeat(100_000));
    for (keyspace, _) in keyspaces {
        // A replica starts again after a second, which may be before the doctor asks. The next write stops it for longer.
        eventually(|| {
            ensure!(
                (0..300).any(|key| put(keyspace, &key.to_string(), &value).is_err()),
                "{keyspace} needs no disk"
            );
            doctor_says_now(&cluster, &format!("the replica of keyspace {keyspace} has stopped"))
        })?;
        admin.run("put a 1")?;
    }

    fs::remove_file(filler)?;
    keyspaces.iter().try_for_each(|(keyspace, _)| eventually(|| put(keyspace, "later", "yes")))?;
    admin.prints("--keyspace jobs get kept", "yes")?;
    ["cache", "carts"]
        .iter()
        .try_for_each(|keyspace| cluster.redis(keyspace, 0)?.expect("get kept", "yes"))?;
    let log = cluster.nodes[0].log_since_start();
    ensure!(log.matches("ready to serve client requests").count() == 1, "the member restarted:\n{log}");
    println!("replicas whose disk fails stop alone, and start again in the same process with their data");
    Ok(())
}

/// Grows a file until `free_bytes` are left.
fn fill(disk: &SmallDisk, free_bytes: u64) -> anyhow::Result<PathBuf> {
    let (path, found) = (disk.dir.path().join("filler"), rustix::fs::statvfs(disk.dir.path())?);
    let mut bytes = io::Read::take(io::repeat(1), found.f_bavail * found.f_frsize - free_bytes);
    io::copy(&mut bytes, &mut File::options().create(true).append(true).open(&path)?).ok(); // the member writes too
    Ok(path)
}
