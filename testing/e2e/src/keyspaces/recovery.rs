//! A keyspace's damaged state is rebuilt, and `repair-quorum` repairs every keyspace.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::tools::{self, Althing};
use cluster::wait::eventually;
use rustix::process::Signal;

use super::members;

const KEYSPACES: [&str; 3] = ["default", "events", "jobs"];

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = members::start(althing, &[])?;
    cluster.althing(0).run("keyspace create events --consensus zab")?;
    cluster.althing(0).run("keyspace create jobs --consensus multipaxos")?;
    for keyspace in KEYSPACES {
        cluster.etcdctl(keyspace, 0)?.run(&format!("put key {keyspace}"))?;
    }

    cluster.stop(0, Signal::TERM)?;
    let state = cluster.nodes[0].data_dir.join("groups/1/member/state");
    let tables: Vec<_> =
        files(&state)?.into_iter().filter(|file| file.iter().any(|part| part == "tables")).collect();
    ensure!(!tables.is_empty(), "{} has no table", state.display());
    for table in tables {
        File::options().write(true).open(table)?.set_len(10)?;
    }
    cluster.restart(&[0])?;
    has_all_values(&cluster, 0)?;
    let log = fs::read_to_string(&cluster.nodes[0].log)?;
    ensure!(log.contains("the state is damaged"), "the damage went unnoticed:\n{log}");
    println!("a keyspace's damaged state is rebuilt");

    cluster.kill(&[0, 1, 2])?;
    let mut repair = Command::new(&althing.binary);
    let survey = tools::run(
        repair.args(["repair-quorum", "--i-accept-data-loss", "--data-dir"]).arg(&cluster.nodes[0].data_dir),
    )?;
    ensure!(survey.contains("keyspace events") && survey.contains("keyspace jobs"), "{survey}");
    cluster.restart(&[0])?;
    has_all_values(&cluster, 0)?;
    members::add(&mut cluster, 1, 0, "")?;
    members::wait_for_groups(&cluster, &[0, 1], &[])?;
    has_all_values(&cluster, 1)?;
    println!("after repair-quorum the survivor serves every keyspace, and a new member gets all of them");
    Ok(())
}

fn has_all_values(cluster: &Cluster, place: usize) -> anyhow::Result<()> {
    for keyspace in KEYSPACES {
        let value = eventually(|| cluster.etcdctl(keyspace, place)?.run("get key --print-value-only"))?;
        ensure!(value == keyspace, "keyspace {keyspace} answers {value:?}");
    }
    Ok(())
}

fn files(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| format!("cannot list {}", directory.display()))? {
        let path = entry?.path();
        if path.is_dir() { found.extend(files(&path)?) } else { found.push(path) }
    }
    Ok(found)
}
